//! The events of a supervisor: every change of a cluster that a user may want to see.
//!
//! A foreground `up` shows them. A detached supervisor writes them as JSON lines to the process
//! that launched it. Clients of the control socket can subscribe to them.

use std::fmt;
use std::path::PathBuf;

use chronik_model::{NodeId, Refusal};
use serde::{Deserialize, Serialize};

use super::error::ControlError;
use super::exit::ProcessExit;
use super::status::{ClusterStatus, CompletedPhase};

/// A phase of the start. The variants are in the order in which phases are completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartPhase {
    /// The directory, the ports, the relays and the cluster's spec are ready.
    Prepared,
    /// Every process is running.
    Spawned,
    /// The awaited nodes (`up --wait`) have bound their ports.
    Bound,
    /// Each awaited node is connected with a majority. With `--wait all`, a cluster that has never
    /// been ready needs connections between all nodes.
    Linked,
    /// The awaited nodes agree on a controller.
    Led,
    /// The awaited nodes have applied a committed no-op of the controller's term.
    Applied,
    /// Each awaited node lists all awaited brokers in its Metadata response.
    Brokers,
    /// The project is applied. A cluster without a project does not have this phase.
    Setup,
    /// `/health/ready` of each awaited node returns 200.
    Healthy,
}

impl StartPhase {
    pub const ALL: [Self; 9] = [
        Self::Prepared,
        Self::Spawned,
        Self::Bound,
        Self::Linked,
        Self::Led,
        Self::Applied,
        Self::Brokers,
        Self::Setup,
        Self::Healthy,
    ];
}

impl fmt::Display for StartPhase {
    /// The name of the phase in the JSON output, such as `spawned`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum ClusterEvent {
    Starting {
        cluster: String,
        nodes: usize,
        directory: PathBuf,
    },
    /// Information for the user that is not an error.
    Notice {
        text: String,
    },
    /// A node has refused a request. The same refusal is not repeated while the status shows it.
    Refused {
        refusal: Refusal,
    },
    /// The awaited nodes have completed a phase.
    PhasePassed {
        phase: CompletedPhase,
    },
    NodeSpawned {
        node: NodeId,
        pid: u32,
    },
    /// What a starting node waits for has changed.
    NodeWaits {
        node: NodeId,
        /// The first phase that the node has not completed.
        phase: StartPhase,
        /// What the node waits for.
        on: String,
    },
    NodeReady {
        node: NodeId,
    },
    NodeNotReady {
        node: NodeId,
        reason: String,
    },
    NodePaused {
        node: NodeId,
    },
    NodeResumed {
        node: NodeId,
    },
    /// The node was asked to stop.
    NodeStopping {
        node: NodeId,
    },
    /// The node's process was reaped.
    NodeExited {
        node: NodeId,
        exit: ProcessExit,
        /// Whether the exit was unexpected.
        unasked: bool,
    },
    /// The metadata group has a new leader, or none.
    LeaderChanged {
        /// `None` if no leader is known.
        leader: Option<NodeId>,
        term: u64,
    },
    /// A fault of the network or of a disk was injected or has ended.
    FaultsChanged {
        /// All active faults, in words.
        faults: Vec<String>,
    },
    Ready {
        status: Box<ClusterStatus>,
    },
    Stopping {
        /// The nodes that have not exited yet.
        running: Vec<NodeId>,
    },
    /// The start failed and every node was stopped. This is the last event.
    Failed {
        trouble: ControlError,
    },
    /// Every node was stopped. This is the last event.
    Stopped,
}
