//! The requests and responses of the control socket.

use std::fmt;
use std::time::Duration;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::error::ControlError;
use super::fault::{Fault, FaultId, HealScope, InjectedFault, ProcessFault};
use super::project::ProjectDocument;
use super::role::RoleHolder;
use super::selector::Selector;

/// An action on the process of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeAction {
    /// SIGKILL.
    Kill,
    /// SIGTERM: the node transfers its leaderships and exits. After the grace period it is killed.
    Stop,
    Start,
    /// Stop, then start, one node after the other.
    Restart,
    /// SIGSTOP.
    Pause,
    /// SIGCONT.
    Resume,
}

impl NodeAction {
    /// The fault that this action injects by leaving a node down or paused. `None` for a start, restart or resume,
    /// which leave the node running.
    pub fn fault(self) -> Option<ProcessFault> {
        match self {
            Self::Kill => Some(ProcessFault::Kill),
            Self::Stop => Some(ProcessFault::Stop),
            Self::Pause => Some(ProcessFault::Pause),
            Self::Start | Self::Restart | Self::Resume => None,
        }
    }

    /// Whether the action makes the node's current process exit.
    pub fn ends_process(self) -> bool {
        matches!(self, Self::Kill | Self::Stop | Self::Restart)
    }
}

impl fmt::Display for NodeAction {
    /// The name of the command.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Restart => "restart",
            Self::Pause => "pause",
            Self::Resume => "resume",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActionRequest {
    pub action: NodeAction,
    pub select: Selector,
    /// Time after which the action is reverted; `None` for never.
    pub lasting: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ActionResult {
    /// The affected nodes: those that were not in the requested state before.
    pub nodes: Vec<NodeId>,
    pub faults: Vec<InjectedFault>,
    /// Milliseconds until the nodes were in the requested state: exited, paused or ready.
    pub took_ms: f64,
    /// The node that had the role of [`Selector::role`] before the action.
    pub old_leader: Option<String>,
    /// The node that has that role after the action.
    pub new_leader: Option<String>,
    /// Milliseconds from the start of the action until another node reported a new leader. `None`
    /// if the leader was not affected, or if no new one was reported in time.
    pub election_ms: Option<f64>,
    /// Such as "node-2 is not running".
    pub warnings: Vec<String>,
}

/// A request of a client, one per line. The result is `()`, unless the variant's comment names
/// another type.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "request", content = "with", rename_all = "snake_case")]
pub(crate) enum Request {
    /// Returns a [`ClusterStatus`](super::api::status::ClusterStatus).
    Status,
    /// The status without the figures for which the nodes have to be asked.
    Nodes,
    /// Returns an [`ActionResult`] when the action has taken effect.
    Act(ActionRequest),
    /// Returns when the command was executed. [`Command::Down`] only begins to stop the cluster:
    /// the connection ends when the supervisor has exited.
    Command(Command),
    /// Returns a [`ClusterStatus`](super::api::status::ClusterStatus) when the cluster is ready.
    WaitReady { timeout: Duration },
    /// Returns the [`Activity`](super::traffic::Activity) of the clients.
    Activity,
    /// Writes the [`Traffic`](super::traffic::Traffic) to a new file, and returns its path. It is too
    /// large for a response.
    Traffic,
    /// Discards the traffic that has been recorded so far, if any.
    ClearTraffic,
    /// Returns an [`InjectedFault`] for each fault when all are proven, but none for a node that is already down or
    /// paused.
    Inject {
        faults: Vec<Fault>,
        lasting: Option<Duration>,
    },
    /// Returns a [`Reaction`](super::role::Reaction) when the cluster has reacted to the faults that are active.
    AwaitReaction(Vec<RoleHolder>),
    /// Returns the faults that it has ended, when their nodes are ready.
    Heal(HealScope),
    /// Returns every [`ClusterEvent`](super::api::event::ClusterEvent) from now on.
    Subscribe,
    /// Revert all faults when this connection is closed, unless [`Self::Release`] was sent before.
    Guard,
    /// Keep the current faults when this connection is closed.
    Release,
}

/// A response to a client, one per line.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Response<T> {
    /// The name of the cluster that responds.
    pub cluster: String,
    /// The directory of the cluster that responds.
    pub directory: String,
    pub result: Result<T, ControlError>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Command {
    /// Apply an action that is no fault. Clients send an `ActionRequest` instead.
    #[serde(skip)]
    Act(NodeAction, Vec<NodeId>),
    /// End a fault of a link, a client or a disk.
    #[serde(skip)]
    End(FaultId),
    /// Resume the paused nodes, and start those that are down. Then apply the project, if there is one.
    StartAll(Option<ProjectDocument>),
    /// The caller has applied this project itself. Use it if the metadata is lost.
    RememberProject(ProjectDocument),
    /// Stop the cluster.
    Down,
    /// Stop the cluster by killing its nodes, because the caller will delete their data.
    Discard,
}
