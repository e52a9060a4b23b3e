//! What the check of progress needs: the clients that ran, their time limits, and the events that
//! suspend these limits.

use std::fmt;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClientId, Micros, TopicPartition};

/// The longest time for which a client may go unserved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapLimits {
    pub producers: Micros,
    /// Applies to consumers, and to the reads and the commits of groups.
    pub consumers: Micros,
}

/// The time in which a client ran on one partition. Between two spans the load is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSpan {
    pub client: LoadClient,
    pub partition: TopicPartition,
    pub began: Micros,
    /// When a consumer was stopped, or when the last record of a producer was due.
    pub ended: Micros,
}

/// A client that the cluster must serve without long gaps.
///
/// Producers that stay with one broker, or wait for a paused one, are left out. They provoke wrong
/// acks, and are not meant to find the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoadClient {
    Producer {
        id: ClientId,
        idempotent: bool,
        /// The time between two records according to the load schedule.
        every: Micros,
    },
    /// A consumer without a group.
    Consumer(ClientId),
    /// The fetches of all members of the topic's group.
    GroupReads,
    /// The offset commits of the topic's group, also those in transactions.
    GroupCommits,
    /// A consumer that reads the replica on this node with `read_committed`.
    ReadCommitted(NodeId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientKind {
    IdempotentProducer,
    PlainProducer,
    Consumer,
    GroupReads,
    GroupCommits,
    ReadCommitted,
}

impl LoadClient {
    pub fn kind(self) -> ClientKind {
        match self {
            Self::Producer {
                idempotent: true, ..
            } => ClientKind::IdempotentProducer,
            Self::Producer { .. } => ClientKind::PlainProducer,
            Self::Consumer(_) => ClientKind::Consumer,
            Self::GroupReads => ClientKind::GroupReads,
            Self::GroupCommits => ClientKind::GroupCommits,
            Self::ReadCommitted(_) => ClientKind::ReadCommitted,
        }
    }
}

impl fmt::Display for ClientKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IdempotentProducer => "idempotent producer",
            Self::PlainProducer => "plain producer",
            Self::Consumer => "consumer",
            Self::GroupReads => "group reads",
            Self::GroupCommits => "group commits",
            Self::ReadCommitted => "read_committed consumer",
        })
    }
}

impl fmt::Display for LoadClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReadCommitted(node) => write!(f, "{} at {node}", self.kind()),
            _ => self.kind().fmt(f),
        }
    }
}

/// A time in which the scenario does not expect some clients to be served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapException {
    pub began: Micros,
    pub ended: Micros,
    /// The reason, which reports show.
    pub why: String,
    /// The clients that it applies to. `None` stands for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<Vec<(ClientKind, TopicPartition)>>,
}

impl GapException {
    /// Whether this exception allows `client` to stall on `partition` without failing the scenario.
    pub fn covers(&self, client: LoadClient, partition: TopicPartition) -> bool {
        let client = (client.kind(), partition);
        self.only.as_ref().is_none_or(|only| only.contains(&client))
    }
}

/// A member of a topic's group ended without leaving the group. The coordinator may wait for it
/// until its session times out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLost {
    pub at: Micros,
    /// The topic's number.
    pub topic: u32,
    pub session_timeout: Micros,
}
