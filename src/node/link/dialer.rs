//! Keeps this node connected to one peer: always on the control channel, on demand on the bulk
//! channel.
//!
//! After a lost connection this node connects again at once. After failed attempts it pauses, each
//! time longer and with jitter. A HELLO from the peer ends the pause.
//!
//! The failure detector gets the result of each attempt on the control channel: refused, reset, end
//! of file, or timeout. tonic's own client hides the cause of a failure, so this module opens the
//! connection itself.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_platform::host;
use chronik_platform::host::net::TcpStream;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use rand::RngExt;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;
use tonic::body::Body;
use tonic::codegen::http::uri::Uri;
use tonic::{Code, Request, Status, Streaming};

use super::detector::PeerEvent;
use super::generated::Batch;
use super::generated::peer_client::PeerClient;
use super::hello::PeerHello;
use super::peer_link::PeerLink;
use super::rpc::RpcStream;
use super::send_queue::{FrameBatchStream, SendQueue};
use super::state::SharedLinks;
use super::{Channel, frame, pings, tuning};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum DialError {
    /// The connection ended before the peer's HELLO: refused, reset or end of file.
    #[error("{0}")]
    Ended(String),
    /// One of the two nodes rejected the other's HELLO.
    #[error("{0}")]
    Rejected(String),
    #[error("no HELLO within {}s", .0.as_secs())]
    Timeout(Duration),
}

/// An open stream on which the peer has answered with its HELLO.
struct EstablishedStream {
    rpc: Arc<RpcStream>,
    responses: Streaming<Batch>,
    hello: PeerHello,
    _close_on_drop: DropGuard,
}

/// Keeps the main connection to `peer` open; large transfers use a separate one. Reconnects with backoff if the
/// connection breaks or cannot be opened. Never returns.
pub(super) async fn maintain_control_stream(state: Arc<SharedLinks>, peer: NodeId) {
    let link = &state.links[&peer];
    let mut backoff = Backoff::default();
    loop {
        let mut since = Instant::now();
        let pause = match dial(&state, link, Channel::Control).await {
            Ok(stream) => {
                since = Instant::now();
                use_control(&state, link, stream).await;
                backoff.reconnect_delay(since.elapsed())
            }
            Err(error) => {
                report(&state, peer, since, &error);
                match error {
                    DialError::Rejected(_) => tuning::REJECTED_PAUSE,
                    DialError::Ended(_) => backoff.reconnect_delay(since.elapsed()),
                    DialError::Timeout(_) => backoff.next(),
                }
            }
        };
        // If a `redial` notification has already arrived, this returns at once.
        let _ = tokio::time::timeout(pause, link.redial.notified()).await;
    }
}

/// Reports a failed attempt on the control channel to the failure detector.
fn report(state: &SharedLinks, peer: NodeId, began: Instant, error: &DialError) {
    let reason = error.to_string();
    let event = match error {
        DialError::Timeout(_) => PeerEvent::DialTimeout { reason },
        DialError::Ended(_) | DialError::Rejected(_) => PeerEvent::DialFailed { began, reason },
    };
    let is_new = state.apply(peer, event);
    if is_new && matches!(error, DialError::Rejected(_)) {
        tracing::warn!(%peer, reason = %error, "cannot connect to the peer");
    }
}

async fn use_control(state: &Arc<SharedLinks>, link: &PeerLink, stream: EstablishedStream) {
    let peer = link.peer.id;
    let boot = stream.hello.boot;
    let registered = StreamGuard::new(link, Channel::Control, &stream);
    state.apply(peer, PeerEvent::Dialed { boot });
    let pings = state.ping_tasks.child();
    pings.spawn(pings::send(Arc::clone(state), peer));
    let stop_pings = pings.cancel.drop_guard();
    let reason = read_responses(stream).await;
    tracing::debug!(%peer, reason, "lost the connection to the peer");
    drop((registered, stop_pings));
    state.apply(peer, PeerEvent::DialedLost { reason });
}

/// Manages the separate connection to `peer` for large transfers, and never returns. Connects when a request needs it,
/// and disconnects after [`tuning::BULK_IDLE`] without requests. If connecting fails, the waiting requests are
/// notified, and the next request causes a new attempt.
pub(super) async fn maintain_bulk_stream(state: Arc<SharedLinks>, peer: NodeId) {
    let link = &state.links[&peer];
    loop {
        link.bulk_wanted.notified().await;
        match dial(&state, link, Channel::Bulk).await {
            Ok(stream) => use_bulk(link, stream).await,
            Err(error) => {
                tracing::debug!(%peer, %error, "cannot open the bulk connection");
                link.record_bulk_failure();
            }
        }
    }
}

async fn use_bulk(link: &PeerLink, stream: EstablishedStream) {
    let rpc = Arc::clone(&stream.rpc);
    let _registered = StreamGuard::new(link, Channel::Bulk, &stream);
    let until_idle = async {
        while !rpc.is_idle(tuning::BULK_IDLE) {
            tokio::time::sleep(tuning::BULK_IDLE).await;
        }
    };
    tokio::select! {
        reason = read_responses(stream) => {
            tracing::debug!(peer = %link.peer.id, reason, "lost the bulk connection");
        }
        () = until_idle => {}
    }
}

/// Delivers responses to their callers until the stream ends. Returns why it ended.
async fn read_responses(mut stream: EstablishedStream) -> String {
    loop {
        let batch = match stream.responses.message().await {
            Ok(Some(batch)) => batch,
            Ok(None) => return "the peer closed the connection".to_owned(),
            Err(status) => return root_cause(&status),
        };
        if let Err(reason) = stream.rpc.deliver(batch) {
            return reason.to_owned();
        }
    }
}

/// Registers an open stream with its [`PeerLink`]. Dropping this guard removes and closes the
/// stream, also when the task is cancelled.
struct StreamGuard<'a> {
    link: &'a PeerLink,
    channel: Channel,
    rpc: Arc<RpcStream>,
}

impl<'a> StreamGuard<'a> {
    fn new(link: &'a PeerLink, channel: Channel, stream: &EstablishedStream) -> Self {
        let rpc = Arc::clone(&stream.rpc);
        link.set_stream(channel, Some(Arc::clone(&rpc)));
        Self { link, channel, rpc }
    }
}

impl Drop for StreamGuard<'_> {
    fn drop(&mut self) {
        self.link.set_stream(self.channel, None);
        self.rpc.close();
    }
}

/// Makes one connection attempt, within [`tuning::HELLO_DEADLINE`]: TCP, HTTP/2, and a HELLO in
/// each direction.
async fn dial(
    state: &SharedLinks,
    link: &PeerLink,
    channel: Channel,
) -> Result<EstablishedStream, DialError> {
    let attempt = connect(state, link, channel);
    tokio::time::timeout(tuning::HELLO_DEADLINE, attempt)
        .await
        .unwrap_or(Err(DialError::Timeout(tuning::HELLO_DEADLINE)))
}

async fn connect(
    state: &SharedLinks,
    link: &PeerLink,
    channel: Channel,
) -> Result<EstablishedStream, DialError> {
    let peer = &link.peer;
    let ended = |error: &(dyn Error + 'static)| {
        DialError::Ended(format!("{} ({})", root_cause(error), peer.dial))
    };
    let attempt = link.next_attempt();
    let socket = TcpStream::connect(peer.dial).await.map_err(|e| ended(&e))?;
    socket.set_nodelay(true).map_err(|e| ended(&e))?;
    let tasks = state.tasks.child();
    let close_on_drop = tasks.cancel.clone().drop_guard();
    let (sender, http) = tuning::client_builder(tasks.clone())
        .handshake::<_, Body>(TokioIo::new(socket))
        .await
        .map_err(|e| ended(&e))?;
    tasks.spawn(async move {
        // An error of the connection needs no handling here: `open` or `read_responses` returns it.
        let _ = http.await;
    });
    let (queue, batches) = SendQueue::new();
    let mut request = Request::new(batches);
    let identity = &state.identity;
    identity.add_hello(peer.id, channel, attempt, request.metadata_mut());
    let response = open(sender, request).await.map_err(|status| {
        if is_rejection(status.code()) {
            DialError::Rejected(status.message().to_owned())
        } else {
            ended(&status)
        }
    })?;
    let hello = identity
        .check_response(peer.id, response.metadata())
        .map_err(|error| DialError::Rejected(error.to_string()))?;
    Ok(EstablishedStream {
        rpc: Arc::new(RpcStream::new(peer.id, queue)),
        responses: response.into_inner(),
        hello,
        _close_on_drop: close_on_drop,
    })
}

async fn open(
    sender: http2::SendRequest<Body>,
    request: Request<FrameBatchStream>,
) -> Result<tonic::Response<Streaming<Batch>>, Status> {
    let service = tower::service_fn(move |request| sender.clone().send_request(request));
    PeerClient::with_origin(service, Uri::from_static("http://peer.chronik"))
        .max_decoding_message_size(frame::MAX_MESSAGE_BYTES)
        .link(request)
        .await
}

/// The status codes of a rejected HELLO; see `From<HelloError> for Status`.
fn is_rejection(code: Code) -> bool {
    matches!(
        code,
        Code::InvalidArgument
            | Code::Unauthenticated
            | Code::PermissionDenied
            | Code::FailedPrecondition
            | Code::Aborted
    )
}

/// The message of the innermost source of `error`; for an I/O error, only its kind.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    match cause.downcast_ref::<std::io::Error>() {
        Some(io) => io.kind().to_string(),
        None => cause.to_string(),
    }
}

pub(super) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Self {
        Self(tuning::FIRST_PAUSE)
    }
}

impl Backoff {
    /// Returns the next pause: twice the previous one, up to [`tuning::LONGEST_PAUSE`], minus a
    /// random part of up to one half, so that nodes do not retry at the same time.
    fn next(&mut self) -> Duration {
        let pause = self.0;
        self.0 = (pause * 2).min(tuning::LONGEST_PAUSE);
        pause.mul_f64(host::rng().random_range(0.5..1.0))
    }

    /// Returns how long to wait before reconnecting. `last_duration` is the duration of the last connection or failed
    /// attempt. If that was at least 100 ms ([`tuning::NO_PAUSE_AFTER`]), resets the backoff and returns zero, because
    /// only rapid retries need to be slowed down.
    pub(super) fn reconnect_delay(&mut self, last_duration: Duration) -> Duration {
        if last_duration < tuning::NO_PAUSE_AFTER {
            return self.next();
        }
        *self = Self::default();
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reconnect_backoff_grows_to_a_maximum_and_resets_after_a_long_lived_connection() {
        let mut pause = Backoff::default();
        assert!(pause.next() <= tuning::FIRST_PAUSE);
        for _ in 0..20 {
            assert!(pause.next() <= tuning::LONGEST_PAUSE);
        }
        assert!(pause.next() >= tuning::LONGEST_PAUSE / 2);
        assert_eq!(
            pause.reconnect_delay(tuning::NO_PAUSE_AFTER),
            Duration::ZERO
        );
        assert!(pause.reconnect_delay(Duration::ZERO) <= tuning::FIRST_PAUSE);
    }
}
