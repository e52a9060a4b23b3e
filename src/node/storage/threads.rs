//! The two threads that write to a storage: the write-ahead log writer and the segment flusher.
//!
//! ```text
//!   calls -> queue -> writer: one write, one sync, the callbacks -> flusher: segments, checkpoint
//! ```
//!
//! The writer never waits for the flusher, and an acknowledgement never waits for a segment. An
//! idle storage sets no timer, so its threads do not wake up. On a full disk, a thread waits
//! until its write succeeds. The writer's file is allocated in advance, so it stores votes while the flusher waits.
//! Any other disk error, and any failed sync, stops both threads: waiting callers get the error.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_platform::host::thread;
use tokio::time::Instant;

use super::StorageContext;
use super::group::LogInner;
use super::queue::WriteOp;
use super::record::{HEADER, LogChange, WalRecord};
use super::segment_writer::{BatchId, SegmentWriter};
use super::wal::{Wal, WalPosition};

/// Maximum time between a write and the next checkpoint. It keeps replay short.
const CHECKPOINT_AFTER: Duration = Duration::from_secs(5);
/// The flusher collects batches for this long before it writes segments. No caller waits for
/// segments. Without the delay, the flusher would wake up for single records and take CPU time from
/// threads that clients wait for.
const FLUSH_DELAY: Duration = Duration::from_millis(5);
/// While batches keep arriving, the delay is repeated up to this many times, or until they have [`MAX_GATHERED_BYTES`].
const MAX_FLUSH_DELAYS: usize = 10;
const MAX_GATHERED_BYTES: u64 = 1 << 20;
/// Bytes of payload that stay in memory after they were written, so that followers and consumers
/// that keep up never read from a file.
const CACHED_BYTES: usize = 4 << 20;

/// A batch that the writer thread has written to the write-ahead log and acknowledged.
pub(super) struct SyncedBatch {
    wal_position: WalPosition,
    unsynced: bool,
    ops: Vec<WriteOp>,
}

/// Runs the storage's writer thread until the write queue is closed. The thread writes queued operations to `wal`,
/// reports their completion, and sends them through `flusher` to the thread that writes the segment files.
///
/// An I/O error stops the storage and fails the pending operations.
pub(super) fn run_writer(context: &StorageContext, mut wal: Wal, flusher: &Sender<SyncedBatch>) {
    if let Err(error) = wal.warm_up() {
        context.queue.fail(&error);
    }
    while let Some(mut ops) = context.queue.take() {
        match store(context, &mut wal, &ops) {
            Ok(wal_position) => {
                acknowledge(&mut ops);
                let unsynced = wal.acks_before_sync();
                let stored = SyncedBatch {
                    wal_position,
                    unsynced,
                    ops,
                };
                // Sending fails only after the flusher has failed, and the queue already has that
                // error.
                drop(flusher.send(stored));
            }
            Err(error) => {
                context.queue.fail(&error);
                refuse(ops, &error);
                return;
            }
        }
        if let Err(error) = wal.preallocate_next() {
            context.queue.fail(&error);
        }
    }
    if let Err(error) = wal.close() {
        context.queue.fail(&error);
    }
}

fn store(shared: &StorageContext, wal: &mut Wal, ops: &[WriteOp]) -> io::Result<WalPosition> {
    let records: Vec<&WalRecord> = ops.iter().flat_map(|op| &op.records).collect();
    wal.write(&records, &shared.stats)
}

fn acknowledge(ops: &mut [WriteOp]) {
    for op in ops {
        let is_repair = |record: &WalRecord| record.change == LogChange::Repaired;
        if op.records.iter().rev().take(2).any(is_repair) {
            op.group.lock().view.lost = None;
        }
        if let Some(done) = op.done.take() {
            done(Ok(()));
        }
    }
}

fn refuse(ops: Vec<WriteOp>, error: &io::Error) {
    for done in ops.into_iter().filter_map(|op| op.done) {
        done(Err(io::Error::new(error.kind(), error.to_string())));
    }
}

/// The flusher thread.
pub(super) struct Flusher {
    pub shared: Arc<StorageContext>,
    pub segment_writer: SegmentWriter,
    pub wal_position: WalPosition,
    /// The time of the first write since the last checkpoint.
    dirty_since: Option<Instant>,
    dirty_bytes: u64,
    /// A checkpoint is due after this many bytes: the size of one write-ahead log file.
    checkpoint_bytes: u64,
    cached: VecDeque<CachedWrite>,
    cached_bytes: usize,
}

/// An operation whose entries are written to segments, and still in the tail of their log.
struct CachedWrite {
    /// Weak, so that the entries of a removed log leave the memory at once.
    log: Weak<LogInner>,
    group_seq: u64,
    bytes: usize,
}

impl Flusher {
    /// Creates the state of the flusher thread, which copies entries from the write-ahead log to segment files.
    /// `wal_position` is where recovery stopped reading that log. After `checkpoint_bytes` of writes, the thread syncs
    /// the segment files (a checkpoint).
    pub(super) fn new(
        shared: Arc<StorageContext>,
        segment_writer: SegmentWriter,
        wal_position: WalPosition,
        checkpoint_bytes: u64,
    ) -> Self {
        Self {
            shared,
            segment_writer,
            wal_position,
            dirty_since: None,
            dirty_bytes: 0,
            checkpoint_bytes,
            cached: VecDeque::new(),
            cached_bytes: 0,
        }
    }

    /// Schedules a checkpoint after WAL replay, because replay writes segment files without syncing them.
    pub(super) fn schedule_checkpoint(mut self) -> Self {
        self.dirty_since = Some(Instant::now());
        self
    }

    /// Writes log changes to the segment files until the WAL writer thread stops. `synced_batches` delivers the changes
    /// once they are synced to the WAL. An I/O error stops the storage.
    pub(super) fn run(mut self, synced_batches: &Receiver<SyncedBatch>) {
        if let Err(error) = self.take_all(synced_batches) {
            self.shared.queue.fail(&error);
        }
    }

    fn take_all(&mut self, stored: &Receiver<SyncedBatch>) -> io::Result<()> {
        loop {
            match next_batch(stored, self.dirty_since) {
                Ok(first) => {
                    let ops = self.gather(first, stored)?;
                    self.flush_all(ops)?;
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.checkpoint()?;
                    // Less than one file was written since the last checkpoint, so the load is light.
                    self.segment_writer
                        .allocator()
                        .delete_surplus_spares(self.wal_position.file)?;
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if self.dirty_bytes >= self.checkpoint_bytes {
                self.checkpoint()?;
            }
        }
        if self.shared.queue.is_closing() {
            self.checkpoint()?;
        }
        Ok(())
    }

    /// Waits for more batches, but not if many bytes are queued or the storage is being closed.
    fn delay(&self) {
        let queue = &self.shared.queue;
        if queue.has_capacity() && !queue.is_closing() {
            thread::sleep(FLUSH_DELAY);
        }
    }

    /// Returns the operations of `first` and of the batches that follow soon, up to the next checkpoint. The last synced
    /// batch is noted after each delay, so a long wait does not hide damage from recovery.
    fn gather(
        &mut self,
        first: SyncedBatch,
        stored: &Receiver<SyncedBatch>,
    ) -> io::Result<Vec<(WriteOp, BatchId)>> {
        let mut first = Some(first);
        let mut ops = Vec::new();
        let enough = self
            .checkpoint_bytes
            .min(self.dirty_bytes + MAX_GATHERED_BYTES);
        for _ in 0..MAX_FLUSH_DELAYS {
            self.delay();
            let mut last = None;
            for synced in first.take().into_iter().chain(stored.try_iter()) {
                let batch = *last.insert(BatchId {
                    seq: synced.wal_position.seq,
                    unsynced: synced.unsynced,
                });
                self.dirty_bytes += synced.ops.iter().map(WriteOp::size_bytes).sum::<u64>();
                assert!(
                    synced.wal_position.seq >= self.wal_position.seq,
                    "batches reach the segments in the order of the write-ahead log"
                );
                self.wal_position = synced.wal_position;
                ops.extend(synced.ops.into_iter().map(|op| (op, batch)));
                if self.dirty_bytes >= self.checkpoint_bytes {
                    break;
                }
            }
            let Some(last) = last else { break };
            self.segment_writer.note_synced(last)?;
            if self.dirty_bytes >= enough {
                break;
            }
        }
        Ok(ops)
    }

    /// Writes the entries together for each log, because a small write costs almost as much as a large one.
    fn flush_all(&mut self, mut ops: Vec<(WriteOp, BatchId)>) -> io::Result<()> {
        // The sort is stable, so the records of each log stay in order.
        ops.sort_by_key(|(op, _)| op.group.id);
        for of_group in ops.chunk_by(|(one, _), (other, _)| one.group.id == other.group.id) {
            self.flush(of_group)?;
        }
        let bytes = ops.iter().map(|(op, _)| op.size_bytes()).sum();
        self.dirty_since.get_or_insert_with(Instant::now);
        self.shared.queue.release(bytes);
        self.shared.disk.capacity.record_write(bytes);
        Ok(())
    }

    /// Writes operations of one log.
    fn flush(&mut self, ops: &[(WriteOp, BatchId)]) -> io::Result<()> {
        let records: Vec<_> = ops
            .iter()
            .flat_map(|(op, batch)| op.records.iter().map(|record| (record, *batch)))
            .collect();
        self.segment_writer.apply(&records)?;
        // If the log was removed and created again, only the last operation has the new `LogInner`.
        if let Some((last, _)) = ops.last()
            && let Some(written) = self.segment_writer.groups.get_mut(&last.group.id)
        {
            written.log.get_or_insert_with(|| last.group.clone());
        }
        for (op, _) in ops {
            self.segment_writer
                .schedule_deletion(op.group.id, &op.obsolete_files);
            self.cache(op);
        }
        Ok(())
    }

    /// Keeps the entries of an operation in memory, and removes the oldest ones above the limit.
    fn cache(&mut self, op: &WriteOp) {
        let payload = |record: &WalRecord| record.payload().len() + HEADER;
        let bytes: usize = op.records.iter().map(payload).sum();
        let Some(last) = op.records.last() else {
            return;
        };
        self.cached.push_back(CachedWrite {
            log: Arc::downgrade(&op.group),
            group_seq: last.group_seq,
            bytes,
        });
        self.cached_bytes += bytes;
        while self.cached_bytes > CACHED_BYTES
            && let Some(oldest) = self.cached.pop_front()
        {
            if let Some(log) = oldest.log.upgrade() {
                log.lock().tail.evict(oldest.group_seq);
            }
            self.cached_bytes -= oldest.bytes;
        }
    }

    fn checkpoint(&mut self) -> io::Result<()> {
        self.segment_writer
            .checkpoint(self.wal_position, &self.shared.groups)?;
        self.shared.stats().checkpoints += 1;
        self.dirty_since = None;
        self.dirty_bytes = 0;
        Ok(())
    }
}

/// Waits for the next batch. Fails with a timeout when a checkpoint is due for the writes since `dirty_since`.
fn next_batch(
    stored: &Receiver<SyncedBatch>,
    dirty_since: Option<Instant>,
) -> Result<SyncedBatch, RecvTimeoutError> {
    let Some(since) = dirty_since else {
        return thread::recv(stored).map_err(|_| RecvTimeoutError::Disconnected);
    };
    // With a timeout of zero, `recv_timeout` would return a queued batch.
    let time_left = CHECKPOINT_AFTER.checked_sub(since.elapsed());
    thread::recv_timeout(stored, time_left.ok_or(RecvTimeoutError::Timeout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_load_does_not_delay_a_checkpoint_that_is_due() {
        let (writer, stored) = std::sync::mpsc::channel();
        let batch = SyncedBatch {
            wal_position: WalPosition::ORIGIN,
            unsynced: false,
            ops: Vec::new(),
        };
        writer.send(batch).unwrap();
        let overdue = Instant::now().checked_sub(CHECKPOINT_AFTER * 2);
        let next = next_batch(&stored, overdue);
        assert_eq!(next.err(), Some(RecvTimeoutError::Timeout));
        assert!(next_batch(&stored, None).is_ok());
    }
}
