//! What stops a node: a signal, the end of its stdin, or the exit of its parent.

use chronik_model::NodeSpec;
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};

use super::error::FatalError;

/// Makes the kernel end this process when its parent exits, on platforms that support it. `parent` is the parent's pid;
/// with `None`, nothing is done. Fails if the system call fails or the parent has already exited.
pub(crate) fn bind_to_parent(parent: Option<u32>) -> Result<(), FatalError> {
    let Some(parent) = parent else { return Ok(()) };
    chronik_platform::die_with_parent().map_err(|error| {
        FatalError::precondition(format!("cannot bind this process to its parent: {error}"))
    })?;
    let now = nix::unistd::getppid().as_raw();
    if u32::try_from(now) == Ok(parent) {
        return Ok(());
    }
    Err(FatalError::precondition(format!(
        "the launcher (process {parent}) has exited; the parent is now process {now}"
    )))
}

/// How a node was asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownRequest {
    /// SIGTERM or SIGINT: transfer leaderships, then stop.
    Graceful,
    /// End of stdin: the whole cluster stops, or the parent exited. Flush and stop.
    Immediate,
}

/// The requests to stop this process.
pub(crate) struct ShutdownRequests {
    /// Whether a parent process holds the other end of stdin. If so, the end of stdin is a request: the parent has closed
    /// the pipe or exited.
    watches_stdin: bool,
}

impl ShutdownRequests {
    pub(crate) fn of(spec: &NodeSpec) -> Self {
        Self {
            watches_stdin: spec.parent_pid.is_some(),
        }
    }

    /// Waits for SIGTERM, SIGINT or the end of stdin. Fails if a signal handler cannot be installed.
    pub(crate) async fn next(&mut self) -> std::io::Result<ShutdownRequest> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        tokio::select! {
            _ = terminate.recv() => Ok(ShutdownRequest::Graceful),
            _ = interrupt.recv() => Ok(ShutdownRequest::Graceful),
            () = end_of_stdin(), if self.watches_stdin => {
                // Otherwise the next call would report the same end as a second request.
                self.watches_stdin = false;
                Ok(ShutdownRequest::Immediate)
            }
        }
    }
}

async fn end_of_stdin() {
    let mut stdin = tokio::io::stdin();
    let mut waste = [0; 256];
    // An error on stdin counts as its end.
    while stdin.read(&mut waste).await.is_ok_and(|count| count > 0) {}
}
