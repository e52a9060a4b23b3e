//! The fuzz target for the recovery of logs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, mpsc};
use std::{fs, io};

use chronik_model::{GroupId, SyncMode, TopicId};
use chronik_protocol::records::{BatchBuilder, patch};

use super::{GroupLog, LogEntry, LogKind, LogPosition, Payload, Storage, StorageOptions};

const OPTIONS: StorageOptions = StorageOptions {
    sync: SyncMode::Always,
    wal_bytes: 16 << 10,
    segment_bytes: 1024,
    voter_check: None,
};
const LOGS: u32 = 2;
const ENTRIES: u64 = 40;
/// More changes could remove every trace of a log. That is a lost disk, which the cluster detects.
const MAX_CHANGES: usize = 3;

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Fuzzes crash recovery: damages the files of a sample storage directory, then opens it. Every five bytes of `changes`
/// describe one change: the file, the kind of damage, the position (two bytes) and a value.
///
/// Panics if a recovered log is wrong. A log may lose entries only at its end, and must then be marked as damaged.
pub(crate) fn damage_and_recover(changes: &[u8]) {
    static FILES: LazyLock<Files> = LazyLock::new(|| in_new_directory(killed_storage));
    let mut files: Vec<_> = FILES.clone().into_iter().collect();
    for &[file, kind, high, low, value] in changes.as_chunks().0.iter().take(MAX_CHANGES) {
        let file = usize::from(file) % files.len();
        let bytes = &mut files[file].1;
        let at = usize::from(u16::from_be_bytes([high, low])) % bytes.len().max(1);
        match kind % 4 {
            0 => bytes
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|byte| *byte ^= value),
            1 => bytes
                .iter_mut()
                .skip(at)
                .take(8 * usize::from(value))
                .for_each(|byte| *byte = 0),
            2 => bytes.truncate(at),
            _ => drop(files.remove(file)),
        }
    }
    in_new_directory(|dir| {
        for (name, bytes) in &files {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap_or(dir))?;
            fs::write(path, bytes)?;
        }
        check_logs(dir)
    });
}

fn check_logs(dir: &Path) -> io::Result<()> {
    let (storage, damage) = Storage::open(dir, OPTIONS).map_err(io::Error::other)?;
    for number in 0..LOGS {
        let log = open_log(&storage, number)?;
        let kept = log.reader().entries(0..u64::MAX, usize::MAX)?;
        assert_eq!(kept, entries(0..kept.len() as u64));
        let is_marked =
            log.state().lost.is_some() && damage.iter().any(|one| one.group == log.id());
        assert!(
            is_marked || kept.len() as u64 == ENTRIES,
            "log {number} has {} entries; {damage:?}",
            kept.len()
        );
    }
    Ok(())
}

/// The first half of each log is in segments. The rest is in the write-ahead log.
fn killed_storage(dir: &Path) -> io::Result<Files> {
    for indexes in [0..ENTRIES / 2, ENTRIES / 2..ENTRIES] {
        let (storage, _) = Storage::open(dir, OPTIONS).map_err(io::Error::other)?;
        for entry in entries(indexes.clone()) {
            for number in 0..LOGS {
                let (sender, synced) = mpsc::channel();
                let done = Box::new(move |result| drop(sender.send(result)));
                open_log(&storage, number)?.append(vec![entry.clone()], done)?;
                synced.recv().map_err(io::Error::other)??;
            }
        }
        if indexes.start == 0 {
            storage.close().map_err(io::Error::other)?;
        }
    }
    let mut files = Files::new();
    let mut paths = vec![PathBuf::new()];
    while let Some(path) = paths.pop() {
        match fs::read_dir(dir.join(&path)) {
            Ok(names) => paths.extend(names.flatten().map(|name| path.join(name.file_name()))),
            Err(_file) => drop(files.insert(path.clone(), fs::read(dir.join(path))?)),
        }
    }
    Ok(files)
}

fn open_log(storage: &Storage, number: u32) -> io::Result<GroupLog> {
    let id = GroupId::partition(TopicId(uuid::Uuid::from_u128(7)), number);
    storage
        .open_log(id, LogKind::Records)
        .map_err(io::Error::other)
}

fn entries(indexes: std::ops::Range<u64>) -> Vec<LogEntry> {
    let entry = |index: u64| {
        let mut batch = BatchBuilder::new();
        batch.push(0, None, Some(&index.to_be_bytes()), &[]);
        let mut batch = batch.build().to_vec();
        patch(&mut batch, index as i64, 1);
        LogEntry {
            at: LogPosition { term: 1, index },
            payload: Payload::Data(batch.into()),
        }
    };
    indexes.map(entry).collect()
}

fn in_new_directory<T>(work: impl FnOnce(&Path) -> io::Result<T>) -> T {
    let dir = std::env::temp_dir().join(format!("chronik-fuzz-{}", uuid::Uuid::new_v4()));
    let result = fs::create_dir(&dir)
        .and_then(|()| work(&dir))
        .expect("damage is not an error");
    fs::remove_dir_all(dir).expect("the directory can be removed");
    result
}

#[test]
fn the_recovery_fuzz_target_passes_on_a_fixed_set_of_damaged_files() {
    damage_and_recover(&[]);
    for file in 0..20 {
        damage_and_recover(&[file, file, 0, 100, 1]);
    }
}
