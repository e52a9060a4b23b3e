//! The file `reserve`: allocated blocks without content, which no other program can take.
//!
//! To delete records, a node must first write a snapshot and a checkpoint. On a full file system it shortens this file to
//! get the space for them. The file has no data, so it is never synced, and may be missing or have any length.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{FallocateFlags, fallocate};

const NAME: &str = "reserve";
/// Enough for the records in flight under ordinary load, and for the snapshots of some hundred partitions.
const MAX_BYTES: u64 = 8 << 20;
/// The file is released in this many steps, because a program that is still writing takes the rest of each step.
const STEPS: u64 = 64;

pub(crate) struct ReserveFile {
    /// Locked while the length changes.
    path: Mutex<PathBuf>,
    full_length: u64,
    length: AtomicU64,
}

impl ReserveFile {
    /// Does no I/O. A storage with small write-ahead log files gets a small reserve.
    pub(crate) fn new(root: &Path, wal_bytes: u64) -> Self {
        Self {
            path: Mutex::new(root.join(NAME)),
            full_length: MAX_BYTES.min(wal_bytes / 2),
            length: AtomicU64::new(0),
        }
    }

    /// Allocates the whole file, if that takes at most half of `free_bytes`. Fails if there is no space after all, or if
    /// the file system cannot allocate blocks in advance.
    pub(crate) fn refill(&self, free_bytes: i64) -> io::Result<()> {
        self.resize(|file, length| {
            let missing = self.full_length.saturating_sub(length);
            if missing > 0 && missing as i64 <= free_bytes / 2 {
                fallocate(file, FallocateFlags::empty(), length, missing)?;
            }
            Ok(())
        })
    }

    /// Returns one step to the file system. False if nothing is left.
    pub(crate) fn release_step(&self) -> bool {
        let step = self.full_length.div_ceil(STEPS);
        let released = self.resize(|file, length| match length {
            0 => Err(io::ErrorKind::StorageFull.into()),
            _ => file.set_len(length.saturating_sub(step)),
        });
        released.is_ok()
    }

    pub(crate) fn is_half_used(&self) -> bool {
        self.length.load(Ordering::Relaxed) <= self.full_length / 2
    }

    fn resize(&self, change: impl FnOnce(&File, u64) -> io::Result<()>) -> io::Result<()> {
        let path = self.path.lock().expect("no holder panics");
        let file = File::options().append(true).create(true).open(&*path)?;
        let changed = change(&file, file.metadata()?.len());
        self.length.store(file.metadata()?.len(), Ordering::Relaxed);
        changed
    }
}
