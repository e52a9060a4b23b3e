//! Tracks when a partition last rejected a batch, in the proposer or because its queue was full.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// After a rejected batch, a sequence gap gets a retriable error for this long. The producer
/// resends the rejected batch, but later batches may arrive first.
const RETRY_WINDOW: Duration = Duration::from_secs(10);

/// The time of a partition's last rejection. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct LastRejection(Arc<Mutex<Option<Instant>>>);

impl LastRejection {
    /// Records that this partition has just rejected a producer's batch.
    ///
    /// The producer's later batches may arrive before it resends the rejected one. A gap in sequence numbers therefore
    /// gets a retriable error for the duration of `RETRY_WINDOW`.
    pub(super) fn record(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Whether a batch was rejected within the last [`RETRY_WINDOW`], so that its producer may still resend it.
    pub(super) fn is_recent(&self) -> bool {
        let last = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.is_some_and(|at| at.elapsed() < RETRY_WINDOW)
    }
}
