//! Free space of a node: the free bytes of the file system, and an optional quota.
//!
//! A file `quota` in the data directory limits the size of that directory to a decimal number of
//! bytes. It is read again while the node runs, so it can be raised or removed. If little space is
//! left, the node rejects records and keeps the rest for votes and metadata. If the quota is used up,
//! files cannot grow, as on a full file system.
//!
//! Another program can take the rest at any moment. [`Capacity::retry_while_full`] handles that.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use std::{fs, io};

use chronik_model::defaults::LOW_DISK_SPACE;
use chronik_platform::disk_space;
use chronik_platform::host::thread;
use nix::errno::Errno;
use tokio::time::Instant;

use super::reserve::ReserveFile;

const QUOTA: &str = "quota";
const LOW: i64 = LOW_DISK_SPACE as i64;
/// Below this many free bytes followers reject records, too. The rest is for votes, metadata, and
/// entries that are in the write-ahead log but not in their segments yet.
const RESERVE: i64 = 32 << 20;
/// Pause between two attempts of a write. No system call waits for free space.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// After a write has failed for lack of space, the disk counts as full for at least this long.
const MIN_FULL_TIME: Duration = Duration::from_millis(500);

/// What the node may still store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SpaceLevel {
    /// The node stores only votes and metadata.
    Reserve,
    /// The node stores votes, metadata, and records that a leader on another node has accepted.
    Low,
    Enough,
}

/// Whether a write waits or fails if the disk is full and the reserve file is used up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhenFull {
    Wait,
    /// The storage starts or stops, which must not take forever.
    Fail,
}

pub(crate) struct Capacity {
    root: PathBuf,
    pub reserve: ReserveFile,
    /// Free bytes under the quota; `i64::MAX` if there is no quota.
    quota_left: AtomicI64,
    state: Mutex<SpaceState>,
}

struct SpaceState {
    level: SpaceLevel,
    when_full: WhenFull,
    /// When a write last failed for lack of space; `None` once space has returned. The free bytes of a file system show
    /// neither the user's quota nor a lack of inodes.
    failed_at: Option<Instant>,
    /// The size of the directory when the quota was found used up. It cannot grow beyond that.
    max_stored: Option<i64>,
    /// Bytes that are known to be left below `max_stored`. A scan of the directory for each write would make the start
    /// of a node with some hundred partitions take many seconds.
    known_room: i64,
}

/// Whether the error is ENOSPC or EDQUOT.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

impl Capacity {
    /// Creates a tracker of the free disk space for the storage directory `root`, and takes the first measurement.
    /// Fails if the directory's quota file is unreadable or invalid.
    pub(crate) fn of(root: &Path, wal_bytes: u64) -> io::Result<Self> {
        let capacity = Self {
            root: root.to_owned(),
            reserve: ReserveFile::new(root, wal_bytes),
            quota_left: AtomicI64::new(i64::MAX),
            state: Mutex::new(SpaceState {
                level: SpaceLevel::Enough,
                when_full: WhenFull::Fail,
                failed_at: None,
                max_stored: None,
                known_room: 0,
            }),
        };
        capacity.measure()?;
        Ok(capacity)
    }

    /// Measures the free space, and refills the reserve file. If the quota file is invalid, keeps the last quota and
    /// fails.
    pub(crate) fn measure(&self) -> io::Result<()> {
        let measured = self.measure_quota();
        match self.reserve.refill(self.remaining_bytes()) {
            Err(error) if is_out_of_space(&error) => self.record_failure(),
            // After any other error, the node runs without a reserve.
            _ => {
                let failed_at = &mut self.state().failed_at;
                failed_at.take_if(|at| at.elapsed() >= MIN_FULL_TIME);
            }
        }
        self.update();
        measured
    }

    fn measure_quota(&self) -> io::Result<()> {
        let quota = read_quota(&self.root)?;
        let stored = quota.map_or(0, |_| stored(&self.root));
        let left = quota.unwrap_or(i64::MAX).saturating_sub(stored);
        self.quota_left.store(left, Ordering::Relaxed);
        let mut state = self.state();
        state.max_stored = (left <= 0).then(|| state.max_stored.unwrap_or(stored));
        state.known_room = 0;
        Ok(())
    }

    /// Fails with ENOSPC if the quota is used up and the directory cannot grow by `growth` bytes, which are negative
    /// if a file shrinks.
    pub(crate) fn check_quota(&self, growth: impl FnOnce() -> io::Result<i64>) -> io::Result<()> {
        let Some(max_stored) = self.state().max_stored else {
            return Ok(());
        };
        let growth = growth()?;
        let mut state = self.state();
        if growth <= state.known_room {
            state.known_room -= growth;
            return Ok(());
        }
        drop(state);
        let room = max_stored - stored(&self.root);
        if growth > room {
            return Err(Errno::ENOSPC.into());
        }
        self.state().known_room = room - growth;
        Ok(())
    }

    /// Repeats `write` while it fails for lack of space: first with space from the reserve file, then until space
    /// returns. Fails on any other error, on any failed sync, and instead of waiting under [`WhenFull::Fail`].
    ///
    /// `write` must have the same result after a partial attempt. The caller must hold no lock, because this may block for hours.
    pub(crate) fn retry_while_full<T>(
        &self,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            let error = match write() {
                Err(error) if is_out_of_space(&error) => error,
                result => return result,
            };
            self.record_failure();
            if self.reserve.release_step() {
                continue;
            }
            if self.state().when_full == WhenFull::Fail {
                return Err(error);
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    pub(crate) fn set_when_full(&self, when_full: WhenFull) {
        self.state().when_full = when_full;
    }

    fn record_failure(&self) {
        self.state().failed_at = Some(Instant::now());
    }

    /// Reduces the remaining disk quota by `bytes`, after a write to a segment file.
    pub(crate) fn record_write(&self, bytes: u64) {
        self.quota_left.fetch_sub(bytes as i64, Ordering::Relaxed);
        self.update();
    }

    /// Number of bytes that can be written without exceeding the quota or filling the file system.
    pub(crate) fn remaining_bytes(&self) -> i64 {
        // If the file system does not report its free space, writes are allowed until one fails.
        disk_space(&self.root)
            .map_or(i64::MAX, |space| space.free as i64)
            .min(self.quota_left.load(Ordering::Relaxed))
    }

    /// Returns the number of bytes that can still be written without using the space reserved for Raft votes and
    /// metadata.
    pub(crate) fn bytes_above_reserve(&self) -> u64 {
        u64::try_from(self.remaining_bytes() - RESERVE).unwrap_or(0)
    }

    /// The size of the file system in bytes. Fails if the file system does not report its size.
    pub(crate) fn total(&self) -> io::Result<i64> {
        Ok(disk_space(&self.root)?.total as i64)
    }

    /// Returns how full the disk is. The level decides which kinds of writes the node still accepts.
    pub(crate) fn space(&self) -> SpaceLevel {
        let state = self.state();
        state.failed_at.map_or(state.level, |_| SpaceLevel::Reserve)
    }

    fn update(&self) {
        let now = match self.remaining_bytes() {
            ..RESERVE => SpaceLevel::Reserve,
            RESERVE..LOW => SpaceLevel::Low,
            _ => SpaceLevel::Enough,
        };
        self.state().level = now;
    }

    fn state(&self) -> MutexGuard<'_, SpaceState> {
        self.state.lock().expect("no holder panics")
    }
}

fn read_quota(root: &Path) -> io::Result<Option<i64>> {
    let path = root.join(QUOTA);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    text.trim().parse().map(Some).map_err(|_| {
        let what = format!("{} must contain a decimal number of bytes", path.display());
        io::Error::new(io::ErrorKind::InvalidInput, what)
    })
}

/// Size of all files below a directory. Files that are deleted meanwhile do not count.
fn stored(directory: &Path) -> i64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => stored(&entry.path()),
        Ok(found) => found.len() as i64,
        Err(_) => 0,
    };
    entries.map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_disk_quota_takes_effect_at_the_next_free_space_measurement() {
        let dir = tempfile::tempdir().unwrap();
        let quota = |bytes: i64| fs::write(dir.path().join(QUOTA), format!("{bytes}\n")).unwrap();
        let capacity = Capacity::of(dir.path(), 0).unwrap();
        let space = || capacity.space();
        assert_eq!(space(), SpaceLevel::Enough);
        quota(LOW - 1);
        assert_eq!(
            space(),
            SpaceLevel::Enough,
            "it is read when it is measured"
        );
        capacity.measure().unwrap();
        assert_eq!(space(), SpaceLevel::Low);
        capacity.record_write(RESERVE as u64);
        assert_eq!(space(), SpaceLevel::Reserve);
        quota(2 * LOW);
        capacity.measure().unwrap();
        assert_eq!(space(), SpaceLevel::Enough);
        fs::write(dir.path().join("records"), vec![0; LOW as usize + 1]).unwrap();
        capacity.measure().unwrap();
        assert_eq!(space(), SpaceLevel::Low);
        fs::remove_file(dir.path().join(QUOTA)).unwrap();
        capacity.measure().unwrap();
        assert_eq!(space(), SpaceLevel::Enough);
    }

    #[test]
    fn a_used_up_quota_allows_only_as_many_bytes_as_were_freed() {
        let dir = tempfile::tempdir().unwrap();
        let resize = |length| fs::write(dir.path().join("records"), vec![0; length]).unwrap();
        resize(100);
        fs::write(dir.path().join(QUOTA), "1").unwrap();
        let capacity = Capacity::of(dir.path(), 0).unwrap();
        let allows = |growth| capacity.check_quota(|| Ok(growth)).is_ok();
        assert!(!allows(1));
        assert!(allows(-100));
        resize(0);
        assert!(allows(60));
        resize(60);
        assert!(!allows(41));
        assert!(allows(40));
    }

    #[test]
    fn a_non_numeric_disk_quota_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(QUOTA), "10 MB").unwrap();
        let error = Capacity::of(dir.path(), 0).err().unwrap();
        assert!(
            error
                .to_string()
                .contains("quota must contain a decimal number")
        );
    }
}
