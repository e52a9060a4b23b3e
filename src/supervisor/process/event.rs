//! What the tasks that watch a node's process report to the supervisor.

use chronik_model::{NodeId, NodeReport};

use crate::api::ProcessExit;

#[derive(Debug)]
pub(crate) enum NodeEvent {
    Report(NodeReport),
    /// The state of a node of another engine has changed.
    Polled(PolledState),
    /// The process printed a line on stdout that is not a node report.
    InvalidLine,
    /// The process has stopped after SIGSTOP, from whichever sender.
    Paused,
    /// A process that had stopped runs again.
    Resumed,
    /// A signal could not be sent, or a pause had no effect.
    CommandFailed(String),
    /// The number of brokers in the node's Metadata response.
    Brokers(usize),
    /// `/health/ready` has returned 200.
    Healthy,
    /// Why a Metadata request or a request for `/health/ready` failed.
    ProbeFailed(String),
    /// The process was reaped.
    Exited(ProcessExit),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PolledState {
    /// The brokers in the node's Metadata; `None` without a response.
    pub brokers: Option<Vec<NodeId>>,
    /// The controller and its term, which is 0 if the engine does not show it.
    pub leader: Option<(NodeId, u64)>,
    /// What the node waits for; `None` if it is ready.
    pub not_ready: Option<String>,
}

/// Identifies one process of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeProcessId {
    pub node: NodeId,
    /// Counts the node's processes, from 1.
    pub number: u32,
}

#[derive(Debug)]
pub(crate) struct ProcessEvent(pub NodeProcessId, pub NodeEvent);
