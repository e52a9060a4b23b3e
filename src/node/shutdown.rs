//! What stops a node: a signal, the end of its stdin, or the exit of its parent.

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
pub(crate) enum ShutdownRequest {
    /// SIGTERM or SIGINT: transfer leaderships, then stop.
    Graceful,
    /// End of stdin: the whole cluster stops, or the parent exited. Flush and stop.
    Immediate,
}

/// Waits for a request to shut down: SIGTERM, SIGINT or, if a supervisor started the node (`has_parent`), the end of
/// stdin. Fails if a signal handler cannot be installed.
pub(crate) async fn wait_for_shutdown(has_parent: HasParent) -> std::io::Result<ShutdownRequest> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => Ok(ShutdownRequest::Graceful),
        _ = interrupt.recv() => Ok(ShutdownRequest::Graceful),
        () = end_of_stdin(), if has_parent == HasParent::Yes => Ok(ShutdownRequest::Immediate),
    }
}

/// Waits for a second stop request, after which the node must stop immediately. A stop request is SIGTERM, SIGINT or,
/// if the node has a parent process, the end of stdin.
///
/// If `first_request` was the end of stdin, only a signal counts, because stdin would report its end again at once.
pub(crate) async fn wait_for_forced_shutdown(
    has_parent: HasParent,
    first_request: ShutdownRequest,
) {
    let has_parent = match first_request {
        ShutdownRequest::Graceful => has_parent,
        ShutdownRequest::Immediate => HasParent::No,
    };
    // Installing the signal handlers worked the first time, so it does not fail now.
    drop(wait_for_shutdown(has_parent).await);
}

/// Whether a parent process holds the other end of stdin. If so, the end of stdin is a stop
/// request: the parent has closed the pipe or exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HasParent {
    Yes,
    /// The node was started by hand.
    No,
}

async fn end_of_stdin() {
    let mut stdin = tokio::io::stdin();
    let mut waste = [0; 256];
    // An error on stdin counts as its end.
    while stdin.read(&mut waste).await.is_ok_and(|count| count > 0) {}
}
