//! Processes one partition: transactions of several sessions, one after the other.
//!
//! Some transactions are aborted on purpose. In others, a new session with the same transactional id
//! begins in the middle. The old one does not know that and goes on, as a client does whose process
//! was paused: a *zombie*. Everything that it does from then on must fail. Once the load has stopped,
//! the processor only commits. It also commits a transaction that is slow: after an abort its group would
//! wait for a second one, and that gap would not be the cluster's alone.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::Instant;

use super::pace::LoadState;
use super::route::ATTEMPT_TIMEOUT;
use super::session::{Ending, OpenTransaction, ProcessorConfig, Session};
use crate::history::Expectation;

/// What happens to transactions, in turn.
const PLAN: [Plan; 6] = [
    Plan::End(Ending::Commit),
    Plan::Replace,
    Plan::End(Ending::Commit),
    Plan::End(Ending::Abort),
    Plan::End(Ending::Commit),
    Plan::End(Ending::Commit),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Plan {
    End(Ending),
    /// A new session begins before the transaction ends.
    Replace,
}

/// Whether the processor of partition 0 keeps a transaction open that it will abort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeepOpen {
    No,
    /// The next transaction that will be aborted stays open.
    Requested,
    /// A transaction stays open until this changes.
    Open,
}

#[derive(Debug)]
pub(super) struct Processor {
    config: Arc<ProcessorConfig>,
    load: watch::Receiver<LoadState>,
    keep_open: watch::Sender<KeepOpen>,
    /// Counts the sessions.
    sessions: u32,
}

impl Processor {
    /// Creates a client that processes input records in transactions. `load` says whether the test load is running.
    /// Through `keep_open`, a scenario can ask the client to leave a transaction open.
    pub(super) fn new(
        config: ProcessorConfig,
        load: watch::Receiver<LoadState>,
        keep_open: watch::Sender<KeepOpen>,
    ) -> Self {
        let config = Arc::new(config);
        Self {
            sessions: config.input.1,
            config,
            load,
            keep_open,
        }
    }

    /// Runs the transactional consume-transform-produce loop. Returns when the workload has been stopped and every
    /// acked input record is processed.
    pub(super) async fn run(mut self) {
        let mut session = self.begin_session().await;
        let mut zombie: Option<(Session, OpenTransaction)> = None;
        let mut plans = PLAN.into_iter().cycle();
        while self.has_more(&mut session).await {
            let began = Instant::now();
            let transaction = session.begin_transaction().await;
            let plan = if self.is_slow(began) {
                None
            } else {
                plans.next()
            };
            let ending = match plan {
                Some(Plan::End(ending)) if !self.is_stopped() => ending,
                Some(Plan::Replace) if !self.is_stopped() => {
                    let successor = self.begin_session().await;
                    zombie = Some((std::mem::replace(&mut session, successor), transaction));
                    continue;
                }
                _ => Ending::Commit,
            };
            if ending == Ending::Abort && self.config.input.1 == 0 && transaction.has_written() {
                self.stay_open().await;
            }
            let ended = session.end_transaction(transaction, ending);
            let (ended, ()) = tokio::join!(ended, haunt(zombie.take()));
            if let Err(why) = ended {
                self.note_rejection(why.to_string());
                session = self.begin_session().await;
            }
            // After an abort the group is still waiting for its commit.
            if ending == Ending::Commit {
                self.config.context.recorder.pause_for_load().await;
            }
        }
        haunt(zombie).await;
    }

    /// Whether the first write of a transaction took longer than a request may. An open transaction that the
    /// scenario waits for is never slow.
    fn is_slow(&self, began: Instant) -> bool {
        let recorder = &self.config.context.recorder;
        let limit = recorder
            .extend_timeout(ATTEMPT_TIMEOUT)
            .saturating_sub(recorder.load_pause());
        began.elapsed() > limit && *self.keep_open.borrow() == KeepOpen::No
    }

    /// Waits as long as the scenario wants an open transaction.
    async fn stay_open(&self) {
        self.keep_open.send_if_modified(|keep_open| {
            let is_requested = *keep_open == KeepOpen::Requested;
            if is_requested {
                *keep_open = KeepOpen::Open;
            }
            is_requested
        });
        let mut changes = self.keep_open.subscribe();
        let ended = changes.wait_for(|keep_open| *keep_open != KeepOpen::Open);
        ended.await.expect("this processor has a sender");
    }

    /// Begins a session with the other protocol than the last one, as if clients of different versions
    /// had the same transactional id.
    async fn begin_session(&mut self) -> Session {
        self.sessions += 1;
        let protocols = self.config.protocols;
        let protocol = protocols[self.sessions as usize % protocols.len()];
        Session::begin(&self.config, protocol).await
    }

    /// Records that a session was rejected although it has no successor. Applications cannot go on
    /// after such an error.
    fn note_rejection(&self, why: String) {
        let recorder = &self.config.context.recorder;
        let what = "transactions of the latest session succeed";
        recorder.record(Expectation::broken(recorder.now(), what, why).into());
    }

    /// Reads the next records. Returns false once there are none left.
    async fn has_more(&self, session: &mut Session) -> bool {
        while !session.fetch_input().await {
            if self.is_stopped() && session.has_processed_all() {
                return false;
            }
        }
        true
    }

    fn is_stopped(&self) -> bool {
        matches!(*self.load.borrow(), LoadState::Stopped(_))
    }
}

/// Ends the transaction of a session that was replaced.
async fn haunt(zombie: Option<(Session, OpenTransaction)>) {
    if let Some((mut session, transaction)) = zombie {
        let ending = Ending::CommitAnyway;
        // An error is expected. If a step has succeeded, the checker finds it in the history.
        drop(session.end_transaction(transaction, ending).await);
    }
}
