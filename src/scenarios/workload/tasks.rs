//! Ends the tasks of clients.

use tokio::task::{JoinError, JoinSet};

/// Waits until all client tasks have ended. If a task panicked, the panic continues in the caller.
pub(super) async fn join(clients: &mut JoinSet<()>) {
    while let Some(ended) = clients.join_next().await {
        resume_panic(ended);
    }
}

/// Propagates the panic of a finished client task, if it panicked. Such a panic is a bug in this program, so it must
/// end the scenario.
pub(super) fn resume_panic(result: Result<(), JoinError>) {
    if let Err(error) = result
        && error.is_panic()
    {
        std::panic::resume_unwind(error.into_panic());
    }
}

/// Aborts clients, and waits until they have ended, so that nothing more is recorded afterwards.
/// The clients must be safe to cancel at every `.await`.
pub async fn abort(clients: &mut JoinSet<()>) {
    clients.abort_all();
    join(clients).await;
}
