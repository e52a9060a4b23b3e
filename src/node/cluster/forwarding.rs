//! Sends requests through a third node while the direct link is broken.

use std::time::Duration;

use bytes::{Buf, Bytes};
use chronik_model::{GroupId, NodeId};

use super::Cluster;
use crate::link::{Channel, LinkError, PeerMethod};

/// The sender has its own timeout; this one ends the wait if the sender has gone.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Sends a Kafka request, encoded without its length prefix, to `node` and returns the response. If `node` is not
    /// directly reachable, another node forwards the request. Returns `None` if there is no route or the call fails or
    /// times out; the request may still have taken effect.
    pub(crate) async fn call_broker(
        &self,
        node: NodeId,
        request: Bytes,
        timeout: Duration,
    ) -> Option<Bytes> {
        let is_reached = self.context.peers.borrow().reaches(self.spec.node, node);
        let (next, method, payload) = if is_reached {
            (node, PeerMethod::Broker, request)
        } else {
            let payload = [&node.0.to_be_bytes()[..], &request[..]].concat();
            (
                self.peer_reaching(node)?,
                PeerMethod::ForwardBroker,
                payload.into(),
            )
        };
        self.while_reaching(next, self.send_frame(next, method, payload, timeout))
            .await
    }

    /// Forwards a peer's [`Self::call_broker`] request to its target node and returns the response. `None` if the
    /// payload is truncated or the call fails.
    pub(super) async fn forward_to_broker(&self, mut payload: Bytes) -> Option<Bytes> {
        let node = NodeId(payload.try_get_u64().ok()?);
        let response = self.send_frame(node, PeerMethod::Broker, payload, FORWARD_TIMEOUT);
        self.while_reaching(node, response).await
    }

    async fn send_frame(
        &self,
        to: NodeId,
        method: PeerMethod,
        frame: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        self.links
            .call(
                to,
                Channel::Control,
                method,
                GroupId::METADATA,
                frame,
                timeout,
            )
            .await
    }

    /// A peer that reaches both this node and `target`, and so can forward requests; `None` if there is none.
    pub(super) fn peer_reaching(&self, target: NodeId) -> Option<NodeId> {
        let table = self.context.peers.borrow();
        let mut others = table.peers.iter().filter(|(node, _)| **node != target);
        let (node, _) = others.find(|(node, peer)| {
            table.reaches(self.spec.node, **node) && peer.reaches.contains(&target)
        })?;
        Some(*node)
    }

    /// Awaits `work` and returns its value, or `None` if it fails. Cancels it and returns `None` as soon as `node` is
    /// unreachable.
    pub(super) async fn while_reaching<T, E>(
        &self,
        node: NodeId,
        work: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        let mut peers = self.context.peers.clone();
        tokio::select! {
            biased;
            _ = peers.wait_for(|peers| !peers.reaches(self.spec.node, node)) => None,
            result = work => result.ok(),
        }
    }
}
