//! The error with which a node exits.

use crate::model::NodeExit;

#[derive(Debug)]
pub struct FatalError {
    pub exit: NodeExit,
    pub what: String,
    pub hint: Option<String>,
}

impl FatalError {
    /// Creates the error for something that the node needs but cannot use, such as a port or its data directory. The
    /// node exits with [`NodeExit::Precondition`] and the message `what`.
    pub fn precondition(what: String) -> Self {
        Self {
            exit: NodeExit::Precondition,
            what,
            hint: None,
        }
    }

    /// Wraps an I/O error with the message `{what}: {error}`. The node exits with [`NodeExit::Precondition`].
    pub fn io(what: &str, error: &std::io::Error) -> Self {
        Self {
            exit: NodeExit::Precondition,
            what: format!("{what}: {error}"),
            hint: None,
        }
    }
}
