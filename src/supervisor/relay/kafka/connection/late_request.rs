//! Delivers a request after its retry, as a network or a paused broker may (KAFKA-17754).
//!
//! ```text
//! connection 1:  EndTxn ── kept, the client is reset ─────────────────────▶ EndTxn reaches the node
//! connection 2:            EndTxn again, succeeds ─▶ Produce, succeeds ─┘   └▶ the client gets its ack
//! ```

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::tls::Stream;
use chronik_protocol::frame;
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::LENGTH;
use super::frame_reader::FrameReader;
use crate::api::{FaultApi, RequestFilter};
use crate::relay::kafka::error_state::transactional_id;
use crate::relay::kafka::recorder::SharedRecorder;

/// A request is dropped if its client does not go on within this time.
const NEXT_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The client's ack waits at most this long for the node's response to the late request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// It is dropped when the node has responded.
type DeliveryGuard = oneshot::Sender<()>;

/// The requests that the relays of all nodes keep: at most one for each [`sender_of`], so that its retry passes.
#[derive(Debug, Clone, Default)]
pub(crate) struct LateRequests(Arc<Mutex<HashMap<String, ReleaseCondition>>>);

#[derive(Debug)]
struct ReleaseCondition {
    api: FaultApi,
    was_retried: bool,
    release: oneshot::Sender<DeliveryGuard>,
}

pub(super) struct LateRequest {
    frame: Bytes,
    released: oneshot::Receiver<DeliveryGuard>,
}

/// A request with the connection on which it was sent, which the node has authenticated.
pub(super) struct LateDelivery {
    pub request: LateRequest,
    /// Its number in the recording.
    pub connection: u64,
    pub to_node: WriteHalf<Stream<'static>>,
    pub responses: FrameReader<'static>,
}

/// The transactional id of a request, or else its client id.
pub(super) fn sender_of(request: &RequestKind, client_id: &str) -> String {
    transactional_id(request)
        .map_or(client_id, |id| id.as_str())
        .to_owned()
}

/// Whether a request changes a topic that the filter selects, or does not change topics.
pub(super) fn is_selected(request: &RequestKind, filter: &RequestFilter) -> bool {
    match request {
        RequestKind::Produce(request) => {
            request.acks != 0
                && request
                    .topic_data
                    .iter()
                    .any(|topic| filter.selects(&topic.name))
        }
        RequestKind::OffsetCommit(request) => request
            .topics
            .iter()
            .any(|topic| filter.selects(&topic.name)),
        _ => true,
    }
}

impl LateRequests {
    /// `None` if a request of this sender is kept already.
    pub(super) fn keep(&self, sender: &str, api: FaultApi, frame: &Bytes) -> Option<LateRequest> {
        let mut kept = self.lock();
        kept.retain(|_, condition| !condition.release.is_closed());
        if kept.contains_key(sender) {
            return None;
        }
        let (release, released) = oneshot::channel();
        kept.insert(
            sender.to_owned(),
            ReleaseCondition {
                api,
                was_retried: false,
                release,
            },
        );
        Some(LateRequest {
            frame: frame.clone(),
            released,
        })
    }

    /// Notes a successful request. If that releases a late one, waits until the node has responded to it.
    pub(super) async fn note_success(&self, sender: &str, api: FaultApi) {
        if let Some(condition) = self.take_if_due(sender, api) {
            let (guard, delivered) = oneshot::channel();
            drop(condition.release.send(guard));
            drop(delivered.await);
        }
    }

    fn take_if_due(&self, sender: &str, api: FaultApi) -> Option<ReleaseCondition> {
        let mut kept = self.lock();
        let condition = kept.get_mut(sender)?;
        if condition.was_retried && [condition.api, FaultApi::Produce].contains(&api) {
            return kept.remove(sender);
        }
        condition.was_retried |= api == condition.api;
        None
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, ReleaseCondition>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LateDelivery {
    /// Sends the request when it is released. Fails if that does not happen, or the node does not respond, in time.
    pub(super) async fn run(mut self, recorder: &SharedRecorder) -> io::Result<()> {
        let _guard = timeout(NEXT_WRITE_TIMEOUT, &mut self.request.released).await?;
        let response = timeout(RESPONSE_TIMEOUT, self.exchange()).await??;
        let mut recorder = recorder.lock();
        recorder.record(0, |traffic| traffic.late_deliveries += 1);
        if self.has_ended_transaction(&response) {
            recorder.record_late_end(self.connection);
        }
        Ok(())
    }

    fn has_ended_transaction(&self, response: &Bytes) -> bool {
        let head = frame::peek(&self.request.frame[LENGTH..]).ok();
        let head = head.filter(|head| head.api_key == ApiKey::EndTxn as i16);
        let decoded = head.map(|head| {
            frame::decode_response(ApiKey::EndTxn, head.api_version, response.slice(LENGTH..))
        });
        matches!(decoded, Some(Ok((_, ResponseKind::EndTxn(ended)))) if ended.error_code == 0)
    }

    async fn exchange(&mut self) -> io::Result<Bytes> {
        self.to_node.write_all(&self.request.frame).await?;
        self.to_node.flush().await?;
        // Responses to earlier requests may come first.
        let correlation_id = &self.request.frame[LENGTH + 4..LENGTH + 8];
        loop {
            self.responses.read().await;
            let response = self.responses.arrived.pop_back();
            let (_, frame) = response.ok_or(io::ErrorKind::UnexpectedEof)?;
            if frame[LENGTH..].starts_with(correlation_id) {
                return Ok(frame);
            }
        }
    }
}
