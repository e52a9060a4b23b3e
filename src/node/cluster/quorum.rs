//! The state of the metadata group's voters, as its leader sees it.

use std::time::Duration;

use chronik_model::{GroupId, NodeId};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use super::Cluster;
use super::requests::DescribeQuorum;
use crate::now_ms;

/// Timeout of a request to the controller.
const TIMEOUT: Duration = Duration::from_secs(2);

/// All ends and the high watermark are exclusive: the index of the next entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QuorumState {
    pub leader: NodeId,
    pub term: u64,
    pub high_watermark: i64,
    pub log_end: i64,
    pub voters: Vec<VoterState>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterState {
    pub node: NodeId,
    /// -1 if the leader does not know it.
    pub log_end: i64,
    /// When the leader received the voter's last ping, in ms since the Unix epoch; -1 if never. For
    /// the leader itself, the current time.
    pub last_ping_ms: i64,
}

/// Asks the leader of the metadata Raft group for its term, its high watermark and each voter's progress. Fails
/// with `NotLeaderOrFollower` if no leader is known or it does not respond.
pub(crate) async fn quorum(cluster: &Cluster) -> Result<QuorumState, ResponseError> {
    let no_leader = ResponseError::NotLeaderOrFollower;
    let leader = cluster.controller().ok_or(no_leader)?;
    if leader == cluster.spec.node {
        return quorum_if_leader(cluster).ok_or(no_leader);
    }
    let state = cluster.links.ask(leader, &DescribeQuorum, TIMEOUT).await;
    state.map_err(|_| no_leader)
}

/// The metadata group's term, high watermark and voter progress. `None` if this node does not lead that group.
pub(crate) fn quorum_if_leader(cluster: &Cluster) -> Option<QuorumState> {
    let group = cluster.groups.get(GroupId::METADATA)?;
    let status = group.status();
    if !status.leads {
        return None;
    }
    let end = |last: u64| last as i64 + 1;
    let last = group.log().state().last.map_or(0, |last| last.index);
    let mut matched = group.match_indexes();
    matched.insert(group.node_id(), last);
    let now = now_ms();
    let silences = cluster.links.peers_and_silence();
    let last_ping_ms = |voter| match silences.iter().find(|(peer, ..)| *peer == voter) {
        Some((_, _, silence)) => silence.map_or(-1, |silence| now - silence as i64),
        None => now,
    };
    let voters = group.voters();
    let voters = voters.iter().map(|voter| VoterState {
        node: voter,
        log_end: matched.get(&voter).map_or(-1, |last| end(*last)),
        last_ping_ms: last_ping_ms(voter),
    });
    Some(QuorumState {
        leader: group.node_id(),
        term: status.term,
        high_watermark: end(group.committed()),
        log_end: end(last),
        voters: voters.collect(),
    })
}
