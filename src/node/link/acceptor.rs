//! Accepts connections on the Raft port and authenticates the peers. Ping connections stay on the
//! thread that accepts them, all others go to the node's main threads.
//!
//! A connection carries one stream. Until its HELLO is accepted, a connection has a deadline,
//! counts towards a limit, and gets no buffer for messages. So a client that speaks HTTP/1 or TLS,
//! sends garbage or sends nothing is disconnected.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use chronik_platform::host::net::{TcpListener, TcpStream, move_to_current_runtime};
use futures::stream::{self, Map};
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper_util::rt::TokioIo;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::codegen::Service as _;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::detector::PeerEvent;
use super::generated::Batch;
use super::generated::peer_server::{Peer, PeerServer};
use super::hello::{self, HelloError, PeerHello};
use super::send_queue::{FrameBatchStream, SendQueue};
use super::session::Session;
use super::state::{SharedLinks, TaskSpawner};
use super::{Channel, PeerHandler, frame, pings, tuning};

/// Accepts and serves connections from other nodes until the task is canceled. `handler` executes their requests. A
/// failed accept is logged and retried. A new connection is closed if too many others have yet to authenticate.
pub(super) async fn accept(
    state: Arc<SharedLinks>,
    handler: Arc<dyn PeerHandler>,
    listeners: Vec<TcpListener>,
) {
    let unauthenticated = Arc::new(Semaphore::new(tuning::MAX_UNAUTHENTICATED));
    loop {
        let (stream, _) = chronik_ports::accept(&listeners).await;
        // If there are too many unauthenticated connections, `stream` is dropped, which closes it.
        if let Ok(permit) = Arc::clone(&unauthenticated).try_acquire_owned() {
            let connection = IncomingConnection {
                state: Arc::clone(&state),
                handler: Arc::clone(&handler),
                auth: Arc::new(Mutex::new(AuthState::Unauthenticated)),
                authenticated: CancellationToken::new(),
                tasks: state.tasks.child(),
            };
            state.ping_tasks.spawn(connection.dispatch(stream, permit));
        }
    }
}

#[derive(Clone)]
struct IncomingConnection {
    state: Arc<SharedLinks>,
    handler: Arc<dyn PeerHandler>,
    auth: Arc<Mutex<AuthState>>,
    authenticated: CancellationToken,
    /// The connection's tasks. Cancelling them closes the connection.
    tasks: TaskSpawner,
}

/// Whether a connection is authenticated. Each change is reported to the failure detector while
/// this state is locked, so that the reports arrive in order.
enum AuthState {
    Unauthenticated,
    Authenticated(PeerHello),
    Closed,
}

impl IncomingConnection {
    async fn dispatch(self, stream: TcpStream, permit: OwnedSemaphorePermit) {
        match pings::is_ping_connection(&stream).await {
            Ok(true) => pings::receive(self.state, stream, permit).await,
            Ok(false) => {
                let tasks = self.state.tasks.clone();
                tasks.spawn(async move { self.serve(stream, permit).await });
            }
            Err(error) => tracing::debug!(%error, "no HELLO on the Raft port"),
        }
    }

    async fn serve(self, stream: TcpStream, permit: OwnedSemaphorePermit) {
        // The stream must be registered with the runtime that serves it.
        let Ok(stream) = move_to_current_runtime(stream) else {
            return;
        };
        if stream.set_nodelay(true).is_err() {
            return;
        }
        let service = PeerServer::new(self.clone());
        let service = service.max_decoding_message_size(frame::MAX_MESSAGE_BYTES);
        let service = hyper::service::service_fn(move |request: hyper::Request<_>| {
            service.clone().call(request.map(with_separate_prefixes))
        });
        let http = tuning::server(self.tasks.clone());
        tokio::select! {
            ended = http.serve_connection(TokioIo::new(stream), service) => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "connection to the Raft port failed");
                }
            }
            () = self.until_closed(permit) => {}
        }
        self.tasks.cancel.cancel();
        self.on_closed();
    }

    /// Returns when the connection has to close: no HELLO in time, the session ended, or a newer
    /// connection of the peer replaced it.
    async fn until_closed(&self, permit: OwnedSemaphorePermit) {
        let hello = tokio::time::timeout(tuning::HELLO_DEADLINE, self.authenticated.cancelled());
        if hello.await.is_ok() {
            drop(permit);
            self.tasks.cancel.cancelled().await;
        }
    }

    /// Checks the HELLO and registers the connection.
    fn authenticate(&self, metadata: &MetadataMap) -> Result<PeerHello, HelloError> {
        let mut auth = self.auth();
        if !matches!(*auth, AuthState::Unauthenticated) {
            return Err(HelloError::Malformed("second HELLO on this connection"));
        }
        let hello = hello::from_metadata(metadata)?;
        let hello = self.state.identity.check_request(&hello)?;
        let peer = self
            .state
            .links
            .get(&hello.node)
            .ok_or(HelloError::Unknown {
                here: self.state.identity.node,
                there: hello.node,
            })?;
        peer.replace_incoming_stream(hello, self.tasks.cancel.clone())?;
        if hello.channel == Channel::Control {
            let boot = hello.boot;
            self.state.apply(hello.node, PeerEvent::Accepted { boot });
        }
        *auth = AuthState::Authenticated(hello);
        self.authenticated.cancel();
        Ok(hello)
    }

    fn on_closed(&self) {
        let mut auth = self.auth();
        let before = std::mem::replace(&mut *auth, AuthState::Closed);
        let AuthState::Authenticated(hello) = before else {
            return;
        };
        if let Some(peer) = self.state.links.get(&hello.node) {
            peer.remove_incoming_stream(hello);
        }
        if hello.channel == Channel::Control {
            self.state.apply(hello.node, PeerEvent::AcceptedLost);
        }
    }

    fn auth(&self) -> MutexGuard<'_, AuthState> {
        self.auth.lock().expect("no holder of this lock panics")
    }
}

/// Passes on the length prefix of a gRPC message before the rest. After the prefix, tonic enlarges its buffer by the
/// message's length, and would copy a message that is already there.
fn with_separate_prefixes(body: Incoming) -> impl Body<Data = Bytes, Error = hyper::Error> {
    const PREFIX_BYTES: usize = 5;
    let split = |mut chunk: Bytes| {
        let prefix = (chunk.len() > PREFIX_BYTES).then(|| chunk.split_to(PREFIX_BYTES));
        stream::iter(prefix.into_iter().chain([chunk]).map(Frame::data).map(Ok))
    };
    StreamBody::new(body.into_data_stream().map_ok(split).try_flatten())
}

#[tonic::async_trait]
impl Peer for IncomingConnection {
    type LinkStream = Map<FrameBatchStream, fn(Batch) -> Result<Batch, Status>>;

    async fn link(
        &self,
        request: Request<Streaming<Batch>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let hello = self.authenticate(request.metadata()).map_err(|error| {
            self.state.log_rejection(&error);
            Status::from(error)
        })?;
        let (queue, batches) = SendQueue::new();
        let handler = Arc::clone(&self.handler);
        let session = Session::new(handler, hello, queue, self.tasks.cancel.clone());
        self.tasks.spawn(session.run(request.into_inner()));
        let mut response = Response::new(batches.map(Ok as fn(Batch) -> _));
        let identity = &self.state.identity;
        let metadata = response.metadata_mut();
        identity.add_hello(hello.node, hello.channel, hello.attempt, metadata);
        Ok(response)
    }
}
