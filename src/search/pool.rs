//! The threads that run searches: few, with low priority.
//!
//! All work that grows with a query or its result runs here and not on the node's async threads,
//! which send pings, replicate records and acknowledge them. The priority of a thread can be
//! lowered but not raised again, so search has its own blocking threads.

use std::sync::Arc;
use std::time::Instant;

use chronik_platform::lower_priority;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::results::SearchError;

/// Limits and threads for searches of one `Cost`.
pub struct SearchPool {
    /// Limits the searches in memory, from the query to the response.
    searches: Arc<Semaphore>,
    /// Limits the running tasks.
    tasks: Arc<Semaphore>,
    /// Only its blocking threads are used. They exit when idle.
    runtime: Option<Runtime>,
}

impl SearchPool {
    /// Creates a pool that admits at most `max_searches` concurrent searches and runs their work on at most
    /// `max_threads` threads.
    pub fn new(max_searches: usize, max_threads: usize) -> Self {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(max_threads)
            .thread_name("search")
            .on_thread_start(lower_priority)
            .build();
        if let Err(error) = &runtime {
            tracing::error!(%error, "cannot start the search threads; all searches on this node fail");
        }
        Self {
            searches: Arc::new(Semaphore::new(max_searches)),
            tasks: Arc::new(Semaphore::new(max_threads)),
            runtime: runtime.ok(),
        }
    }

    /// Waits until another search may start, and returns a permit to hold until that search ends. This limits the
    /// memory that concurrent searches use. Fails with `TimedOut` if no permit is free by `deadline`.
    pub async fn acquire_permit(
        &self,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, SearchError> {
        acquire(&self.searches, deadline).await
    }

    /// Runs blocking work on a search thread. `deadline` limits the wait for a free thread, not the work. Fails
    /// if that wait times out, or if the task fails or panics.
    pub async fn run<T: Send + 'static>(
        &self,
        deadline: Instant,
        task: impl FnOnce() -> Result<T, SearchError> + Send + 'static,
    ) -> Result<T, SearchError> {
        let permit = acquire(&self.tasks, deadline).await?;
        let Some(runtime) = &self.runtime else {
            let what = "the search threads did not start";
            return Err(SearchError::Failed(what.to_owned()));
        };
        let done = runtime.spawn_blocking(move || {
            // If the caller gives up, the task still runs, so it keeps the permit.
            let _permit = permit;
            task()
        });
        let failed = |error| Err(SearchError::Failed(format!("the search failed: {error}")));
        done.await.unwrap_or_else(failed)
    }
}

impl Drop for SearchPool {
    fn drop(&mut self) {
        // The shutdown of a node does not wait for searches.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Waits for a permit of `semaphore`. Fails if none is free by `deadline`, or if the semaphore is closed.
pub async fn acquire(
    semaphore: &Arc<Semaphore>,
    deadline: Instant,
) -> Result<OwnedSemaphorePermit, SearchError> {
    let permit =
        tokio::time::timeout_at(deadline.into(), Arc::clone(semaphore).acquire_owned()).await;
    let permit = permit.map_err(|_| SearchError::TimedOut)?;
    permit.map_err(|error| SearchError::Failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn soon() -> Instant {
        Instant::now() + Duration::from_mins(1)
    }

    #[tokio::test]
    async fn the_thread_pool_still_runs_searches_after_one_search_panics() {
        let pool = SearchPool::new(1, 1);
        let failed: Result<(), _> = pool.run(soon(), || panic!("a search of a test")).await;
        assert!(matches!(failed, Err(SearchError::Failed(_))), "{failed:?}");
        assert_eq!(pool.run(soon(), || Ok(1)).await, Ok(1));
    }
}
