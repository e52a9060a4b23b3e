//! Threads for requests that decode records. A node may have just one async thread, and such work would delay its
//! pings.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

use crate::panics::contain;

/// The requests that run at the same time. This limits their memory.
const MAX_THREADS: usize = 4;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("too many requests are running; try again later")]
    Busy,
    #[error("the thread for this request failed: {0}")]
    Failed(#[from] io::Error),
}

/// Runs each request on a new thread, a few at a time. Clones share the limit.
#[derive(Debug, Clone)]
pub struct WorkerThreads {
    stack_bytes: usize,
    permits: Arc<Semaphore>,
}

impl WorkerThreads {
    pub fn new(stack_bytes: usize) -> Self {
        Self {
            stack_bytes,
            permits: Arc::new(Semaphore::new(MAX_THREADS)),
        }
    }

    /// Runs `work`, which needs a timeout of its own. If the caller is dropped, because its client has gone, `work`
    /// ends at its next `await`.
    pub async fn run<T, Work>(
        &self,
        work: impl FnOnce() -> Work + Send + 'static,
    ) -> Result<T, WorkerError>
    where
        T: Send + 'static,
        Work: Future<Output = T>,
    {
        let permit = Arc::clone(&self.permits).acquire_owned();
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, permit)
            .await
            .map_err(|_elapsed| WorkerError::Busy)?;
        let (mut sender, result) = oneshot::channel();
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let output = runtime.and_then(|runtime| {
                runtime.block_on(async {
                    tokio::select! {
                        output = work() => Ok(output),
                        () = sender.closed() => Err(io::ErrorKind::Interrupted.into()),
                    }
                })
            });
            drop(sender.send(output));
            drop(permit);
        };
        std::thread::Builder::new()
            .name("http-worker".into())
            .stack_size(self.stack_bytes)
            .spawn(|| contain(run))?;
        Ok(result.await.map_err(io::Error::other)??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_work_of_a_client_that_has_gone_frees_its_thread() {
        let workers = WorkerThreads::new(1 << 20);
        for _ in 0..=MAX_THREADS {
            let (began, has_begun) = oneshot::channel();
            let endless = workers.run(async || {
                began.send(()).unwrap();
                std::future::pending::<()>().await;
            });
            tokio::select! {
                result = endless => panic!("{result:?}"),
                Ok(()) = has_begun => {}
            }
        }
    }
}
