use std::future::Future;

use crate::cli::output::outcome::Failure;

/// Runs a future on this thread. One thread is enough, because commands mostly wait. Fails if the runtime
/// cannot start, or `work` fails.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| Failure::system("cannot start the runtime", &source))?
        .block_on(work)
}
