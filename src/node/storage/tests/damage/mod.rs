//! Damaged files: they are detected, reported, set aside and repaired. No read returns a wrong
//! entry.

mod random;

use std::fs;
use std::path::PathBuf;

use proptest::prelude::*;

use super::model::Model;
use super::*;

const GROUPS: u32 = 3;

/// How a storage stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ended {
    Closed,
    /// As if its process had been killed.
    Killed,
}

/// A stopped storage, and the previous content of its logs.
struct Old {
    dir: tempfile::TempDir,
    models: Vec<Model>,
}

/// Creates three logs with some segments. If the storage is killed, the write-ahead log is needed
/// to restore them.
fn old(ended: Ended, entries: u64) -> Old {
    let dir = ram_dir();
    let storage = open(dir.path());
    let logs: Vec<GroupLog> = (0..GROUPS).map(|n| records(&storage, n)).collect();
    for log in &logs {
        append(log, vec![member(1, 0), blank(1, 1)]);
    }
    for index in 2..entries {
        // Different counts, so that no two logs have the same bytes.
        for (log, count) in logs.iter().zip(2..) {
            append(log, vec![data(1, index, count)]);
        }
        if index % 20 == 0 {
            vote(&logs[0], index);
        }
    }
    vote(&logs[1], 500);
    let models = logs.iter().map(Model::of).collect();
    if ended == Ended::Closed {
        storage.close().unwrap();
    }
    Old { dir, models }
}

fn vote(log: &GroupLog, term: u64) {
    let (done, result) = done();
    let vote = SavedVote {
        term,
        voted_for: 1,
        committed: false,
    };
    log.save_vote(vote, done).unwrap();
    result.recv().unwrap().unwrap();
}

impl Old {
    fn reopen(&self) -> (Storage, Vec<DamagedLog>) {
        Storage::open(self.dir.path(), OPTIONS).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The files of a group whose names end with `end`, in order.
    fn files(&self, n: u32, end: &str) -> Vec<PathBuf> {
        let directory = self.path(&group::directory(group_id(n)));
        let mut files: Vec<PathBuf> = fs::read_dir(directory)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.to_str().unwrap().ends_with(end))
            .collect();
        files.sort();
        files
    }

    /// Checks that every log is unchanged, or reported as damaged with its valid part. Returns the
    /// damaged ones.
    fn judge(&self) -> Vec<GroupId> {
        let (storage, damage) = self.reopen();
        let damaged: Vec<GroupId> = damage.iter().map(|damage| damage.group).collect();
        for n in 0..GROUPS {
            let model = &self.models[n as usize];
            let log = records(&storage, n);
            if log.state().lost.is_none() {
                assert_eq!(&Model::of(&log), model, "log {n}, {damage:?}");
                continue;
            }
            assert!(
                damaged.contains(&group_id(n)),
                "log {n} is damaged but not reported"
            );
            assert_eq!(log.state().lost, Some(Lost::Unknown));
            is_front_of(&log, model);
        }
        damaged
    }
}

/// Checks that a damaged log still has the first part of its entries.
fn is_front_of(log: &GroupLog, model: &Model) {
    let kept = all(log);
    assert_eq!(kept, model.entries[..kept.len()]);
    assert_eq!(log.state().last, kept.last().map(|entry| entry.at));
}

pub(super) fn flip(path: &Path, byte: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[byte] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

/// Position of a payload in a file of the write-ahead log.
pub(super) fn position_of(path: &Path, payload: &[u8]) -> usize {
    let bytes = fs::read(path).unwrap();
    bytes
        .windows(payload.len())
        .rposition(|window| window == payload)
        .unwrap()
}

#[test]
fn a_flipped_bit_in_a_segment_marks_its_log_as_damaged() {
    for ended in [Ended::Closed, Ended::Killed] {
        for end in [".log", ".idx"] {
            let old = old(ended, 100);
            flip(&old.files(1, end)[0], 77);
            assert_eq!(old.judge(), [group_id(1)], "{ended:?} {end}");
            let bad = old.path(&format!("{}.bad-1", group::directory(group_id(1))));
            assert!(bad.is_dir(), "its files are kept");
            assert_eq!(old.reopen().1, [], "it is reported once");
        }
    }
}

#[test]
fn a_truncated_or_missing_segment_marks_its_log_as_damaged() {
    for end in [".log", ".idx"] {
        let cut = old(Ended::Closed, 100);
        let path = cut.files(2, end).pop().unwrap();
        let length = fs::metadata(&path).unwrap().len();
        fs::OpenOptions::new()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(length - 1)
            .unwrap();
        assert_eq!(cut.judge(), [group_id(2)]);
        let lost = old(Ended::Closed, 100);
        fs::remove_file(&lost.files(0, end)[1]).unwrap();
        assert_eq!(lost.judge(), [group_id(0)]);
    }
}

#[test]
fn appending_the_lost_entries_again_repairs_a_damaged_log() {
    let old = old(Ended::Killed, 100);
    let entries = &old.models[1].entries;
    flip(&old.files(1, ".log")[0], 5);
    let (storage, _) = old.reopen();
    let log = records(&storage, 1);
    assert_eq!(log.state().lost, Some(Lost::Unknown));
    assert_eq!(log.state().vote, old.models[1].vote);
    let kept = all(&log).len();
    assert!(kept < 50, "{kept} entries before the damage");
    let (done, result) = done();
    log.record_possible_loss(Some(at(1, 99)), done).unwrap();
    result.recv().unwrap().unwrap();
    append(&log, entries[kept..50].to_vec());
    drop((log, storage));
    let (storage, damage) = old.reopen();
    assert_eq!(damage, []);
    let log = records(&storage, 1);
    let lost = Some(Lost::UpTo(at(1, 99)));
    assert_eq!(log.state().lost, lost, "the position is durable");
    append(&log, entries[50..].to_vec());
    assert_eq!(log.state().lost, None);
    drop((log, storage));
    let (storage, _) = old.reopen();
    let log = records(&storage, 1);
    assert_eq!(log.state().lost, None, "the end of the repair is durable");
    assert_eq!(Model::of(&log), old.models[1]);
}

#[test]
fn a_log_is_no_longer_flagged_for_data_loss_if_it_has_every_entry_suspected_lost() {
    let old = old(Ended::Killed, 12);
    let wal = old.path("wal/wal-0000000000000001.log");
    let bytes = fs::read(&wal).unwrap();
    let vote_of_log_1 = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let (storage, _) = old.reopen();
    // Only log 2 has a record after the damage.
    append(&records(&storage, 2), vec![data(1, 12, 1)]);
    drop(storage);
    flip(&wal, vote_of_log_1);
    let (storage, damage) = old.reopen();
    assert!(damage.iter().any(|damage| damage.group == group_id(0)));
    let log = records(&storage, 0);
    assert_eq!(Model::of(&log).entries, old.models[0].entries);
    assert_eq!(log.state().lost, Some(Lost::Unknown));
    let (done, result) = done();
    log.record_possible_loss(Some(at(1, 11)), done).unwrap();
    result.recv().unwrap().unwrap();
    assert_eq!(log.state().lost, None);
}

#[test]
fn a_flipped_bit_in_the_wal_is_detected_after_a_kill() {
    for back in [1, 40] {
        let old = old(Ended::Killed, 90);
        let entries = &old.models[0].entries;
        let Payload::Data(payload) = &entries[entries.len() - back].payload else {
            panic!("an entry of data");
        };
        let mut wal = fs::read_dir(old.path("wal"))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let (path, at) = wal
            .find_map(|path| {
                let bytes = fs::read(&path).unwrap();
                bytes
                    .windows(payload.len())
                    .rposition(|window| window == payload)
                    .map(|at| (path, at))
            })
            .unwrap();
        assert_eq!(at, position_of(&path, payload));
        let damaged_payload = copy_of(&old);
        flip(&damaged_payload.path(&name_in_wal(&path)), at + 70);
        let named = damaged_payload.judge();
        assert!(
            named.is_empty() || named == [group_id(0)],
            "{back} back: {named:?}"
        );
        assert_eq!(
            named.len(),
            usize::from(is_replayed(&old, &path)),
            "{back} back"
        );
    }
}

fn name_in_wal(path: &Path) -> String {
    format!("wal/{}", path.file_name().unwrap().to_str().unwrap())
}

/// Whether replay still needs this file after the checkpoint.
fn is_replayed(old: &Old, path: &Path) -> bool {
    let number = wal::parse_file_number(path.file_name().unwrap().to_str().unwrap()).unwrap();
    let checkpoint = fs::read(old.path("checkpoint"));
    let wal_position = checkpoint
        .ok()
        .map(|bytes| checkpoint::Checkpoint::decode(&bytes).unwrap().wal_position);
    wal_position.is_none_or(|wal_position| wal_position.file <= number)
}

fn copy_of(old: &Old) -> Old {
    let dir = ram_dir();
    copy(old.dir.path(), dir.path());
    Old {
        dir,
        models: old.models.clone(),
    }
}

#[test]
fn a_flipped_bit_anywhere_in_a_wal_record_is_detected() {
    let old = old(Ended::Killed, 12);
    let wal = "wal/wal-0000000000000001.log";
    let Payload::Data(payload) = &old.models[0].entries[6].payload else {
        panic!("an entry of data");
    };
    let at = position_of(&old.path(wal), payload);
    let batch = at - 2 * record::HEADER;
    for byte in (batch..batch + 2 * record::HEADER + 161).step_by(13) {
        let flipped = copy_of(&old);
        flip(&flipped.path(wal), byte);
        let named = flipped.judge();
        let only_the_batch_header = byte < batch + record::HEADER;
        assert_eq!(
            named.contains(&group_id(0)),
            !only_the_batch_header,
            "byte {}",
            byte - batch
        );
        assert!(
            !named.contains(&group_id(1)),
            "its later records prove that it is complete"
        );
    }
}

#[test]
fn recovery_reports_a_bit_flip_in_the_last_wal_batch_as_damage() {
    let old = old(Ended::Killed, 12);
    let (storage, _) = old.reopen();
    append(&records(&storage, 2), vec![data(1, 12, 1)]);
    let mut models = old.models.clone();
    models[2] = Model::of(&records(&storage, 2));
    drop(storage);
    let old = Old {
        dir: old.dir,
        models,
    };
    let wal = "wal/wal-0000000000000001.log";
    let Payload::Data(payload) = &old.models[2].entries[12].payload else {
        panic!("an entry of data");
    };
    flip(&old.path(wal), position_of(&old.path(wal), payload) + 3);
    assert_eq!(
        old.judge(),
        [group_id(2)],
        "the header still names the group"
    );
}

#[test]
fn recovery_reports_a_corrupt_vote_as_damage_even_if_it_is_the_last_wal_record() {
    let old = old(Ended::Killed, 12);
    let wal = old.path("wal/wal-0000000000000001.log");
    let end = fs::read(&wal)
        .unwrap()
        .iter()
        .rposition(|byte| *byte != 0)
        .unwrap();
    // The last record is the vote of log 1. Nothing follows its header.
    flip(&wal, end);
    assert!(old.judge().contains(&group_id(1)));
}

#[test]
fn recovery_marks_every_raft_log_as_damaged_if_the_write_ahead_log_is_missing() {
    let old = old(Ended::Killed, 40);
    fs::remove_dir_all(old.path("wal")).unwrap();
    assert_eq!(old.judge().len(), GROUPS as usize);
}

#[test]
fn recovery_loses_no_entries_when_one_checkpoint_file_is_damaged() {
    let whole = old(Ended::Killed, 12);
    fs::write(whole.path("checkpoint"), b"nonsense").unwrap();
    assert_eq!(whole.judge(), []);
    assert!(whole.path("checkpoint.bad-1").exists());
    let long = old(Ended::Killed, 600);
    assert!(
        !long.path("wal/wal-0000000000000001.log").exists(),
        "recycled by now"
    );
    flip(&long.path("checkpoint"), 40);
    assert_eq!(long.judge(), [], "the copy is valid");
    flip(&long.path("checkpoint"), 40);
    flip(&long.path("checkpoint.copy"), 40);
    assert_eq!(long.judge().len(), GROUPS as usize);
}

/// If it were kept, recovery without a checkpoint would replay only this file.
#[test]
fn the_initial_wal_file_is_deleted_when_the_checkpoint_moves_to_a_later_file() {
    for entries in (50..500).step_by(50) {
        let old = old(Ended::Closed, entries);
        let checkpoint = fs::read(old.path("checkpoint")).unwrap();
        let checkpoint = checkpoint::Checkpoint::decode(&checkpoint).unwrap();
        let kept = old.path("wal/wal-0000000000000001.log").exists();
        assert_eq!(kept, checkpoint.wal_position.file == 1, "{entries}");
    }
}

#[test]
fn recovery_reports_data_loss_if_the_snapshot_that_replaced_old_entries_is_corrupt() {
    let dir = ram_dir();
    let storage = open(dir.path());
    let kept = records(&storage, 0);
    let purged = records(&storage, 1);
    for log in [&kept, &purged] {
        append(log, (0..100).map(|index| data(1, index, 1)).collect());
        log.save_snapshot(at(1, 25), b"state").unwrap();
    }
    purged.purge(at(1, 25)).unwrap();
    storage.close().unwrap();
    drop((kept, purged, storage));
    let name = "00000000000000000025-0000000000000001.state";
    for n in 0..2 {
        let directory = dir.path().join(group::directory(group_id(n)));
        flip(&directory.join(name), 41);
        flip(&directory.join(format!("{name}.copy")), 41);
    }
    let (storage, damage) = Storage::open(dir.path(), OPTIONS).unwrap();
    assert_eq!(damage.len(), 2);
    assert!(
        damage.iter().all(|damage| damage.what.contains(name)),
        "{damage:?}"
    );
    assert_eq!(all(&records(&storage, 0)).len(), 100);
    assert_eq!(records(&storage, 1).state().lost, Some(Lost::Unknown));
}
