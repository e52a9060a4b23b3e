//! The task of one shard: follows leadership, loads the log, appends and fires timers.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use chronik_platform::host::HashMap;
use chronik_protocol::records::BatchBuilder;
use kafka_protocol::ResponseError;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::load::{StandbyCoordinator, catch_up};
use super::{ActiveCoordinator, CoordinatorShard, CoordinatorState, ResponseBasis, StateLog, now};
use crate::coordinator::{LogWrite, StateMachine, limits};
use crate::partition::{Appended, Offsets};
use crate::retry::Retry;

type PendingAppend = Pin<Box<dyn Future<Output = Result<Appended, ResponseError>> + Send>>;

/// The coordinator's batches have no sequence numbers: only the coordinator writes to its partition.
const NO_SEQUENCE: i32 = -1;

struct InFlightAppend<W> {
    writes: Vec<W>,
    appending: PendingAppend,
}

/// The state that a coordinator keeps after it has stopped serving.
struct SuspendedCoordinator<M: StateMachine> {
    epoch: i32,
    retained: M::Retained,
}

impl<M: StateMachine, L: StateLog> CoordinatorShard<M, L> {
    /// Runs the coordinator for one partition of `__consumer_offsets` or `__transaction_state`. Whenever this node
    /// becomes the partition's leader, it loads the state from the log and serves requests.
    ///
    /// Returns when the replica is closed or `stop` is canceled. After that, every request gets NOT_COORDINATOR.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let appending = self.log.watch_appending();
        stop.run_until_cancelled(self.follow(appending)).await;
        self.unload(CoordinatorState::Closed);
    }

    async fn follow(&self, mut appending: watch::Receiver<Option<i32>>) {
        let mut standby = self.new_standby();
        let mut suspended = None;
        loop {
            let seen = *appending.borrow_and_update();
            if let Some(epoch) = seen {
                tokio::select! {
                    biased;
                    // Any change ends this coordinator, even if the epoch is the same again by now: requests
                    // and marker tasks have ended meanwhile. An error means that the replica was closed.
                    _ = appending.changed() => {}
                    () = self.lead(epoch, standby, &mut suspended) => {}
                }
                suspended = self.unload(CoordinatorState::Inactive).or(suspended);
                standby = self.new_standby();
            } else {
                tokio::select! {
                    changed = appending.changed() => if changed.is_err() {
                        return;
                    },
                    () = self.keep_up(&mut standby) => {}
                }
            }
            if appending.has_changed().is_err() {
                return;
            }
        }
    }

    /// Reads each record when it is committed, so that a new leader has little left to read.
    async fn keep_up(&self, standby: &mut StandbyCoordinator<M>) {
        let mut offsets = self.log.watch_offsets();
        loop {
            // After an error, the driver reads the same records again when the high watermark moves
            // or when this replica becomes the leader.
            let _ = self.replay_new_records(standby).await;
            moved(&mut offsets).await;
        }
    }

    /// Loads the log, and serves requests in the term `epoch` until the future is dropped.
    async fn lead(
        &self,
        epoch: i32,
        standby: StandbyCoordinator<M>,
        suspended: &mut Option<SuspendedCoordinator<M>>,
    ) {
        let next = self.load_with_retry(epoch, standby, suspended).await;
        self.serve(next).await;
    }

    /// Loads the log. Retries until it succeeds. Returns the offset after the last applied record.
    async fn load_with_retry(
        &self,
        epoch: i32,
        mut standby: StandbyCoordinator<M>,
        suspended: &mut Option<SuspendedCoordinator<M>>,
    ) -> i64 {
        self.state.send_replace(CoordinatorState::Loading);
        let partition = self.log.group();
        let began = Instant::now();
        let mut retry = Retry::default();
        while let Err(error) = self.replay_new_records(&mut standby).await {
            retry.record_failure("load the coordinator", self.log.group(), error);
            tracing::warn!(%partition, %error, "the coordinator cannot load its {}; will retry", M::CONTENT);
            tokio::time::sleep(limits::LOAD_RETRY).await;
        }
        let StandbyCoordinator {
            mut coordinator,
            next,
            ..
        } = standby;
        coordinator.forget_before(self.log.loss().offset);
        coordinator.loaded(epoch, now());
        if let Some(before) = suspended.take().filter(|before| before.epoch == epoch) {
            coordinator.resume(before.retained, now());
        }
        let took = began.elapsed();
        tracing::info!(%partition, leader_epoch = epoch, ?took, "became a coordinator of {}", M::CONTENT);
        *self.lock() = Some(ActiveCoordinator {
            epoch,
            coordinator,
            waiting: HashMap::default(),
            last_request: 0,
            queue: VecDeque::new(),
        });
        self.state.send_replace(CoordinatorState::Active { epoch });
        self.change_notifier.notify_one();
        next
    }

    /// Stops serving; `None` if the log was not loaded yet. Waiting requests get NOT_COORDINATOR.
    fn unload(&self, state: CoordinatorState) -> Option<SuspendedCoordinator<M>> {
        self.state.send_replace(state);
        let mut active = self.lock().take()?;
        Some(SuspendedCoordinator {
            epoch: active.epoch,
            retained: active.coordinator.suspend(now()),
        })
    }

    /// `next` is the offset after the last applied record.
    async fn serve(&self, mut next: i64) {
        let mut offsets = self.log.watch_offsets();
        let mut in_flight: Option<InFlightAppend<M::Write>> = None;
        let mut retry = Retry::default();
        loop {
            if in_flight.is_none() {
                in_flight = self.next_batch();
            }
            let deadline = self.deadline();
            let is_idle = in_flight.is_none();
            tokio::select! {
                result = append_finished(&mut in_flight) => {
                    let failure = result.as_ref().err().map(|error| (self.log.group(), *error));
                    retry.record_attempt("store a record", failure);
                    let writes = in_flight.take().map(|batch| batch.writes);
                    next = self.end_batch(writes.unwrap_or_default(), result, next).await;
                }
                () = moved(&mut offsets), if is_idle => next = self.read_others(next).await,
                () = self.wake.notified() => {}
                () = at(deadline) => self.fire_timers(),
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let guard = self.lock();
        guard.as_ref()?.coordinator.deadline()
    }

    fn fire_timers(&self) {
        if let Some(active) = self.lock().as_mut() {
            active.apply(M::expire);
        }
    }

    /// Takes queued writes in order, as many as fit into one batch. A batch belongs to at
    /// most one transaction.
    fn next_batch(&self) -> Option<InFlightAppend<M::Write>> {
        let mut writes: Vec<M::Write> = Vec::new();
        let mut bytes = 0;
        {
            let mut guard = self.lock();
            let queue = &mut guard.as_mut()?.queue;
            let transaction = queue.front()?.transaction();
            while let Some(write) = queue.pop_front_if(|write| {
                bytes += write.len();
                let fits = bytes <= limits::RECORD || bytes == write.len();
                fits && write.transaction() == transaction
            }) {
                writes.push(write);
            }
        }
        let batch = build(&writes)?;
        let guard = writes[0].transaction().map(|transaction| transaction.guard);
        let appending = Box::pin(Arc::clone(&self.log).append(batch, guard));
        Some(InFlightAppend { writes, appending })
    }

    /// Handles the result of an append, and responds to the requests that waited for it.
    async fn end_batch(
        &self,
        writes: Vec<M::Write>,
        result: Result<Appended, ResponseError>,
        before: i64,
    ) -> i64 {
        // Records between the last applied record and this batch are markers, or come from appends
        // that reported an error but were stored. They are applied first.
        let base = result.map_or(before, |appended| appended.base_offset);
        let missed = self.read_all(before..base).await;
        let mut guard = self.lock();
        let Some(active) = guard.as_mut() else {
            return before;
        };
        let caught_up = missed.and_then(|missed| catch_up(&mut active.coordinator, &missed));
        let (next, result) = match (result, caught_up) {
            (Ok(_), Ok(())) if self.leads(active.epoch) => (base + count(&writes), Ok(())),
            // The records are stored, but this replica no longer accepts appends. If its term has
            // ended, the coordinator's state is dropped. If not, the records are applied later.
            (Ok(_), Ok(())) => (base, Err(ResponseError::NotCoordinator)),
            (Ok(_), Err(_)) => (before, Err(ResponseError::NotCoordinator)),
            (Err(code), _) => (before, Err(coordinator_error(code))),
        };
        active.apply_with_basis(ResponseBasis::Append, |coordinator, effects| {
            let mut offset = base;
            for write in writes {
                let records = write.records().len() as i64;
                coordinator.written(write, result.map(|()| offset), effects);
                offset += records;
            }
        });
        self.change_notifier.notify_one();
        next
    }

    /// Applies markers, and the records of an append that reported an error but was stored. Called
    /// when the high watermark has moved and no append is in flight.
    async fn read_others(&self, before: i64) -> i64 {
        let upto = self.log.offsets().high_watermark;
        if upto <= before {
            return before;
        }
        let missed = self.read_all(before..upto).await;
        let mut guard = self.lock();
        let Some(active) = guard.as_mut() else {
            return before;
        };
        let caught_up = missed.and_then(|missed| catch_up(&mut active.coordinator, &missed));
        drop(guard);
        self.change_notifier.notify_one();
        caught_up.map_or(before, |()| upto)
    }
}

/// Maps an append error to a coordinator error. All of them are retriable.
fn coordinator_error(code: ResponseError) -> ResponseError {
    match code {
        ResponseError::NotLeaderOrFollower | ResponseError::KafkaStorageError => {
            ResponseError::NotCoordinator
        }
        _ => ResponseError::CoordinatorNotAvailable,
    }
}

fn count(writes: &[impl LogWrite]) -> i64 {
    let records: usize = writes.iter().map(|write| write.records().len()).sum();
    records as i64
}

fn build(writes: &[impl LogWrite]) -> Option<Bytes> {
    let timestamp = now().wall_ms;
    let mut builder = BatchBuilder::new();
    if let Some(transaction) = writes.first()?.transaction() {
        let id = transaction.producer_id;
        let epoch = transaction.producer_epoch;
        builder = builder.producer(id, epoch, NO_SEQUENCE).transactional();
    }
    for record in writes.iter().flat_map(LogWrite::records) {
        builder.push(timestamp, Some(&record.key), record.value.as_deref(), &[]);
    }
    (!builder.is_empty()).then(|| builder.build())
}

/// Waits until the high watermark moves.
async fn moved(offsets: &mut watch::Receiver<Offsets>) {
    if offsets.changed().await.is_err() {
        // The replica was closed. The driver also watches `watch_appending`, which ends at the same
        // time, and then drops this future.
        std::future::pending::<()>().await;
    }
}

async fn append_finished<W>(
    in_flight: &mut Option<InFlightAppend<W>>,
) -> Result<Appended, ResponseError> {
    match in_flight {
        Some(batch) => batch.appending.as_mut().await,
        None => std::future::pending().await,
    }
}

async fn at(deadline: Option<Instant>) {
    match deadline {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
