//! Tracks what a power loss would remove: unsynced bytes and unsynced file names.
//!
//! The ledger is active only if the storage directory has a file `ledger`, which a test creates
//! empty. That file has one slot of 256 bytes for each tracked file or directory, rewritten at each
//! change. It is never synced, because tests kill the process and not the machine. After one or
//! more runs, `simulate_power_loss` reads it.
//!
//! The unsynced bytes of a file are one range, from the lowest to the highest byte written since
//! its last sync. Until a rename or removal is durable, the file that was replaced or removed stays
//! in the same directory, under a name that ends with [`UNDO`].

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use chronik_platform::host::HashMap;

use super::parent;

/// Suffix of a file that was replaced or removed, until that change is synced.
pub(super) const UNDO: &str = ".~undo";
/// The ledger's file name in the storage directory.
pub(super) const NAME: &str = "ledger";
const SLOT: usize = 256;
const FIXED: usize = 32;

/// Whether a file name is durable, and what has changed since the directory was synced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NameState {
    Synced,
    /// Created since the last sync of the directory.
    Created,
    /// Renamed since the last sync of the directory. Has the previous name.
    RenamedFrom(String),
    /// Removed since the last sync of the directory.
    Removed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FileSyncState {
    /// Relative to the storage directory.
    pub path: String,
    pub name: NameState,
    /// Range of the unsynced bytes.
    pub dirty: Range<u64>,
    pub synced_len: u64,
}

/// Tracks unsynced data for simulated power losses. Methods fail if the ledger file or an undo link cannot be
/// read or written.
pub(super) struct Ledger {
    root: PathBuf,
    inner: Mutex<LedgerState>,
}

struct LedgerState {
    file: File,
    slots: Vec<Option<FileSyncState>>,
    by_path: HashMap<String, usize>,
}

impl Ledger {
    /// Opens the ledger of the directory `root`: the file that tracks unsynced changes, so that a simulated power loss
    /// can discard them. Returns `None` if the file does not exist. Fails if it cannot be opened or read.
    pub(super) fn open_if_exists(root: &Path) -> io::Result<Option<Self>> {
        let path = root.join(NAME);
        if !path.exists() {
            return Ok(None);
        }
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        let slots = read_slots(&fs::read(&path)?);
        let by_path = (slots.iter().enumerate())
            .filter_map(|(at, slot)| Some((slot.as_ref()?.path.clone(), at)))
            .collect();
        Ok(Some(Self {
            root: root.to_owned(),
            inner: Mutex::new(LedgerState {
                file,
                slots,
                by_path,
            }),
        }))
    }

    /// Starts tracking an existing file for power loss simulation, and treats its `length` bytes as synced. Does
    /// nothing if the file is already tracked. Fails if the ledger file cannot be written.
    pub(super) fn track_existing(&self, path: &str, length: u64) -> io::Result<()> {
        let mut inner = self.inner();
        if inner.by_path.contains_key(path) {
            return Ok(());
        }
        inner.put(FileSyncState::new(path, NameState::Synced, length))
    }

    /// Records that the file `path` was created but its directory is not synced yet, so a simulated power loss may
    /// remove the file. Fails if the ledger file cannot be written.
    pub(super) fn record_new_file(&self, path: &str) -> io::Result<()> {
        self.inner()
            .put(FileSyncState::new(path, NameState::Created, 0))
    }

    /// Records that the directory `path` was created but not synced yet, so a simulated power loss may remove it. Fails
    /// if the ledger file cannot be written.
    pub(super) fn record_new_directory(&self, path: &str) -> io::Result<()> {
        self.record_new_file(path)
    }

    /// Marks a byte range of the file `path` as unsynced, so that a simulated power loss can discard it. Call this
    /// before the write, in case the process is killed in between. Fails if the ledger file cannot be written.
    pub(super) fn record_write(&self, path: &str, range: Range<u64>) -> io::Result<()> {
        self.inner().change(path, |slot| {
            let dirty = &slot.dirty;
            slot.dirty = if dirty.is_empty() {
                range
            } else {
                dirty.start.min(range.start)..dirty.end.max(range.end)
            };
        })
    }

    /// Records that the file `path` was synced at a size of `length` bytes, so that a simulated power loss keeps that
    /// data. Fails if the ledger's own file cannot be written.
    pub(super) fn record_sync(&self, path: &str, length: u64) -> io::Result<()> {
        self.inner().change(path, |slot| {
            slot.dirty = 0..0;
            slot.synced_len = length;
        })
    }

    /// Records a rename that is not durable yet. Call this before the rename: it backs up the file at `to`, so that a
    /// simulated power loss can restore it. Fails on an I/O error.
    pub(super) fn record_rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.keep_undo(to)?;
        let mut inner = self.inner();
        let mut slot = inner.take(from)?.unwrap_or_else(|| {
            let length = fs::metadata(self.root.join(from)).map_or(0, |meta| meta.len());
            FileSyncState::new(from, NameState::Synced, length)
        });
        inner.move_below(from, to)?;
        let was = match slot.name {
            NameState::RenamedFrom(first) => first,
            _ => from.to_owned(),
        };
        slot.name = NameState::RenamedFrom(was);
        to.clone_into(&mut slot.path);
        inner.put(slot)
    }

    /// Records that the file `path` is about to be deleted. A fully synced file is backed up, so that a simulated power
    /// loss can undo the deletion. Fails on an I/O error.
    pub(super) fn record_deletion(&self, path: &str) -> io::Result<()> {
        let mut inner = self.inner();
        let Some(slot) = inner.take(path)? else {
            return Ok(());
        };
        if slot.name == NameState::Synced && slot.dirty.is_empty() {
            drop(inner);
            self.keep_undo(path)?;
            return self
                .inner()
                .put(FileSyncState::new(path, NameState::Removed, 0));
        }
        Ok(())
    }

    /// Stops tracking unsynced changes to the directory `path` and its contents, so that a simulated power loss does
    /// not restore them. Fails if the ledger file cannot be written.
    pub(super) fn forget_directory(&self, path: &str) -> io::Result<()> {
        let mut inner = self.inner();
        for inside in inner.below(path) {
            inner.take(&inside)?;
        }
        inner.take(path)?;
        Ok(())
    }

    /// Records that the directory `path` was synced. A simulated power loss then keeps the earlier creations, renames
    /// and removals in it. Fails if the ledger file cannot be written.
    pub(super) fn record_directory_sync(&self, path: &str) -> io::Result<()> {
        let mut inner = self.inner();
        let children: Vec<String> = (inner.slots.iter().flatten())
            .filter(|slot| slot.name != NameState::Synced && parent(&slot.path) == path)
            .map(|slot| slot.path.clone())
            .collect();
        for child in children {
            drop(fs::remove_file(self.undo(&child)));
            let gone = inner
                .slot(&child)
                .is_some_and(|slot| slot.name == NameState::Removed);
            if gone {
                inner.take(&child)?;
            } else {
                inner.change(&child, |slot| slot.name = NameState::Synced)?;
            }
        }
        Ok(())
    }

    /// Keeps the file at `path` under a second name with the suffix [`UNDO`], so that a simulated
    /// power loss can restore it. Does nothing if an older file is already kept there.
    fn keep_undo(&self, path: &str) -> io::Result<()> {
        let full = self.root.join(path);
        let undo = self.undo(path);
        if full.is_file() && !undo.exists() {
            fs::hard_link(full, undo)?;
        }
        Ok(())
    }

    fn undo(&self, path: &str) -> PathBuf {
        self.root.join(format!("{path}{UNDO}"))
    }

    fn inner(&self) -> MutexGuard<'_, LedgerState> {
        self.inner
            .lock()
            .expect("no thread panics while it keeps the ledger")
    }
}

impl LedgerState {
    fn slot(&self, path: &str) -> Option<&FileSyncState> {
        self.slots[*self.by_path.get(path)?].as_ref()
    }

    fn put(&mut self, slot: FileSyncState) -> io::Result<()> {
        let free = || self.slots.iter().position(Option::is_none);
        let at = (self.by_path.get(&slot.path).copied())
            .or_else(free)
            .unwrap_or(self.slots.len());
        if at == self.slots.len() {
            self.slots.push(None);
        }
        self.by_path.insert(slot.path.clone(), at);
        self.slots[at] = Some(slot);
        self.store(at)
    }

    fn change(&mut self, path: &str, change: impl FnOnce(&mut FileSyncState)) -> io::Result<()> {
        let Some(&at) = self.by_path.get(path) else {
            return Ok(());
        };
        if let Some(slot) = &mut self.slots[at] {
            change(slot);
        }
        self.store(at)
    }

    fn take(&mut self, path: &str) -> io::Result<Option<FileSyncState>> {
        let Some(at) = self.by_path.remove(path) else {
            return Ok(None);
        };
        let slot = self.slots[at].take();
        self.store(at)?;
        Ok(slot)
    }

    fn below(&self, directory: &str) -> Vec<String> {
        let prefix = format!("{directory}/");
        self.by_path
            .keys()
            .filter(|path| path.starts_with(&prefix))
            .cloned()
            .collect()
    }

    /// Changes the paths of all files in a directory that is renamed.
    fn move_below(&mut self, from: &str, to: &str) -> io::Result<()> {
        for inside in self.below(from) {
            if let Some(mut slot) = self.take(&inside)? {
                slot.path = format!("{to}{}", &inside[from.len()..]);
                self.put(slot)?;
            }
        }
        Ok(())
    }

    fn store(&mut self, at: usize) -> io::Result<()> {
        let bytes = self.slots[at]
            .as_ref()
            .map_or([0; SLOT], FileSyncState::to_bytes);
        self.file.write_all_at(&bytes, (at * SLOT) as u64)
    }
}

impl FileSyncState {
    fn new(path: &str, name: NameState, synced_len: u64) -> Self {
        Self {
            path: path.to_owned(),
            name,
            dirty: 0..0,
            synced_len,
        }
    }

    fn to_bytes(&self) -> [u8; SLOT] {
        let (tag, from) = match &self.name {
            NameState::Synced => (1, ""),
            NameState::Created => (2, ""),
            NameState::RenamedFrom(from) => (3, from.as_str()),
            NameState::Removed => (4, ""),
        };
        assert!(
            FIXED + self.path.len() + from.len() <= SLOT,
            "the paths of the storage are short"
        );
        let mut bytes = [0; SLOT];
        bytes[..8].copy_from_slice(&self.dirty.start.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.dirty.end.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.synced_len.to_le_bytes());
        bytes[24] = tag;
        bytes[25] = self.path.len() as u8;
        bytes[26] = from.len() as u8;
        let middle = FIXED + self.path.len();
        bytes[FIXED..middle].copy_from_slice(self.path.as_bytes());
        bytes[middle..middle + from.len()].copy_from_slice(from.as_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let number = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
        let middle = FIXED + usize::from(*bytes.get(25)?);
        let end = middle + usize::from(*bytes.get(26)?);
        let text = |range: Range<usize>| String::from_utf8(bytes.get(range)?.to_vec()).ok();
        let name = match bytes.get(24)? {
            1 => NameState::Synced,
            2 => NameState::Created,
            3 => NameState::RenamedFrom(text(middle..end)?),
            4 => NameState::Removed,
            _ => return None,
        };
        Some(Self {
            path: text(FIXED..middle)?,
            name,
            dirty: number(0)?..number(8)?,
            synced_len: number(16)?,
        })
    }
}

/// Decodes the ledger, a file that tracks unsynced writes so that tests can simulate a power loss. Each slot of the
/// ledger describes one tracked file; a free slot yields `None`.
pub(super) fn read_slots(bytes: &[u8]) -> Vec<Option<FileSyncState>> {
    bytes.chunks(SLOT).map(FileSyncState::from_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unsynced_byte_range_and_pending_rename_of_a_file_survive_encoding_and_decoding() {
        let slot = FileSyncState {
            path: "wal/wal-0000000000000002.log".to_owned(),
            name: NameState::RenamedFrom("wal/wal-0000000000000001.log".to_owned()),
            dirty: 512..8192,
            synced_len: 4096,
        };
        assert_eq!(FileSyncState::from_bytes(&slot.to_bytes()), Some(slot));
        assert_eq!(FileSyncState::from_bytes(&[0; SLOT]), None);
    }
}
