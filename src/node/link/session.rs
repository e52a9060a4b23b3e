//! Serves one incoming stream after its HELLO.
//!
//! The handler gets requests in arrival order. The futures that it returns are polled here
//! concurrently, and each response is sent when it is ready. The number and the bytes of concurrent
//! requests are limited. Further requests are rejected instead of delayed, so that slow requests
//! never delay the votes and one-way messages behind them.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use super::generated::{Batch, Frame, Kind};
use super::hello::PeerHello;
use super::send_queue::SendQueue;
use super::{PeerError, PeerHandler, RequestBody, dialer, frame, tuning};

pub(super) struct Session {
    handler: Arc<dyn PeerHandler>,
    peer: PeerHello,
    queue: SendQueue,
    close: CancellationToken,
    running: FuturesUnordered<BoxFuture<'static, FinishedRequest>>,
    running_bytes: usize,
}

struct FinishedRequest {
    call: u64,
    bytes: usize,
    result: Result<Bytes, PeerError>,
}

impl Session {
    /// Creates a session that serves the requests of `peer` with `handler`, and sends the responses through `queue`.
    /// When the session ends, it cancels the `close` token to close the connection.
    pub(super) fn new(
        handler: Arc<dyn PeerHandler>,
        peer: PeerHello,
        queue: SendQueue,
        close: CancellationToken,
    ) -> Self {
        Self {
            handler,
            peer,
            queue,
            close,
            running: FuturesUnordered::new(),
            running_bytes: 0,
        }
    }

    /// Passes each of the peer's requests to its handler and sends back the response. Runs until the stream ends or the
    /// peer violates the protocol.
    pub(super) async fn run(mut self, mut requests: Streaming<Batch>) {
        let reason = loop {
            let served = tokio::select! {
                batch = requests.message() => match batch {
                    Ok(Some(batch)) => self.receive(batch),
                    Ok(None) => break "the peer closed the connection".to_owned(),
                    Err(status) => break dialer::root_cause(&status),
                },
                Some(handled) = self.running.next() => self.respond(handled),
            };
            if let Err(rule) = served {
                tracing::warn!(peer = %self.peer.node, reason = rule, "closed the connection of a peer that violated the protocol");
                break rule.to_owned();
            }
        };
        tracing::debug!(peer = %self.peer.node, channel = ?self.peer.channel, reason, "incoming stream ended");
    }

    fn receive(&mut self, batch: Batch) -> Result<(), &'static str> {
        for frame in batch.frames {
            match frame.kind() {
                Kind::Request => self.request(frame)?,
                Kind::OneWay => {
                    let (method, group) = frame::target(&frame)?;
                    self.handler
                        .one_way(self.peer.node, method, group, frame.payload);
                }
                _ => return Err("unexpected kind of frame"),
            }
        }
        Ok(())
    }

    fn request(&mut self, frame: Frame) -> Result<(), &'static str> {
        let (method, group) = frame::target(&frame)?;
        let call = frame.call;
        let bytes = frame::size_with_overhead(&frame);
        if self.running.len() >= tuning::MAX_IN_FLIGHT
            || self.running_bytes + bytes > tuning::MAX_IN_FLIGHT_BYTES
        {
            return self.send(frame::error_frame(call, &PeerError::Busy));
        }
        let from = self.peer.node;
        let body = RequestBody {
            payload: frame.payload,
            attachments: frame.attachments,
        };
        let response = self.handler.request(from, method, group, body);
        self.running_bytes += bytes;
        let handled = response.map(move |result| FinishedRequest {
            call,
            bytes,
            result,
        });
        self.running.push(handled.boxed());
        Ok(())
    }

    fn respond(&mut self, handled: FinishedRequest) -> Result<(), &'static str> {
        self.running_bytes -= handled.bytes;
        let call = handled.call;
        self.send(match handled.result {
            Ok(payload) if payload.len() <= frame::MAX_PAYLOAD_BYTES => frame::reply(call, payload),
            Ok(payload) => frame::error_frame(call, &PeerError::TooLarge(payload.len())),
            Err(error) => frame::error_frame(call, &error),
        })
    }

    fn send(&self, frame: Frame) -> Result<(), &'static str> {
        let sent = self.queue.push(frame);
        sent.map_err(|_| "the peer does not read its responses")
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.queue.close();
        self.close.cancel();
    }
}
