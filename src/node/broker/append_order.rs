//! Keeps the appends of a connection in arrival order, although some requests wait before they enqueue them.

use tokio_util::sync::{CancellationToken, DropGuard};

/// The token is cancelled when the last request that had to wait has enqueued its appends.
#[derive(Debug, Default)]
pub(super) struct AppendOrder(Option<CancellationToken>);

impl AppendOrder {
    /// Whether all earlier Produce requests have queued their batches for appending. If so, a new request can append at
    /// once without overtaking them.
    pub(super) fn is_idle(&self) -> bool {
        self.0.as_ref().is_none_or(CancellationToken::is_cancelled)
    }

    /// Reserves a produce request's turn to append, so that appends happen in request order. The future yields a guard
    /// when the previous request's turn has ended. Drop the guard after queuing the appends, to let the next request
    /// proceed.
    pub(super) fn next_turn(&mut self) -> impl Future<Output = DropGuard> + use<> {
        let own = CancellationToken::new();
        let previous = self.0.replace(own.clone());
        let guard = own.drop_guard();
        async move {
            if let Some(previous) = previous {
                previous.cancelled().await;
            }
            guard
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_produce_request_cannot_append_before_an_earlier_one_on_the_same_connection() {
        let mut order = AppendOrder::default();
        let first = order.next_turn();
        let mut second = order.next_turn().boxed();
        assert!((&mut second).now_or_never().is_none());
        drop(first.now_or_never().unwrap());
        assert!(!order.is_idle());
        drop(second.now_or_never().unwrap());
        assert!(order.is_idle());
    }
}
