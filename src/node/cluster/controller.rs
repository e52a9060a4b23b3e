//! Requests to the controller: proposes changes of metadata, and confirms that this node's metadata is current.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, MetadataOutcome, NodeId, Voters, defaults};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::Cluster;
use super::requests::{ForwardReadIndex, Propose, ReadIndex};
use crate::link::{LinkError, PeerCall, PeerError, PeerTable};
use crate::metadata::Command;
use crate::raft::{ApplyResult, WriteError};

/// Timeout of a request to the controller.
pub(super) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A change of metadata fails when its node has been cut off for this long, whatever the client's timeout is. On a busy
/// machine, a node can miss the pings of its peers for a moment.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a proposal returned no outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProposeFailure {
    /// The command was certainly not stored, so it can be proposed again.
    NotStored,
    /// The command may have been stored.
    Unknown,
}

impl Cluster {
    /// Waits until this node has applied all metadata changes that were committed before the call
    /// (ReadIndex). Request handlers call it so that their responses include changes made through
    /// other nodes. Fails if no controller responds in time.
    pub(crate) async fn read_barrier(&self) -> Result<(), ResponseError> {
        let index = self.metadata_read_index().await?;
        self.wait_until_applied(index).await
    }

    /// Waits until this node has applied the metadata log up to `index`. Fails with `RequestTimedOut` after
    /// `PROPOSE_TIMEOUT`.
    pub(super) async fn wait_until_applied(&self, index: u64) -> Result<(), ResponseError> {
        let mut images = self.watch_image();
        let applied = images.wait_for(|image| image.applied >= index);
        match tokio::time::timeout(PROPOSE_TIMEOUT, applied).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ResponseError::RequestTimedOut),
        }
    }

    /// The controller's commit index, confirmed by a majority. Fails if no leader is known or it
    /// cannot confirm its leadership in time.
    pub(crate) async fn metadata_read_index(&self) -> Result<u64, ResponseError> {
        let leader = self.controller().ok_or(ResponseError::RequestTimedOut)?;
        if leader == self.spec.node {
            let index = self
                .groups
                .get(GroupId::METADATA)
                .ok_or(ResponseError::NotController)?
                .read_index()
                .await;
            return index.map_err(|_| ResponseError::NotController);
        }
        self.ask_read_index(leader, &ReadIndex).await
    }

    /// Requests a read index from a peer. Any failure of the call becomes `RequestTimedOut`.
    pub(super) async fn ask_read_index(
        &self,
        node: NodeId,
        call: &impl PeerCall<Response = u64>,
    ) -> Result<u64, ResponseError> {
        let index = self.links.ask(node, call, PROPOSE_TIMEOUT).await;
        index.map_err(|_| ResponseError::RequestTimedOut)
    }

    /// Sends a metadata change to the controller, and returns its outcome once it is committed. Retries only if
    /// the failed attempt certainly did not store the change.
    ///
    /// Fails with `RequestTimedOut` if `deadline` passes or an attempt's result is unknown. The change may then still
    /// take effect. Fails with `NotController` if this node is cut off from the majority, and has stored nothing. A
    /// client then asks another broker.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<MetadataOutcome, ResponseError> {
        let call = Propose(serde_json::to_string(command).expect("a command is plain data"));
        let mut leaders = self.watch_leaders();
        let mut cut_off = pin!(self.wait_until_cut_off(self.spec.node));
        loop {
            leaders.mark_unchanged();
            match self.propose_once(&call, deadline).await {
                Ok(outcome) => return Ok(outcome),
                Err(ProposeFailure::Unknown) => return Err(ResponseError::RequestTimedOut),
                Err(ProposeFailure::NotStored) => {
                    // This node may not know the new leader yet. Retry when a leader changes, but
                    // after 20 ms at the latest.
                    let pause = (Instant::now() + Duration::from_millis(20)).min(deadline);
                    tokio::select! {
                        _ = tokio::time::timeout_at(pause, leaders.changed()) => {}
                        () = &mut cut_off => return Err(ResponseError::NotController),
                    }
                }
            }
            if Instant::now() >= deadline {
                return Err(ResponseError::RequestTimedOut);
            }
        }
    }

    async fn propose_once(
        &self,
        call: &Propose,
        deadline: Instant,
    ) -> Result<MetadataOutcome, ProposeFailure> {
        let leader = self.controller().ok_or(ProposeFailure::NotStored)?;
        tokio::select! {
            proposed = self.propose_at(leader, call, deadline) => proposed,
            () = self.wait_until_cut_off(leader) => Err(ProposeFailure::Unknown),
        }
    }

    async fn propose_at(
        &self,
        leader: NodeId,
        call: &Propose,
        deadline: Instant,
    ) -> Result<MetadataOutcome, ProposeFailure> {
        if leader == self.spec.node {
            // A client may set a timeout of 0, and still expects the change.
            let deadline = deadline.max(Instant::now() + defaults::TICK_EVERY);
            let proposed =
                tokio::time::timeout_at(deadline, self.propose_here(call.0.clone().into()));
            return proposed.await.unwrap_or(Err(ProposeFailure::Unknown));
        }
        let timeout = deadline.saturating_duration_since(Instant::now());
        match self.links.ask(leader, call, timeout).await {
            Ok(result) => result,
            Err(LinkError::Down(_) | LinkError::Refused(_, PeerError::Starting)) => {
                Err(ProposeFailure::NotStored)
            }
            Err(_) => Err(ProposeFailure::Unknown),
        }
    }

    /// Proposes an encoded metadata command to this node's replica of the metadata Raft group, and returns the outcome
    /// once the command is applied. Fails with `NotStored` if this node is not the group's leader. Any other failure is
    /// `Unknown`, which means that the command may still take effect.
    pub(crate) async fn propose_here(
        &self,
        payload: Bytes,
    ) -> Result<MetadataOutcome, ProposeFailure> {
        let group = self
            .groups
            .get(GroupId::METADATA)
            .ok_or(ProposeFailure::NotStored)?;
        let status = group.status();
        if !status.leads {
            return Err(ProposeFailure::NotStored);
        }
        let commit = group.propose(payload, status.term).await;
        let applied = commit.map_err(|_| ProposeFailure::Unknown)?.await;
        match applied.map(|entry| entry.result) {
            Ok(ApplyResult::Metadata(outcome)) => Ok(outcome),
            Err(WriteError::NotLeader) => Err(ProposeFailure::NotStored),
            Ok(_) | Err(WriteError::Lost) => Err(ProposeFailure::Unknown),
        }
    }

    /// Returns when this node has been cut off from `node`, or from the majority, for [`CUT_OFF_TIMEOUT`] without a break.
    pub(super) async fn wait_until_cut_off(&self, node: NodeId) {
        let me = self.spec.node;
        let voters = Voters::uniform(&self.spec.node_ids());
        let has_contact =
            |peers: &PeerTable| peers.reaches(me, node) && peers.reaches_majority(me, &voters);
        let mut peers = self.context.peers.clone();
        while peers.wait_for(|peers| !has_contact(peers)).await.is_ok() {
            let contact = timeout(CUT_OFF_TIMEOUT, peers.wait_for(has_contact));
            if !contact.await.is_ok_and(|waited| waited.is_ok()) {
                return;
            }
        }
    }

    /// Waits until this node has applied all committed metadata. Returns `false` if the wait fails or times out, or if
    /// the controller is unknown or unreachable.
    pub(crate) async fn confirm_metadata(&self) -> bool {
        let Some(leader) = self.controller() else {
            return false;
        };
        self.while_reaching(leader, self.read_barrier())
            .await
            .is_some()
    }

    /// Waits until this node has applied all committed metadata. Use this when the controller is not directly
    /// reachable: a peer forwards the request for the leader's commit index. Returns `false` if no peer can forward it,
    /// or if the request or the wait fails.
    pub(crate) async fn confirm_metadata_through_peer(&self) -> bool {
        let last_known = self.context.leaders.get(GroupId::METADATA);
        let Some(peer) = last_known.and_then(|info| self.peer_reaching(info.leader?)) else {
            return false;
        };
        let barrier = async {
            let index = self.ask_read_index(peer, &ForwardReadIndex);
            self.wait_until_applied(index.await?).await
        };
        self.while_reaching(peer, barrier).await.is_some()
    }

    /// Tries to confirm the metadata for a moment, if this node reaches a majority. A stall of the machine ends the requests
    /// that were on their way, and may cause an election.
    pub(crate) async fn confirm_metadata_after_pause(&self) -> bool {
        self.reaches_node_majority() && self.confirm_metadata_within(defaults::TICK_EVERY).await
    }

    /// The read index for a peer that does not reach the controller. `None` if this node cannot
    /// get one either.
    pub(super) async fn forward_read_index(&self) -> Option<u64> {
        self.while_reaching(self.controller()?, self.metadata_read_index())
            .await
    }

    /// Waits until this node has applied all committed metadata. Returns `false` if the wait times out or the node
    /// shuts down. `timeout` is raised to at least [`defaults::TICK_EVERY`], so that even a zero timeout leaves time to
    /// ask the controller.
    pub(crate) async fn confirm_metadata_within(&self, timeout: Duration) -> bool {
        let mut leaders = self.watch_leaders();
        let mut ticks = self.context.ticks.clone();
        let confirmed = async {
            while !self.confirm_metadata().await {
                tokio::select! {
                    Ok(()) = leaders.changed() => {}
                    Ok(()) = ticks.changed() => {}
                    else => return false,
                }
            }
            true
        };
        let timeout = timeout.max(defaults::TICK_EVERY);
        tokio::time::timeout(timeout, confirmed).await == Ok(true)
    }
}
