//! The error with which a node exits.

use chronik_model::NodeExit;

#[derive(Debug)]
pub(crate) struct FatalError {
    pub exit: NodeExit,
    pub what: String,
    pub hint: Option<String>,
}

impl FatalError {
    /// Creates the error for something that the node needs but cannot use, such as a port or its data directory. The
    /// node exits with [`NodeExit::Precondition`].
    pub(crate) fn precondition(message: String) -> Self {
        Self {
            exit: NodeExit::Precondition,
            what: message,
            hint: None,
        }
    }

    /// Wraps an I/O error with the message `{context}: {error}`. The node exits with [`NodeExit::Precondition`].
    pub(crate) fn io(context: &str, error: &std::io::Error) -> Self {
        Self {
            exit: NodeExit::Precondition,
            what: format!("{context}: {error}"),
            hint: None,
        }
    }
}
