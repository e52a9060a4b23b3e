//! Free space of a node: the free bytes of the file system, and an optional quota.
//!
//! A file `quota` in the data directory limits the size of that directory to a decimal number of
//! bytes. It is read again while the node runs, so it can be raised or removed. If little space is
//! left, the node rejects records and keeps the rest for votes: a node that cannot write a vote to
//! its write-ahead log must stop.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::{fs, io};

use chronik_model::defaults::LOW_DISK_SPACE;
use chronik_platform::disk_space;

const QUOTA: &str = "quota";
const LOW: i64 = LOW_DISK_SPACE as i64;
/// Below this many free bytes followers reject records, too. The rest is for votes, metadata, and
/// entries that are in the write-ahead log but not in their segments yet.
const RESERVE: i64 = 32 << 20;

/// What the node may still store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpaceLevel {
    /// The node stores only votes and metadata.
    Reserve,
    /// The node stores votes, metadata, and records that a leader on another node has accepted.
    Low,
    Enough,
}

pub struct Capacity {
    root: PathBuf,
    /// Free bytes under the quota; `i64::MAX` if there is no quota.
    quota_left: AtomicI64,
    space: Mutex<SpaceLevel>,
}

impl Capacity {
    /// Creates a tracker of the free disk space for the storage directory `root`, and takes the first measurement.
    /// Fails if the directory's quota file is unreadable or invalid.
    pub fn of(root: &Path) -> io::Result<Self> {
        let capacity = Self {
            root: root.to_owned(),
            quota_left: AtomicI64::new(i64::MAX),
            space: Mutex::new(SpaceLevel::Enough),
        };
        capacity.measure()?;
        Ok(capacity)
    }

    /// Recomputes how much of the data directory's simulated disk quota is left: the limit in its quota file, if any,
    /// minus the size of the stored files. If the quota file is invalid, fails and changes nothing.
    pub fn measure(&self) -> io::Result<()> {
        let left = match read_quota(&self.root)? {
            Some(quota) => quota.saturating_sub(stored(&self.root)),
            None => i64::MAX,
        };
        self.quota_left.store(left, Ordering::Relaxed);
        self.update();
        Ok(())
    }

    /// Reduces the remaining disk quota by `bytes`, after a write to a segment file.
    pub fn record_write(&self, bytes: u64) {
        self.quota_left.fetch_sub(bytes as i64, Ordering::Relaxed);
        self.update();
    }

    /// Number of bytes that can be written without exceeding the quota or filling the file system.
    pub fn remaining_bytes(&self) -> i64 {
        // If the file system does not report its free space, writes are allowed until one fails.
        let free = disk_space(&self.root).map_or(i64::MAX, |space| space.free as i64);
        free.min(self.quota_left.load(Ordering::Relaxed))
    }

    /// Returns the number of bytes that can still be written without using the space reserved for Raft votes and
    /// metadata.
    pub fn bytes_above_reserve(&self) -> u64 {
        u64::try_from(self.remaining_bytes() - RESERVE).unwrap_or(0)
    }

    /// The size of the file system in bytes. Fails if the file system does not report its size.
    pub fn total(&self) -> io::Result<i64> {
        Ok(disk_space(&self.root)?.total as i64)
    }

    /// Returns how full the disk is. The level decides which kinds of writes the node still accepts.
    pub fn space(&self) -> SpaceLevel {
        *self
            .space
            .lock()
            .expect("no thread panics while it holds the space")
    }

    fn update(&self) {
        let now = match self.remaining_bytes() {
            ..RESERVE => SpaceLevel::Reserve,
            RESERVE..LOW => SpaceLevel::Low,
            _ => SpaceLevel::Enough,
        };
        *self
            .space
            .lock()
            .expect("no thread panics while it holds the space") = now;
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
        let capacity = Capacity::of(dir.path()).unwrap();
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
    fn a_non_numeric_disk_quota_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(QUOTA), "10 MB").unwrap();
        let error = Capacity::of(dir.path()).err().unwrap();
        assert!(
            error
                .to_string()
                .contains("quota must contain a decimal number")
        );
    }
}
