//! Injected faults: when they began and ended, and the proof that they took effect.

use std::fmt;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::Micros;

/// The number of a fault within its history. One entry may stand for several of the supervisor's faults, such as
/// the kills of all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FaultNumber(pub u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Stop,
    /// SIGSTOP.
    Pause,
    /// Drops all traffic on some links between nodes.
    Cut,
    /// Delays the traffic on some links between nodes.
    Slow,
    /// Removes the data directory of a stopped node.
    DiskLoss,
    /// Changes bytes in a file of a stopped node.
    DiskDamage,
    /// Drops or damages unsynced writes of killed nodes.
    PowerLoss,
    /// Stops the data directory of a running node from growing.
    DiskFull,
    /// Delays each sync of a node.
    DiskSlow,
    /// Delays, drops or fails the requests of clients, or their responses.
    Client,
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Cut => "cut",
            Self::Slow => "slow",
            Self::DiskLoss => "disk-loss",
            Self::DiskDamage => "disk-damage",
            Self::PowerLoss => "power-loss",
            Self::DiskFull => "disk-full",
            Self::DiskSlow => "disk-slow",
            Self::Client => "client",
        })
    }
}

/// The start of a fault, for example when a signal was sent or a link was cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultBegan {
    pub at: Micros,
    pub fault: FaultNumber,
    pub kind: FaultKind,
    /// The affected nodes.
    pub nodes: Vec<NodeId>,
    /// The affected links, each in one direction: from the first node to the second.
    pub edges: Vec<(NodeId, NodeId)>,
}

/// The proof that a fault took effect. For example, the process is gone, its state is T (stopped),
/// or a probe over a cut link got no answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultProven {
    pub at: Micros,
    pub fault: FaultNumber,
    pub proof: String,
}

/// The end of a fault, for example when a node was started or resumed, or a link was healed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultEnded {
    pub at: Micros,
    pub fault: FaultNumber,
}

/// A fault with its proof and its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedFault {
    pub began: FaultBegan,
    pub proven: Option<FaultProven>,
    pub ended: Option<Micros>,
}

impl RecordedFault {
    /// Whether the fault was active at some time between `from` and `to`.
    pub fn overlaps(&self, from: Micros, to: Micros) -> bool {
        self.began.at <= to && self.ended.is_none_or(|ended| ended >= from)
    }
}

impl fmt::Display for RecordedFault {
    /// For example `kill node-1` or `cut node-1->node-2 node-2->node-1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.began.kind)?;
        for node in &self.began.nodes {
            write!(f, " {node}")?;
        }
        for (from, to) in &self.began.edges {
            write!(f, " {from}->{to}")?;
        }
        Ok(())
    }
}
