//! A log in memory with real record batches, and with errors that tests can switch on.

use std::future::ready;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use chronik_model::GroupId;
use chronik_protocol::records::{BatchBuilder, BatchHeader, patch};
use kafka_protocol::ResponseError;
use tokio::sync::watch;

use super::StateLog;
use crate::partition::{Appended, Offsets, ProducerTable, TransactionGuard};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The append succeeds.
    Take,
    /// Waits until the mode changes.
    Hold,
    /// Fails and stores nothing.
    Refuse(ResponseError),
    /// Stores the batch and returns an error.
    TakeAndRefuse(ResponseError),
    /// Succeeds after leadership was lost and won again in this term.
    TakeInTerm(i32),
}

pub(crate) struct MemoryLog {
    batches: Mutex<Vec<Bytes>>,
    epoch: watch::Sender<Option<i32>>,
    offsets: watch::Sender<Offsets>,
    mode: watch::Sender<Mode>,
    appending: AtomicUsize,
    reads: AtomicUsize,
    unreadable: AtomicBool,
    still: AtomicBool,
    replaced: AtomicBool,
}

impl Default for MemoryLog {
    fn default() -> Self {
        Self {
            batches: Mutex::default(),
            epoch: watch::Sender::new(None),
            offsets: watch::Sender::default(),
            mode: watch::Sender::new(Mode::Take),
            appending: AtomicUsize::new(0),
            reads: AtomicUsize::new(0),
            unreadable: AtomicBool::new(false),
            still: AtomicBool::new(false),
            replaced: AtomicBool::new(false),
        }
    }
}

impl MemoryLog {
    /// Makes this replica the leader in `epoch`.
    pub(crate) fn lead(&self, epoch: i32) {
        self.epoch.send_replace(Some(epoch));
    }

    /// Simulates a loss of leadership in a test: this log now reports that it is a follower.
    pub(crate) fn become_follower(&self) {
        self.epoch.send_replace(None);
    }

    /// Simulates that another node became the leader without this replica noticing. The replica keeps its role, but
    /// every attempt to confirm its leadership fails.
    pub(crate) fn lose_leadership_silently(&self) {
        self.replaced.store(true, Ordering::Relaxed);
    }

    /// Sets whether waiting and future appends succeed, wait or fail.
    pub(crate) fn set_append_mode(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }

    /// Makes all later reads fail with `KafkaStorageError`.
    pub(crate) fn forbid_reads(&self) {
        self.unreadable.store(true, Ordering::Relaxed);
    }

    /// Stops notifying watchers when the high watermark advances. Tests use this to add records that the coordinator
    /// does not notice right away.
    pub(crate) fn mute_high_watermark_updates(&self) {
        self.still.store(true, Ordering::Relaxed);
    }

    /// The number of appends in progress.
    pub(crate) fn pending_appends(&self) -> usize {
        self.appending.load(Ordering::Relaxed)
    }

    /// The number of successful reads so far.
    pub(crate) fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    /// The number of batches in the log.
    pub(crate) fn batch_count(&self) -> usize {
        self.batches.lock().unwrap().len()
    }

    /// Appends and commits one record, as if replicated from another node.
    pub(crate) fn put(&self, key: Option<&[u8]>, value: Option<&[u8]>) {
        let mut batch = BatchBuilder::new();
        batch.push(0, key, value, &[]);
        self.append_replicated(&batch.build());
    }

    /// Appends and commits a batch, as if replicated from another node. Returns its base offset.
    pub(crate) fn append_replicated(&self, batch: &Bytes) -> i64 {
        let mut batches = self.batches.lock().unwrap();
        let base = batches.last().map_or(0, |last| end(last));
        let mut patched = BytesMut::from(&batch[..]);
        patch(&mut patched, base, 1);
        batches.push(patched.freeze());
        let end = end(batches.last().unwrap());
        self.offsets.send_if_modified(|offsets| {
            offsets.high_watermark = end;
            offsets.log_end = end;
            !self.still.load(Ordering::Relaxed)
        });
        base
    }

    /// Simulates compaction: removes all batches that lie entirely before `end_offset`, including their tombstones.
    pub(crate) fn compact(&self, end_offset: i64) {
        self.batches
            .lock()
            .unwrap()
            .retain(|batch| end(batch) > end_offset);
        self.offsets
            .send_modify(|offsets| offsets.tombstones_upto = end_offset);
    }

    async fn decide(&self, batch: &Bytes) -> Result<i64, ResponseError> {
        let mut modes = self.mode.subscribe();
        let mode = modes.wait_for(|mode| *mode != Mode::Hold).await;
        let mode = *mode.expect("the log lives");
        match mode {
            Mode::Take => Ok(self.append_replicated(batch)),
            Mode::Hold => unreachable!("waited for another"),
            Mode::Refuse(code) => Err(code),
            Mode::TakeAndRefuse(code) => {
                self.append_replicated(batch);
                Err(code)
            }
            Mode::TakeInTerm(epoch) => {
                self.lead(epoch);
                Ok(self.append_replicated(batch))
            }
        }
    }
}

fn end(batch: &[u8]) -> i64 {
    BatchHeader::parse(batch).unwrap().last_offset() + 1
}

impl StateLog for MemoryLog {
    fn group(&self) -> GroupId {
        GroupId::METADATA
    }

    fn watch_appending(&self) -> watch::Receiver<Option<i32>> {
        self.epoch.subscribe()
    }

    fn confirm_leadership(&self) -> impl Future<Output = Result<(), ResponseError>> {
        if self.replaced.load(Ordering::Relaxed) {
            return ready(Err(ResponseError::NotCoordinator));
        }
        ready(Ok(()))
    }

    fn offsets(&self) -> Offsets {
        *self.offsets.borrow()
    }

    fn watch_offsets(&self) -> watch::Receiver<Offsets> {
        self.offsets.subscribe()
    }

    fn read(&self, from: i64, _: usize) -> impl Future<Output = Result<Bytes, ResponseError>> {
        if self.unreadable.load(Ordering::Relaxed) {
            return ready(Err(ResponseError::KafkaStorageError));
        }
        self.reads.fetch_add(1, Ordering::Relaxed);
        // Return one batch at a time, so that loading takes several reads.
        let batches = self.batches.lock().unwrap();
        let holds = |batch: &&Bytes| end(batch) > from;
        ready(Ok(batches.iter().find(holds).cloned().unwrap_or_default()))
    }

    fn transaction_guard(&self, producer_id: i64) -> TransactionGuard {
        ProducerTable::default().transaction_guard(producer_id)
    }

    async fn append(
        self: Arc<Self>,
        batch: Bytes,
        _guard: Option<TransactionGuard>,
    ) -> Result<Appended, ResponseError> {
        self.appending.fetch_add(1, Ordering::Relaxed);
        let decided = self.decide(&batch).await;
        self.appending.fetch_sub(1, Ordering::Relaxed);
        let base_offset = decided?;
        Ok(Appended {
            base_offset,
            log_append_time: -1,
            log_start: 0,
        })
    }
}
