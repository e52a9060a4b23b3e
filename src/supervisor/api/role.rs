//! The roles that move to another node when their node fails.

use std::fmt;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// The leader of the metadata group.
    Controller,
    PartitionLeader {
        topic: String,
        partition: u32,
    },
    /// With the name of a consumer group.
    GroupCoordinator(String),
    /// With a transactional id.
    TransactionCoordinator(String),
}

impl Role {
    /// The one word for this kind of role, as in `leader node-1 -> node-2`.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Controller => "controller",
            Self::PartitionLeader { .. } => "leader",
            Self::GroupCoordinator(_) | Self::TransactionCoordinator(_) => "coordinator",
        }
    }
}

impl fmt::Display for Role {
    /// For example `leader of orders/0`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())?;
        match self {
            Self::Controller => Ok(()),
            Self::PartitionLeader { topic, partition } => write!(f, " of {topic}/{partition}"),
            Self::GroupCoordinator(group) => write!(f, " of the group {group}"),
            Self::TransactionCoordinator(id) => write!(f, " of the transactional id {id}"),
        }
    }
}

/// A role, and the node that had it before a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleHolder {
    pub role: Role,
    pub node: NodeId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleMove {
    pub role: Role,
    pub from: NodeId,
    pub to: NodeId,
}

/// What a cluster has done after a fault began or ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reaction {
    /// Those of the watched roles that another node has now.
    pub moves: Vec<RoleMove>,
    /// Why the cluster cannot work around its faults, or what it has not done in time.
    pub warnings: Vec<String>,
}
