//! Writes segments and checkpoints from the entries that are durable in the write-ahead log.
//!
//! Payloads and index rows go to the page cache in the order of the write-ahead log, and only after
//! its sync. So a row proves that its entry was acknowledged. A checkpoint syncs everything written
//! since the last one, and only then deletes the files that are no longer needed. This code runs in
//! the flusher's thread, and during replay after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, MutexGuard};

use super::checkpoint::{self, Checkpoint};
use super::disk::{Disk, DiskFile, UnsyncedPaths};
use super::group::{LogInner, directory};
use super::index_row::{IndexRow, ROW};
use super::record::{LogChange, StoredEntry, WalRecord};
use super::segment_file_cache::SegmentFileCache;
use super::view::{LogView, Segment};
use super::wal::{WalFileAllocator, WalPosition};
use super::{GroupId, damaged, sealed, synced};

/// The write-ahead log batch that an entry came from.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchId {
    pub seq: u64,
    /// Whether the batch was acknowledged without a sync.
    pub unsynced: bool,
}

/// A record and the write-ahead log batch that it came from.
pub(super) type WrittenRecord<'a> = (&'a WalRecord, BatchId);

/// The state of a group's log, with only the changes that are already written to its segments.
#[derive(Default)]
pub(super) struct FlushedLog {
    pub view: LogView,
    pub group_seq: u64,
    /// The log that callers of the storage use. A checkpoint gets the commit position from it.
    pub log: Option<Arc<LogInner>>,
    /// The numbers of the segments with unsynced bytes. `view` may have lost some of them since.
    dirty: BTreeSet<u64>,
    /// Whether the group's directory has unsynced file names.
    names_dirty: bool,
}

/// The logs that callers of the storage use now.
pub(super) type LiveLogs = Mutex<BTreeMap<GroupId, Arc<LogInner>>>;

pub(super) struct SegmentWriter {
    disk: Arc<Disk>,
    file_cache: Arc<SegmentFileCache>,
    allocator: WalFileAllocator,
    pub groups: BTreeMap<GroupId, FlushedLog>,
    /// Files to delete after the next checkpoint.
    obsolete_files: Vec<(GroupId, String)>,
    /// Directories to delete after the next checkpoint.
    removed: BTreeSet<GroupId>,
    directories_dirty: bool,
    /// The number of the oldest write-ahead log file that is still needed.
    oldest_wal: u64,
    synced_file: Option<DiskFile>,
}

impl SegmentWriter {
    /// Creates the writer of a node's segment files; the logs of the Raft groups are added later. `oldest_wal_file` is
    /// the number of the oldest write-ahead log file still in use.
    pub(super) fn new(
        disk: Arc<Disk>,
        file_cache: Arc<SegmentFileCache>,
        allocator: WalFileAllocator,
        oldest_wal_file: u64,
    ) -> Self {
        Self {
            disk,
            file_cache,
            allocator,
            groups: BTreeMap::new(),
            obsolete_files: Vec::new(),
            removed: BTreeSet::new(),
            directories_dirty: false,
            oldest_wal: oldest_wal_file,
            synced_file: None,
        }
    }

    pub(super) fn allocator(&self) -> &WalFileAllocator {
        &self.allocator
    }

    /// Writes the changes in write-ahead log `records` to a Raft group's segments. The records must be in order, and
    /// all belong to that group.
    ///
    /// Fails if a segment cannot be written, or if a change does not fit the log, such as an entry that skips an index.
    pub(super) fn apply(&mut self, records: &[WrittenRecord<'_>]) -> io::Result<()> {
        // Consecutive entries of one segment are written together, even if there is a new commit
        // position between them.
        let together = |_: &WrittenRecord<'_>, (next, _): &WrittenRecord<'_>| match &next.change {
            LogChange::Append(entry) => entry.opens.is_none(),
            LogChange::Commit(_) => true,
            _ => false,
        };
        for run in records.chunk_by(together) {
            let (Some((first, _)), Some((last, _))) = (run.first(), run.last()) else {
                continue;
            };
            let mut entries = Vec::with_capacity(run.len());
            for (record, batch) in run {
                match &record.change {
                    LogChange::Append(entry) => entries.push((entry, *batch)),
                    _ => self.change(record)?,
                }
            }
            self.append(first.group, &entries)?;
            if let Some(written) = self.groups.get_mut(&first.group) {
                written.group_seq = last.group_seq;
            }
        }
        Ok(())
    }

    /// Records in the file `wal/synced` that the write-ahead log is durable up to `batch`. Crash recovery reads this
    /// file (see [`synced`]). Does nothing if `batch` was written without a sync. Fails if the file cannot be written.
    pub(super) fn note_synced(&mut self, batch: BatchId) -> io::Result<()> {
        if batch.unsynced {
            return Ok(());
        }
        let synced_file = match self.synced_file.take() {
            Some(synced_file) => synced_file,
            None if self.disk.exists(synced::PATH) => self.disk.open_file(synced::PATH)?,
            None => self
                .disk
                .capacity
                .retry_while_full(|| self.disk.create(synced::PATH))?,
        };
        synced_file.write_with_retry(&[IoSlice::new(&synced::encode(batch.seq))], 0)?;
        self.synced_file = Some(synced_file);
        Ok(())
    }

    /// Schedules files of a Raft group for deletion after the storage writes its next checkpoint.
    pub(super) fn schedule_deletion(&mut self, group: GroupId, file_names: &[String]) {
        let obsolete_files = file_names.iter().map(|name| (group, name.clone()));
        self.obsolete_files.extend(obsolete_files);
    }

    fn change(&mut self, record: &WalRecord) -> io::Result<()> {
        let group = record.group;
        let written = self.groups.entry(group).or_default();
        for segment in written.view.apply(&record.change).map_err(damaged)? {
            let names = [segment.data_file(), segment.index_file_name()];
            self.obsolete_files.extend(names.map(|name| (group, name)));
        }
        if record.change == LogChange::Remove {
            self.groups.remove(&group);
            self.removed.insert(group);
        }
        Ok(())
    }

    fn append(&mut self, group: GroupId, entries: &[(&StoredEntry, BatchId)]) -> io::Result<()> {
        let Some((first, _)) = entries.first() else {
            return Ok(());
        };
        let written = self.groups.entry(group).or_default();
        let mut rows = Vec::with_capacity(entries.len() * ROW);
        let mut data = Vec::with_capacity(entries.len());
        let mut start = None;
        for (entry, batch) in entries {
            let position = written.view.append(entry).map_err(damaged)?;
            IndexRow::new(entry, position, batch.seq, batch.unsynced).encode(group, &mut rows);
            if entry.data_len() > 0 {
                data.push(IoSlice::new(&entry.payload));
            }
            start.get_or_insert(position);
        }
        let Some(segment) = written.view.segments.last().copied() else {
            return Ok(());
        };
        written.dirty.insert(segment.number);
        let row_at = (first.at.index - segment.first) * ROW as u64;
        let opens = first.opens.is_some();
        written.names_dirty |= opens;
        let directory = directory(group);
        let capacity = &self.disk.capacity;
        if opens {
            // A snapshot that is being saved may have created the directory without syncing its
            // name yet. So the name is synced even if the directory exists.
            capacity.retry_while_full(|| self.disk.create_dir(&directory))?;
            self.directories_dirty |= written.view.segments.len() == 1;
        }
        let file = |path: &str| {
            if opens {
                capacity.retry_while_full(|| self.file_cache.create(path))
            } else {
                self.file_cache.get(path)
            }
        };
        for (data_path, row_path) in written.view.files(&directory, &segment) {
            let data_file = file(&data_path)?;
            let row_file = file(&row_path)?;
            if !data.is_empty() {
                data_file.write_with_retry(&data, start.unwrap_or(0))?;
            }
            row_file.write_with_retry(&[IoSlice::new(&rows)], row_at)?;
        }
        Ok(())
    }

    /// Syncs the segment files and writes a checkpoint, so that WAL replay after a restart begins at `wal_position`.
    /// Then deletes obsolete files, except those that `open_logs` still use. Fails if a file cannot be written, synced
    /// or deleted.
    pub(super) fn checkpoint(
        &mut self,
        wal_position: WalPosition,
        open_logs: &LiveLogs,
    ) -> io::Result<()> {
        let mut unsynced = UnsyncedPaths::default();
        for (id, written) in &mut self.groups {
            written.take_unsynced(directory(*id), &mut unsynced);
            written.update_committed();
        }
        if std::mem::take(&mut self.directories_dirty) {
            unsynced.directories.push("groups".to_owned());
        }
        self.disk.sync_together(unsynced)?;
        let groups = self
            .groups
            .iter()
            .map(|(id, written)| (*id, &written.view, written.group_seq));
        let bytes = Checkpoint::encode(wal_position, groups);
        // Until both copies of the checkpoint are replaced, the older one may still need the
        // obsolete files.
        let replace = || sealed::replace(&self.disk, checkpoint::PATH, &bytes);
        self.disk.capacity.retry_while_full(replace)?;
        self.clean(open_logs)?;
        for number in self.oldest_wal..wal_position.file {
            self.allocator.retire(number)?;
        }
        self.oldest_wal = self.oldest_wal.max(wal_position.file);
        Ok(())
    }

    /// Deletes files that no checkpoint describes any more.
    ///
    /// A removed log may have been created again, and may already have a snapshot with the name of an
    /// old one. So `live` is locked for each deletion.
    fn clean(&mut self, live: &LiveLogs) -> io::Result<()> {
        // On a file system with copy-on-write, a deletion needs space too.
        let capacity = &self.disk.capacity;
        // Directories go first, so that their obsolete files move into the trash with them.
        for group in std::mem::take(&mut self.removed) {
            capacity.retry_while_full(|| {
                let live = lock(live);
                if self.groups.contains_key(&group) || live.contains_key(&group) {
                    return Ok(());
                }
                let directory = directory(group);
                self.file_cache.close_files_in(&directory);
                self.disk.remove_dir(&directory)
            })?;
        }
        for (group, name) in std::mem::take(&mut self.obsolete_files) {
            capacity.retry_while_full(|| self.delete_file(live, group, &name))?;
        }
        Ok(())
    }

    fn delete_file(&self, live: &LiveLogs, group: GroupId, name: &str) -> io::Result<()> {
        let path = format!("{}/{name}", directory(group));
        self.file_cache.forget(&path);
        loop {
            let logs = lock(live);
            let Some(log) = logs.get(&group).cloned() else {
                return sealed::remove(&self.disk, &path);
            };
            match log.snapshots.discard(name) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            // The node's async thread needs this lock, and must not wait for the syncs of a snapshot.
            drop(logs);
            log.snapshots.wait_for_save();
        }
    }
}

fn lock(live: &LiveLogs) -> MutexGuard<'_, BTreeMap<GroupId, Arc<LogInner>>> {
    live.lock()
        .expect("no thread panics while it holds the groups")
}

impl FlushedLog {
    /// Creates the segment writer's state for a log that recovery found on disk. `group_seq` is the sequence number of
    /// the last WAL record that was applied to the log.
    pub(super) fn from_recovery(view: LogView, group_seq: u64) -> Self {
        Self {
            view,
            group_seq,
            ..Self::default()
        }
    }

    fn take_unsynced(&mut self, directory: String, unsynced: &mut UnsyncedPaths) {
        let dirty = std::mem::take(&mut self.dirty);
        let is_dirty = |segment: &&Segment| dirty.contains(&segment.number);
        for segment in self.view.segments.iter().filter(is_dirty) {
            for (data, rows) in self.view.files(&directory, segment) {
                unsynced.files.extend([data, rows]);
            }
        }
        if std::mem::take(&mut self.names_dirty) {
            unsynced.directories.push(directory);
        }
    }

    fn update_committed(&mut self) {
        let committed = self
            .log
            .as_ref()
            .map(|log| log.commit_for_checkpoint(self.group_seq));
        self.view.committed = committed.flatten().or(self.view.committed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Faults;
    use crate::storage::snapshots::SnapshotFiles;
    use crate::storage::tests::{OPTIONS, at};

    #[test]
    fn cleaning_up_a_deleted_log_keeps_the_snapshot_of_a_new_log_with_the_same_id() {
        let root = tempfile::tempdir().unwrap();
        let disk = Disk::open(root.path(), OPTIONS, Faults::of_directory(root.path())).unwrap();
        disk.create_dir("groups").unwrap();
        let file_cache = Arc::new(SegmentFileCache::new(disk.clone()));
        let allocator = WalFileAllocator::new(disk.clone(), 1 << 20);
        let mut writer = SegmentWriter::new(disk.clone(), file_cache, allocator, 1);
        let id = GroupId::METADATA;
        // The old log had a snapshot with the same name.
        let snapshots = SnapshotFiles::new(&disk, id);
        snapshots.save(at(1, 7), b"state").unwrap();
        let start = WalPosition {
            file: 1,
            position: 0,
            seq: 0,
        };
        writer.removed.insert(id);
        let names: Vec<String> = std::fs::read_dir(root.path().join(directory(id)))
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        writer.schedule_deletion(id, &names);
        // The writer has not received the first change of the new log yet.
        let log = LogInner::new(id, LogView::default(), 0, snapshots);
        let live = LiveLogs::new([(id, Arc::new(log))].into());
        writer.checkpoint(start, &live).unwrap();
        for name in &names {
            assert!(disk.exists(&format!("{}/{name}", directory(id))), "{name}");
        }
        writer.removed.insert(id);
        writer.schedule_deletion(id, &names);
        let none = LiveLogs::default();
        writer.checkpoint(start, &none).unwrap();
        assert!(!disk.exists(&directory(id)));
        let moved = format!("trash/{}", disk.list("trash").unwrap()[0]);
        assert_eq!(disk.list(&moved).unwrap().len(), names.len());
    }
}
