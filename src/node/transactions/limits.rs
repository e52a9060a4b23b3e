//! Limits and timeouts of the transaction coordinator, each with its reason.

use std::time::Duration;

/// Maximum bytes of a transactional id. Kafka allows 32 KiB, but no readable name is that long.
pub(super) const ID: usize = 1024;
/// Maximum number of transactional ids per partition of `__transaction_state`. Clients that make up
/// an id for each start reach it last.
pub(super) const IDS: usize = 100_000;
/// Timeout of a request to another broker, which itself waits five seconds for its appends.
pub(super) const MARKER_WAIT: Duration = Duration::from_secs(6);
/// Pause before a failed write or marker is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(100);
