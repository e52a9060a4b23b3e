//! All file operations of the storage.
//!
//! Tests use real files and no simulated disk. For tests of disk faults and power loss:
//!
//! - [`Faults`] makes operations fail or take longer.
//! - If the storage directory has a file `ledger`, [`Ledger`] records what a power loss would
//!   remove.
//! - A file `power-cut` in that directory makes the next start simulate a power loss.
//!
//! A file `quota` limits the size of the stored data (`capacity.rs`). Paths are relative to the
//! storage directory. Operations are not retried here. A caller that cannot do without a write passes it to
//! [`Capacity::retry_while_full`].

mod capacity;
mod direct;
mod faults;
mod ledger;
mod power_loss;
mod reserve;
mod sync_delay;
mod trash;

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use capacity::Capacity;
pub(super) use capacity::WhenFull;
pub(crate) use capacity::{SpaceLevel, is_out_of_space};
use chronik_model::SyncMode;
pub(super) use direct::{BLOCK, DirectFile};
pub(super) use faults::{DiskOperation, Faults};
#[cfg(test)]
pub(super) use faults::{FaultPlan, SyncKind};
use ledger::Ledger;
use nix::errno::Errno;
use nix::libc::off_t;
use nix::sys::uio::pwritev;
#[cfg(test)]
pub(super) use power_loss::simulate_power_loss;
pub(super) use power_loss::simulate_requested_power_loss;
use rustix::buffer::spare_capacity;
use rustix::io::{pread, retry_on_intr};
use sync_delay::SyncDelay;
use trash::Trash;

use super::StorageOptions;

/// A storage directory.
///
/// Methods fail on an error of the file system or an injected fault.
pub(crate) struct Disk {
    root: PathBuf,
    root_handle: File,
    pub capacity: Capacity,
    pub sync_delay: SyncDelay,
    pub trash: Trash,
    sync: SyncMode,
    ledger: Option<Ledger>,
    pub(super) faults: Faults,
}

/// The paths for [`Disk::sync_together`].
#[derive(Default)]
pub(crate) struct UnsyncedPaths {
    pub files: Vec<String>,
    pub directories: Vec<String>,
}

/// An open file. Reads and writes take a position.
///
/// Methods fail on an error of the file system or an injected fault.
pub(crate) struct DiskFile {
    disk: Arc<Disk>,
    path: String,
    file: File,
}

impl Disk {
    /// Opens the existing storage directory `root`. `faults` holds the disk faults that a test injects. Fails if the
    /// directory has a control file for simulating a full disk or a power loss, and that file cannot be loaded.
    pub(crate) fn open(
        root: &Path,
        options: StorageOptions,
        faults: Faults,
    ) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            root: root.to_owned(),
            root_handle: File::open(root)?,
            capacity: Capacity::of(root, options.wal_bytes)?,
            sync_delay: SyncDelay::of(root),
            trash: Trash::new(root),
            sync: options.sync,
            ledger: Ledger::open_if_exists(root)?,
            faults,
        }))
    }

    /// Opens a file for reading and writing. Fails if it is missing, or on an I/O error.
    pub(crate) fn open_file(self: &Arc<Self>, path: &str) -> io::Result<DiskFile> {
        let file = self.named("open", path, |full| {
            OpenOptions::new().read(true).write(true).open(full)
        })?;
        self.update_ledger(|ledger| ledger.track_existing(path, file.metadata()?.len()))?;
        Ok(self.handle(path, file))
    }

    /// Creates an empty file, or empties an existing one. The name is durable after [`Disk::sync_dir`]. Fails if the
    /// parent is missing, or on an I/O error.
    pub(crate) fn create(self: &Arc<Self>, path: &str) -> io::Result<DiskFile> {
        self.faults.inject_before(DiskOperation::Name, path)?;
        let file = self.named("create", path, |full| {
            let growth = || {
                Ok(full
                    .metadata()
                    .map_or(NAME_BYTES, |old| -(old.len() as i64)))
            };
            self.capacity.check_quota(growth)?;
            OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(true)
                .open(full)
        })?;
        self.update_ledger(|ledger| ledger.record_new_file(path))?;
        Ok(self.handle(path, file))
    }

    /// Creates a directory. Returns `false` if it already existed. Fails if the parent is missing, or on an I/O error.
    pub(crate) fn create_dir(&self, path: &str) -> io::Result<bool> {
        if self.full(path).is_dir() {
            return Ok(false);
        }
        self.faults.inject_before(DiskOperation::Name, path)?;
        let create = |full| {
            self.capacity.check_quota(|| Ok(NAME_BYTES))?;
            fs::create_dir(full)
        };
        match self.named("make directory", path, create) {
            // Another thread created the directory first.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
            made => made?,
        }
        self.update_ledger(|ledger| ledger.record_new_directory(path))?;
        Ok(true)
    }

    pub(crate) fn exists(&self, path: &str) -> bool {
        self.full(path).exists()
    }

    /// Returns an unused name under which to set a damaged file aside: `<path>.bad-<n>`, with the lowest free n.
    pub(crate) fn unused_bad_name(&self, path: &str) -> String {
        let mut candidates = (1_u64..).map(|n| format!("{path}.bad-{n}"));
        candidates
            .find(|name| !self.exists(name))
            .expect("a directory has fewer than 2^64 files")
    }

    /// Lists the names in a directory, sorted. A missing directory counts as empty. Fails on an I/O error.
    pub(crate) fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.full(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other.map_err(|error| describe("list", path, &error))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.retain(|name| !name.ends_with(ledger::UNDO));
        names.sort_unstable();
        Ok(names)
    }

    /// Reads a whole file. `None` if it does not exist. Fails on any other I/O error.
    pub(crate) fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.full(path)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(describe("read", path, &error)),
        }
    }

    /// Replaces the content of `path`: writes and syncs a new file, renames it, and syncs the directory. After a power
    /// loss either the old or the new content is there. Fails on an I/O error.
    pub(crate) fn replace(self: &Arc<Self>, path: &str, bytes: &[u8]) -> io::Result<()> {
        let beside = format!("{path}.new");
        let file = self.create(&beside)?;
        file.write_at(bytes, 0)?;
        file.sync()?;
        self.rename(&beside, path)?;
        self.sync_dir(parent(path))
    }

    /// Renames a file and replaces an existing `to`. Durable after [`Disk::sync_dir`]. Fails if `from` is missing, or
    /// on an I/O error.
    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.faults.inject_before(DiskOperation::Name, from)?;
        self.update_ledger(|ledger| ledger.record_rename(from, to))?;
        self.named("rename", from, |full| fs::rename(full, self.full(to)))
    }

    /// Deletes a file, if it exists. Fails on an I/O error.
    pub(crate) fn remove(&self, path: &str) -> io::Result<()> {
        self.faults.inject_before(DiskOperation::Name, path)?;
        self.update_ledger(|ledger| ledger.record_deletion(path))?;
        tolerate_missing(self.named("remove", path, fs::remove_file))
    }

    /// Removes a directory, if it exists. Its files are deleted later, by the [`Trash`]. Fails on an I/O error.
    pub(crate) fn remove_dir(&self, path: &str) -> io::Result<()> {
        self.faults.inject_before(DiskOperation::Name, path)?;
        self.update_ledger(|ledger| ledger.forget_directory(path))?;
        tolerate_missing(self.named("remove", path, |full| self.trash.put(&full)))
    }

    /// Creates `to` as a hard link to the damaged file `from`, to keep it for analysis. Do not write to the file
    /// afterward, because both names share its content. Does nothing if `from` does not exist. Fails on an I/O error.
    pub(crate) fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let link = |full: PathBuf| fs::hard_link(full, self.full(to));
        tolerate_missing(self.named("link", from, link))
    }

    /// Fsyncs the directory `path`, so that file creations, renames and deletions in it are durable. Fails if it is
    /// missing, or on an I/O error.
    pub(crate) fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.sync_names(path).map_err(failed_sync)
    }

    fn sync_names(&self, path: &str) -> io::Result<()> {
        self.faults.inject_before(DiskOperation::Sync, path)?;
        if self.faults.skips_directory_syncs() {
            return Ok(());
        }
        self.sync_delay.wait();
        self.named("sync directory", path, |full| {
            let directory = File::open(full)?;
            self.sync.perform(|| directory.sync_all())
        })?;
        self.update_ledger(|ledger| ledger.record_directory_sync(path))
    }

    /// Has the effect of [`DiskFile::sync`] and [`Self::sync_dir`] on all `paths`, with fewer system calls where
    /// the system allows that. An error is final. For injected faults, it counts as one sync.
    pub(crate) fn sync_together(&self, paths: UnsyncedPaths) -> io::Result<()> {
        self.sync_paths(paths).map_err(failed_sync)
    }

    fn sync_paths(&self, mut paths: UnsyncedPaths) -> io::Result<()> {
        paths.files.retain(|path| !self.faults.skips_sync(path));
        if self.faults.skips_directory_syncs() {
            paths.directories.clear();
        }
        let all = || paths.files.iter().chain(&paths.directories);
        let Some(first) = all().next() else {
            return Ok(());
        };
        self.faults.inject_before(DiskOperation::Sync, first)?;
        self.sync_delay.wait();
        let full: Vec<_> = all().map(|path| self.full(path)).collect();
        let synced = self
            .sync
            .perform(|| chronik_platform::sync_together(&self.root_handle, &full));
        synced.map_err(|error| describe("sync files such as", first, &error))?;
        self.update_ledger(|ledger| {
            for path in &paths.files {
                ledger.record_sync(path, fs::metadata(self.full(path))?.len())?;
            }
            paths
                .directories
                .iter()
                .try_for_each(|path| ledger.record_directory_sync(path))
        })
    }

    fn full(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    fn handle(self: &Arc<Self>, path: &str, file: File) -> DiskFile {
        DiskFile {
            disk: self.clone(),
            path: path.to_owned(),
            file,
        }
    }

    fn named<T>(
        &self,
        what: &str,
        path: &str,
        act: impl FnOnce(PathBuf) -> io::Result<T>,
    ) -> io::Result<T> {
        act(self.full(path)).map_err(|error| describe(what, path, &error))
    }

    fn update_ledger(&self, note: impl FnOnce(&Ledger) -> io::Result<()>) -> io::Result<()> {
        self.ledger.as_ref().map_or(Ok(()), note)
    }
}

impl DiskFile {
    /// The file's path, relative to the storage directory.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The free space tracker of the disk that holds this file.
    pub(crate) fn capacity(&self) -> &Capacity {
        &self.disk.capacity
    }

    /// The file's size in bytes. Fails if its metadata cannot be read.
    pub(crate) fn len(&self) -> io::Result<u64> {
        Ok(self.failed("inspect", self.file.metadata())?.len())
    }

    /// Fills `buffer` from byte `position`. Fails if the file ends before the buffer is full, or on an I/O error.
    pub(crate) fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.disk
            .faults
            .inject_before(DiskOperation::Read, &self.path)?;
        self.failed("read", self.file.read_exact_at(buffer, position))
    }

    /// Reads `length` bytes from byte `position` into new memory. Fails if the file ends earlier, or on an I/O error.
    ///
    /// The memory is not zeroed first: for that, the allocator would replace its pages with new ones.
    pub(crate) fn read_new(&self, length: usize, position: u64) -> io::Result<Vec<u8>> {
        self.disk
            .faults
            .inject_before(DiskOperation::Read, &self.path)?;
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let next = position + bytes.len() as u64;
            let read = retry_on_intr(|| pread(&self.file, spare_capacity(&mut bytes), next));
            if self.failed("read", read.map_err(io::Error::from))? == 0 {
                return self.failed("read", Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Writes all of `bytes` at byte `position`, without syncing. Fails on an I/O error, such as a full disk.
    pub(crate) fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_all_at(&mut [IoSlice::new(bytes)], position)
    }

    /// Writes all slices in order from byte `position`, without syncing. Fails on an I/O error, such as a full disk.
    pub(crate) fn write_all_at(
        &self,
        mut slices: &mut [IoSlice<'_>],
        mut position: u64,
    ) -> io::Result<()> {
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        self.disk
            .faults
            .inject_before(DiskOperation::Write, &self.path)?;
        let growth = || Ok((position + length as u64).saturating_sub(self.len()?) as i64);
        self.failed("write", self.capacity().check_quota(growth))?;
        self.disk.update_ledger(|ledger| {
            ledger.record_write(&self.path, position..position + length as u64)
        })?;
        // A write of only empty slices would return 0, which counts as an error below. So skip the
        // empty slices at the start.
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            let window = slices.len().min(MAX_SLICES);
            match pwritev(&self.file, &slices[..window], position as off_t) {
                Ok(0) => return self.failed("write", Err(io::ErrorKind::WriteZero.into())),
                Ok(taken) => {
                    IoSlice::advance_slices(&mut slices, taken);
                    position += taken as u64;
                }
                Err(Errno::EINTR) => {}
                Err(error) => return self.failed("write", Err(error.into())),
            }
        }
        Ok(())
    }

    /// Like [`Self::write_all_at`], but a full disk delays the write: see [`Capacity::retry_while_full`].
    pub(crate) fn write_with_retry(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.capacity()
            .retry_while_full(|| self.write_all_at(&mut slices.to_vec(), position))
    }

    /// Truncates or extends the file to `length` bytes, without syncing. Fails on an I/O error.
    pub(crate) fn set_len(&self, length: u64) -> io::Result<()> {
        self.disk
            .faults
            .inject_before(DiskOperation::Write, &self.path)?;
        self.failed("cut", self.file.set_len(length))
    }

    /// Makes content and length durable (fdatasync).
    ///
    /// An error is final, and the caller must stop. The kernel has marked the pages as clean, so a
    /// second sync would succeed without writing them.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.sync_data().map_err(failed_sync)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk
            .faults
            .inject_before(DiskOperation::Sync, &self.path)?;
        if self.disk.faults.skips_sync(&self.path) {
            return Ok(());
        }
        self.disk.sync_delay.wait();
        self.failed("sync", self.disk.sync.perform(|| self.file.sync_data()))?;
        self.disk
            .update_ledger(|ledger| ledger.record_sync(&self.path, self.file.metadata()?.len()))
    }

    fn failed<T>(&self, what: &str, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| describe(what, &self.path, &error))
    }
}

/// A disk writes a sector of this many bytes completely or not at all.
pub(super) const SECTOR: u64 = 512;
/// A new name needs this much room under a quota.
const NAME_BYTES: i64 = 1;
/// Maximum number of slices per system call; Linux accepts 1,024.
const MAX_SLICES: usize = 1024;

/// Returns the part of `path` before its last `/`, or an empty string if it has no `/`.
pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

fn describe(what: &str, path: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{what} {path}: {error}"))
}

/// Hides the kind of the error, so that no caller retries a sync that has failed for lack of space.
fn failed_sync(error: io::Error) -> io::Error {
    io::Error::other(error)
}

fn tolerate_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
