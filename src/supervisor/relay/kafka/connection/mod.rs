//! Relays one connection of a client, frame by frame.
//!
//! One loop forwards requests, another one responses. A queue between them has an entry for each
//! request that needs a response, so the relay's own responses keep their place in the order.

mod faults;
mod frame_reader;
mod late_request;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use chronik_client::relay_header::{RelayAdmission, RelayHeader};
use chronik_client::tls::{Stream, Transport};
use chronik_client::{BrokerAddress, is_manual_client};
use chronik_model::acl::Principal;
use chronik_model::defaults::{CONNECTION_IDLE, FIRST_FRAME_DEADLINE};
use chronik_model::security::Secret;
use chronik_model::{ClientListener, NodeId};
use chronik_protocol::api::supported_api;
use chronik_protocol::frame::{self, RequestHead};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, RequestKind};
use tokio::io::{AsyncWriteExt, WriteHalf, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use self::faults::RequestStep;
use self::frame_reader::FrameReader;
pub(super) use self::late_request::LateRequests;
use self::late_request::{LateDelivery, LateRequest};
use super::error_response::{self, Rejection};
use super::observer::{ConnectionObserver, FetchPositions, ObservedRequest};
use super::recorder::SharedRecorder;
use super::result_codes::result_codes;
use super::topic_names::TopicNames;
use super::{deleted_topics, manual_changes, rewrite};
use crate::api::{ClientEffect, ClientFault, FaultId};
use crate::state_dir::ClusterDir;

/// The first byte of a TLS handshake. A Kafka frame that began with it would have 369 MB.
const TLS_HANDSHAKE: u8 = 0x16;
/// Bytes of a frame's length field, which stays in front of the frame.
const LENGTH: usize = 4;
/// The most requests without a response, and the most delayed frames in each direction.
const QUEUE: usize = 256;

#[derive(Debug, Clone)]
pub(super) struct ClientRoute {
    pub node: NodeId,
    pub kafka_port: u16,
    /// The nodes' own addresses, node 1 first.
    pub brokers: Vec<BrokerAddress>,
    /// That of the listener.
    pub transport: Transport,
    /// For the header of a connection to the node; `None` if the cluster has no security, and expects no header.
    pub token: Option<Secret>,
    pub listener: ClientListener,
    pub faults: watch::Sender<Vec<ActiveClientFault>>,
    pub late_requests: LateRequests,
    pub topic_names: TopicNames,
    pub recorder: SharedRecorder,
    pub dir: ClusterDir,
}

#[derive(Debug, Clone)]
pub(crate) struct ActiveClientFault {
    pub id: FaultId,
    pub fault: ClientFault,
    /// The number of requests to which the fault was applied.
    pub used: u32,
}

struct ClientConnection {
    route: ClientRoute,
    observer: ConnectionObserver,
    /// Whether a cut has dropped a frame.
    has_dropped: AtomicBool,
    has_unread: AtomicBool,
}

/// A decoded request that needs a response.
struct PendingRequest<'a> {
    api: ApiKey,
    step: Option<RequestStep>,
    /// See [`late_request::sender_of`].
    sender: String,
    head: RequestHead,
    observed: ObservedRequest<'a>,
    rejection: Option<Rejection>,
}

struct QueuedRequest<'a> {
    /// `None` if the request was not decoded.
    pending: Option<PendingRequest<'a>>,
    /// See [`name_if_unsupported`].
    unsupported: Option<String>,
}

impl<'a> QueuedRequest<'a> {
    fn new(pending: Option<PendingRequest<'a>>, frame: &Bytes) -> Self {
        Self {
            pending,
            unsupported: name_if_unsupported(frame),
        }
    }
}

/// Forwards Kafka requests and responses between `client` and the broker of `route`, until the connection ends. On an
/// error, resets the client's connection.
pub(super) async fn relay(mut client: TcpStream, route: ClientRoute) {
    let recorder = route.recorder.clone();
    let ended = Box::pin(exchange(&mut client, route)).await;
    if !matches!(ended, Ok(None)) {
        // Resets the connection. This fails only if it has ended already.
        drop(client.set_zero_linger());
    }
    drop(client);
    if let Ok(Some(delivery)) = ended {
        // After an error, the recording has no delivery.
        drop(delivery.run(&recorder).await);
    }
}

async fn exchange(client: &mut TcpStream, route: ClientRoute) -> io::Result<Option<LateDelivery>> {
    let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, route.kafka_port)).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let mut first = [0];
    let mut from_node = [0];
    tokio::select! {
        peeked = client.peek(&mut first) => if peeked? == 0 {
            // A health check closes its connection without a request, and must not count as a client.
            return Ok(None);
        },
        // The node has exited, or has closed the idle connection.
        closed = node.peek(&mut from_node) => return closed.map(|_| None),
    };
    if first == [TLS_HANDSHAKE] && route.token.is_none() {
        route.note_unread();
        return copy_bidirectional(client, &mut node).await.map(|_| None);
    }
    let address = client.peer_addr()?;
    // A reset could destroy the alert that tells the client why its handshake has failed.
    let Ok(client) = timeout(FIRST_FRAME_DEADLINE, route.transport.accept(client)).await? else {
        return Ok(None);
    };
    route
        .introduce(address, client.principal, &mut node)
        .await?;
    let (from_client, to_client) = tokio::io::split(client.stream);
    let (from_node, mut to_node) = tokio::io::split(Box::new(node) as Stream<'_>);
    let mut requests = FrameReader::new(from_client);
    // A client may stay quiet after its TLS handshake.
    let first_frame = match route.transport {
        Transport::Plain => FIRST_FRAME_DEADLINE,
        Transport::Tls(..) => CONNECTION_IDLE,
    };
    timeout(first_frame, requests.read()).await?;
    let id = requests
        .arrived
        .front()
        .and_then(|(_, frame)| client_id(frame));
    let connection = ClientConnection {
        observer: ConnectionObserver::new(route.recorder.clone(), id.unwrap_or_default()),
        route,
        has_dropped: AtomicBool::new(false),
        has_unread: AtomicBool::new(false),
    };
    let (queue, queued) = mpsc::channel(QUEUE);
    let mut responses = FrameReader::new(from_node);
    let late = tokio::select! {
        biased;
        () = connection.reset_is_due() => Err(reset()),
        ended = connection.forward_responses(&mut responses, to_client, queued) => ended.map(|()| None),
        ended = connection.forward_requests(requests, &mut to_node, queue) => ended,
    };
    Ok(late?.map(|request| LateDelivery {
        request,
        to_node,
        responses,
        connection: connection.observer.connection(),
    }))
}

/// The client id follows the API key, the version and the correlation id in every request.
fn client_id(request: &[u8]) -> Option<String> {
    let (length, rest) = request.get(LENGTH + 8..)?.split_first_chunk()?;
    let id = rest.get(..usize::try_from(i16::from_be_bytes(*length)).ok()?)?;
    Some(String::from_utf8_lossy(id).into_owned())
}

/// The API and the version of a request, if our own node does not support them.
fn name_if_unsupported(request: &[u8]) -> Option<String> {
    let head = frame::peek(request.get(LENGTH..)?).ok()?;
    let version = head.api_version;
    // After version 0 of SaslHandshake, a token has text in place of the version.
    let api = ApiKey::try_from(head.api_key)
        .ok()
        .filter(|_| version < 0x100)?;
    let is_supported =
        supported_api(head.api_key).is_some_and(|api| (api.min..=api.max).contains(&version));
    (!is_supported).then(|| format!("{api:?} v{version}"))
}

fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

impl ClientRoute {
    /// The address of the node itself, without its relay.
    fn broker(&self) -> &BrokerAddress {
        &self.brokers[self.node.position()]
    }

    /// Newer requests name a topic only by its id, and faults and the recording need its name.
    async fn add_topic_names(&self, request: &mut RequestKind) {
        self.topic_names
            .add_to_request(request, self.broker())
            .await;
    }

    /// Tells the node who the client is.
    async fn introduce(
        &self,
        client_address: SocketAddr,
        principal: Principal,
        node: &mut TcpStream,
    ) -> io::Result<()> {
        let Some(token) = self.token.clone() else {
            return Ok(());
        };
        let header = RelayHeader {
            token,
            client_address,
            admission: Some(RelayAdmission {
                principal,
                mechanisms: self.listener.security.mechanisms.clone(),
            }),
        };
        header.write(node).await
    }

    fn note_unread(&self) {
        self.recorder
            .lock()
            .record(0, |traffic| traffic.unread_connections += 1);
    }
}

impl ClientConnection {
    async fn forward_requests<'a>(
        &'a self,
        mut requests: FrameReader<'_>,
        node: &mut WriteHalf<Stream<'_>>,
        queue: mpsc::Sender<QueuedRequest<'a>>,
    ) -> io::Result<Option<LateRequest>> {
        let mut is_cut = false;
        while let Some(mut bytes) = requests.next(self).await {
            is_cut |= self.apply_cut(&ClientEffect::CutRequests);
            let mut pending = None;
            let mut needs_response = true;
            if let Some(refusal) = self.refuse_new_api_versions(&bytes) {
                pending = Some(refusal);
                bytes.clear();
            } else if let Some((api, frame::Request { head, mut body, .. })) = self.decode(&bytes) {
                self.route.add_topic_names(&mut body).await;
                let step = self.step_of(&body, head.api_version);
                if !requests
                    .stays_open_during(self.hold(step.as_ref(), &body))
                    .await
                {
                    drop(self.observer.record_request(body));
                    break;
                }
                let sender = late_request::sender_of(&body, self.observer.client_id());
                if !is_cut && let Some(late) = self.keep_for_later(step.as_ref(), &body, &bytes) {
                    drop(self.observer.record_request(body));
                    return Ok(Some(late));
                }
                self.record_before_change(&body).await;
                let is_limited = rewrite::limit_fetch(&mut body);
                needs_response = !matches!(&body, RequestKind::Produce(it) if it.acks == 0);
                let rejection = self
                    .reject(step.as_ref().filter(|_| !is_cut), &body)
                    .await?;
                match &rejection {
                    Some(Rejection::Whole(_)) => bytes.clear(),
                    Some(Rejection::Part(_, rest)) => bytes = self.encode(api, head, rest)?,
                    None if is_limited => bytes = self.encode(api, head, &body)?,
                    None => {}
                }
                let observed = self.observer.record_request(body);
                pending = Some(PendingRequest {
                    api,
                    step,
                    sender,
                    head,
                    observed,
                    rejection,
                });
            }
            self.observer.note_frame();
            // The request may have shown that the client belongs to a group.
            if self.record_hit_of(&ClientEffect::Reset) {
                return Err(reset());
            }
            if is_cut {
                continue;
            }
            if needs_response {
                let queued = QueuedRequest::new(pending, &bytes);
                queue.send(queued).await.map_err(|_| reset())?;
            }
            node.write_all(&bytes).await?;
            node.flush().await?;
        }
        self.observer.record_client_close();
        Ok(None)
    }

    /// Records what a verdict must know about a request before a node executes it.
    async fn record_before_change(&self, request: &RequestKind) {
        let route = &self.route;
        if is_manual_client(self.observer.client_id()) {
            manual_changes::record(request, &route.recorder, &route.dir).await;
        }
        if let RequestKind::DeleteTopics(deletion) = request {
            deleted_topics::copy(deletion, &route.brokers, &route.recorder).await;
        }
    }

    fn encode(&self, api: ApiKey, head: RequestHead, body: &RequestKind) -> io::Result<Bytes> {
        let client_id = self.observer.client_id();
        frame::encode_request(api, head.api_version, head.correlation_id, client_id, body)
            .map_err(io::Error::other)
    }

    /// A newer broker would accept a version of ApiVersions that the relay cannot read. Its client would
    /// then choose other such versions, and learn the broker's own address.
    fn refuse_new_api_versions(&self, bytes: &Bytes) -> Option<PendingRequest<'_>> {
        let head = frame::peek(&bytes[LENGTH..]).ok()?;
        let api = ApiKey::ApiVersions;
        let is_too_new =
            head.api_key == api as i16 && head.api_version > rewrite::max_version(head.api_key);
        is_too_new.then(|| PendingRequest {
            api,
            step: None,
            sender: String::new(),
            // The response has version 0 (KIP-511).
            head: RequestHead {
                api_version: 0,
                ..head
            },
            observed: self
                .observer
                .record_request(ApiVersionsRequest::default().into()),
            rejection: Some(Rejection::Whole(rewrite::unsupported_api_versions())),
        })
    }

    fn decode(&self, bytes: &Bytes) -> Option<(ApiKey, frame::Request)> {
        let head = frame::peek(&bytes[LENGTH..]).ok()?;
        if let Ok(ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs) = head.api_key.try_into()
        {
            let mut recorder = self.route.recorder.lock();
            recorder.record(0, |traffic| traffic.has_altered_configs = true);
        }
        // After version 0 of SaslHandshake, a token has text in place of the version.
        let api = rewrite::decoded_api(head.api_key).filter(|_| head.api_version < 0x100)?;
        let request = frame::decode_request(bytes.slice(LENGTH..))
            .ok()
            .filter(|_| head.api_version <= rewrite::max_version(head.api_key));
        if request.is_none() {
            self.note_unread();
        }
        Some((api, request?))
    }

    fn note_unread(&self) {
        if !self.has_unread.swap(true, Ordering::Relaxed) {
            self.route.note_unread();
        }
    }

    async fn forward_responses(
        &self,
        responses: &mut FrameReader<'_>,
        mut client: WriteHalf<Stream<'_>>,
        mut queue: mpsc::Receiver<QueuedRequest<'_>>,
    ) -> io::Result<()> {
        let mut positions = FetchPositions::new();
        let mut is_cut = false;
        loop {
            let QueuedRequest {
                pending,
                unsupported,
            } = tokio::select! {
                biased;
                Some(request) = queue.recv() => request,
                () = responses.closed() => return Ok(()),
            };
            let bytes = match pending
                .as_ref()
                .and_then(|request| request.rejection.as_ref())
            {
                Some(Rejection::Whole(_)) => Some(Bytes::new()),
                _ => responses.next(self).await,
            };
            let Some(mut bytes) = bytes else {
                self.route
                    .recorder
                    .lock()
                    .record(0, |traffic| traffic.refused_requests.extend(unsupported));
                return Ok(());
            };
            is_cut |= self.apply_cut(&ClientEffect::CutResponses);
            if is_cut {
                continue;
            }
            if let Some(pending) = pending {
                bytes = self.respond(pending, bytes, &mut positions).await?;
            }
            client.write_all(&bytes).await?;
            client.flush().await?;
        }
    }

    /// Turns the node's response into the one that the client gets, and records it.
    async fn respond(
        &self,
        pending: PendingRequest<'_>,
        bytes: Bytes,
        positions: &mut FetchPositions,
    ) -> io::Result<Bytes> {
        let PendingRequest {
            api,
            step,
            sender,
            head,
            observed,
            rejection,
        } = pending;
        let decode = || {
            frame::decode_response(api, head.api_version, bytes.slice(LENGTH..))
                .inspect(|(_, response)| observed.note_true_response(response))
                .map_err(io::Error::other)
        };
        let mut changed = rejection.is_some();
        let mut response = match rejection {
            None => decode()?.1,
            Some(Rejection::Whole(response)) => response,
            Some(Rejection::Part(errors, _)) => {
                let mut response = decode()?.1;
                error_response::merge(&mut response, errors);
                response
            }
        };
        let node = self.route.broker();
        if !self
            .route
            .topic_names
            .add_to_response(&mut response, node)
            .await
        {
            self.note_unread();
        }
        changed |= self
            .apply_failure(step.as_ref(), observed.request(), &mut response)
            .await?;
        let ids = &node.profile().broker_ids;
        changed |= rewrite::advertise_relays(&mut response, &self.route.listener, ids);
        if self.apply_lost_response(step.as_ref(), &response) {
            return Err(reset());
        }
        observed.record_response(&response, positions);
        let is_success = result_codes(&response)
            .iter()
            .any(|result| result.code == 0);
        if let Some(step) = step.filter(|_| is_success) {
            self.observer
                .note_success(step.api, &step.features, self.route.node);
            self.route
                .late_requests
                .note_success(&sender, step.api)
                .await;
            self.wait_for_end(Some(ClientEffect::HoldResponses(step.api)))
                .await;
        }
        if changed {
            return frame::encode_response(&head, &response).map_err(io::Error::other);
        }
        Ok(bytes)
    }
}
