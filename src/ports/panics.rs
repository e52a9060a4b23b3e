//! Marks the code that serves one request or connection of a client.
//!
//! A panic in a node or a supervisor ends the process: the panic hook in `cli` exits before the stack unwinds. The code
//! inside [`contain`] is the exception. There the hook only logs the panic, and the request fails. A task or thread that
//! such code starts is not marked, unless it calls [`contain`] itself.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Poll;
use std::thread;

use axum::Router;
use axum::routing::get;
use tokio::task::JoinSet;

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is inside [`contain`]. A panic hook runs on the thread that panics, so it can ask.
pub fn is_contained() -> bool {
    IS_CONTAINED.get()
}

/// Runs `work` for one request. Fails if `work` panics; the panic hook has then logged that.
pub fn contain<T>(work: impl FnOnce() -> T) -> thread::Result<T> {
    let was_contained = IS_CONTAINED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(was_contained);
    result
}

/// Like [`contain`], for a future that serves one connection. Returns `None` if the future panics.
pub fn contain_async<F: Future>(work: F) -> impl Future<Output = Option<F::Output>> {
    let mut work = Box::pin(work);
    poll_fn(
        move |context| match contain(|| work.as_mut().poll(context)) {
            Ok(polled) => polled.map(Some),
            Err(_panic) => Poll::Ready(None),
        },
    )
}

/// Like [`contain`], on a blocking thread. Returns `None` if `work` panics, or if the runtime shuts down.
pub async fn contain_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let ended = chronik_platform::host::thread::spawn_blocking(|| contain(work)).await;
    ended.ok()?.ok()
}

/// Routes that panic, for tests: `/_panic/request`, `/_panic/task` and `/_panic/thread`.
pub fn test_routes() -> Router {
    fn fail(place: &str) {
        panic!("a test has asked for a panic in a {place}");
    }
    let in_task = async || {
        JoinSet::from_iter([async { fail("task") }])
            .join_next()
            .await;
    };
    let in_thread = async || drop(thread::spawn(|| fail("thread")));
    Router::new()
        .route("/_panic/request", get(async || fail("request")))
        .route("/_panic/task", get(in_task))
        .route("/_panic/thread", get(in_thread))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_ends_with_the_outermost_call_even_after_a_panic() {
        let after_inner_panic = contain(|| {
            assert!(contain(|| panic!("inner")).is_err());
            is_contained()
        });
        assert!(after_inner_panic.unwrap());
        assert!(!is_contained());
    }

    #[tokio::test]
    async fn a_task_that_shares_the_thread_of_a_connection_is_not_marked() {
        let connection = contain_async(async {
            let mut tasks = JoinSet::from_iter([async { is_contained() }]);
            let in_task = tasks.join_next().await.unwrap().unwrap();
            (in_task, is_contained())
        });
        assert_eq!(connection.await, Some((false, true)));
    }
}
