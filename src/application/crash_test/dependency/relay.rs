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
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use chronik_client::producer::now_ms;
use chronik_ports::accept;
use chronik_supervisor::RelayRuntime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::Dependency;
use super::idle_messages::IdleMessages;

const BUFFER_BYTES: usize = 16 << 10;
const MAX_CONNECTIONS: usize = 1024;
/// The timeline shows this many messages.
const MAX_MESSAGE_TIMES: usize = 1 << 20;
/// Bytes that follow within this time belong together, such as the head and the body of an HTTP request, or a statement
/// and its COMMIT.
const MAX_MESSAGE_GAP: Duration = Duration::from_millis(50);

pub(crate) struct DependencyRelay {
    /// The port on which the relay listens.
    pub port: u16,
    shared: Arc<SharedState>,
    _tasks: JoinSet<()>,
    /// The last field, because the tasks run on it.
    _runtime: RelayRuntime,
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

struct SharedState {
    upstream: String,
    is_paused: watch::Sender<bool>,
    state: Mutex<RelayState>,
}

#[derive(Default)]
struct RelayState {
    mode: RelayMode,
    idle: IdleMessages,
    /// Resets the present connections.
    reset: CancellationToken,
    message_count: u64,
    /// Unix times in ms.
    message_times: Vec<i64>,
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
    /// Listens on loopback. Fails if the port is taken.
    pub(crate) fn start(dependency: &Dependency) -> io::Result<Self> {
        let runtime = RelayRuntime::open("dependency-relay")?;
        let first = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, dependency.relay_port()))?;
        let port = first.local_addr()?.port();
        // Some clients try only `::1` for localhost, and some hosts have no IPv6.
        let second = match std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, port)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            other => other.ok(),
        };
        let listeners = second
            .into_iter()
            .chain([first])
            .map(|listener| {
                let _entered = runtime.handle().enter();
                listener.set_nonblocking(true)?;
                TcpListener::from_std(listener)
            })
            .collect::<io::Result<_>>()?;
        let shared = Arc::new(SharedState {
            upstream: dependency.address(),
            is_paused: watch::Sender::new(false),
            state: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn_on(serve(listeners, Arc::clone(&shared)), runtime.handle());
        Ok(Self {
            port,
            shared,
            _tasks: tasks,
            _runtime: runtime,
        })
    }

    pub(crate) fn message_count(&self) -> u64 {
        lock(&self.shared.state).message_count
    }

    /// The Unix times in ms of the messages so far.
    pub(crate) fn message_times(&self) -> Vec<i64> {
        lock(&self.shared.state).message_times.clone()
    }

    /// Until [`Self::heal`], takes each message for one that the service sends without any input.
    pub(crate) fn learn_idle_messages(&self) {
        lock(&self.shared.state).mode = RelayMode::LearnIdle;
    }

    /// Holds the message with this number, counted from 1 and from now on, without those of an idle service.
    pub(crate) fn hold_message(
        &self,
        number: u32,
        scope: HoldScope,
    ) -> oneshot::Receiver<HeldMessage> {
        let (reply, held) = oneshot::channel();
        lock(&self.shared.state).mode = RelayMode::Count {
            left: number,
            scope,
            reply,
        };
        held
    }

    /// Delays all messages until [`Self::heal`].
    pub(crate) fn pause(&self) {
        self.shared.is_paused.send_replace(true);
    }

    /// Resets all connections, and new ones until [`Self::heal`]. Delayed messages never arrive.
    pub(crate) fn cut_off(&self) {
        let mut state = lock(&self.shared.state);
        state.mode = RelayMode::Down;
        std::mem::take(&mut state.reset).cancel();
    }

    pub(crate) fn heal(&self) {
        lock(&self.shared.state).mode = RelayMode::Forward;
        self.shared.is_paused.send_replace(false);
    }
}

impl HeldMessage {
    /// Delivers the message, and holds its response. The channel closes if the connection ends without one.
    pub(crate) fn forward(self) -> oneshot::Receiver<HeldResponse> {
        let (reply, response) = oneshot::channel();
        drop(self.0.send(reply));
        response
    }
}

async fn serve(listeners: Vec<TcpListener>, shared: Arc<SharedState>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            (client, _) = accept(&listeners), if connections.len() < MAX_CONNECTIONS => {
                connections.spawn(Arc::clone(&shared).relay(client));
            }
            Some(_ended) = connections.join_next() => {}
        }
    }
}

impl SharedState {
    async fn relay(self: Arc<Self>, mut client: TcpStream) {
        let reset = lock(&self.state).reset.clone();
        let has_ended_normally = tokio::select! {
            biased;
            () = reset.cancelled() => false,
            ended = self.exchange(&mut client) => ended.is_ok(),
        };
        if !has_ended_normally {
            // This fails only if the connection has ended already.
            drop(client.set_zero_linger());
        }
    }

    async fn exchange(&self, client: &mut TcpStream) -> io::Result<()> {
        if matches!(lock(&self.state).mode, RelayMode::Down) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let mut server = TcpStream::connect(&self.upstream).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let connection = Mutex::default();
        tokio::try_join!(
            self.forward_messages(from_client, to_server, &connection),
            forward_responses(from_server, to_client, &connection),
        )?;
        Ok(())
    }

    async fn forward_messages(
        &self,
        mut client: ReadHalf<'_>,
        mut server: WriteHalf<'_>,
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
            state.message_times.push(now_ms());
        }
        if matches!(state.mode, RelayMode::LearnIdle) {
            state.idle.insert(message);
        }
        connection.is_working = !state.idle.contains(message);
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
    mut server: ReadHalf<'_>,
    mut client: WriteHalf<'_>,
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

#[cfg(test)]
mod tests {
    use super::*;

    struct Ends {
        client: TcpStream,
        server: TcpStream,
    }

    impl Ends {
        async fn round_trip(&mut self, byte: u8) {
            self.client.write_u8(byte).await.unwrap();
            assert_eq!(self.server.read_u8().await.unwrap(), byte);
            self.server.write_u8(byte).await.unwrap();
            assert_eq!(self.client.read_u8().await.unwrap(), byte);
        }
    }

    async fn connected() -> (DependencyRelay, Ends) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let dependency = Dependency::parse("URL", |_| Some(address.clone())).unwrap();
        let relay = DependencyRelay::start(&dependency).unwrap();
        let client = TcpStream::connect(("127.0.0.1", relay.port)).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        (relay, Ends { client, server })
    }

    #[tokio::test]
    async fn pings_do_not_count_and_a_dropped_message_never_arrives() {
        let (relay, mut ends) = connected().await;
        relay.learn_idle_messages();
        ends.round_trip(b'p').await;
        let held = relay.hold_message(2, HoldScope::AllConnections);
        for byte in *b"pp1" {
            ends.round_trip(byte).await;
        }
        ends.client.write_u8(b'2').await.unwrap();
        drop(held.await.unwrap());
        assert!(ends.server.read_u8().await.is_err());
        assert_eq!(
            ends.client.read_u8().await.unwrap_err().kind(),
            io::ErrorKind::ConnectionReset
        );
    }

    #[tokio::test]
    async fn a_forwarded_message_arrives_and_its_response_does_not() {
        let (relay, mut ends) = connected().await;
        let held = relay.hold_message(1, HoldScope::AllConnections);
        ends.client.write_u8(1).await.unwrap();
        let response = held.await.unwrap().forward();
        assert_eq!(ends.server.read_u8().await.unwrap(), 1);
        ends.server.write_u8(2).await.unwrap();
        drop(response.await.unwrap());
        assert!(ends.client.read_u8().await.is_err());
    }

    #[tokio::test]
    async fn a_response_that_ends_with_its_connection_arrives_whole() {
        let (_relay, mut ends) = connected().await;
        ends.server.write_all(b"done").await.unwrap();
        drop(ends.server);
        let mut response = String::new();
        ends.client.read_to_string(&mut response).await.unwrap();
        assert_eq!(response, "done");
    }
}
