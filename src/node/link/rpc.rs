//! The sending side of an outgoing stream, and the calls that wait for responses on it.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, NodeId};
use chronik_platform::host::HashMap;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::generated::{Batch, Frame, Kind};
use super::send_queue::SendQueue;
use super::{LinkError, PeerError, PeerMethod, RequestBody, frame};

type Response = Result<Bytes, LinkError>;

pub(super) struct RpcStream {
    to: NodeId,
    queue: SendQueue,
    calls: Mutex<PendingCalls>,
}

struct PendingCalls {
    last: u64,
    waiting: HashMap<u64, oneshot::Sender<Response>>,
    last_use: Instant,
    closed: bool,
}

/// Removes a call from the waiting calls when its caller has the response or gives up. A late
/// response is ignored.
struct CallGuard<'a> {
    stream: &'a RpcStream,
    id: u64,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.stream.calls().waiting.remove(&self.id);
    }
}

impl RpcStream {
    /// Creates a stream for requests to `peer`. Its outgoing frames are pushed onto `queue`.
    pub(super) fn new(peer: NodeId, queue: SendQueue) -> Self {
        Self {
            to: peer,
            queue,
            calls: Mutex::new(PendingCalls {
                last: 0,
                waiting: HashMap::default(),
                last_use: Instant::now(),
                closed: false,
            }),
        }
    }

    /// Sends a request and waits for its response, or for the end of the stream. Fails if the request
    /// cannot be queued, the stream closes, or the peer returns an error.
    pub(super) async fn call(
        &self,
        method: PeerMethod,
        group: GroupId,
        body: RequestBody,
    ) -> Response {
        let (sender, response) = oneshot::channel();
        let call = self.begin(sender)?;
        self.push(Frame {
            attachments: body.attachments,
            ..frame::message(Kind::Request, call.id, method, group, body.payload)
        })?;
        response.await.unwrap_or(Err(LinkError::Broken(self.to)))
    }

    /// Sends a one-way message. If the message does not fit into the send queue, it is dropped.
    pub(super) fn send_one_way(&self, method: PeerMethod, group: GroupId, payload: Bytes) {
        let message = frame::message(Kind::OneWay, 0, method, group, payload);
        if self.push(message).is_err() {
            tracing::debug!(to = %self.to, ?method, "dropped a one-way message");
        }
    }

    /// Delivers responses to the calls that wait for them. Fails if a frame is not a response. That is a protocol
    /// violation, after which the stream must be closed.
    pub(super) fn deliver(&self, batch: Batch) -> Result<(), &'static str> {
        let mut calls = self.calls();
        for frame in batch.frames {
            let response = match frame.kind() {
                Kind::Reply => Ok(frame.payload),
                Kind::Failure => {
                    let error = super::decode(&frame.payload).unwrap_or_else(|malformed| malformed);
                    Err(LinkError::Refused(self.to, error))
                }
                _ => return Err("unexpected kind of frame in a response stream"),
            };
            if let Some(waiting) = calls.waiting.remove(&frame.call) {
                // The send fails if the caller has given up.
                let _ = waiting.send(response);
            }
        }
        Ok(())
    }

    /// Closes the stream. Waiting calls fail with [`LinkError::Broken`].
    pub(super) fn close(&self) {
        self.queue.close();
        let mut calls = self.calls();
        calls.closed = true;
        // Dropping the senders wakes the callers.
        calls.waiting.clear();
    }

    /// Whether no call is waiting for a response and the last call began at least `min_idle_time` ago.
    pub(super) fn is_idle(&self, min_idle_time: Duration) -> bool {
        let calls = self.calls();
        calls.waiting.is_empty() && calls.last_use.elapsed() >= min_idle_time
    }

    fn begin(&self, sender: oneshot::Sender<Response>) -> Result<CallGuard<'_>, LinkError> {
        let mut calls = self.calls();
        if calls.closed {
            return Err(LinkError::Down(self.to));
        }
        calls.last += 1;
        calls.last_use = Instant::now();
        let id = calls.last;
        calls.waiting.insert(id, sender);
        Ok(CallGuard { stream: self, id })
    }

    fn push(&self, frame: Frame) -> Result<(), LinkError> {
        let size = frame::content_size(&frame);
        if size > frame::MAX_PAYLOAD_BYTES {
            return Err(LinkError::Refused(self.to, PeerError::TooLarge(size)));
        }
        let sent = self.queue.push(frame);
        sent.map_err(|_| LinkError::Down(self.to))
    }

    fn calls(&self) -> MutexGuard<'_, PendingCalls> {
        self.calls.lock().expect("no holder of this lock panics")
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::super::send_queue::FrameBatchStream;
    use super::*;

    const TO: NodeId = NodeId(2);

    fn stream() -> (RpcStream, FrameBatchStream) {
        let (queue, batches) = SendQueue::new();
        (RpcStream::new(TO, queue), batches)
    }

    fn request(stream: &RpcStream) -> impl Future<Output = Response> {
        stream.call(
            PeerMethod::Vote,
            GroupId::METADATA,
            Bytes::from_static(b"?").into(),
        )
    }

    fn responses(frames: Vec<Frame>) -> Batch {
        Batch { frames }
    }

    #[test]
    fn each_rpc_call_gets_its_own_response_even_if_responses_arrive_out_of_order() {
        let (stream, mut sent) = stream();
        let mut first = Box::pin(request(&stream));
        let mut second = Box::pin(request(&stream));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        let requests = sent.next().now_or_never().unwrap().unwrap().frames;
        let failure = frame::error_frame(requests[1].call, &PeerError::Busy);
        let reply = frame::reply(requests[0].call, Bytes::from_static(b"yes"));
        stream.deliver(responses(vec![failure, reply])).unwrap();
        assert_eq!(first.now_or_never(), Some(Ok(Bytes::from_static(b"yes"))));
        let refused = LinkError::Refused(TO, PeerError::Busy);
        assert_eq!(second.now_or_never(), Some(Err(refused)));
    }

    #[test]
    fn a_peer_connection_stops_waiting_for_the_response_to_a_canceled_request() {
        let (stream, _sent) = stream();
        let mut call = Box::pin(request(&stream));
        assert!(call.as_mut().now_or_never().is_none());
        assert!(!stream.is_idle(Duration::ZERO));
        drop(call);
        assert!(stream.is_idle(Duration::ZERO));
        let late = frame::reply(1, Bytes::new());
        assert_eq!(stream.deliver(responses(vec![late])), Ok(()));
    }

    #[test]
    fn closing_an_rpc_stream_fails_pending_calls_and_rejects_new_ones() {
        let (stream, _sent) = stream();
        let mut call = Box::pin(request(&stream));
        assert!(call.as_mut().now_or_never().is_none());
        stream.close();
        assert_eq!(call.now_or_never(), Some(Err(LinkError::Broken(TO))));
        assert_eq!(
            request(&stream).now_or_never(),
            Some(Err(LinkError::Down(TO)))
        );
    }

    #[test]
    fn a_call_to_a_peer_fails_immediately_if_its_payload_exceeds_the_frame_size_limit() {
        let (stream, _sent) = stream();
        let payload = Bytes::from(vec![0; frame::MAX_PAYLOAD_BYTES + 1]);
        let response = stream.call(PeerMethod::Snapshot, GroupId::METADATA, payload.into());
        let response = response.now_or_never().unwrap();
        assert!(matches!(response, Err(LinkError::Refused(TO, _))));
    }

    #[test]
    fn receiving_a_request_frame_from_a_peer_in_place_of_a_response_is_an_error() {
        let (stream, _sent) = stream();
        let request = frame::message(
            Kind::Request,
            1,
            PeerMethod::Vote,
            GroupId::METADATA,
            Bytes::new(),
        );
        assert!(stream.deliver(responses(vec![request])).is_err());
    }
}
