//! One TCP connection to one broker, with requests pipelined in order.
//!
//! ```text
//! call/send ──► queue (bounded) ──► write loop ──► socket ──► read loop ──► PendingResponse
//!                                      └── awaiting (bounded) ──┘
//! ```
//! Responses are matched to requests by order and correlation id. Any framing error closes the
//! connection, and every pending request then fails with that error. The connection never retries
//! and never reconnects.

mod socket_loops;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use chronik_model::security::{OWN_MECHANISM, Secret};
use chronik_platform::host::net::TcpStream;
use chronik_protocol::frame;
use futures::TryFutureExt;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, RequestKind, ResponseKind,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::StrBytes;
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use self::socket_loops::carry;
use super::api::{Api, InVersion};
use super::error::ClientError;
use super::profiles::{BrokerAddress, ResponseObserver};
use super::tls::Stream;

const SOFTWARE_NAME: &str = "chronik-dev";
/// Capacity of the write queue, and of the queue of requests that wait for a response.
const QUEUE: usize = 1024;

struct Waiter {
    correlation: i32,
    answer: oneshot::Sender<Bytes>,
}

struct Outgoing {
    frame: Bytes,
    waiter: Waiter,
}

/// Why a connection ended; empty while it is open.
type CloseReason = Arc<OnceLock<ClientError>>;

/// A connection to one broker. Dropping a `Connection` closes its socket.
#[derive(Debug)]
pub struct Connection {
    pub client_id: &'static str,
    broker: BrokerAddress,
    queue: mpsc::Sender<Outgoing>,
    correlation: AtomicI32,
    /// By API key: the highest version that the broker supports. Without an entry, any may be tried.
    highest: BTreeMap<i16, i16>,
    /// The API keys in the broker's ApiVersions response.
    offered: BTreeSet<i16>,
    /// The finalized level of the feature `transaction.version` (KIP-890); 0 if the broker reports none.
    pub transaction_version: i16,
    observer: Option<Arc<dyn ResponseObserver>>,
    end: CloseReason,
    _task: JoinSet<()>,
}

impl Connection {
    /// Connects without negotiating API versions: requests use the highest version that this client supports. Fails
    /// if the connection is refused or times out.
    pub async fn connect(broker: &BrokerAddress, timeout: Duration) -> Result<Self, ClientError> {
        let addr = broker.socket;
        let profile = broker.profile();
        let connecting = async {
            let mut stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            if let Some(secret) = &profile.setup_secret {
                stream.write_all(secret.0.as_bytes()).await?;
            }
            profile.transport.connect(stream).await
        };
        let connecting = connecting.map_err(|source| ClientError::connect_failed(addr, source));
        let connection = Self::over(broker, with_timeout(addr, timeout, connecting).await?);
        if let Some(token) = profile.token.clone() {
            Box::pin(connection.authenticate(token, timeout)).await?;
        }
        Ok(connection)
    }

    async fn authenticate(&self, token: Secret, timeout: Duration) -> Result<(), ClientError> {
        let message = self.broker.profile().own_message(&token);
        if self.log_in(message, timeout).await? {
            return Ok(());
        }
        Err(other_cluster(self.addr()))
    }

    /// Sends a message of our own SASL mechanism, and returns whether the broker accepts it.
    pub(crate) async fn log_in(
        &self,
        message: String,
        timeout: Duration,
    ) -> Result<bool, ClientError> {
        let handshake = SaslHandshakeRequest::default().with_mechanism(OWN_MECHANISM.into());
        let proof = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        Ok(self.call(handshake, timeout).await?.error_code == 0
            && self.call(proof, timeout).await?.error_code == 0)
    }

    /// Connects to a broker and negotiates the API versions (KIP-35). Fails if the broker is unreachable, or if
    /// connecting or a request takes longer than `timeout`. Also fails if the broker belongs to another cluster than
    /// the one that its profile expects.
    pub async fn open(broker: &BrokerAddress, timeout: Duration) -> Result<Self, ClientError> {
        let mut connection = Self::connect(broker, timeout).await?;
        let profile = broker.profile();
        connection.highest.clone_from(&profile.max_versions);
        let versions = connection.offered_versions(timeout).await?;
        let transactions = versions
            .finalized_features
            .iter()
            .find(|feature| &*feature.name == "transaction.version");
        connection.transaction_version =
            transactions.map_or(0, |feature| feature.max_version_level);
        for offered in versions.api_keys {
            let highest = connection
                .highest
                .entry(offered.api_key)
                .or_insert(i16::MAX);
            *highest = offered.max_version.min(*highest);
            connection.offered.insert(offered.api_key);
        }
        if let Some(is_expected) = &profile.identity {
            let request = MetadataRequest::default().with_topics(Some(Vec::new()));
            let id = connection.call(request, timeout).await?.cluster_id;
            if !is_expected(broker.socket, id.map(|id| id.to_string())).await {
                return Err(other_cluster(broker.socket));
            }
        }
        connection.observer.clone_from(&profile.observer);
        Ok(connection)
    }

    async fn offered_versions(
        &self,
        timeout: Duration,
    ) -> Result<ApiVersionsResponse, ClientError> {
        match self.call(greeting(), timeout).await {
            Ok(response) if response.error_code == 0 => Ok(response),
            // An older broker rejects the request with a response in version 0 (KIP-511).
            Ok(_) | Err(ClientError::Malformed { .. }) if self.close_reason().is_none() => {
                let version = 0;
                let request = ApiVersionsRequest::default();
                self.call(InVersion { version, request }, timeout).await
            }
            response => response,
        }
    }

    fn over(broker: &BrokerAddress, stream: Stream<'static>) -> Self {
        let (queue, outgoing) = mpsc::channel(QUEUE);
        let end = CloseReason::default();
        let mut task = JoinSet::new();
        task.spawn(carry(broker.socket, stream, outgoing, Arc::clone(&end)));
        Self {
            client_id: broker.profile().client_id,
            broker: broker.clone(),
            queue,
            correlation: AtomicI32::new(0),
            highest: BTreeMap::new(),
            offered: BTreeSet::new(),
            transaction_version: 0,
            observer: None,
            end,
            _task: task,
        }
    }

    pub fn addr(&self) -> SocketAddr {
        self.broker.socket
    }

    pub fn broker(&self) -> &BrokerAddress {
        &self.broker
    }

    /// Whether the broker's ApiVersions response lists the API of `R`.
    pub fn offers<R: Api>(&self) -> bool {
        self.offered.contains(&(R::KEY as i16))
    }

    /// Why the connection ended; `None` while it is open.
    pub fn close_reason(&self) -> Option<&ClientError> {
        self.end.get()
    }

    /// Sends a request and waits for the response, both within `timeout`.
    ///
    /// A timeout does not break the connection: a late response is discarded. Also fails if the request
    /// cannot be encoded, the connection ends, or the response is malformed.
    pub async fn call<R: Api>(
        &self,
        request: R,
        timeout: Duration,
    ) -> Result<R::Answer, ClientError> {
        let exchange = async { self.send(request).await?.await };
        with_timeout(self.addr(), timeout, exchange).await
    }

    /// Queues a request for sending. Waits only while the queue is full. Fails if the request cannot be
    /// encoded or the connection has ended.
    pub async fn send<R: Api>(&self, request: R) -> Result<PendingResponse<R>, ClientError> {
        let (outgoing, response) = self.prepare(request)?;
        let queued = self.queue.send(outgoing).await;
        queued.map_err(|_closed| self.end_or_closed())?;
        Ok(response)
    }

    /// Queues a request without waiting. Fails if the queue is full ([`ClientError::Busy`]), the request cannot
    /// be encoded, or the connection has ended.
    pub fn try_send<R: Api>(&self, request: R) -> Result<PendingResponse<R>, ClientError> {
        use mpsc::error::TrySendError::{Closed, Full};
        let (outgoing, response) = self.prepare(request)?;
        match self.queue.try_send(outgoing) {
            Ok(()) => Ok(response),
            Err(Full(_)) => Err(ClientError::Busy { addr: self.addr() }),
            Err(Closed(_)) => Err(self.end_or_closed()),
        }
    }

    /// Whether [`Connection::try_send`] can queue another request.
    pub fn has_room(&self) -> bool {
        self.queue.capacity() > 0
    }

    fn prepare<R: Api>(&self, request: R) -> Result<(Outgoing, PendingResponse<R>), ClientError> {
        // Commands try such a request anyway. A scenario must not, because real clients do not send it.
        if self.observer.is_some() && !self.offers::<R>() {
            let why = format!("ApiVersions does not list {:?}", R::KEY);
            return Err(ClientError::malformed(self.addr(), why));
        }
        let correlation = self.correlation.fetch_add(1, Ordering::Relaxed);
        let highest = self.highest.get(&(R::KEY as i16)).copied();
        let version = request.version(highest.unwrap_or(i16::MAX));
        let mut request = request.into();
        // The flag needs version 7 (KIP-447). Java's consumer also goes on without it.
        if let (RequestKind::OffsetFetch(fetch), ..7) = (&mut request, version) {
            fetch.require_stable = false;
        }
        let frame = frame::encode_request(R::KEY, version, correlation, self.client_id, &request);
        let frame = frame.map_err(|error| {
            ClientError::unsendable(format_args!(
                "{:?} v{version}: {}",
                R::KEY,
                with_cause(&error)
            ))
        })?;
        let (answer, answered) = oneshot::channel();
        let waiter = Waiter {
            correlation,
            answer,
        };
        let response = PendingResponse {
            addr: self.addr(),
            version,
            answered,
            observed: self
                .observer
                .clone()
                .map(|observer| (observer, Box::new(request))),
            end: Arc::clone(&self.end),
            request: std::marker::PhantomData,
        };
        Ok((Outgoing { frame, waiter }, response))
    }

    fn end_or_closed(&self) -> ClientError {
        end_or_closed(&self.end, self.addr())
    }
}

/// Awaits `future` and returns its value or error. Fails with [`ClientError::Timeout`] for the broker at `addr`
/// if that takes longer than `time_limit`.
pub(crate) async fn with_timeout<T, E: From<ClientError>>(
    addr: SocketAddr,
    time_limit: Duration,
    future: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let future = tokio::time::timeout(time_limit, future).await;
    future.unwrap_or_else(|_elapsed| {
        Err(ClientError::Timeout {
            addr,
            after: time_limit,
        }
        .into())
    })
}

/// The first request on a connection: it names the client and asks for the supported versions.
fn greeting() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str(SOFTWARE_NAME))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

fn other_cluster(addr: SocketAddr) -> ClientError {
    ClientError::connect_failed(
        addr,
        std::io::Error::other("a broker of another cluster has this port"),
    )
}

fn with_cause(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

fn end_or_closed(end: &CloseReason, addr: SocketAddr) -> ClientError {
    let given_up = || ClientError::closed(addr, "closed by this client");
    end.get().cloned().unwrap_or_else(given_up)
}

#[derive(Debug)]
pub struct PendingResponse<R> {
    addr: SocketAddr,
    version: i16,
    answered: oneshot::Receiver<Bytes>,
    observed: Option<(Arc<dyn ResponseObserver>, Box<RequestKind>)>,
    end: CloseReason,
    request: std::marker::PhantomData<fn(R)>,
}

impl<R: Api> PendingResponse<R> {
    /// Waits for the response. Fails after `timeout`, if the connection ends, or if the response is
    /// malformed.
    pub async fn wait(self, timeout: Duration) -> Result<R::Answer, ClientError> {
        with_timeout(self.addr, timeout, self).await
    }

    fn decode(&self, frame: Bytes) -> Result<ResponseKind, ClientError> {
        let version = self.version;
        let (_correlation, kind) =
            frame::decode_response(R::KEY, version, frame).map_err(|error| {
                ClientError::malformed(
                    self.addr,
                    format_args!("{:?} v{version}: {}", R::KEY, with_cause(&error)),
                )
            })?;
        Ok(kind)
    }
}

impl<R: Api> Future for PendingResponse<R> {
    type Output = Result<R::Answer, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answered = std::task::ready!(Pin::new(&mut self.answered).poll(context));
        let result = match answered {
            Ok(frame) => self.decode(frame),
            Err(_dropped) => Err(end_or_closed(&self.end, self.addr)),
        };
        if let Some((observer, request)) = &self.observed {
            observer.observe(self.addr, request, result.as_ref());
        }
        let other_api = || ClientError::malformed(self.addr, "the response belongs to another API");
        Poll::Ready(result.and_then(|kind| R::answer(kind).ok_or_else(other_api)))
    }
}

#[cfg(test)]
mod tests;
