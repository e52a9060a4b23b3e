//! The state of a cluster as `up --json`, `status` and the control socket show it.
//!
//! Field names and shapes are a stable interface. `supervisor/probe.rs` adds each node's partition
//! counts and lag. These fields are empty for a node that does not answer.

use std::fmt;

use chronik_client::LeaderlessPartition;
use chronik_client::status::StatusPort;
use chronik_model::{
    ClusterId, LastingRetry, Limit, LostRecords, NodeId, NodePorts, Refusal, ReplicaRole,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::error::{ControlError, ControlErrorCode, Problem};
use super::event::StartPhase;
use super::exit::LastErrors;
use super::fault::{Fault, FaultId};
use super::panic::Panic;
use super::project::SetupStatus;

/// A completed phase of the start.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct CompletedPhase {
    pub name: StartPhase,
    /// Milliseconds since the previous phase was completed.
    pub ms: f64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterState {
    #[default]
    Starting,
    /// All nodes are ready, and the project is applied.
    Ready,
    /// The start is complete, but some node is not ready, or the project is not applied.
    Degraded,
    Stopping,
}

impl ClusterState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Degraded => "degraded",
            Self::Stopping => "stopping",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// Never started.
    Idle,
    /// Running, and has not been ready yet.
    Starting,
    /// Running, and has been ready.
    Ready,
    /// Stopped by SIGSTOP.
    Paused,
    /// Asked to stop, or killed, and not reaped yet.
    Stopping,
    Exited,
}

impl NodeState {
    /// Whether the node can answer requests: it is running and not paused.
    pub fn can_answer(self) -> bool {
        matches!(self, Self::Starting | Self::Ready)
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub cluster: String,
    pub state: ClusterState,
    pub cluster_id: ClusterId,
    /// The name of the engine; absent for our own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
    /// The version of another engine; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine_version: Option<String>,
    /// The setting `storage.sync` of our own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_sync: Option<String>,
    /// What the cluster has in place of a default, such as `--sasl` or `num.partitions=6`; absent if there is nothing.
    /// A stored cluster keeps all of it for its next start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
    /// The controller, if known.
    pub leader: Option<String>,
    /// The term of the controller.
    pub term: Option<u64>,
    /// Milliseconds from the start to READY; `None` before that.
    pub took_ms: Option<f64>,
    /// The phases completed so far.
    pub phases: Vec<CompletedPhase>,
    /// The setup of the project; absent if the cluster runs without a project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup: Option<SetupStatus>,
    /// The bootstrap servers for Kafka clients.
    pub bootstrap: String,
    /// The same for clients in containers; absent without `--listen-containers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_bootstrap: Option<String>,
    /// The loopback port of the browser page and of `_search`.
    pub page_port: u16,
    /// Sorted by id.
    pub nodes: Vec<NodeView>,
    /// The injected faults that are active.
    pub faults: Vec<ActiveFault>,
    /// Partitions for which no ready node reports a leader; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaderless_partitions: Vec<LeaderlessPartition>,
    /// Work that nodes keep retrying; absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retries: Vec<LastingRetry>,
    /// The limits that have refused something lately; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<ReachedLimit>,
    /// The requests that were refused lately, because of an ACL or a missing feature; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<RecentRefusal>,
    /// Partitions that have lost records; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<LostRecords>,
    /// The panics since the cluster was started; absent if there are none. [`crate::ClusterHandle::status`] adds them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub panics: Vec<Panic>,
    /// Whether Raft connections run without relays.
    pub direct: bool,
    /// Whether the directory is removed when the cluster stops.
    pub ephemeral: bool,
    pub supervisor_pid: u32,
    pub directory: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeView {
    pub id: NodeId,
    /// `node-1`.
    pub name: String,
    pub state: NodeState,
    /// `None` if the node has no process.
    pub pid: Option<u32>,
    /// The node's role in the metadata group, if it is running and a leader is known.
    pub role: Option<ReplicaRole>,
    pub restarts: u32,
    pub ports: NodePorts,
    pub data_dir: String,
    /// The path of the node's log file.
    pub log: String,
    /// What a running node waits for before it is ready.
    pub waiting_for: Option<String>,
    /// How the last process exited; `None` while the node has a process.
    pub exit: Option<String>,
    /// True if the process exited unexpectedly.
    pub died: bool,
    /// The term of the controller that this node reports.
    pub term: Option<u64>,
    /// The index of the last metadata entry that the node has applied.
    pub applied: Option<u64>,
    /// `None` if the node does not answer.
    pub load: Option<NodePartitionStats>,
    /// Whether the node lacks metadata entries that no running node has. Not serialized.
    #[serde(skip)]
    pub has_lost_entries: bool,
    /// Not serialized.
    #[serde(skip)]
    pub connected_peers: Vec<NodeId>,
    /// The last errors of the latest process. They are not serialized.
    #[serde(skip)]
    pub last_errors: LastErrors,
}

/// Figures about a node's partitions, from the nodes' `/status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePartitionStats {
    /// Partitions with a replica on this node.
    pub partitions: usize,
    /// Partitions that this node leads.
    pub led: usize,
    /// Records that the replicas on this node lack, in all partitions together; `None` if a leader
    /// does not answer.
    pub lag: Option<u64>,
    /// Milliseconds since the node's process started; 0 with another engine.
    pub uptime_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ActiveFault {
    pub id: FaultId,
    /// The fault in words: `cut node-1 node-2`, `pause node-3`.
    #[serde(rename = "fault")]
    pub text: String,
    #[serde(rename = "detail")]
    pub fault: Fault,
    /// Milliseconds until the fault ends by itself; `None` if it lasts until it is healed.
    pub ends_in_ms: Option<f64>,
    /// When the fault ends by itself, on the supervisor's clock. It is not serialized.
    #[serde(skip)]
    pub ends_at: Option<Instant>,
}

impl ActiveFault {
    /// Creates the status entry of a fault that lasts until `ends_at`. With `None`, the fault lasts until it is healed.
    pub fn new(id: FaultId, fault: Fault, ends_at: Option<Instant>) -> Self {
        Self {
            id,
            text: fault.to_string(),
            fault,
            ends_in_ms: None,
            ends_at,
        }
    }
}

/// A limit that has refused something.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReachedLimit {
    /// `None` for the supervisor.
    pub node: Option<NodeId>,
    #[serde(flatten)]
    pub limit: Limit,
    /// When the status stops showing it. Only the supervisor knows that.
    #[serde(skip)]
    pub shown_until: Option<Instant>,
}

impl fmt::Display for ReachedLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{node} has reached {}", self.limit),
            None => write!(f, "the supervisor has reached {}", self.limit),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecentRefusal {
    pub refusal: Refusal,
    /// When the status stops showing it; `None` for never. Only the supervisor knows that.
    #[serde(skip)]
    pub shown_until: Option<Instant>,
}

impl RecentRefusal {
    pub(crate) fn is_shown(&self, now: Instant) -> bool {
        self.shown_until.is_none_or(|end| now < end)
    }
}

impl ClusterStatus {
    /// The oldest fault between nodes that does not end by itself.
    pub fn lasting_link_fault(&self) -> Option<&ActiveFault> {
        self.faults
            .iter()
            .find(|fault| matches!(fault.fault, Fault::Link(_)) && fault.ends_in_ms.is_none())
    }

    /// The id of the node in [`Self::leader`].
    pub fn controller(&self) -> Option<NodeId> {
        self.leader.as_ref()?.parse().ok()
    }

    /// The address of the browser page.
    pub fn page_url(&self) -> String {
        format!("http://127.0.0.1:{}/_ui", self.page_port)
    }

    /// Updates the remaining time of each fault and drops old limits and refusals, because the status may have been published a while
    /// ago.
    pub(crate) fn update_remaining_times(&mut self, now: Instant) {
        self.limits.retain(|limit| limit.shown_until > Some(now));
        self.refusals.retain(|refusal| refusal.is_shown(now));
        for fault in &mut self.faults {
            let left = fault.ends_at.map(|at| at.saturating_duration_since(now));
            fault.ends_in_ms = left.map(|left| left.as_secs_f64() * 1e3);
        }
    }

    /// Returns the port at which to poll a node's status: the HTTP metrics port of a built-in node, or the Kafka port
    /// of an external broker.
    pub fn status_port(&self, node: &NodeView) -> StatusPort {
        node.ports
            .metrics
            .filter(|_| self.engine.is_none())
            .map_or(StatusPort::Kafka(node.ports.kafka), StatusPort::Http)
    }

    /// Whether the project is applied. Always true without a project.
    pub fn is_set_up(&self) -> bool {
        self.setup.as_ref().is_none_or(SetupStatus::is_complete)
    }

    /// The number of nodes that are ready.
    pub fn ready_nodes(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_ready()).count()
    }

    /// Checks that all nodes are running. Fails if one is down or paused.
    pub fn require_all_running(&self) -> Result<(), ControlError> {
        let is_off = |node: &&NodeView| matches!(node.state, NodeState::Exited | NodeState::Paused);
        let Some(node) = self.nodes.iter().find(is_off) else {
            return Ok(());
        };
        let state = if node.state == NodeState::Paused {
            "paused"
        } else {
            "down"
        };
        let message = format!("{} of cluster {} is {state}", node.name, self.cluster);
        Err(ControlError::new(ControlErrorCode::Precondition, message)
            .with_problem(&self.cluster, Problem::NotRunning))
    }

    /// Whether a fault of the links between nodes is active.
    pub(crate) fn has_link_fault(&self) -> bool {
        self.faults
            .iter()
            .any(|active| matches!(active.fault, Fault::Link(_)))
    }
}

impl NodeView {
    /// Whether the node is running and reports that it is ready.
    pub fn is_ready(&self) -> bool {
        self.state == NodeState::Ready && self.waiting_for.is_none()
    }

    /// Builds the error to report when this node was restarted but its new process has exited.
    pub fn start_error(&self, cluster: &str) -> ControlError {
        if !self.died {
            let message = format!("another command stopped {} before it was ready", self.name);
            return ControlError::new(ControlErrorCode::NotReady, message)
                .with_problem(cluster, Problem::OtherFaults);
        }
        let exit = self.exit.as_deref().unwrap_or("unknown");
        let message = format!("{} exited while starting: {exit}", self.name);
        let error = ControlError::new(ControlErrorCode::NodeDied, message);
        self.last_errors
            .add_to(error)
            .with_problem(cluster, Problem::NodeDied(self.id))
    }
}
