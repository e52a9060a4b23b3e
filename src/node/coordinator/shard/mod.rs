//! Runs the state machine of one partition: lock, appends and timers.
//!
//! ```text
//!   requests ──► Shard (lock, never across await) ──► StateMachine
//!                  │ queue of writes                      ▲
//!                  ▼                                      │ written, expire
//!               Driver: loads, appends one batch at a time, fires timers
//! ```
//! Only the driver appends records, one batch at a time. Writes that are queued meanwhile go into the next
//! batch. The log therefore has the writes in the order in which the coordinator made them, and the
//! coordinator handles their results in the same order. While this replica accepts no appends,
//! because another node leads or this node reaches no majority, every request gets NOT_COORDINATOR.
//! The leader of consumer groups first waits a moment, because a stall of the machine has the same effect.

mod driver;
mod load;
mod log;

#[cfg(test)]
pub(crate) mod memory_log;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_model::Limit;
use chronik_platform::host::HashMap;
use chronik_ports::report_limit;
use kafka_protocol::ResponseError;
pub(crate) use log::StateLog;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::{Effects, EventTime, RequestId, StateMachine, limits};
use crate::now_ms;
use crate::partition::TransactionGuard;

type EffectsOf<M> = Effects<<M as StateMachine>::Response, <M as StateMachine>::Write>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CoordinatorState {
    /// This replica accepts no appends: it does not lead, or it reaches no majority.
    Inactive,
    Loading,
    /// Requests are served in this term.
    Active {
        epoch: i32,
    },
    /// The shard has stopped.
    Closed,
}

/// What a response is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponseBasis {
    /// The state in memory, which is stale if this node was replaced without noticing.
    Memory,
    /// The result of an append, which succeeds only on the leader.
    Append,
}

/// The coordinator while this node leads the partition.
struct ActiveCoordinator<M: StateMachine> {
    epoch: i32,
    coordinator: M,
    waiting: HashMap<RequestId, oneshot::Sender<(M::Response, ResponseBasis)>>,
    last_request: u64,
    queue: VecDeque<M::Write>,
}

pub(crate) struct CoordinatorShard<M: StateMachine, L> {
    log: Arc<L>,
    create: Box<dyn Fn() -> M + Send + Sync>,
    state: watch::Sender<CoordinatorState>,
    active: Mutex<Option<ActiveCoordinator<M>>>,
    /// Wakes the driver when there is something to append or an earlier deadline.
    wake: Notify,
    change_notifier: Arc<Notify>,
}

impl<M: StateMachine, L: StateLog> CoordinatorShard<M, L> {
    /// Creates a group or transaction coordinator that stores its state in `log`. It serves requests only while
    /// [`CoordinatorShard::run`] is running.
    ///
    /// `new_machine` builds the empty state machine into which the log is loaded. `change_notifier` is notified after
    /// that load and after each append.
    pub(crate) fn new(
        log: Arc<L>,
        new_machine: impl Fn() -> M + Send + Sync + 'static,
        change_notifier: Arc<Notify>,
    ) -> Self {
        Self {
            log,
            create: Box::new(new_machine),
            state: watch::Sender::new(CoordinatorState::Inactive),
            active: Mutex::new(None),
            wake: Notify::new(),
            change_notifier,
        }
    }

    /// Returns a guard that keeps a late write out of the coordinator's log after its transaction has ended (KIP-890).
    /// Pass the guard to the append, which then fails if the log has received a commit or abort marker for
    /// `producer_id` in the meantime.
    pub(crate) fn transaction_guard(&self, producer_id: i64) -> TransactionGuard {
        self.log.transaction_guard(producer_id)
    }

    /// Runs `request` on the coordinator's state and returns its result, without waiting for log writes. Fails if this
    /// node is not the coordinator or is still loading the log.
    pub(crate) async fn execute<R>(
        &self,
        request: impl FnOnce(&mut M, &mut EffectsOf<M>) -> R + Send,
    ) -> Result<R, ResponseError> {
        self.wait_until_loaded().await?;
        self.with_active(|active| active.apply(request))
    }

    /// Runs `request` on the coordinator's state after a majority has confirmed that this node still leads. Fails
    /// without that confirmation, or while the log is loading.
    ///
    /// Use this if the response must include every earlier change: a coordinator that was paused may not know yet that
    /// it was replaced.
    pub(crate) async fn execute_confirmed<R>(
        &self,
        request: impl FnOnce(&mut M, &mut EffectsOf<M>) -> R + Send,
    ) -> Result<R, ResponseError> {
        self.wait_until_loaded().await?;
        self.confirm_with_retry().await?;
        self.with_active(|active| active.apply(request))
    }

    /// Like [`CoordinatorShard::execute`], but then fails unless a majority confirms that this node still leads. A result
    /// for which `is_harmless_if_stale` holds is returned without that round trip.
    pub(crate) async fn execute_then_confirm<R>(
        &self,
        request: impl FnOnce(&mut M, &mut EffectsOf<M>) -> R + Send,
        is_harmless_if_stale: impl FnOnce(&R) -> bool + Send,
    ) -> Result<R, ResponseError> {
        self.wait_until_loaded().await?;
        let (result, epoch) = self.with_active(|active| (active.apply(request), active.epoch))?;
        if !is_harmless_if_stale(&result) {
            self.confirm_leadership(epoch).await?;
        }
        Ok(result)
    }

    /// Fails unless a majority confirms that this node still leads in the term `epoch`.
    async fn confirm_leadership(&self, epoch: i32) -> Result<(), ResponseError> {
        self.confirm_with_retry().await?;
        self.leads(epoch)
            .then_some(())
            .ok_or(ResponseError::NotCoordinator)
    }

    /// Fails unless a majority confirms that this node leads. Tries twice, because a stall of the machine ends an attempt.
    async fn confirm_with_retry(&self) -> Result<(), ResponseError> {
        if self.log.confirm_leadership().await.is_err() {
            self.wait_until_loaded().await?;
            self.log.confirm_leadership().await?;
        }
        self.wait_until_loaded().await
    }

    /// Calls `request` with the coordinator's state machine, and waits for the response to that request. Returns `None`
    /// if there is no response within `max_wait`. Fails if this node is not the coordinator, is still loading its state
    /// from the log, or has too many queued writes.
    ///
    /// A response that follows no append may be from a coordinator that was replaced during a pause. So it needs a
    /// confirmed leadership, unless it is [harmless](StateMachine::is_harmless_if_stale).
    pub(crate) async fn submit(
        &self,
        max_wait: Duration,
        request: impl FnOnce(&mut M, RequestId, &mut EffectsOf<M>) + Send,
    ) -> Result<Option<M::Response>, ResponseError> {
        self.wait_until_loaded().await?;
        let (pending, epoch) = self.with_active(|active| (active.submit(request), active.epoch))?;
        let Ok(received) = timeout(max_wait, pending?).await else {
            return Ok(None);
        };
        let (response, basis) = received.map_err(|_| ResponseError::NotCoordinator)?;
        if basis == ResponseBasis::Memory && !M::is_harmless_if_stale(&response) {
            self.confirm_leadership(epoch).await?;
        }
        Ok(Some(response))
    }

    /// Runs `work` on the coordinator's state and returns its result. Returns `None` without running it if this node is
    /// not the active coordinator.
    pub(crate) fn run_maintenance<R>(
        &self,
        work: impl FnOnce(&mut M, &mut EffectsOf<M>) -> R,
    ) -> Option<R> {
        self.with_active(|active| active.apply(work)).ok()
    }

    /// Waits up to [`StateMachine::RESUME_WAIT`] while this replica leads, but takes no appends.
    async fn wait_until_resumed(&self) {
        let mut appending = self.log.watch_appending();
        let mut leading = self.log.watch_leading();
        tokio::select! {
            biased;
            _ = appending.wait_for(Option::is_some) => {}
            _ = leading.wait_for(Option::is_none) => {}
            () = sleep(M::RESUME_WAIT) => {}
        }
    }

    /// Waits up to [`limits::LOAD_WAIT`] until the log is loaded.
    async fn wait_until_loaded(&self) -> Result<(), ResponseError> {
        self.wait_until_resumed().await;
        let mut state = self.state.subscribe();
        let appending = self.log.watch_appending();
        let settled = state.wait_for(|state| match (state, *appending.borrow()) {
            (CoordinatorState::Closed, _) | (_, None) => true,
            (CoordinatorState::Active { epoch: active }, Some(epoch)) => *active == epoch,
            (CoordinatorState::Inactive | CoordinatorState::Loading, Some(_)) => false,
        });
        match timeout(limits::LOAD_WAIT, settled).await {
            Err(_) => Err(ResponseError::CoordinatorLoadInProgress),
            Ok(Ok(state)) if matches!(*state, CoordinatorState::Active { .. }) => Ok(()),
            Ok(_) => Err(ResponseError::NotCoordinator),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<ActiveCoordinator<M>>> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the coordinator, and wakes the driver if it has to act sooner than planned.
    fn with_active<R>(
        &self,
        work: impl FnOnce(&mut ActiveCoordinator<M>) -> R,
    ) -> Result<R, ResponseError> {
        let mut guard = self.lock();
        let active = guard.as_mut().ok_or(ResponseError::NotCoordinator)?;
        if !self.leads(active.epoch) {
            return Err(ResponseError::NotCoordinator);
        }
        let deadline = active.coordinator.deadline();
        let queued = active.queue.len();
        // After a pause of the process, an old heartbeat could otherwise renew a session that has expired.
        active.fire_due_timers();
        let result = work(active);
        let sooner = is_sooner(active.coordinator.deadline(), deadline);
        if sooner || active.queue.len() > queued {
            self.wake.notify_one();
        }
        Ok(result)
    }

    fn leads(&self, epoch: i32) -> bool {
        *self.log.watch_appending().borrow() == Some(epoch)
    }
}

fn is_sooner(after: Option<Instant>, before: Option<Instant>) -> bool {
    after.is_some_and(|after| before.is_none_or(|before| after < before))
}

impl<M: StateMachine> ActiveCoordinator<M> {
    /// Runs work on the coordinator, sends the responses and queues the writes.
    fn apply<R>(&mut self, work: impl FnOnce(&mut M, &mut EffectsOf<M>) -> R) -> R {
        self.apply_with_basis(ResponseBasis::Memory, work)
    }

    fn apply_with_basis<R>(
        &mut self,
        basis: ResponseBasis,
        work: impl FnOnce(&mut M, &mut EffectsOf<M>) -> R,
    ) -> R {
        let mut effects = Effects::new(now());
        let result = work(&mut self.coordinator, &mut effects);
        for (request, response) in effects.responses {
            if let Some(sender) = self.waiting.remove(&request) {
                // Ignore a failed send: the client has disconnected.
                let _ = sender.send((response, basis));
            }
        }
        self.queue.extend(effects.writes);
        result
    }

    fn fire_due_timers(&mut self) {
        if self
            .coordinator
            .deadline()
            .is_some_and(|at| at <= Instant::now())
        {
            self.apply(M::expire);
        }
    }

    fn submit(
        &mut self,
        request: impl FnOnce(&mut M, RequestId, &mut EffectsOf<M>),
    ) -> Result<oneshot::Receiver<(M::Response, ResponseBasis)>, ResponseError> {
        if self.queue.len() >= limits::QUEUED_WRITES {
            report_limit(Limit::CoordinatorWrites(limits::QUEUED_WRITES));
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        self.last_request += 1;
        let id = RequestId(self.last_request);
        let (sender, response) = oneshot::channel();
        self.waiting.insert(id, sender);
        self.apply(|coordinator, effects| request(coordinator, id, effects));
        Ok(response)
    }
}

fn now() -> EventTime {
    EventTime {
        at: Instant::now(),
        wall_ms: now_ms(),
    }
}
