//! Compacted segments: what clients read from them, and what a power loss leaves of them.

use chronik_protocol::records::{BatchHeader, Batches};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::storage::disk::{FaultPlan, simulate_power_loss};
use crate::storage::view::Segment;

/// Compaction keeps the batches at every third offset.
fn is_kept(offset: i64) -> bool {
    offset % 3 == 0
}

/// All batches in a range. The last offsets may have none.
fn batches(log: &GroupLog, offsets: Range<i64>) -> io::Result<Vec<(BatchHeader, Bytes)>> {
    let mut next = offsets.start;
    let mut found = Vec::new();
    while next < offsets.end {
        let read = log.read_batches(next, offsets.end, 700)?;
        if read.is_empty() {
            break;
        }
        for batch in Batches::new(read) {
            let batch = batch.unwrap();
            let header = BatchHeader::parse(&batch).unwrap();
            next = header.last_offset() + 1;
            found.push((header, batch));
        }
    }
    Ok(found)
}

fn compact(log: &GroupLog, upto: i64) -> io::Result<()> {
    let mut writer = CompactedWriter::new(log, log.log_start(), u64::MAX);
    for (header, batch) in batches(log, log.log_start()..upto)? {
        let end = header.last_offset() + 1;
        if is_kept(header.base_offset) {
            writer.add(&batch, header.max_timestamp, end)?;
        } else {
            writer.add(&[], header.max_timestamp, end)?;
        }
    }
    writer.finish(upto, 0)
}

/// Appends entries with one record each, and a state at the end of each segment.
fn fill(log: &GroupLog, count: u64) -> io::Result<()> {
    for _ in 0..count {
        let next = log.state().last.map_or(0, |last| last.index + 1);
        let (done, result) = done();
        log.append(vec![data(1, next, 1)], done)?;
        result
            .recv()
            .unwrap_or(Err(io::ErrorKind::BrokenPipe.into()))?;
        if log.ends_sealed_segment(next) {
            log.save_snapshot(at(1, next), b"state")?;
        }
    }
    Ok(())
}

fn purge(log: &GroupLog) -> io::Result<()> {
    log.release_compacted(i64::MAX);
    log.retention_point(limits(0, -1, -1), u64::MAX)
        .map_or(Ok(()), |upto| log.purge(upto))
}

/// The base offsets of all batches since the log start.
fn offsets(log: &GroupLog) -> Vec<i64> {
    let found = batches(log, log.log_start()..log.log_end()).unwrap();
    found.iter().map(|(header, _)| header.base_offset).collect()
}

fn expected(compacted_upto: i64, end: i64) -> Vec<i64> {
    let is_there = |offset: &i64| *offset >= compacted_upto || is_kept(*offset);
    (0..end).filter(is_there).collect()
}

#[test]
fn reads_continue_from_compacted_into_uncompacted_segments() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    fill(&log, 200).unwrap();
    compact(&log, 100).unwrap();
    assert_eq!(offsets(&log), expected(100, 200));
    purge(&log).unwrap();
    // Segments have 26 entries.
    assert_eq!(log.state().purged, Some(at(1, 77)));
    assert_eq!((log.log_start(), log.compacted_upto().0), (0, 100));
    storage.close().unwrap();
    drop((log, storage));
    let storage = open(dir.path());
    let log = records(&storage, 0);
    assert_eq!(offsets(&log), expected(100, 200));
    compact(&log, 150).unwrap();
    assert_eq!(offsets(&log), expected(150, 200));
    // The entry at index n has the timestamp 1000 + n.
    let found = |timestamp, offsets| log.batch_with_timestamp(timestamp, offsets).unwrap();
    assert_eq!(found(1000, 0..200), Some(0));
    assert_eq!(found(1049, 0..200), Some(51));
    assert_eq!(found(1149, 0..200), Some(150));
    assert_eq!(found(1148, 0..150), None);
    assert_eq!(log.batch_with_max_timestamp(0..200).unwrap(), Some(199));
    assert_eq!(log.batch_with_max_timestamp(0..140).unwrap(), Some(138));
}

#[test]
fn a_compacted_segment_can_span_an_offset_gap_larger_than_u32_max() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    fill(&log, 10).unwrap();
    let all = batches(&log, 0..10).unwrap();
    let far = i64::from(u32::MAX) * 5;
    let mut later = all[1].1.to_vec();
    later[..8].copy_from_slice(&far.to_be_bytes());
    let mut writer = CompactedWriter::new(&log, 0, u64::MAX);
    writer.add(&all[0].1, 1000, 1).unwrap();
    writer.add(&later, 1001, far + 1).unwrap();
    writer.finish(far + 1, 0).unwrap();
    let segment = log.inner.lock().view.compacted[0];
    assert_eq!((segment.base_offset, segment.end_offset), (0, far + 1));
    let checked = recovery::check_segment(&storage.shared().file_cache, log.id(), &segment);
    assert!(checked.is_ok(), "{checked:?}");
}

#[test]
fn retention_removes_the_oldest_compacted_segments_first() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    fill(&log, 400).unwrap();
    compact(&log, 312).unwrap();
    purge(&log).unwrap();
    let _ = log.log_start();
    let upto = log.compacted_upto().0;
    assert_eq!((upto, log.state().purged), (312, Some(at(1, 311))));
    log.expire_compacted(limits(1100, 0, -1)).unwrap();
    let start = log.log_start();
    assert!((1..100).contains(&start), "{start}");
    assert_eq!(log.retention_point(limits(1100, 0, -1), u64::MAX), None);
    log.expire_compacted(limits(5000, 0, -1)).unwrap();
    assert_eq!(log.log_start(), 312);
    log.raise_log_start(320);
    let later: Vec<i64> = (320..400).collect();
    assert_eq!(offsets(&log), later);
}

/// Stores 200 records, compacts the first 156, and flips a bit in a file of the first compacted segment.
fn damage_compacted(dir: &Path, file: fn(&Segment) -> String) {
    let storage = open(dir);
    let log = records(&storage, 0);
    let (saved, result) = done();
    log.save_vote(
        SavedVote {
            term: 1,
            voted_for: 1,
            committed: true,
        },
        saved,
    )
    .unwrap();
    result.recv().unwrap().unwrap();
    fill(&log, 200).unwrap();
    compact(&log, 156).unwrap();
    purge(&log).unwrap();
    let segment = log.inner.lock().view.compacted[0];
    let path = dir.join(&log.inner.directory).join(file(&segment));
    storage.close().unwrap();
    drop((log, storage));
    let mut bytes = fs::read(&path).unwrap();
    bytes[30] ^= 1;
    fs::write(&path, bytes).unwrap();
}

#[test]
fn recovery_of_an_unreplicated_log_drops_only_the_damaged_block_of_a_segment() {
    for file in [Segment::data_file, Segment::index_file_name] {
        let dir = tempfile::tempdir().unwrap();
        damage_compacted(dir.path(), file);
        let options = StorageOptions {
            voter_check: Some(VoterCheck {
                node: NodeId(1),
                is_only_voter: |_, _, _| true,
            }),
            ..OPTIONS
        };
        let (storage, damage) = Storage::open(dir.path(), options).unwrap();
        let [
            DamagedLog {
                kept: KeptRecords::AllBut(gaps),
                ..
            },
        ] = &damage[..]
        else {
            panic!("{damage:?}");
        };
        assert!(
            gaps.len() == 1 && gaps[0].start == 0 && gaps[0].end < 156,
            "{gaps:?}"
        );
        storage.close().unwrap();
        drop(storage);
        let storage = open(dir.path());
        let log = records(&storage, 0);
        let mut wanted = expected(156, 200);
        wanted.retain(|offset| *offset >= gaps[0].end);
        wanted.insert(0, gaps[0].end - 1);
        assert_eq!((offsets(&log), log.state().lost), (wanted, None));
    }
}

#[test]
fn recovery_empties_a_replicated_log_that_has_a_damaged_compacted_segment() {
    let dir = tempfile::tempdir().unwrap();
    damage_compacted(dir.path(), Segment::data_file);
    let (storage, damage) = Storage::open(dir.path(), OPTIONS).unwrap();
    assert_eq!(damage.len(), 1);
    let log = records(&storage, 0);
    assert_eq!((log.state().last, log.log_end()), (None, 0));
    assert_eq!(log.state().lost, Some(Lost::Unknown));
}

#[test]
fn recovery_loses_no_data_if_either_a_segment_or_its_compacted_copy_is_damaged() {
    for (is_compacted, wanted) in [(true, expected(0, 200)), (false, expected(156, 200))] {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        let log = records(&storage, 0);
        fill(&log, 200).unwrap();
        compact(&log, 156).unwrap();
        let view = log.inner.lock().view.clone();
        let segment = if is_compacted {
            view.compacted[0]
        } else {
            view.segments[1]
        };
        let path = dir
            .path()
            .join(&log.inner.directory)
            .join(segment.data_file());
        storage.close().unwrap();
        drop((log, storage));
        fs::write(path, b"damaged").unwrap();
        for reports in [1, 0] {
            let (storage, damage) = Storage::open(dir.path(), OPTIONS).unwrap();
            let log = records(&storage, 0);
            assert_eq!(
                (damage.len(), log.state().lost),
                (reports, None),
                "{damage:?}"
            );
            assert_eq!(offsets(&log), wanted);
            storage.close().unwrap();
        }
    }
}

#[test]
fn recovery_resets_a_compacted_log_to_empty_if_its_directory_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    damage_compacted(dir.path(), Segment::data_file);
    fs::remove_dir_all(dir.path().join(group::directory(group_id(0)))).unwrap();
    let (storage, _damage) = Storage::open(dir.path(), OPTIONS).unwrap();
    let state = records(&storage, 0).state();
    assert_eq!((state.last, state.lost), (None, Some(Lost::Unknown)));
}

#[test]
fn a_follower_installs_the_leaders_compacted_segments_along_with_a_snapshot() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let storages = dirs.each_ref().map(|dir| open(dir.path()));
    let leader = records(&storages[0], 0);
    let follower = records(&storages[1], 0);
    fill(&leader, 200).unwrap();
    compact(&leader, 156).unwrap();
    fill(&follower, 10).unwrap();
    let listed = leader.compacted_segments();
    let (copy, files) = follower.create_copy(listed).unwrap();
    for file in files {
        let mut position = 0;
        while position < file.length {
            let piece = leader.read_compacted(&file.name, position).unwrap();
            file.write(&piece, position).unwrap();
            position += piece.len() as u64;
        }
    }
    follower.stage_copy(copy.clone()).unwrap();
    follower.save_snapshot(at(1, 155), b"state").unwrap();
    let (reset, result) = done();
    follower.reset(at(1, 155), 156, reset).unwrap();
    result.recv().unwrap().unwrap();
    follower.discard_unused(&copy).unwrap();
    assert_eq!(offsets(&follower), expected(156, 156));
    drop((follower, storages));
    let log = records(&open(dirs[1].path()), 0);
    fill(&log, 20).unwrap();
    assert_eq!(offsets(&log), expected(156, 176));
}

/// Compacts again and again, until the power fails at a random disk operation. Returns what was wrong
/// after the next start.
fn lose_power(seed: u64) -> Result<(), String> {
    let dir = ram_dir();
    fs::write(dir.path().join("ledger"), b"").unwrap();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut acknowledged = 0;
    for life in 0..4 {
        let plan = FaultPlan {
            die_at: (life < 3).then(|| rng.random_range(20..300)),
            ..FaultPlan::default()
        };
        let opened = Storage::open_with(dir.path(), OPTIONS, Faults::from_plan(plan));
        let Ok((storage, damage)) = opened else {
            simulate_power_loss(dir.path(), rng.random()).unwrap();
            continue;
        };
        if !damage.is_empty() {
            return Err(format!("life {life}: {damage:?}"));
        }
        let Ok(log) = storage.open_log(group_id(0), LogKind::Records) else {
            simulate_power_loss(dir.path(), rng.random()).unwrap();
            continue;
        };
        if life == 3 {
            let found = offsets(&log);
            let is_there = |offset: &i64| found.binary_search(offset).is_ok();
            let mut kept = (0..acknowledged).filter(|offset| is_kept(*offset));
            return match kept.find(|offset| !is_there(offset)) {
                Some(lost) => Err(format!("offset {lost} of {acknowledged} is lost")),
                None => Ok(()),
            };
        }
        let mut live = || {
            fill(&log, rng.random_range(1..60))?;
            acknowledged = log.log_end();
            compact(&log, rng.random_range(0..=acknowledged))?;
            purge(&log)
        };
        while live().is_ok() {}
        drop((log, storage));
        simulate_power_loss(dir.path(), rng.random()).unwrap();
    }
    Err("the log does not open after the last power loss".into())
}

#[test]
fn records_retained_by_compaction_survive_a_power_loss() {
    for seed in 0..100 {
        assert_eq!(lose_power(seed), Ok(()), "seed {seed}");
    }
}
