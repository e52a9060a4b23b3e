//! The thread that runs the compaction passes of a node, one after the other. So they need the memory
//! of one pass, and delay neither the async threads nor acknowledgements.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};

use chronik_platform::host::thread;

use super::{SharedProducers, pass};
use crate::storage::GroupLog;

/// If more partitions wait for a pass, the others try again a second later.
const QUEUE: usize = 64;

#[derive(Clone)]
pub(crate) struct CompactionThread(SyncSender<CompactionJob>);

pub(crate) struct CompactionJob {
    log: GroupLog,
    producers: SharedProducers,
    segment_bytes: u64,
    state: Arc<JobState>,
}

/// Whether a pass has ended, and how.
#[derive(Default)]
pub(crate) struct JobState(OnceLock<io::Result<()>>);

impl JobState {
    /// The outcome of the compaction pass, with the I/O error if it failed. `None` until it has finished.
    pub(crate) fn result(&self) -> Option<&io::Result<()>> {
        self.0.get()
    }
}

impl CompactionJob {
    /// Creates a job that compacts a partition's `log` once. `producers` is the partition's producer and transaction
    /// state, and `segment_bytes` is the target size of a compacted segment.
    pub(crate) fn new(log: GroupLog, producers: SharedProducers, segment_bytes: u64) -> Self {
        Self {
            log,
            producers,
            segment_bytes,
            state: Arc::default(),
        }
    }
}

impl Drop for CompactionJob {
    /// A job that ends without a result has failed, for example with a panic.
    fn drop(&mut self) {
        let _ = self
            .state
            .0
            .set(Err(io::Error::other("the pass has no result")));
    }
}

impl CompactionThread {
    /// Starts the thread that runs compaction passes. If it cannot start, logs an error, and nothing is compacted.
    pub(crate) fn start() -> Self {
        let (jobs, receiver) = sync_channel(QUEUE);
        let started = thread::spawn("compaction", move || run(&receiver));
        if let Err(error) = started {
            tracing::error!(%error, "cannot start the compaction thread; no topic is compacted");
        }
        Self(jobs)
    }

    /// Queues a compaction pass and returns a handle to its result. `None` if the queue is full or the thread is gone.
    pub(crate) fn start_job(&self, job: CompactionJob) -> Option<Arc<JobState>> {
        let state = Arc::clone(&job.state);
        self.0.try_send(job).ok().map(|()| state)
    }
}

fn run(jobs: &Receiver<CompactionJob>) {
    thread::lower_priority();
    while let Ok(job) = thread::recv(jobs) {
        let result = pass::run(&job.log, &job.producers, job.segment_bytes);
        if let Err(error) = &result {
            tracing::warn!(partition = %job.log.id(), %error, "cannot compact the partition; will retry");
        }
        let _ = job.state.0.set(result);
    }
}
