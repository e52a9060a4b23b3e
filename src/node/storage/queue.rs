//! The queue of operations for the writer thread.
//!
//! Its size in bytes is limited. An operation counts until it is written to its segment. Callers
//! wait for capacity before an append, without blocking a thread. An append above the limit fails.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use chronik_platform::host::thread;
use tokio::sync::{Notify, watch};

use super::OnSynced;
use super::group::LogInner;
use super::record::{HEADER, WalRecord};

/// Limit for the bytes of all operations that are not yet in their segments.
const MAX_QUEUED: u64 = 64 << 20;
/// Above this many queued bytes, new appends wait. Several appends can pass this check before the
/// first of them is queued, so the queue accepts appends up to [`MAX_QUEUED`].
const SOFT_LIMIT: u64 = MAX_QUEUED / 2;
/// A write-ahead log batch takes no more operations after this many bytes, because all callers in
/// the batch wait until it is synced as a whole.
const MAX_BATCH: u64 = 16 << 20;

/// The write-ahead log records of one call. They are written in the same batch.
pub(crate) struct WriteOp {
    pub group: Arc<LogInner>,
    pub records: Vec<WalRecord>,
    pub done: Option<OnSynced>,
    /// Files of the group that are obsolete once this operation is durable.
    pub obsolete_files: Vec<String>,
}

/// When an operation is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// The writer thread writes the operation at once.
    Now,
    /// The operation waits in the queue, and is written together with the next urgent one.
    Later,
}

#[derive(Default)]
pub(crate) struct WriteQueue {
    inner: Mutex<QueueState>,
    filled: Condvar,
    /// The error of the disk failure, if there was one.
    pub failed: watch::Sender<Option<String>>,
    /// Wakes tasks that wait for capacity.
    freed: Notify,
}

#[derive(Default)]
struct QueueState {
    ops: VecDeque<WriteOp>,
    urgent: bool,
    /// Bytes of operations that are not yet in their segments.
    bytes: u64,
    stop: Option<Stop>,
}

/// Why the queue accepts no more operations.
#[derive(Debug, Clone)]
enum Stop {
    /// Queued operations are still written.
    Closing,
    /// Queued operations are dropped.
    Abandoned,
    Failed(String),
}

impl WriteOp {
    /// The size of the WAL records, including their headers.
    pub(crate) fn size_bytes(&self) -> u64 {
        let payload = |record: &WalRecord| record.payload().len() + HEADER;
        self.records.iter().map(payload).sum::<usize>() as u64
    }
}

impl WriteQueue {
    /// Whether the queue has room for another append. Also true once the storage has stopped, so that appends do not
    /// wait forever.
    pub(crate) fn has_capacity(&self) -> bool {
        let inner = self.inner();
        inner.stop.is_some() || inner.bytes <= SOFT_LIMIT
    }

    /// Waits until there is capacity, or until the storage has stopped.
    pub(crate) async fn wait_for_capacity(&self) {
        loop {
            // Registered before the check, so that capacity freed in between is not missed.
            let freed = self.freed.notified();
            if self.has_capacity() {
                return;
            }
            freed.await;
        }
    }

    /// Checks that the queue can accept another write. Fails if the queue is full or the storage has stopped.
    pub(crate) fn check_capacity(&self) -> io::Result<()> {
        let inner = self.inner();
        inner.check()?;
        if inner.bytes > MAX_QUEUED {
            let what = "the write queue is full";
            return Err(io::Error::new(io::ErrorKind::StorageFull, what));
        }
        Ok(())
    }

    /// Queues an operation for the writer thread. Operations take effect in the order of the calls. `urgency` decides
    /// whether `op` is written at once or with the next urgent operation. Fails if the storage has stopped.
    pub(crate) fn push(&self, op: WriteOp, urgency: Urgency) -> io::Result<()> {
        let mut inner = self.inner();
        inner.check()?;
        inner.bytes += op.size_bytes();
        inner.ops.push_back(op);
        // If `urgent` was already set, the writer thread needs no second notification, which would
        // cost a system call.
        let wakes = urgency == Urgency::Now && !std::mem::replace(&mut inner.urgent, true);
        drop(inner);
        if wakes {
            self.filled.notify_one();
        }
        Ok(())
    }

    /// Blocks until queued writes are due, then removes and returns a batch of them for the write-ahead log. Returns
    /// `None` when the storage stops.
    pub(crate) fn take(&self) -> Option<Vec<WriteOp>> {
        let idle = |inner: &mut QueueState| inner.stop.is_none() && !inner.urgent;
        let mut inner = thread::wait_while(&self.filled, &self.inner, idle);
        if !matches!(inner.stop, None | Some(Stop::Closing)) {
            return None;
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < MAX_BATCH
            && let Some(op) = inner.ops.pop_front()
        {
            bytes += op.size_bytes();
            batch.push(op);
        }
        inner.urgent = !inner.ops.is_empty();
        (!batch.is_empty()).then_some(batch)
    }

    /// Frees `bytes` of queue capacity after queued writes have reached their segment files. Wakes waiting appends if
    /// there is room again.
    pub(crate) fn release(&self, bytes: u64) {
        let mut inner = self.inner();
        assert!(
            bytes <= inner.bytes,
            "only queued bytes are released, and only once"
        );
        inner.bytes -= bytes;
        if inner.bytes <= SOFT_LIMIT {
            self.freed.notify_waiters();
        }
    }

    /// Closes the queue, so that it rejects new writes. Writes that are already queued still complete.
    pub(crate) fn close(&self) {
        self.stop(Stop::Closing);
    }

    /// Accepts no more operations and drops the queued ones, as if the process had been killed.
    pub(crate) fn abandon(&self) {
        self.stop(Stop::Abandoned);
        self.refuse_all();
    }

    /// Stops after a disk failure. All waiting and all later calls fail with this error.
    pub(crate) fn fail(&self, error: &io::Error) {
        self.stop(Stop::Failed(error.to_string()));
        self.refuse_all();
        self.failed.send_replace(Some(error.to_string()));
    }

    /// Whether the storage is shutting down cleanly. In that case, queued writes must still be written to the segment
    /// files.
    pub(crate) fn is_closing(&self) -> bool {
        matches!(self.inner().stop, Some(Stop::Closing))
    }

    /// Checks that the queue still accepts operations. Fails if the storage has stopped.
    pub(crate) fn check_open(&self) -> io::Result<()> {
        self.inner().check()
    }

    fn stop(&self, why: Stop) {
        let mut inner = self.inner();
        if !matches!(inner.stop, Some(Stop::Failed(_))) {
            inner.stop = Some(why);
        }
        self.filled.notify_all();
        self.freed.notify_waiters();
    }

    fn refuse_all(&self) {
        let ops = std::mem::take(&mut self.inner().ops);
        for done in ops.into_iter().filter_map(|op| op.done) {
            done(self.check_open());
        }
    }

    fn inner(&self) -> MutexGuard<'_, QueueState> {
        self.inner
            .lock()
            .expect("no thread panics while it holds the queue")
    }
}

impl QueueState {
    fn check(&self) -> io::Result<()> {
        let Some(stop) = &self.stop else {
            return Ok(());
        };
        Err(match stop {
            Stop::Closing | Stop::Abandoned => {
                io::Error::new(io::ErrorKind::BrokenPipe, "the storage is closed")
            }
            Stop::Failed(why) => io::Error::other(format!("the storage has stopped: {why}")),
        })
    }
}
