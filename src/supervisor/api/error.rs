//! Errors that one process sends to another: a code, and what has happened.
//!
//! The supervisor sends them over its control socket and, during the start, to the process that
//! launched it. Only the command line formats them and adds advice.

use std::path::PathBuf;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The kind of an error. Each kind has one exit code of the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ControlErrorCode {
    /// The request is invalid, or not possible for this cluster.
    Usage,
    /// The cluster or a node was not ready in time.
    NotReady,
    /// A node exited unexpectedly.
    NodeDied,
    /// A port that the cluster needs is taken.
    PortTaken,
    /// A directory, a socket or another precondition is missing.
    Precondition,
    /// The project cannot be applied to the cluster.
    SetupFailed,
    NoCluster,
    NotRunning,
    /// Another supervisor already runs this cluster. Send the request to that one.
    AlreadyRunning,
    /// The directory is locked, but no supervisor answers for this cluster.
    Locked,
    /// Ctrl-C, or the launching process has exited.
    Interrupted,
    /// A bug in chronik-dev.
    Bug,
}

/// A problem that a user can solve. `cli/output/advice.rs` says how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// The supervisor does not understand the caller, or the reverse.
    OtherVersion,
    /// The stored cluster has a format that this version does not read.
    OtherFormat,
    NoCluster,
    NotRunning,
    /// Another process holds the lock of this directory.
    Locked(PathBuf),
    /// No node, or not enough nodes, match a selector.
    NoSuchNode,
    /// A partition of this topic has no leader.
    NoPartitionLeader(String),
    /// A node cannot be started, because it is paused.
    Paused(NodeId),
    /// An action has not taken effect in time.
    ActionTimeout,
    /// A node exited after it was started again.
    NodeDied(NodeId),
    /// A node exited while the cluster was starting.
    StartFailed(NodeId),
    /// The cluster was not ready in time. Names the first node that was not ready, if any.
    StartTimeout(Option<NodeId>),
    /// The cluster was not ready in time, because a node lacks log entries that no running node
    /// has. Names the first node that was not ready, if any.
    LostEntries(Option<NodeId>),
    /// An ephemeral cluster did not start. This directory has the nodes' logs.
    LogsKept(PathBuf),
    /// A directory of the cluster cannot be written, or is full.
    UnusableDirectory,
    /// The broker of an engine has outlived its command.
    DetachedBroker,
    /// The executable that started the cluster no longer exists.
    MissingProgram,
    /// A network fault separates two nodes.
    BrokenLink,
    InvalidFault,
    TooManyFaults,
    /// The active faults are not those that the request expects.
    OtherFaults,
    /// A disk fault needs a node that is down.
    StillRuns(NodeId),
    NoRelays,
    NoClientLinks,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct ControlError {
    pub code: ControlErrorCode,
    /// What failed, in one line.
    pub message: String,
    /// Details, one per line.
    pub facts: Vec<String>,
    /// What the user can do: the hint that a failed node reported, or advice of the command line.
    pub hints: Vec<String>,
    /// The cluster's name and its problem, for which the command line has advice.
    pub problem: Option<Box<(String, Problem)>>,
    /// `error.details` in the JSON output.
    pub details: Box<Value>,
}

impl ControlError {
    pub fn new(code: ControlErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            facts: Vec::new(),
            hints: Vec::new(),
            problem: None,
            details: Box::new(Value::Object(serde_json::Map::new())),
        }
    }

    /// Creates a control error with `code` and the message of `error`. Each error in its `source()` chain is added as a
    /// `caused by:` detail line.
    pub fn from_error(code: ControlErrorCode, error: &dyn std::error::Error) -> Self {
        let causes = std::iter::successors(error.source(), |cause| cause.source());
        causes
            .map(|cause| format!("caused by: {cause}"))
            .fold(Self::new(code, error.to_string()), Self::with_detail)
    }

    /// Adds a line of detail to show below the message.
    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.facts.push(detail.into());
        self
    }

    /// Adds a line of advice on what to do next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// Converts an I/O error that occurred while injecting or healing a disk fault on `node`.
    pub fn from_disk_error(node: NodeId, error: &std::io::Error) -> Self {
        Self::new(
            ControlErrorCode::Precondition,
            format!("cannot change the disk of {node}: {error}"),
        )
    }

    /// The error for a directory that cannot be written, or is full.
    pub fn unusable_directory(error: &dyn std::error::Error) -> Self {
        // The advice for this problem names no cluster.
        Self::from_error(ControlErrorCode::Precondition, error)
            .with_problem("", Problem::UnusableDirectory)
    }

    /// Sets the kind of problem and the cluster's name, from which the CLI derives its advice.
    #[must_use]
    pub fn with_problem(mut self, cluster: &str, problem: Problem) -> Self {
        self.problem = Some(Box::new((cluster.to_owned(), problem)));
        self
    }

    /// Replaces the machine-readable details for the JSON output.
    #[must_use]
    pub fn with_details(mut self, details: Value) -> Self {
        self.details = Box::new(details);
        self
    }
}
