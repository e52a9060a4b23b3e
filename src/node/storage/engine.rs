//! Starts and stops the storage: its shared components and its threads.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

use chronik_platform::host::thread::{self, JoinHandle};
use tokio::sync::Semaphore;

use super::disk::{Disk, Faults, SpaceLevel, WhenFull};
use super::group::LogInner;
use super::queue::WriteQueue;
use super::recovery::{self, Recovered};
use super::segment_file_cache::SegmentFileCache;
use super::segment_writer::LiveLogs;
use super::snapshots::SnapshotFiles;
use super::stats::StorageStats;
use super::threads::{self, Flusher};
use super::wal::{self, Wal, WalFileAllocator};
use super::{DamagedLog, GroupId, StorageOptions};

const MAX_BATCH_READS: usize = 8;

/// The components that the threads of a storage share with the code that calls the storage.
pub(crate) struct StorageContext {
    pub disk: Arc<Disk>,
    pub file_cache: Arc<SegmentFileCache>,
    pub queue: WriteQueue,
    pub stats: Mutex<StorageStats>,
    pub segment_bytes: u64,
    numbers: AtomicU64,
    pub groups: LiveLogs,
    /// Limits the reads of batches that run at once. Each loads whole entries, which may be far larger than the memory
    /// that its fetch has reserved.
    pub batch_reads: Semaphore,
}

/// The threads of a storage. Dropping this value stops them.
pub(super) struct StorageThreads {
    pub shared: Arc<StorageContext>,
    /// `None` once the threads have been joined.
    threads: Mutex<Option<ThreadHandles>>,
}

struct ThreadHandles {
    /// The threads that write the write-ahead log and the segments.
    writers: [JoinHandle<()>; 2],
    trash: JoinHandle<()>,
}

/// Opens the storage in `dir` and starts its threads. Also returns the logs that recovery found damaged. `faults` holds
/// the disk faults that a test injects. Fails on an I/O error during recovery, or if a thread cannot be started.
pub(super) fn start(
    dir: &Path,
    options: StorageOptions,
    faults: Faults,
) -> io::Result<(Arc<StorageThreads>, Vec<DamagedLog>)> {
    let disk = prepare(dir, options, faults)?;
    let file_cache = Arc::new(SegmentFileCache::new(disk.clone()));
    let allocator = WalFileAllocator::new(disk.clone(), options.wal_bytes);
    let mut recovered = recovery::recover(&disk, &file_cache, &allocator, options)?;
    disk.capacity.set_when_full(WhenFull::Wait);
    let damage = std::mem::take(&mut recovered.damage);
    let groups = Mutex::new(restored(&disk, &mut recovered));
    let shared = Arc::new(StorageContext {
        disk,
        file_cache,
        queue: WriteQueue::default(),
        stats: Mutex::new(StorageStats {
            torn_tails: u64::from(recovered.torn),
            ..StorageStats::default()
        }),
        segment_bytes: options.segment_bytes,
        numbers: AtomicU64::new(recovered.next_number),
        groups,
        batch_reads: Semaphore::new(MAX_BATCH_READS),
    });
    let wal = Wal::new(allocator, options.sync, recovered.wal_position);
    let threads = start_threads(&shared, wal, recovered, options.wal_bytes)?;
    let threads = Mutex::new(Some(threads));
    Ok((Arc::new(StorageThreads { shared, threads }), damage))
}

/// Creates the directories and makes their names durable.
fn prepare(dir: &Path, options: StorageOptions, faults: Faults) -> io::Result<Arc<Disk>> {
    if !dir.is_dir() {
        fs::create_dir_all(dir)?;
        if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            options.sync.perform(|| File::open(parent)?.sync_all())?;
        }
    }
    let disk = Disk::open(dir, options, faults)?;
    // Recovery fails instead of waiting for space, and the thread of the trash starts only after it.
    if disk.capacity.space() < SpaceLevel::Enough {
        disk.trash.delete_entries();
        disk.capacity.measure()?;
    }
    let new_wal = disk.create_dir(wal::DIRECTORY)?;
    let new_groups = disk.create_dir("groups")?;
    if new_wal || new_groups {
        disk.sync_dir("")?;
    }
    Ok(disk)
}

/// Creates a [`LogInner`] for each log that recovery found. Also gives it to the segment writer,
/// which reads the log's commit position from it for each checkpoint.
fn restored(disk: &Arc<Disk>, recovered: &mut Recovered) -> BTreeMap<GroupId, Arc<LogInner>> {
    let mut groups = BTreeMap::new();
    for (id, written) in &mut recovered.segment_writer.groups {
        let snapshots = recovered
            .snapshots
            .remove(id)
            .unwrap_or_else(|| SnapshotFiles::new(disk, *id));
        let group = LogInner::new(*id, written.view.clone(), written.group_seq, snapshots);
        let group = Arc::new(group);
        written.log = Some(group.clone());
        groups.insert(*id, group);
    }
    groups
}

fn start_threads(
    shared: &Arc<StorageContext>,
    wal: Wal,
    recovered: Recovered,
    checkpoint_bytes: u64,
) -> io::Result<ThreadHandles> {
    let (to_flusher, stored) = mpsc::channel();
    let segment_writer = recovered.segment_writer;
    let wal_position = recovered.wal_position;
    let mut flusher = Flusher::new(
        shared.clone(),
        segment_writer,
        wal_position,
        checkpoint_bytes,
    );
    if recovered.replayed {
        flusher = flusher.schedule_checkpoint();
    }
    let flusher = thread::spawn("segments", move || flusher.run(&stored))?;
    let disk = shared.disk.clone();
    let shared = shared.clone();
    let writer = thread::spawn("wal", move || {
        threads::run_writer(&shared, wal, &to_flusher);
    })?;
    let trash = thread::spawn("trash", move || disk.trash.run())?;
    Ok(ThreadHandles {
        writers: [writer, flusher],
        trash,
    })
}

impl StorageContext {
    /// Locks and returns the logs of all Raft groups in this storage.
    pub(crate) fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<LogInner>>> {
        self.groups
            .lock()
            .expect("no thread panics while it holds the groups")
    }

    /// Locks the statistics that the storage's threads share, so that the caller can read or update them.
    pub(crate) fn stats(&self) -> MutexGuard<'_, StorageStats> {
        self.stats.lock().expect("no thread panics while it counts")
    }

    /// Returns an unused number for the file names of a segment.
    pub(crate) fn next_segment_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }
}

impl StorageThreads {
    /// Waits for the threads to end. Skips the current thread, which may be one of them.
    pub(super) fn join(&self) {
        // The write-ahead log has all acknowledged changes, so no write needs to wait for space.
        self.shared.disk.capacity.set_when_full(WhenFull::Fail);
        let Ok(Some(threads)) = self.threads.lock().map(|mut threads| threads.take()) else {
            return;
        };
        for thread in threads.writers {
            if !thread.is_current() {
                drop(thread.join());
            }
        }
        // The last checkpoint may have added to the trash, so this thread stops last.
        self.shared.disk.trash.stop();
        drop(threads.trash.join());
    }
}

impl Drop for StorageThreads {
    fn drop(&mut self) {
        self.shared.queue.abandon();
        self.join();
    }
}
