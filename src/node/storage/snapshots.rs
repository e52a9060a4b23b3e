//! Snapshots of a group's state machine: small files, named after their log positions.
//!
//! A snapshot is stored completely or not at all: the file is synced, renamed, and its directory
//! synced. A damaged snapshot is renamed to `.bad-<n>` and reported, never partly used.
//!
//! A snapshot can be durable before the log reaches its position: openraft applies entries that are
//! still being flushed, and a snapshot from the leader is stored before it replaces the log. So a
//! snapshot after the end of the log is deleted at the next start. The leader then sends its snapshot
//! again.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use chronik_platform::host::thread;

use super::disk::Disk;
use super::group::directory;
use super::sealed::{self, FileDamage};
use super::{GroupId, LogPosition, damaged};

const SUFFIX: &str = ".state";

const MAGIC: [u8; 8] = *b"chrstate";

pub(crate) struct SnapshotFiles {
    disk: Arc<Disk>,
    directory: String,
    /// The terms by index. Async code uses this lock, so it is never held while a file is written.
    known: Mutex<BTreeMap<u64, u64>>,
    /// Held while files change. Otherwise, deleting an old file could delete a new one with the
    /// same name.
    files: Mutex<()>,
}

/// File name of a snapshot.
fn name(at: LogPosition) -> String {
    format!("{:020}-{:016x}{SUFFIX}", at.index, at.term)
}

/// Parses the position in the file name of a snapshot or of its copy.
fn position(name: &str) -> Option<LogPosition> {
    let name = name.strip_suffix(".copy").unwrap_or(name);
    let (index, term) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    Some(LogPosition {
        term: u64::from_str_radix(term, 16).ok()?,
        index: index.parse().ok()?,
    })
}

impl SnapshotFiles {
    pub(crate) fn new(disk: &Arc<Disk>, group: GroupId) -> Self {
        Self {
            disk: disk.clone(),
            directory: directory(group),
            known: Mutex::default(),
            files: Mutex::default(),
        }
    }

    /// Finds and verifies the snapshot files of a Raft group. Returns the intact snapshots, and an error message for
    /// each damaged one. Fails if the directory or a file cannot be read.
    pub(crate) fn find(disk: &Arc<Disk>, group: GroupId) -> io::Result<(Self, Vec<String>)> {
        let snapshots = Self::new(disk, group);
        let mut damaged = Vec::new();
        let mut positions: Vec<_> = disk
            .list(&snapshots.directory)?
            .iter()
            .filter_map(|name| position(name))
            .collect();
        positions.dedup();
        for at in positions {
            match snapshots.read(at) {
                Ok(_) => {
                    snapshots.known().insert(at.index, at.term);
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    damaged.push(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        Ok((snapshots, damaged))
    }

    /// Returns a message that names a damaged snapshot file, or `None` if there is none. Finds only files whose damage
    /// was detected earlier, and which were therefore renamed to `*.bad-<n>`. Fails if the directory cannot be listed.
    pub(crate) fn earlier_damage(&self) -> io::Result<Option<String>> {
        let name = self
            .disk
            .list(&self.directory)?
            .into_iter()
            .find(|name| name.contains(&format!("{SUFFIX}.bad-")));
        Ok(name.map(|name| format!("{}/{name} is a damaged snapshot", self.directory)))
    }

    /// Stores `state` as the Raft snapshot that covers the log up to `position`. The snapshot is durable on return.
    /// Waits while the disk is full. Fails if a file cannot be written or synced.
    pub(crate) fn save(&self, position: LogPosition, state: &[u8]) -> io::Result<()> {
        let mut body = Vec::with_capacity(state.len() + 16);
        body.extend(position.index.to_le_bytes());
        body.extend(position.term.to_le_bytes());
        body.extend(state);
        let bytes = sealed::seal(MAGIC, &body);
        self.disk
            .capacity
            .retry_while_full(|| self.write(position, &bytes))
    }

    fn write(&self, position: LogPosition, bytes: &[u8]) -> io::Result<()> {
        let files = self.files();
        self.disk.create_dir(&self.directory)?;
        sealed::replace(&self.disk, &self.path(position), bytes)?;
        self.disk.sync_dir("groups")?;
        self.known().insert(position.index, position.term);
        drop(files);
        Ok(())
    }

    /// Deletes an obsolete file from the Raft group's directory. Keeps the file if a new snapshot has since been stored
    /// under its name. Fails with `WouldBlock` while a snapshot is being stored, and on an I/O error.
    pub(crate) fn discard(&self, file: &str) -> io::Result<()> {
        let files = self
            .files
            .try_lock()
            .map_err(|_| io::ErrorKind::WouldBlock)?;
        if !position(file).is_some_and(|at| self.has(at)) {
            sealed::remove(&self.disk, &format!("{}/{file}", self.directory))?;
        }
        drop(files);
        Ok(())
    }

    /// Blocks until the snapshot that is being stored, if any, is synced.
    pub(crate) fn wait_for_save(&self) {
        drop(self.files());
    }

    /// Reads the newest snapshot's position and state. `None` if there is none. Fails if it is damaged or unreadable.
    pub(crate) fn newest(&self) -> io::Result<Option<(LogPosition, Bytes)>> {
        let newest = self.known().last_key_value().map(position_of);
        self.read_known(newest)
    }

    /// Reads the first Raft snapshot at or after `min_position`, and returns its position and contents. Returns `None`
    /// if there is no such snapshot. Fails if its file is damaged or cannot be read.
    pub(crate) fn read_first_from(
        &self,
        min_position: LogPosition,
    ) -> io::Result<Option<(LogPosition, Bytes)>> {
        let first = self
            .known()
            .range(min_position.index..)
            .next()
            .map(position_of);
        self.read_known(first)
    }

    /// Whether there is a snapshot at exactly this index and term.
    pub(crate) fn has(&self, at: LogPosition) -> bool {
        self.known().get(&at.index) == Some(&at.term)
    }

    /// Whether the newest Raft snapshot includes all entries that were removed from the start of the log. `last_purged`
    /// is the position of the last removed entry. False if there is no snapshot.
    pub(crate) fn covers_purged(&self, last_purged: LogPosition) -> bool {
        self.known()
            .last_key_value()
            .is_some_and(|(index, _)| *index >= last_purged.index)
    }

    /// Stops tracking the snapshots that lie beyond the log end `end`, or all snapshots if `end` is `None`. Returns
    /// their files, which the caller must delete.
    pub(crate) fn drop_beyond(&self, end: Option<LogPosition>) -> Vec<String> {
        let end = end.map(|end| end.index);
        self.drop_where(|at| Some(at.index) > end)
    }

    /// Stops tracking the snapshots whose Raft log index is below `index`. Returns their files, which the caller must
    /// delete.
    pub(crate) fn drop_before(&self, index: u64) -> Vec<String> {
        self.drop_where(|at| at.index < index)
    }

    /// Forgets all snapshots except the one at `position`. Returns the files of the forgotten snapshots, which the
    /// caller deletes.
    pub(crate) fn forget_all_except(&self, position: LogPosition) -> Vec<String> {
        self.drop_where(|at| at != position)
    }

    fn drop_where(&self, is_obsolete: impl Fn(LogPosition) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        self.known().retain(|index, term| {
            let at = position_of((index, term));
            let obsolete = is_obsolete(at);
            if obsolete {
                names.push(name(at));
            }
            !obsolete
        });
        names
    }

    fn read_known(&self, at: Option<LogPosition>) -> io::Result<Option<(LogPosition, Bytes)>> {
        let Some(at) = at else {
            return Ok(None);
        };
        let read = self.read(at);
        if read.is_err() {
            self.known().remove(&at.index);
        }
        read.map(|state| Some((at, state)))
    }

    /// Reads a snapshot. A damaged one is renamed and reported as an error.
    fn read(&self, at: LogPosition) -> io::Result<Bytes> {
        let disk = &self.disk;
        let path = self.path(at);
        let read = sealed::load(disk, &path, |bytes| check(at, bytes))?;
        read.ok_or(io::ErrorKind::NotFound)?.or_else(|what| {
            let bad = disk.unused_bad_name(&path);
            let copy = sealed::copy_path(&path);
            disk.link(if disk.exists(&path) { &path } else { &copy }, &bad)?;
            sealed::remove(disk, &path)?;
            disk.sync_dir(&self.directory)?;
            Err(damaged(format!("{path}: {what}; moved to {bad}")))
        })
    }

    fn path(&self, at: LogPosition) -> String {
        format!("{}/{}", self.directory, name(at))
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.known
            .lock()
            .expect("no thread panics while it holds the snapshots")
    }

    fn files(&self) -> MutexGuard<'_, ()> {
        thread::lock(&self.files)
    }
}

fn position_of((index, term): (&u64, &u64)) -> LogPosition {
    LogPosition {
        term: *term,
        index: *index,
    }
}

fn check(at: LogPosition, bytes: &[u8]) -> Result<Bytes, FileDamage> {
    let body = sealed::unseal(MAGIC, bytes)?;
    let (position, state) = body
        .split_at_checked(16)
        .ok_or(FileDamage::Content("it has no position"))?;
    if position[..8] != at.index.to_le_bytes() || position[8..] != at.term.to_le_bytes() {
        return Err(FileDamage::Content("it belongs to another position"));
    }
    Ok(Bytes::copy_from_slice(state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Faults;
    use crate::storage::tests::{OPTIONS, at};

    /// Its caller holds a lock that the node's async thread needs.
    #[test]
    fn discarding_a_file_does_not_wait_while_a_snapshot_is_stored() {
        let root = tempfile::tempdir().unwrap();
        let disk = Disk::open(root.path(), OPTIONS, Faults::of_directory(root.path())).unwrap();
        let snapshots = SnapshotFiles::new(&disk, GroupId::METADATA);
        let obsolete = name(at(1, 7));
        let storing = snapshots.files();
        let error = snapshots.discard(&obsolete).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        drop(storing);
        snapshots.discard(&obsolete).unwrap();
    }
}
