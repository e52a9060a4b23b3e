//! A panic in a process of a cluster.

use std::fmt;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Panic {
    /// In UTC, such as `2026-01-31T12:00:00.000Z`.
    pub time: String,
    /// `None` for the supervisor.
    pub node: Option<NodeId>,
    /// True if the panic has ended the process, and false if it has ended only one request or connection.
    pub is_fatal: bool,
    /// The place in the source, such as `src/node/start.rs:12:5`.
    pub location: String,
    /// One line, without control characters.
    pub message: String,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{node}")?,
            None => f.write_str("the supervisor")?,
        }
        f.write_str(if self.is_fatal {
            " panicked and exited"
        } else {
            " panicked while it served a request"
        })?;
        write!(f, ": {} ({})", self.message, self.location)
    }
}
