//! Handles requests of peers: to propose metadata changes, wait for them, report on replicas and
//! voters, and check the disk space.

use std::time::Duration;

use bytes::Bytes;

use super::Cluster;
use super::changes::ProposeFailure;
use super::topic_update::TopicUpdate;
use crate::model::{GroupId, NodeId};
use crate::node::link::PeerMethod;
use crate::node::raft::RecoveryState;
use crate::node::storage::SpaceLevel;

/// Maximum time to wait for a change of a topic on behalf of a peer. The peer has its own timeout;
/// this one ends the wait if the peer has gone.
const AWAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Handles a request of a peer. `cluster` is `None` while this node is starting.
pub async fn handle_request(
    cluster: Option<Cluster>,
    from: NodeId,
    method: PeerMethod,
    payload: Bytes,
) -> Result<Bytes, String> {
    if method == PeerMethod::Propose {
        let result = match cluster {
            Some(cluster) => cluster.propose_here(payload).await,
            None => Err(ProposeFailure::NotStored),
        };
        let result = serde_json::to_vec(&result).expect("it is plain data");
        return Ok(result.into());
    }
    let cluster = cluster.ok_or("this node is still starting")?;
    match method {
        PeerMethod::Await => wait_for_update(&cluster, &payload).await,
        PeerMethod::Repair => cluster.answer_recovery(from, &payload).await,
        PeerMethod::CanLead => can_lead(&cluster),
        PeerMethod::ForwardReadIndex => forward_read_index(&cluster).await,
        PeerMethod::ForwardBroker => {
            let response = cluster.forward_to_broker(payload).await;
            response.ok_or_else(|| "this node gets no response from that broker".to_owned())
        }
        PeerMethod::Quorum => describe_quorum(&cluster),
        PeerMethod::Elect => hand_over(&cluster, &payload).await,
        _ => Err("not a request to the node".to_owned()),
    }
}

/// Returns an error if this node cannot take over partitions. A leader does not always know that a
/// follower has lost its disk and recovers.
fn can_lead(cluster: &Cluster) -> Result<Bytes, String> {
    if !cluster.is_metadata_current() {
        return Err("the metadata may be out of date".to_owned());
    }
    if cluster.storage.space() != SpaceLevel::Enough {
        return Err("the disk is nearly full".to_owned());
    }
    let groups = cluster.groups.all();
    let mut states = groups.iter().map(|group| group.recovery());
    if states.any(|state| state != RecoveryState::Complete) {
        return Err("a replica on this node recovers".to_owned());
    }
    Ok(Bytes::new())
}

async fn forward_read_index(cluster: &Cluster) -> Result<Bytes, String> {
    let index = cluster.forward_read_index().await;
    let index = index.ok_or("this node gets no read index from the metadata leader")?;
    Ok(Bytes::copy_from_slice(&index.to_be_bytes()))
}

fn describe_quorum(cluster: &Cluster) -> Result<Bytes, String> {
    let quorum = cluster.led_quorum();
    let quorum = quorum.ok_or("this node does not lead the metadata group")?;
    let quorum = rmp_serde::to_vec(&quorum).map_err(|error| error.to_string())?;
    Ok(quorum.into())
}

async fn hand_over(cluster: &Cluster, payload: &Bytes) -> Result<Bytes, String> {
    let group = GroupId::from_bytes(payload).ok_or("not a group id")?;
    cluster.hand_to_preferred(group).await?;
    Ok(Bytes::new())
}

async fn wait_for_update(cluster: &Cluster, payload: &Bytes) -> Result<Bytes, String> {
    let update: TopicUpdate = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
    if cluster.update_known(&update, AWAIT_TIMEOUT).await {
        return Ok(Bytes::new());
    }
    Err("the change of the topic is not known yet".to_owned())
}
