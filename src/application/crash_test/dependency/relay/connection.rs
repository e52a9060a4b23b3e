//! Relays one connection, and counts its messages.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::request_log::RequestId;
use super::{
    DependencyRelay, HeldMessage, HeldResponse, HoldScope, HoldTarget, MessageId, RelayMode,
    RelayState, TlsPolicy, lock,
};
use crate::crash_test::dependency::idle_messages::Fingerprint;
use crate::crash_test::dependency::protocol::{Conversation, Forwarded, Interference, Protocol};
use crate::crash_test::dependency::refusal::find_refusal;
use crate::crash_test::dependency::summary::statement_kinds;
use crate::service_history::RequestResult;

const BUFFER_BYTES: usize = 16 << 10;
/// Bytes that follow within this time belong together, such as the head and the body of an HTTP request, or a statement
/// and its COMMIT.
const MAX_MESSAGE_GAP: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Connection {
    conversation: Conversation,
    /// When the service last sent bytes; `None` after a response.
    unanswered_at: Option<Instant>,
    /// Whether the last message is one that an idle service does not send.
    is_working: bool,
    /// When such a message last got a response.
    worked_at: Option<Instant>,
    /// The hold that was open at the last such message.
    worked_in_hold: Option<u64>,
    /// Whether a record has caused the present message.
    is_counted: bool,
    /// Set if the test waits for the response to the present message.
    response_hold: Option<oneshot::Sender<HeldResponse>>,
    /// Closes when the test releases the error for the present bytes.
    rejection_hold: Option<oneshot::Receiver<()>>,
    message: LoggedMessage,
}

/// The present message of a connection.
#[derive(Default)]
struct LoggedMessage {
    /// `None` before the first message.
    id: Option<RequestId>,
    /// Whether the relay can name it. A statement and an HTTP request always get a response.
    has_summary: bool,
    /// Whether the test has made it fail.
    is_rejected: bool,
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
            let mut state = lock(&self.state);
            state.failures += 1;
            let attempt = state.log.begin(Instant::now(), String::new());
            state.log.end(attempt, RequestResult::NoConnection);
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let connection = Mutex::default();
        let exchange = async {
            let (from_server, to_server) = tokio::io::split(connect.await?);
            let (from_client, to_client) = tokio::io::split(client);
            let (respond, own_responses) = mpsc::channel(1);
            tokio::try_join!(
                self.forward_messages(from_client, to_server, respond, &connection),
                self.forward_responses(from_server, to_client, own_responses, &connection),
            )
        };
        let ended = tokio::select! {
            biased;
            () = reset.cancelled() => Err(io::ErrorKind::ConnectionReset.into()),
            ended = exchange => ended.map(drop),
        };
        // The message that closes a session gets no response.
        let result = if ended.is_ok() && !lock(&connection).message.has_summary {
            RequestResult::Answered
        } else {
            RequestResult::NoResponse
        };
        self.log_result(&lock(&connection), result);
        let works_without_tls = lock(&connection).conversation.works_without_tls();
        let mut state = lock(&self.state);
        if state.tls == TlsPolicy::TryToDecline && works_without_tls == Some(false) {
            state.tls = TlsPolicy::Required;
        }
        ended
    }

    async fn forward_messages(
        &self,
        mut client: impl AsyncRead + Unpin,
        mut server: impl AsyncWrite + Unpin,
        respond: mpsc::Sender<&'static [u8]>,
        connection: &Mutex<Connection>,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        let connected = Instant::now();
        while client.read_buf(&mut bytes).await? > 0 {
            if lock(connection).begins_message() {
                self.log_message(&bytes, connected, &mut lock(connection));
                drop(self.is_paused.subscribe().wait_for(|paused| !paused).await);
                let held = self.count(&bytes, &mut lock(connection));
                if let Some(delivery) = held {
                    let response_hold = delivery.await.map_err(io::Error::other)?;
                    lock(connection).response_hold = Some(response_hold);
                }
            }
            let forwarded = lock(connection).request(&bytes, &mut lock(&self.state));
            let rejection_hold = lock(connection).rejection_hold.take();
            if let Some(released) = rejection_hold {
                drop(released.await);
            }
            if !forwarded.to_service.is_empty() {
                respond
                    .send(forwarded.to_service)
                    .await
                    .map_err(io::Error::other)?;
                lock(connection).note_response();
                self.log_response(&lock(connection), find_refusal(forwarded.to_service));
            } else if let Some(request) = lock(connection).message.id {
                lock(&self.state).log.note_delivery(request);
            }
            server.write_all(&forwarded.to_server).await?;
            bytes.clear();
        }
        // This fails if the server has closed the connection, and its last response may still be on its way.
        drop(server.shutdown().await);
        Ok(())
    }

    async fn forward_responses(
        &self,
        mut server: impl AsyncRead + Unpin,
        mut client: impl AsyncWrite + Unpin,
        mut own_responses: mpsc::Receiver<&'static [u8]>,
        connection: &Mutex<Connection>,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        loop {
            tokio::select! {
                biased;
                Some(response) = own_responses.recv() => client.write_all(response).await?,
                read = server.read_buf(&mut bytes) => {
                    if read? == 0 {
                        break;
                    }
                    lock(connection).note_response();
                    let refusal = find_refusal(&bytes);
                    if refusal.is_some() {
                        lock(&self.state).last_refusal.clone_from(&refusal);
                    }
                    let held = lock(connection).hand_over_response();
                    if let Some(dropped) = held {
                        dropped.await.map_err(io::Error::other)?;
                    }
                    self.log_response(&lock(connection), refusal);
                    let response = lock(connection).conversation.response(&bytes);
                    client.write_all(&response).await?;
                    bytes.clear();
                }
            }
        }
        // This fails only if the service has closed the connection.
        drop(client.shutdown().await);
        Ok(())
    }

    fn log_message(&self, message: &[u8], connected: Instant, connection: &mut Connection) {
        // The service has not waited for a response to its previous message, or expects none.
        self.log_result(connection, RequestResult::Answered);
        let summary = connection.conversation.summary(message);
        connection.message = LoggedMessage {
            has_summary: !summary.is_empty(),
            id: Some(lock(&self.state).log.begin(connected, summary)),
            is_rejected: false,
        };
    }

    fn log_response(&self, connection: &Connection, refusal: Option<String>) {
        let result = match refusal {
            None => RequestResult::Answered,
            Some(text) if connection.message.is_rejected => RequestResult::InjectedError(text),
            // The errors of some servers repeat the request, which may have a password.
            Some(_) if connection.conversation.protocol() == Some(Protocol::Other) => {
                RequestResult::Error(String::new())
            }
            // PostgreSQL quotes values after a colon or in double quotes.
            Some(text) => RequestResult::Error(
                text.split([':', '"'])
                    .next()
                    .unwrap_or_default()
                    .trim()
                    .into(),
            ),
        };
        self.log_result(connection, result);
    }

    fn log_result(&self, connection: &Connection, result: RequestResult) {
        if let Some(request) = connection.message.id {
            lock(&self.state).log.end(request, result);
        }
    }

    /// If the test waits for this message, returns a channel that gets a value if the test delivers it.
    fn count(
        &self,
        message: &[u8],
        connection: &mut Connection,
    ) -> Option<oneshot::Receiver<oneshot::Sender<HeldResponse>>> {
        let fingerprint = Fingerprint::new(message, &connection.conversation.shape(message));
        let mut state = lock(&self.state);
        state.message_count += 1;
        if matches!(state.mode, RelayMode::LearnIdle) {
            state.idle.get_or_insert_default().insert(fingerprint);
        }
        connection.response_hold = None;
        connection.is_counted = connection.is_for_a_record(fingerprint, &state);
        if !connection.is_counted {
            if let Some(request) = connection.message.id {
                state.log.note_routine(request);
            }
            return None;
        }
        let RelayMode::Count { target, .. } = state.mode else {
            return None;
        };
        let length = message.len();
        let earlier = state
            .counted
            .iter()
            .filter(|id| id.length == length)
            .count();
        let id = MessageId {
            length,
            earlier,
            is_routine: !connection.is_working,
        };
        state.counted.push(id);
        let is_target = match target {
            HoldTarget::Number(number) => state.counted.len() >= number as usize,
            HoldTarget::Like(wanted) => id == wanted,
            HoldTarget::Nothing => false,
        };
        if is_target && let RelayMode::Count { scope, reply, .. } = std::mem::take(&mut state.mode)
        {
            let (deliver, delivery) = oneshot::channel();
            self.is_paused
                .send_replace(scope == HoldScope::AllConnections);
            return reply
                .send(HeldMessage { id, deliver })
                .ok()
                .map(|()| delivery);
        }
        None
    }
}

impl Connection {
    /// The rest of a message whose response the test waits for must pass, however late it is.
    fn begins_message(&self) -> bool {
        let is_awaited = self
            .response_hold
            .as_ref()
            .is_some_and(|reply| !reply.is_closed());
        !is_awaited && !is_recent(self.unanswered_at)
    }

    /// A message that the idle service also sends counts if it follows one that it does not send.
    fn is_for_a_record(&mut self, message: Fingerprint, state: &RelayState) -> bool {
        self.is_working = state
            .idle
            .as_ref()
            .is_none_or(|idle| !idle.contains(message));
        if self.is_working {
            self.worked_in_hold = state.open_hold;
        }
        self.is_working
            || is_recent(self.worked_at)
            || (state.open_hold.is_some() && self.worked_in_hold == state.open_hold)
    }

    fn request(&mut self, bytes: &[u8], state: &mut RelayState) -> Forwarded {
        self.unanswered_at = Some(Instant::now());
        if state.tls == TlsPolicy::TryToDecline
            && self.conversation.works_without_tls() == Some(true)
        {
            state.tls = TlsPolicy::Decline;
        }
        let mut rejects = |statement: &str| match &mut state.mode {
            RelayMode::RejectAll => true,
            RelayMode::RejectEachLike(target) if target.is_like(statement) => {
                state.failures += 1;
                true
            }
            RelayMode::RejectOne(pending) if self.is_counted && self.rejection_hold.is_none() => {
                self.rejection_hold = pending.offer(statement);
                self.rejection_hold.is_some()
            }
            _ => false,
        };
        let mut rejected = None;
        let interference = Interference {
            declines_tls: matches!(state.tls, TlsPolicy::TryToDecline | TlsPolicy::Decline),
            rejects: &mut |statement| {
                let is_rejected = rejects(statement);
                if is_rejected {
                    rejected = Some(statement.to_owned());
                }
                is_rejected
            },
        };
        let forwarded = self.conversation.request(bytes, interference);
        self.message.is_rejected |= rejected.is_some();
        // A message may have several statements, and its first bytes may have only a BEGIN.
        if let Some(request) = self.message.id
            && let Some(kind) = rejected.and_then(|sql| {
                statement_kinds(&sql)
                    .into_iter()
                    .find(|kind| kind != "BEGIN")
            })
        {
            state.log.rename(request, kind);
        }
        state.protocol = self.conversation.protocol().unwrap_or(state.protocol);
        forwarded
    }

    fn note_response(&mut self) {
        self.unanswered_at = None;
        if self.is_working {
            self.worked_at = Some(Instant::now());
        }
    }

    /// If the test waits for this response, returns a channel that closes when the test resets the connection.
    fn hand_over_response(&mut self) -> Option<oneshot::Receiver<()>> {
        let reply = self.response_hold.take()?;
        let (held, dropped) = oneshot::channel();
        reply
            .send(HeldResponse {
                _reset_on_drop: held,
            })
            .ok()
            .map(|()| dropped)
    }
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < MAX_MESSAGE_GAP)
}
