//! The requests between nodes that concern the whole cluster, and their handlers.

use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, MetadataOutcome, NodeId};
use serde::{Deserialize, Serialize};

use super::Cluster;
use super::controller::ProposeFailure;
use super::preferred_leaders::{HandoverError, transfer_to_preferred};
use super::quorum::{QuorumState, quorum_if_leader};
use super::recovery::{NodeReplicas, answer_recovery};
use super::topic_update::{TopicUpdate, await_update_here};
use crate::link::{PeerCall, PeerError, PeerMethod, decode, encode};
use crate::raft::RecoveryState;
use crate::storage::SpaceLevel;

/// Maximum time to wait for a change of a topic on behalf of a peer. The peer has its own timeout;
/// this one ends the wait if the peer has gone.
const AWAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Proposes a metadata command, given as the JSON that the log stores.
#[derive(Serialize, Deserialize)]
pub(super) struct Propose(pub String);

impl PeerCall for Propose {
    const METHOD: PeerMethod = PeerMethod::Propose;
    type Response = Result<MetadataOutcome, ProposeFailure>;
}

/// Asks the controller for its confirmed commit index. `raft::handle_request` answers.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadIndex;

impl PeerCall for ReadIndex {
    const METHOD: PeerMethod = PeerMethod::ReadIndex;
    type Response = u64;
}

/// Asks a peer to send [`ReadIndex`] for this node.
#[derive(Serialize, Deserialize)]
pub(super) struct ForwardReadIndex;

impl PeerCall for ForwardReadIndex {
    const METHOD: PeerMethod = PeerMethod::ForwardReadIndex;
    type Response = u64;
}

/// Asks for the state of these groups, whose replicas on the sender may have lost entries.
#[derive(Serialize, Deserialize)]
pub(super) struct ReportReplicas(pub Vec<GroupId>);

impl PeerCall for ReportReplicas {
    const METHOD: PeerMethod = PeerMethod::Repair;
    type Response = NodeReplicas;
}

/// Asks whether a peer still runs.
#[derive(Serialize, Deserialize)]
pub(super) struct Probe;

impl PeerCall for Probe {
    const METHOD: PeerMethod = PeerMethod::Probe;
    type Response = ();
}

/// Tells a peer that the sender is shutting down.
#[derive(Serialize, Deserialize)]
pub(super) struct Leaving;

impl PeerCall for Leaving {
    const METHOD: PeerMethod = PeerMethod::Leaving;
    type Response = ();
}

/// Asks whether a peer can take over partitions.
#[derive(Serialize, Deserialize)]
pub(super) struct CanLead;

impl PeerCall for CanLead {
    const METHOD: PeerMethod = PeerMethod::CanLead;
    type Response = bool;
}

/// Asks the controller for the log ends of all voters.
#[derive(Serialize, Deserialize)]
pub(super) struct DescribeQuorum;

impl PeerCall for DescribeQuorum {
    const METHOD: PeerMethod = PeerMethod::Quorum;
    type Response = QuorumState;
}

/// Asks the leader of a partition to hand it to the preferred leader.
#[derive(Serialize, Deserialize)]
pub(super) struct ElectPreferred(pub GroupId);

impl PeerCall for ElectPreferred {
    const METHOD: PeerMethod = PeerMethod::Elect;
    type Response = Result<(), HandoverError>;
}

/// The peer responds when it knows the update.
impl PeerCall for TopicUpdate {
    const METHOD: PeerMethod = PeerMethod::Await;
    type Response = ();
}

/// Serves an RPC from the node `from`: decodes the request in `payload`, runs `method`, and returns the encoded
/// response.
///
/// Fails if this node is still starting (`cluster` is `None`), the request is malformed, or the method itself fails.
/// For example, a method that needs the controller fails on any other node.
pub(crate) async fn handle_request(
    cluster: Option<Cluster>,
    from: NodeId,
    method: PeerMethod,
    payload: Bytes,
) -> Result<Bytes, PeerError> {
    let cluster = cluster.ok_or(PeerError::Starting)?;
    Ok(match method {
        PeerMethod::Propose => {
            let Propose(command) = decode(&payload)?;
            response::<Propose>(&cluster.propose_here(command.into()).await)
        }
        PeerMethod::Await => {
            let is_known = await_update_here(&cluster, &decode(&payload)?, AWAIT_TIMEOUT).await;
            if !is_known {
                return Err(PeerError::OldMetadata);
            }
            response::<TopicUpdate>(&())
        }
        PeerMethod::Repair => {
            let ReportReplicas(groups) = decode(&payload)?;
            response::<ReportReplicas>(&answer_recovery(&cluster, from, groups).await)
        }
        PeerMethod::Probe => response::<Probe>(&()),
        PeerMethod::Leaving => {
            cluster.links.mark_leaving(from);
            response::<Leaving>(&())
        }
        PeerMethod::CanLead => response::<CanLead>(&can_lead(&cluster)),
        PeerMethod::ForwardReadIndex => {
            let index = cluster.forward_read_index().await;
            response::<ForwardReadIndex>(&index.ok_or(PeerError::NotForwarded)?)
        }
        PeerMethod::ForwardBroker => {
            let frame = cluster.forward_to_broker(payload).await;
            frame.ok_or(PeerError::NotForwarded)?
        }
        PeerMethod::Quorum => {
            let quorum = quorum_if_leader(&cluster);
            response::<DescribeQuorum>(&quorum.ok_or(PeerError::NotLeader(GroupId::METADATA))?)
        }
        PeerMethod::Elect => {
            let ElectPreferred(group) = decode(&payload)?;
            response::<ElectPreferred>(&transfer_to_preferred(&cluster, group).await)
        }
        _ => return Err(PeerError::malformed("not a request to the node")),
    })
}

/// Lets the compiler check that a handler encodes the type that the caller decodes.
fn response<C: PeerCall>(response: &C::Response) -> Bytes {
    encode(response)
}

/// A leader has to ask, because it does not always know that a follower has lost its disk and recovers.
fn can_lead(cluster: &Cluster) -> bool {
    let groups = cluster.groups.all();
    let is_complete = groups
        .iter()
        .all(|group| group.recovery_state() == RecoveryState::Complete);
    is_complete
        && cluster.is_metadata_current()
        && cluster
            .groups
            .get(GroupId::METADATA)
            .is_some_and(|group| group.log().space() == SpaceLevel::Enough)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome is internally tagged, which not every binary encoding supports.
    #[test]
    fn the_result_of_a_metadata_change_round_trips_through_encoding() {
        for outcome in [
            MetadataOutcome::Done,
            MetadataOutcome::TooManyPartitions { have: 2, max: 3 },
        ] {
            assert_eq!(decode(&encode(&outcome)), Ok(outcome));
        }
    }
}
