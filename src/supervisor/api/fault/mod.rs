//! Every fault that a supervisor can inject, as a value.

mod client;
mod error_table;
mod file_class;
mod link;
mod request;
mod service;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use chronik_model::{NodeId, show_duration};
pub use client::{ClientEffect, ClientFault, RequestFilter};
pub use error_table::{ErrorPlace, InjectedError, KafkaError, Situation};
pub use file_class::FileClass;
pub(crate) use link::LinkEffect;
pub use link::LinkFault;
pub(crate) use request::has_several_records;
pub use request::{FaultApi, RequestFeature};
use serde::{Deserialize, Serialize};
pub use service::{DependencyFault, ServiceFault};

use super::NodeAction;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    Process(NodeId, ProcessFault),
    Link(LinkFault),
    Client(ClientFault),
    Disk(NodeId, DiskFault),
    /// `run` and `crash-test` own the user's processes, so the supervisor only records these.
    Application(ServiceFault),
}

/// The number of a fault, counted from 1 since the supervisor started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FaultId(pub u64);

/// Lasts until the node starts again or is resumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessFault {
    Kill,
    /// The engine's signal for a graceful stop, and SIGKILL after its grace period.
    Stop,
    Pause,
}

/// A full or slow disk needs a running node, and lasts until it is healed. The others change the files of a node
/// that is down, and cannot be undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskFault {
    Full,
    /// Each sync takes this much longer, also a simulated one.
    Slow(Duration),
    /// Removes the data directory.
    Loss,
    /// Flips a bit and zeroes a page in one file. The seed chooses the positions.
    Damage {
        class: FileClass,
        seed: u64,
    },
    /// At its next start, the node drops or damages the writes that it has not synced.
    PowerLoss {
        seed: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InjectedFault {
    pub id: FaultId,
    /// The evidence that the fault took effect, in words. `None` if it ended before that was checked, or
    /// takes effect later: a client fault with a request, a power loss with the node's start.
    pub proof: Option<String>,
    /// From the request until the fault took effect.
    pub took: Duration,
}

/// The faults that a request ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealScope {
    One(FaultId),
    /// The faults of links and clients.
    Network,
    /// Also starts the nodes that have exited by themselves.
    All,
}

impl Fault {
    /// Whether the fault affects the connections between nodes, or between clients and brokers.
    pub fn is_network(&self) -> bool {
        matches!(self, Self::Link(_) | Self::Client(_))
    }

    /// Whether the fault is a single event without a duration, such as the loss of a disk. Such a fault needs no
    /// healing.
    pub fn is_instant(&self) -> bool {
        match self {
            Self::Disk(
                _,
                DiskFault::Loss | DiskFault::Damage { .. } | DiskFault::PowerLoss { .. },
            )
            | Self::Application(_) => true,
            Self::Disk(_, DiskFault::Full | DiskFault::Slow(_))
            | Self::Process(..)
            | Self::Link(_)
            | Self::Client(_) => false,
        }
    }

    /// Checks that the fault is possible in a cluster of `nodes`. Fails if it names an unknown node or a link from a
    /// node to itself, or its delay is out of range. A network partition also fails if it separates no nodes or puts a
    /// node on two sides.
    pub fn check(&self, nodes: &BTreeSet<NodeId>) -> Result<(), FaultError> {
        match self {
            Self::Process(node, _) | Self::Disk(node, _) if !nodes.contains(node) => {
                Err(FaultError::UnknownNode(*node))
            }
            Self::Link(fault) => fault.check(nodes),
            Self::Client(ClientFault {
                effect: ClientEffect::Slow(delay),
                ..
            })
            | Self::Disk(_, DiskFault::Slow(delay)) => link::check_delay(*delay),
            _ => Ok(()),
        }
    }
}

impl ProcessFault {
    /// The action that injects the fault.
    pub fn action(self) -> NodeAction {
        match self {
            Self::Kill => NodeAction::Kill,
            Self::Stop => NodeAction::Stop,
            Self::Pause => NodeAction::Pause,
        }
    }

    /// The action that ends the fault.
    pub fn undo(self) -> NodeAction {
        if self == Self::Pause {
            NodeAction::Resume
        } else {
            NodeAction::Start
        }
    }
}

impl HealScope {
    /// Whether a heal request with this scope ends `fault`, which has the id `id`. Always false for a fault that has no
    /// duration, such as the loss of a disk.
    pub fn includes(self, id: FaultId, fault: &Fault) -> bool {
        !fault.is_instant()
            && match self {
                Self::One(only) => only == id,
                Self::Network => fault.is_network(),
                Self::All => true,
            }
    }
}

impl fmt::Display for Fault {
    /// For example `pause node-3` or `cut node-1 node-2`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(node, fault) => write!(f, "{} {node}", fault.action()),
            Self::Link(fault) => fault.fmt(f),
            Self::Client(fault) => fault.fmt(f),
            Self::Disk(node, DiskFault::Full) => write!(f, "disk-full {node}"),
            Self::Disk(node, DiskFault::Slow(delay)) => {
                write!(f, "disk-slow {node} {}", show_duration(*delay))
            }
            Self::Disk(node, DiskFault::Loss) => write!(f, "disk-loss {node}"),
            Self::Disk(node, DiskFault::Damage { class, .. }) => {
                write!(f, "disk-damage {node} ({class})")
            }
            Self::Disk(node, DiskFault::PowerLoss { .. }) => write!(f, "power-loss {node}"),
            Self::Application(fault) => fault.fmt(f),
        }
    }
}

impl fmt::Display for FaultId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why a fault is invalid for a cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FaultError {
    #[error("{0} is not a node of this cluster")]
    UnknownNode(NodeId),
    #[error("{0} has no link to itself")]
    SameNode(NodeId),
    #[error("{0} is in two groups of the partition")]
    InTwoGroups(NodeId),
    /// All nodes are in one group, or an end of a link has no node.
    #[error("this fault separates no nodes from each other")]
    NothingSeparated,
    #[error(
        "a delay of {} is out of range: more than 0 and at most {}",
        show_duration(*.0),
        show_duration(link::MAX_DELAY)
    )]
    Delay(Duration),
    /// The end of the fault cannot be represented as a time.
    #[error("the duration {} is too long", show_duration(*.0))]
    TooLong(Duration),
    /// The limit of active faults is reached.
    #[error("{0} faults are already active")]
    TooMany(usize),
    #[error("this cluster runs without relays, so network faults cannot be injected")]
    NoRelays,
    #[error("the disk of {0} already has the fault {1}")]
    DiskInUse(NodeId, FaultId),
    #[error("{0} is not ready, and this fault needs a node that is")]
    NotReady(NodeId),
    #[error("{0} is running, and this fault needs a node that is down")]
    StillRuns(NodeId),
}
