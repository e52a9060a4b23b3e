//! The response of a node's `GET /status`, for the `status` command, the dashboard and tests.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{BootId, ClusterId, NodeId, TopicId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaRole {
    /// The leader, after it has committed an entry of its own term.
    Leader,
    /// A follower, or a new leader that does not serve requests yet.
    Follower,
    /// The replica may have lost entries, for example with its disk, and recovers them from its
    /// peers. Its votes are restricted until then.
    Repairing,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: NodeId,
    pub cluster_id: ClusterId,
    pub boot: BootId,
    /// Since the process started.
    pub uptime_ms: u64,
    pub ready: bool,
    /// `None` if the node is ready.
    pub not_ready_reason: Option<String>,
    /// Whether the node rejects produce requests, because its disk or its quota is nearly full.
    pub disk_full: bool,
    /// What the fault of a slow disk adds to each sync; absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_delay_us: Option<u64>,
    /// Whether the node is transferring its leaderships and about to exit.
    pub leaving: bool,
    pub metadata: MetadataStatus,
    pub links: Vec<LinkStatus>,
    /// The partitions with a replica on this node.
    pub partitions: Vec<PartitionStatus>,
    /// Replicas on this node that may lack entries and have no leader to fetch them from.
    pub stuck: Vec<StuckReplica>,
    pub retries: Vec<LastingRetry>,
    /// The losses of all partitions of the cluster.
    pub losses: Vec<LostRecords>,
}

/// The last time that a partition went on although it had no complete replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRecords {
    /// `TOPIC/PARTITION`.
    pub partition: String,
    /// The log end after the loss. New records have the offsets from here on.
    pub offset: i64,
}

impl fmt::Display for LostRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, offset } = self;
        write!(
            f,
            "{partition} had no complete replica; its records from offset {offset} on and its open \
             transactions, if any, were lost"
        )
    }
}

/// Work that a node has retried for some seconds without success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastingRetry {
    pub node: NodeId,
    /// For example `move the replicas of orders/0`.
    pub what: String,
    /// The last failure.
    pub why: String,
    /// Since the first failure.
    pub for_ms: u64,
}

impl fmt::Display for LastingRetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            node,
            what,
            why,
            for_ms,
        } = self;
        write!(
            f,
            "{node} has tried for {} s to {what}: {why}",
            for_ms / 1000
        )
    }
}

/// A replica that may have lost entries, in a Raft group that cannot elect a leader.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StuckReplica {
    /// `TOPIC/PARTITION`, or `metadata`.
    pub group: String,
    /// The voters that must report the ends of their logs before the replica can recover.
    pub waits_for: Vec<NodeId>,
}

/// The metadata group, as one node sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataStatus {
    /// `None` if unknown.
    pub leader: Option<NodeId>,
    pub term: u64,
    /// The last index that this node has applied.
    pub applied: u64,
    /// Number of topics, including internal ones.
    pub topics: usize,
    /// The first log index that no snapshot has replaced.
    pub log_start: u64,
}

/// The connection to one peer, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    pub peer: NodeId,
    /// Whether the connections in both directions are established, including the handshake (HELLO).
    pub linked: bool,
    /// Whether the failure detector considers the peer up.
    pub alive: bool,
    /// Milliseconds since the peer's last ping; `None` before the first.
    pub heard_ms: Option<u64>,
    /// Why the peer is not linked, in words for users.
    pub reason: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: u32,
    pub role: ReplicaRole,
    /// The leader that this node knows; `None` if it knows none.
    pub leader: Option<NodeId>,
    /// The leader epoch (the Raft term).
    pub term: u64,
    /// All replicas, the preferred one first.
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    /// The voters of the Raft group according to this replica's log. They differ from the replicas during a
    /// move, and if the partition has an extra voter.
    pub voters: Vec<NodeId>,
    /// The first offset that this replica keeps.
    pub log_start: i64,
    /// The offset of the next record that this replica appends.
    pub log_end: i64,
    /// Records below this offset are committed, as far as this node knows.
    pub high_watermark: i64,
}
