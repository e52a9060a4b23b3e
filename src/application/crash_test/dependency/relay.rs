//! Relays the service's connections to a dependency, and hands one message over to the test.
//!
//! The relay knows no protocol. A *message* is what the service sends on a connection after a response, or after a pause.
//!
//! ```text
//! hold_message(3) ─▶ HeldMessage ─forward─▶ HeldResponse
//!                        │ drop                 │ drop
//!                        └──────────────────────┴─▶ the connection is reset
//! ```

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::idle_messages::IdleMessages;

const BUFFER_BYTES: usize = 16 << 10;
/// The timeline shows this many messages.
const MAX_MESSAGE_TIMES: usize = 1 << 20;
/// Bytes that follow within this time belong together, such as the head and the body of an HTTP request, or a statement
/// and its COMMIT.
const MAX_MESSAGE_GAP: Duration = Duration::from_millis(50);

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

pub(crate) struct HeldMessage(oneshot::Sender<oneshot::Sender<HeldResponse>>);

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
    message_count: u64,
    message_times: Vec<Instant>,
}

#[derive(Default)]
enum RelayMode {
    #[default]
    Forward,
    LearnIdle,
    Down,
    Count {
        left: u32,
        scope: HoldScope,
        reply: oneshot::Sender<HeldMessage>,
    },
}

#[derive(Default)]
struct ConnectionState {
    /// When the service last sent bytes; `None` after a response.
    unanswered_at: Option<Instant>,
    /// Whether the last message is one that an idle service does not send.
    is_working: bool,
    /// When such a message last got a response.
    worked_at: Option<Instant>,
    wants_response: Option<oneshot::Sender<HeldResponse>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < MAX_MESSAGE_GAP)
}

impl DependencyRelay {
    pub(crate) fn message_count(&self) -> u64 {
        lock(&self.state).message_count
    }

    pub(crate) fn message_times(&self) -> Vec<Instant> {
        lock(&self.state).message_times.clone()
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

    /// Holds the message with this number, counted from 1 and from now on, without those of an idle service.
    pub(crate) fn hold_message(
        &self,
        number: u32,
        scope: HoldScope,
    ) -> oneshot::Receiver<HeldMessage> {
        let (reply, held) = oneshot::channel();
        lock(&self.state).mode = RelayMode::Count {
            left: number,
            scope,
            reply,
        };
        held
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
        drop(self.0.send(reply));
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

impl DependencyRelay {
    /// Relays one connection of the service. `connect` opens the connection to the dependency. Fails if the caller must
    /// reset the service's connection.
    pub(crate) async fn relay<S: AsyncRead + AsyncWrite>(
        &self,
        client: impl AsyncRead + AsyncWrite,
        connect: impl Future<Output = io::Result<S>>,
    ) -> io::Result<()> {
        let reset = lock(&self.state).reset.clone();
        if matches!(lock(&self.state).mode, RelayMode::Down) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let exchange = async {
            let (from_server, to_server) = tokio::io::split(connect.await?);
            let (from_client, to_client) = tokio::io::split(client);
            let connection = Mutex::default();
            tokio::try_join!(
                self.forward_messages(from_client, to_server, &connection),
                forward_responses(from_server, to_client, &connection),
            )
        };
        tokio::select! {
            biased;
            () = reset.cancelled() => Err(io::ErrorKind::ConnectionReset.into()),
            ended = exchange => ended.map(drop),
        }
    }

    async fn forward_messages(
        &self,
        mut client: impl AsyncRead + Unpin,
        mut server: impl AsyncWrite + Unpin,
        connection: &Mutex<ConnectionState>,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        while client.read_buf(&mut bytes).await? > 0 {
            if lock(connection).begins_message() {
                drop(self.is_paused.subscribe().wait_for(|paused| !paused).await);
                let held = self.count(&bytes, &mut lock(connection));
                if let Some(decision) = held {
                    let reply = decision.await.map_err(io::Error::other)?;
                    lock(connection).wants_response = Some(reply);
                }
            }
            lock(connection).unanswered_at = Some(Instant::now());
            server.write_all(&bytes).await?;
            bytes.clear();
        }
        // This fails if the server has closed the connection, and its last response may still be on its way.
        drop(server.shutdown().await);
        Ok(())
    }

    /// If the test waits for this message, returns the channel of its decision.
    fn count(
        &self,
        message: &[u8],
        connection: &mut ConnectionState,
    ) -> Option<oneshot::Receiver<oneshot::Sender<HeldResponse>>> {
        let mut state = lock(&self.state);
        state.message_count += 1;
        if state.message_times.len() < MAX_MESSAGE_TIMES {
            state.message_times.push(Instant::now());
        }
        if matches!(state.mode, RelayMode::LearnIdle) {
            state.idle.get_or_insert_default().insert(message);
        }
        connection.is_working = state
            .idle
            .as_ref()
            .is_none_or(|idle| !idle.contains(message));
        if !connection.is_working && !is_recent(connection.worked_at) {
            return None;
        }
        match std::mem::take(&mut state.mode) {
            RelayMode::Count {
                left: ..=1,
                scope,
                reply,
            } => {
                let (decide, decision) = oneshot::channel();
                self.is_paused
                    .send_replace(scope == HoldScope::AllConnections);
                return reply.send(HeldMessage(decide)).ok().map(|()| decision);
            }
            RelayMode::Count { left, scope, reply } => {
                state.mode = RelayMode::Count {
                    left: left - 1,
                    scope,
                    reply,
                }
            }
            other => state.mode = other,
        }
        None
    }
}

impl ConnectionState {
    fn note_response(&mut self) {
        self.unanswered_at = None;
        if self.is_working {
            self.worked_at = Some(Instant::now());
        }
    }

    /// The rest of a message whose response the test waits for must pass, however late it is.
    fn begins_message(&self) -> bool {
        let is_awaited = self
            .wants_response
            .as_ref()
            .is_some_and(|reply| !reply.is_closed());
        !is_awaited && !is_recent(self.unanswered_at)
    }
}

async fn forward_responses(
    mut server: impl AsyncRead + Unpin,
    mut client: impl AsyncWrite + Unpin,
    connection: &Mutex<ConnectionState>,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(BUFFER_BYTES);
    while server.read_buf(&mut bytes).await? > 0 {
        lock(connection).note_response();
        let reply = lock(connection).wants_response.take();
        let (held, dropped) = oneshot::channel();
        if reply.is_some_and(|reply| {
            reply
                .send(HeldResponse {
                    _reset_on_drop: held,
                })
                .is_ok()
        }) {
            dropped.await.map_err(io::Error::other)?;
        }
        client.write_all(&bytes).await?;
        bytes.clear();
    }
    // This fails only if the service has closed the connection.
    drop(client.shutdown().await);
    Ok(())
}
