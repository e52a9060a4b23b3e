//! Relays the service's connections to a dependency, and hands one message over to the test.
//!
//! A *message* is what the service sends on a connection after a response, or after a pause, in any protocol. Only an
//! error response needs to know the protocol.
//!
//! ```text
//! hold_message(3) ─▶ HeldMessage ─forward─▶ HeldResponse
//!                        │ drop                 │ drop
//!                        └──────────────────────┴─▶ the connection is reset
//! ```

mod connection;
mod rejection;
mod request_log;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::rejection::PendingRejection;
pub(crate) use self::rejection::{HeldRejection, Statement};
use self::request_log::RequestLog;
use super::idle_messages::IdleMessages;
use super::protocol::Protocol;
use crate::service_history::DependencyRequest;

/// Clones control the same relay.
#[derive(Clone, Default)]
pub(crate) struct DependencyRelay {
    is_paused: watch::Sender<bool>,
    state: Arc<Mutex<RelayState>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HoldScope {
    /// Messages on other connections overtake the held one.
    OneConnection,
    AllConnections,
}

/// Recognizes a message of one record among those of the next, even if they are encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MessageId {
    length: usize,
    /// How many messages of this length the record has caused before.
    earlier: usize,
    /// Whether the service also sends such a message without any input.
    pub is_routine: bool,
}

/// Chooses among the messages from now on, without those of an idle service.
#[derive(Debug, Clone, Copy)]
pub(crate) enum HoldTarget {
    /// Counted from 1.
    Number(u32),
    Like(MessageId),
    /// The relay only counts the messages.
    Nothing,
}

pub(crate) struct HeldMessage {
    pub id: MessageId,
    deliver: oneshot::Sender<oneshot::Sender<HeldResponse>>,
}

pub(crate) struct HeldResponse {
    _reset_on_drop: oneshot::Sender<()>,
}

#[derive(Default)]
struct RelayState {
    mode: RelayMode,
    /// `None` until the idle service has been watched.
    idle: Option<IdleMessages>,
    /// Resets the present connections.
    reset: CancellationToken,
    /// The protocol of the last message.
    protocol: Protocol,
    tls: TlsPolicy,
    /// Identifies the present hold, until its record has its output.
    open_hold: Option<u64>,
    /// The messages that the latest hold has counted.
    counted: Vec<MessageId>,
    message_count: u64,
    /// The connections and statements that a lasting fault has failed.
    failures: u64,
    log: RequestLog,
    /// The text of the last error that the dependency has returned.
    last_refusal: Option<String>,
}

#[derive(Default)]
enum RelayMode {
    #[default]
    Forward,
    LearnIdle,
    Down,
    RejectAll,
    RejectEachLike(Statement),
    RejectOne(PendingRejection),
    Count {
        target: HoldTarget,
        scope: HoldScope,
        reply: oneshot::Sender<HeldMessage>,
    },
}

/// Decides whether the relay forwards or declines a PostgreSQL client's request for TLS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum TlsPolicy {
    #[default]
    Pass,
    /// It declines, until a connection shows whether the client and the server work without TLS.
    TryToDecline,
    Decline,
    Required,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DependencyRelay {
    pub(crate) fn message_count(&self) -> u64 {
        lock(&self.state).message_count
    }

    /// How many connections and statements a lasting fault has failed so far.
    pub(crate) fn failures(&self) -> u64 {
        lock(&self.state).failures
    }

    /// The last error that the dependency has returned, if the relay can read its protocol.
    pub(crate) fn last_refusal(&self) -> Option<String> {
        lock(&self.state).last_refusal.clone()
    }

    pub(crate) fn forget_refusal(&self) {
        lock(&self.state).last_refusal = None;
    }

    /// The time since the last message of the service; `None` if it has sent none.
    pub(crate) fn idle_time(&self) -> Option<Duration> {
        lock(&self.state).log.idle_time()
    }

    /// The latest requests, for the dependency with this port. Their times count from `start`.
    pub(crate) fn requests(&self, port: u16, start: Instant) -> Vec<DependencyRequest> {
        lock(&self.state).log.export(port, start)
    }

    /// Until [`Self::heal`], takes each message for one that the service sends without any input.
    pub(crate) fn learn_idle_messages(&self) {
        let mut state = lock(&self.state);
        state.mode = RelayMode::LearnIdle;
        state.idle.get_or_insert_default();
    }

    pub(crate) fn knows_idle_messages(&self) -> bool {
        lock(&self.state).idle.is_some()
    }

    /// Whether a write could be taken for a message of the idle service, because the relay can read neither.
    pub(crate) fn may_miss_writes(&self) -> bool {
        lock(&self.state)
            .idle
            .as_ref()
            .is_some_and(IdleMessages::may_hide_others)
    }

    pub(crate) fn hold_message(
        &self,
        target: HoldTarget,
        scope: HoldScope,
    ) -> oneshot::Receiver<HeldMessage> {
        let (reply, held) = oneshot::channel();
        let mut state = lock(&self.state);
        state.counted.clear();
        state.open_hold = Some(state.message_count);
        state.mode = RelayMode::Count {
            target,
            scope,
            reply,
        };
        held
    }

    /// The messages that the latest [`Self::hold_message`] has counted.
    pub(crate) fn counted_messages(&self) -> Vec<MessageId> {
        lock(&self.state).counted.clone()
    }

    /// Ends the period in which all messages of a working connection count, even those that look like pings. That period
    /// exists because a handler's COMMIT looks like the COMMIT of a thread that polls the database.
    pub(crate) fn note_record_done(&self) {
        lock(&self.state).open_hold = None;
    }

    pub(crate) fn protocol(&self) -> Protocol {
        lock(&self.state).protocol
    }

    /// Declines TLS for new connections to PostgreSQL. If the first of them then fails, later ones get TLS again.
    pub(crate) fn decline_tls(&self) {
        let mut state = lock(&self.state);
        if state.tls == TlsPolicy::Pass {
            state.tls = TlsPolicy::TryToDecline;
            // The pings look different without TLS.
            state.idle = None;
        }
    }

    /// Whether a connection has failed after [`Self::decline_tls`].
    pub(crate) fn requires_tls(&self) -> bool {
        lock(&self.state).tls == TlsPolicy::Required
    }

    /// The first statement for which `is_target` is true gets an error. The statements of an idle service do not count.
    pub(crate) fn reject_first(
        &self,
        is_target: impl FnMut(&Statement) -> bool + Send + 'static,
    ) -> oneshot::Receiver<HeldRejection> {
        let (pending, held) = PendingRejection::new(is_target);
        lock(&self.state).mode = RelayMode::RejectOne(pending);
        held
    }

    /// Until [`Self::heal`], each request gets an error, if its protocol allows that.
    pub(crate) fn reject_all(&self) {
        lock(&self.state).mode = RelayMode::RejectAll;
    }

    /// Until [`Self::heal`], each statement that differs from this one only in its values gets an error.
    pub(crate) fn reject_each_like(&self, statement: Statement) {
        lock(&self.state).mode = RelayMode::RejectEachLike(statement);
    }

    /// Delays all messages until [`Self::heal`].
    pub(crate) fn pause(&self) {
        self.is_paused.send_replace(true);
    }

    /// Resets all connections, and new ones until [`Self::heal`]. Delayed messages never arrive.
    pub(crate) fn cut_off(&self) {
        let mut state = lock(&self.state);
        state.mode = RelayMode::Down;
        std::mem::take(&mut state.reset).cancel();
    }

    pub(crate) fn heal(&self) {
        lock(&self.state).mode = RelayMode::Forward;
        self.is_paused.send_replace(false);
    }
}

impl HeldMessage {
    /// Delivers the message, and holds its response. The channel closes if the connection ends without one.
    pub(crate) fn forward(self) -> oneshot::Receiver<HeldResponse> {
        let (reply, response) = oneshot::channel();
        drop(self.deliver.send(reply));
        response
    }

    /// Delivers the message and its response.
    pub(crate) fn release(self) {
        drop(self.forward());
    }

    pub(crate) fn reset_connection(self) {
        drop(self);
    }
}

impl HeldResponse {
    pub(crate) fn reset_connection(self) {
        drop(self);
    }
}
