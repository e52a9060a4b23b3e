//! Relays one connection of a client, frame by frame.
//!
//! One loop forwards requests, another one responses. A queue between them has an entry for each
//! request that needs a response, so the relay's own responses keep their place in the order.

mod frame_reader;

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::tls::{Stream, Transport};
use chronik_model::defaults::{CONNECTION_IDLE, FIRST_FRAME_DEADLINE};
use chronik_model::{ClientListener, NodeId};
use chronik_protocol::frame::{self, RequestHead};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, RequestKind, ResponseKind};
use tokio::io::{AsyncWriteExt, WriteHalf, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use self::frame_reader::FrameReader;
use super::observer::{ConnectionObserver, FetchPositions, ObservedRequest, result_codes};
use super::recorder::SharedRecorder;
use super::rewrite::{self, Rejection};
use crate::FaultApi;
use crate::api::{ClientEffect, ClientFault, Fault, FaultId};

/// The first byte of a TLS handshake. A Kafka frame that began with it would have 369 MB.
const TLS_HANDSHAKE: u8 = 0x16;
/// Bytes of a frame's length field, which stays in front of the frame.
const LENGTH: usize = 4;
/// The most requests without a response, and the most delayed frames in each direction.
const QUEUE: usize = 256;

#[derive(Debug, Clone)]
pub struct ClientRoute {
    pub node: NodeId,
    pub kafka_port: u16,
    pub transport: Transport,
    pub listener: ClientListener,
    pub faults: watch::Sender<Vec<ActiveClientFault>>,
    pub recorder: SharedRecorder,
}

#[derive(Debug, Clone)]
pub struct ActiveClientFault {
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
    step: Option<FaultApi>,
    head: RequestHead,
    observed: ObservedRequest<'a>,
    rejection: Option<Rejection>,
}

/// `None` stands for a request that was not decoded.
type QueuedRequest<'a> = Option<PendingRequest<'a>>;

/// Forwards Kafka requests and responses between `client` and the broker of `route`, until the connection ends. On an
/// error, resets the client's connection.
pub async fn relay(mut client: TcpStream, route: ClientRoute) {
    if exchange(&mut client, route).await.is_err() {
        // Resets the connection. This fails only if it has ended already.
        drop(client.set_zero_linger());
    }
}

async fn exchange(client: &mut TcpStream, route: ClientRoute) -> io::Result<()> {
    let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, route.kafka_port)).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let (mut first, mut from_node) = ([0], [0]);
    tokio::select! {
        peeked = client.peek(&mut first) => peeked?,
        // The node has exited, or has closed the idle connection.
        closed = node.peek(&mut from_node) => return closed.map(drop),
    };
    if first == [TLS_HANDSHAKE] && matches!(route.transport, Transport::Plain) {
        route.note_unread();
        return copy_bidirectional(client, &mut node).await.map(drop);
    }
    // A reset could destroy the alert that tells the client why its handshake has failed.
    let Ok(client) = timeout(FIRST_FRAME_DEADLINE, route.transport.accept(client)).await? else {
        return Ok(());
    };
    let (from_client, to_client) = tokio::io::split(client);
    let (from_node, to_node) = tokio::io::split(route.transport.connect(node).await?);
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
    tokio::select! {
        biased;
        () = connection.reset_is_due() => Err(reset()),
        ended = connection.forward_responses(FrameReader::new(from_node), to_client, queued) => ended,
        ended = connection.forward_requests(requests, to_node, queue) => ended,
    }
}

/// The client id follows the API key, the version and the correlation id in every request.
fn client_id(request: &[u8]) -> Option<String> {
    let (length, rest) = request.get(LENGTH + 8..)?.split_first_chunk()?;
    let id = rest.get(..usize::try_from(i16::from_be_bytes(*length)).ok()?)?;
    Some(String::from_utf8_lossy(id).into_owned())
}

fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

impl ClientRoute {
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
        mut node: WriteHalf<Stream<'_>>,
        queue: mpsc::Sender<QueuedRequest<'a>>,
    ) -> io::Result<()> {
        let mut is_cut = false;
        while let Some(mut bytes) = requests.next(self).await {
            is_cut |= self.drops(&ClientEffect::CutRequests);
            let (mut pending, mut needs_response) = (None, true);
            if let Some(refusal) = self.refuse_new_api_versions(&bytes) {
                pending = Some(refusal);
                bytes.clear();
            } else if let Some((api, frame::Request { head, mut body, .. })) = self.decode(&bytes) {
                let step = FaultApi::of(api, &body);
                if !requests.stays_open_during(self.hold(step, &body)).await {
                    drop(self.observer.record_request(body));
                    break;
                }
                let is_limited = rewrite::limit_fetch(&mut body);
                needs_response = !matches!(&body, RequestKind::Produce(it) if it.acks == 0);
                let rejection = self.use_fault(step, |effect| match effect {
                    ClientEffect::Fail(filter, code) if !is_cut => {
                        rewrite::reject(&body, filter, *code)
                    }
                    _ => None,
                });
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
                    head,
                    observed,
                    rejection,
                });
            }
            // The request may have shown that the client belongs to a group.
            if self.has(&ClientEffect::Reset) {
                return Err(reset());
            }
            if is_cut {
                continue;
            }
            if needs_response {
                queue.send(pending).await.map_err(|_| reset())?;
            }
            node.write_all(&bytes).await?;
            node.flush().await?;
        }
        self.observer.record_client_close();
        Ok(())
    }

    fn encode(&self, api: ApiKey, head: RequestHead, body: &RequestKind) -> io::Result<Bytes> {
        let client_id = self.observer.client_id();
        frame::encode_request(api, head.api_version, head.correlation_id, client_id, body)
            .map_err(io::Error::other)
    }

    /// A newer broker would accept a version of ApiVersions that the relay cannot read. Its client would
    /// then choose other such versions, and learn the broker's own address.
    fn refuse_new_api_versions(&self, bytes: &Bytes) -> Option<PendingRequest<'_>> {
        let (head, api) = (frame::peek(&bytes[LENGTH..]).ok()?, ApiKey::ApiVersions);
        let is_too_new =
            head.api_key == api as i16 && head.api_version > rewrite::max_version(head.api_key);
        is_too_new.then(|| PendingRequest {
            api,
            step: None,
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
        // After version 0 of SaslHandshake, a token has text in place of the version.
        let api = rewrite::decoded_api(head.api_key).filter(|_| head.api_version < 0x100)?;
        let request = frame::decode_request(bytes.slice(LENGTH..)).ok();
        let request = request.filter(|_| head.api_version <= rewrite::max_version(head.api_key));
        if request.is_none() && !self.has_unread.swap(true, Ordering::Relaxed) {
            self.route.note_unread();
        }
        Some((api, request?))
    }

    async fn forward_responses(
        &self,
        mut responses: FrameReader<'_>,
        mut client: WriteHalf<Stream<'_>>,
        mut queue: mpsc::Receiver<QueuedRequest<'_>>,
    ) -> io::Result<()> {
        let (mut positions, mut is_cut) = (FetchPositions::new(), false);
        loop {
            let pending = tokio::select! {
                Some(pending) = queue.recv() => pending,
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
                return Ok(());
            };
            is_cut |= self.drops(&ClientEffect::CutResponses);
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
            head,
            observed,
            rejection,
        } = pending;
        let decode = || {
            frame::decode_response(api, head.api_version, bytes.slice(LENGTH..))
                .map_err(io::Error::other)
        };
        let mut changed = rejection.is_some();
        let mut response = match rejection {
            None => decode()?.1,
            Some(Rejection::Whole(response)) => response,
            Some(Rejection::Part(errors, _)) => {
                let mut response = decode()?.1;
                rewrite::merge(&mut response, errors);
                response
            }
        };
        changed |= self.fails(step, &mut response);
        changed |= rewrite::advertise_relays(&mut response, &self.route.listener);
        if self.loses(step, &response) {
            return Err(reset());
        }
        observed.record_response(&response, positions);
        let is_success = result_codes(&response)
            .iter()
            .any(|result| result.code == 0);
        let step = step.filter(|_| is_success);
        self.route.recorder.lock().activity.steps.extend(step);
        self.wait_for_end(step.map(ClientEffect::HoldResponses))
            .await;
        if changed {
            return frame::encode_response(&head, &response).map_err(io::Error::other);
        }
        Ok(bytes)
    }

    fn fails(&self, step: Option<FaultApi>, response: &mut ResponseKind) -> bool {
        let failed = self.use_fault(step, |effect| match effect {
            ClientEffect::Fail(filter, code) => {
                rewrite::fail_response(response, filter, *code).then_some(())
            }
            _ => None,
        });
        failed.is_some()
    }

    fn loses(&self, step: Option<FaultApi>, response: &ResponseKind) -> bool {
        let lost = self.use_fault(step, |effect| match effect {
            ClientEffect::LoseResponse(filter) => result_codes(response)
                .into_iter()
                .find(|result| result.code == 0 && filter.selects(result.topic)),
            _ => None,
        });
        lost.is_some()
    }

    /// Tries the faults for an API, and counts the first one for which `apply` returns a value.
    fn use_fault<T>(
        &self,
        step: Option<FaultApi>,
        mut apply: impl FnMut(&ClientEffect) -> Option<T>,
    ) -> Option<T> {
        let mut result = None;
        self.route.faults.send_if_modified(|faults| {
            let used_up = faults.extract_if(.., |ActiveClientFault { id, fault, used }| {
                let Some(filter) = fault.effect.filter() else {
                    return false;
                };
                if result.is_none() && Some(filter.api) == step && self.is_hit_by(fault) {
                    result = apply(&fault.effect);
                    if result.is_some() {
                        *used = used.saturating_add(1);
                        self.note_hit(*id, fault);
                    }
                }
                filter.count == Some(*used)
            });
            used_up
                .inspect(|used| self.route.recorder.lock().record_exhausted_fault(used.id))
                .count()
                > 0
        });
        result
    }

    /// The recording has a client fault from the first connection or request that it hits.
    fn note_hit(&self, id: FaultId, fault: &ClientFault) {
        let mut recorder = self.route.recorder.lock();
        recorder.begin_fault(id, Fault::Client(fault.clone()));
        recorder.activity.last_hit = Some(id);
    }

    fn is_hit_by(&self, fault: &ClientFault) -> bool {
        let is_node = fault
            .nodes
            .as_ref()
            .is_none_or(|nodes| nodes.contains(&self.route.node));
        is_node
            && fault
                .client
                .as_ref()
                .is_none_or(|name| self.observer.matches_name(name))
    }

    fn has(&self, effect: &ClientEffect) -> bool {
        let faults = self.route.faults.borrow();
        let hits = faults
            .iter()
            .filter(|active| active.fault.effect == *effect && self.is_hit_by(&active.fault));
        hits.inspect(|active| self.note_hit(active.id, &active.fault))
            .count()
            > 0
    }

    /// Waits while a fault holds this request.
    async fn hold(&self, step: Option<FaultApi>, request: &RequestKind) {
        self.wait_for_end(step.map(ClientEffect::HoldRequests))
            .await;
        if let RequestKind::Produce(produce) = request {
            for topic in &produce.topic_data {
                self.wait_for_end(Some(ClientEffect::HoldWrites(topic.name.to_string())))
                    .await;
            }
        }
    }

    /// Waits until no fault with this effect applies to the connection.
    async fn wait_for_end(&self, effect: Option<ClientEffect>) {
        let Some(effect) = effect else { return };
        let mut faults = self.route.faults.subscribe();
        while self.has(&effect) && faults.changed().await.is_ok() {}
    }

    fn drops(&self, cut: &ClientEffect) -> bool {
        let drops = self.has(cut);
        self.has_dropped.fetch_or(drops, Ordering::Relaxed);
        drops
    }

    fn delay(&self) -> Duration {
        let faults = self.route.faults.borrow();
        let delays = faults
            .iter()
            .filter_map(|active| match active.fault.effect {
                ClientEffect::Slow(delay) if self.is_hit_by(&active.fault) => {
                    self.note_hit(active.id, &active.fault);
                    Some(delay)
                }
                _ => None,
            });
        delays.max().unwrap_or_default()
    }

    async fn reset_is_due(&self) {
        let mut faults = self.route.faults.subscribe();
        while faults.changed().await.is_ok() {
            let is_cut =
                self.has(&ClientEffect::CutRequests) || self.has(&ClientEffect::CutResponses);
            if self.has(&ClientEffect::Reset)
                || (self.has_dropped.load(Ordering::Relaxed) && !is_cut)
            {
                return;
            }
        }
    }
}
