//! Connects the nodes of a cluster.
//!
//! Each node opens a gRPC stream to every other node, for requests and one-way messages. A second
//! connection to the same peer is for bulk data (snapshots), so that a large batch
//! never delays a vote. A third one carries the pings. When a stream opens, both nodes send a HELLO
//! with their node id and the cluster secret. A peer is identified by its node id, not by its
//! address. This module has no knowledge of Raft.

mod acceptor;
mod call;
mod detector;
mod dialer;
mod frame;
mod hello;
mod peer_link;
mod pings;
mod rpc;
mod send_queue;
mod session;
mod state;
mod tuning;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub(crate) use call::{PeerCall, PeerError, decode, encode};
use chronik_model::{BootId, GroupId, NodeId, NodeSpec, Service};
pub(crate) use detector::{PeerState, PeerTable};
use futures::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::DropGuard;

pub(crate) use self::generated::{Channel, PeerMethod};
use self::peer_link::PeerLink;
use self::state::SharedLinks;

/// The code that `cargo run -p chronik-proto` generates from `proto/peer.proto`.
#[expect(
    clippy::pedantic,
    clippy::allow_attributes,
    unreachable_pub,
    reason = "generated code"
)]
mod generated {
    include!("chronik.peer.rs");
}

/// How long [`Links::close`] waits for cancelled tasks to end. Each ends at its next `.await`.
const CLOSE_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    /// The request was not sent: no connection is open, or its send queue is full.
    #[error("no connection to {0}")]
    Down(NodeId),
    /// No response in time. The peer may have handled the request.
    #[error("{0} did not answer in time")]
    Timeout(NodeId),
    /// The connection was lost during the call. The peer may have handled the request.
    #[error("lost the connection to {0}")]
    Broken(NodeId),
    /// The peer returned this error, or the payload is too large to send.
    #[error("{0} returned an error: {1}")]
    Refused(NodeId, PeerError),
}

/// The content of a request.
#[derive(Debug, Clone)]
pub(crate) struct RequestBody {
    pub payload: Bytes,
    /// Buffers that are sent without first being copied into `payload`.
    pub attachments: Vec<Bytes>,
}

impl From<Bytes> for RequestBody {
    fn from(payload: Bytes) -> Self {
        Self {
            payload,
            attachments: Vec::new(),
        }
    }
}

/// Handles the messages that this node receives from its peers.
///
/// A payload is a slice of the batch in which it arrived, and keeps the whole batch in memory (up
/// to 64 KiB, or one larger payload). Copy a payload that is kept for long.
pub(crate) trait PeerHandler: Send + Sync + 'static {
    /// Handles a request. Called in arrival order per connection; must not block. The returned
    /// future runs concurrently with later requests. If it fails, the peer's call returns
    /// [`LinkError::Refused`].
    fn request(
        &self,
        from: NodeId,
        method: PeerMethod,
        group: GroupId,
        body: RequestBody,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>>;

    /// Handles a one-way message. Called in arrival order; must not block.
    fn one_way(&self, from: NodeId, method: PeerMethod, group: GroupId, payload: Bytes);
}

/// The purpose of an append request. Each kind has its own slots, so that a read index never waits for writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppendKind {
    Replication,
    Heartbeat,
}

/// The peer connections of one node. They close when the last clone of this handle is dropped.
#[derive(Clone)]
pub(crate) struct Links {
    state: Arc<SharedLinks>,
    _close_on_drop: Arc<DropGuard>,
}

impl Links {
    /// Listens on the Raft port, connects to all peers and starts the failure detector. `handler` serves the peers'
    /// requests. `boot` identifies this run of the node process, so that peers can detect a restart.
    ///
    /// Fails if the port cannot be bound or the ping thread cannot start. Panics outside a Tokio runtime.
    pub(crate) fn start(
        spec: &NodeSpec,
        boot: BootId,
        handler: Arc<dyn PeerHandler>,
    ) -> std::io::Result<Self> {
        let state = Arc::new(SharedLinks::start(spec, boot)?);
        let tasks = &state.tasks;
        let close_on_drop = Arc::new(tasks.cancel.clone().drop_guard());
        let listeners = {
            let _ping_thread = state.ping_tasks.runtime().enter();
            chronik_ports::bind_for_node(Service::Raft, spec.ports.raft)
                .map_err(|error| std::io::Error::new(error.source.kind(), error))?
        };
        let accept = acceptor::accept(Arc::clone(&state), handler, listeners);
        state.ping_tasks.spawn(accept);
        for id in state.links.keys().copied() {
            tasks.spawn(dialer::maintain_control_stream(Arc::clone(&state), id));
            tasks.spawn(dialer::maintain_bulk_stream(Arc::clone(&state), id));
        }
        let timer = Arc::clone(&state);
        let watched = Arc::clone(&state);
        state
            .ping_tasks
            .spawn(async move { timer.run_timer().await });
        tasks.spawn(async move { watched.watch_main_threads().await });
        Ok(Self {
            state,
            _close_on_drop: close_on_drop,
        })
    }

    /// Sends a request for the Raft group `group` to the peer `peer_id`, and returns the payload of the response.
    /// `channel` selects which connection to use. Fails if that connection is down or breaks, the peer returns an
    /// error, or `timeout` passes.
    pub(crate) async fn call(
        &self,
        peer_id: NodeId,
        channel: Channel,
        method: PeerMethod,
        group: GroupId,
        body: impl Into<RequestBody>,
        timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        // Clients that only refresh their metadata leave the cluster idle.
        if method != PeerMethod::Probe {
            self.record_use();
        }
        let link = self
            .state
            .links
            .get(&peer_id)
            .ok_or(LinkError::Down(peer_id))?;
        let response = async {
            let stream = link.stream(channel).await?;
            stream.call(method, group, body.into()).await
        };
        tokio::time::timeout(timeout, response)
            .await
            .unwrap_or(Err(LinkError::Timeout(peer_id)))
    }

    /// Waits until `peer` has fewer than [`tuning::MAX_UNANSWERED_APPENDS`] unanswered append requests of this `kind`. Hold
    /// the slot until the response arrives. Returns `None` for an unknown peer.
    pub(crate) async fn append_slot(
        &self,
        peer: NodeId,
        kind: AppendKind,
    ) -> Option<OwnedSemaphorePermit> {
        let link = self.state.links.get(&peer)?;
        let slots = match kind {
            AppendKind::Replication => &link.replication_slots,
            AppendKind::Heartbeat => &link.heartbeat_slots,
        };
        Arc::clone(slots).acquire_owned().await.ok()
    }

    /// Sends a peer a message about a Raft group, and expects no response. `method` selects the handler that receives
    /// `payload` on the peer. The message is dropped if the peer is not connected.
    pub(crate) fn send_one_way(
        &self,
        to: NodeId,
        method: PeerMethod,
        group: GroupId,
        payload: Bytes,
    ) {
        let link = self.state.links.get(&to);
        if let Some(stream) = link.and_then(PeerLink::control_stream) {
            stream.send_one_way(method, group, payload);
        }
    }

    /// Keeps the cluster from becoming idle, or ends that state. Each request to a peer does so too.
    pub(crate) fn record_use(&self) {
        self.state.record_use();
    }

    /// Returns when this node has the normal ping timeout for each peer that is up. A peer that does not follow is down
    /// after the longer timeout, which bounds the wait.
    pub(crate) async fn end_idle_state(&self) {
        let mut pings = self.state.ping.subscribe();
        self.record_use();
        while self.state.detector().has_idle_timeout() {
            if pings.changed().await.is_err() {
                return;
            }
        }
    }

    /// Whether no node was used and no peer has changed its state for `defaults::IDLE_AFTER`.
    pub(crate) fn is_idle(&self) -> bool {
        self.state.detector().is_idle()
    }

    /// Watches the failure detector's view of the peers, such as which are up.
    pub(crate) fn peers(&self) -> watch::Receiver<PeerTable> {
        self.state.peers.subscribe()
    }

    /// Returns each peer's id, its state, and the milliseconds since a ping or handshake last arrived from it (`None`
    /// if none has).
    ///
    /// To avoid a deadlock, the implementation must release the peer table's lock before it locks the failure detector.
    pub(crate) fn peers_and_silence(&self) -> Vec<(NodeId, PeerState, Option<u64>)> {
        let table = self.state.peers.borrow().clone();
        let detector = self.state.detector();
        let silence = |peer: NodeId| {
            let last_ping_at = detector.last_ping_at(peer)?;
            Some(last_ping_at.elapsed().as_millis() as u64)
        };
        table
            .peers
            .into_iter()
            .map(|(id, peer)| (id, peer, silence(id)))
            .collect()
    }

    /// Announces in every ping from now on that this node is shutting down.
    pub(crate) fn announce_shutdown(&self) {
        self.state.announce_shutdown();
    }

    /// Records that the current process of `peer` is shutting down, so that its exit is no failure.
    pub(crate) fn mark_leaving(&self, peer: NodeId) {
        self.state.apply(peer, detector::PeerEvent::Leaving);
    }

    /// Closes every connection and waits for the tasks to end, for at most [`CLOSE_DEADLINE`].
    pub(crate) async fn close(&self) {
        let tasks = &self.state.tasks;
        tasks.cancel.cancel();
        tasks.tracker.close();
        if tokio::time::timeout(CLOSE_DEADLINE, tasks.tracker.wait())
            .await
            .is_err()
        {
            let tasks = tasks.tracker.len();
            tracing::warn!(
                tasks,
                "some tasks that serve the connections to other nodes did not end in time"
            );
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
