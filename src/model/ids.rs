//! Ids of nodes, clusters, topics and Raft groups.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A node's number, from 1; also its Raft id in every group. [`BrokerIds`](crate::BrokerIds) has its id for clients.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The node's index in per-node lists, from 0.
    pub fn position(self) -> usize {
        self.0 as usize - 1
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node-{}", self.0)
    }
}

impl FromStr for NodeId {
    type Err = std::num::ParseIntError;

    /// Accepts `2` and `node-2`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.strip_prefix("node-").unwrap_or(text).parse().map(Self)
    }
}

/// The cluster's id, created with its directory (KIP-78).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub Uuid);

impl ClusterId {
    pub fn random() -> Self {
        Self(Uuid::new_v4())
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.simple())
    }
}

/// The id of one run of a node process; a restarted node has a new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BootId(pub u64);

/// The id of a topic (KIP-516). A topic that is deleted and created again gets a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TopicId(pub Uuid);

impl TopicId {
    /// A random id, never the zero id that Kafka reserves.
    pub fn random() -> Self {
        Self(Uuid::new_v4())
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.simple())
    }
}

/// A Raft group: the metadata group, or one partition of one topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId {
    /// The zero id for the metadata group.
    pub topic: TopicId,
    /// 0 for the metadata group.
    pub partition: u32,
}

impl GroupId {
    pub const METADATA: Self = Self {
        topic: TopicId(Uuid::nil()),
        partition: 0,
    };
    /// Length of [`GroupId::to_bytes`].
    pub const LEN: usize = 20;

    /// The Raft group of a partition. Panics on the zero topic id, which belongs to the metadata group.
    pub fn partition(topic: TopicId, partition: u32) -> Self {
        assert!(
            !topic.0.is_nil(),
            "the zero topic id names the metadata group"
        );
        Self { topic, partition }
    }

    pub fn is_metadata(self) -> bool {
        self.topic.0.is_nil()
    }

    /// Encodes the id for messages and files: 16 bytes of topic id, then the partition as 4 big-endian bytes.
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[..16].copy_from_slice(self.topic.0.as_bytes());
        bytes[16..].copy_from_slice(&self.partition.to_be_bytes());
        bytes
    }

    /// Decodes a Raft group id that [`GroupId::to_bytes`] encoded. `None` unless `bytes` has exactly `Self::LEN` bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let topic = Uuid::from_slice(&bytes[..16]).ok()?;
        let partition = u32::from_be_bytes(bytes[16..].try_into().ok()?);
        Some(Self {
            topic: TopicId(topic),
            partition,
        })
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_metadata() {
            return f.write_str("metadata");
        }
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The low bits of a [`MemberId`] that hold the node's id.
const NODE_BITS: u32 = 16;

/// The id of a replica in its Raft group. A node that gets a replica again is a new member, so no
/// earlier membership entry names it, and no earlier vote or acknowledgement counts for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId(pub u64);

impl MemberId {
    /// The Raft member id of a replica on `node`. `joined_at` is the metadata log index at which the node got the
    /// replica, or 0 for an initial replica.
    pub fn new(node: NodeId, joined_at: u64) -> Self {
        Self(joined_at << NODE_BITS | node.0)
    }

    pub fn node(self) -> NodeId {
        NodeId(self.0 & ((1 << NODE_BITS) - 1))
    }

    /// Returns the index of the metadata log entry that assigned this replica to its node, or 0 for a replica of the
    /// initial assignment.
    pub fn joined_at(self) -> u64 {
        self.0 >> NODE_BITS
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.joined_at() {
            0 => write!(f, "{}", self.node()),
            index => write!(f, "{} (since metadata index {index})", self.node()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_group_id_encoding_round_trips() {
        let group = GroupId::partition(TopicId::random(), 7);
        assert_eq!(GroupId::from_bytes(&group.to_bytes()), Some(group));
        assert_eq!(GroupId::from_bytes(&group.to_bytes()[1..]), None);
        assert!(GroupId::METADATA.is_metadata());
    }

    #[test]
    fn a_node_id_parses_from_a_bare_number_or_a_name_such_as_node_2() {
        assert_eq!("2".parse(), Ok(NodeId(2)));
        assert_eq!("node-2".parse(), Ok(NodeId(2)));
        assert!("node-x".parse::<NodeId>().is_err());
    }
}
