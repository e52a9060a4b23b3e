//! Limits and timeouts of all coordinators, each with its reason.

use std::time::Duration;

/// Maximum bytes of the keys and values in one append: slightly below the default
/// `max.message.bytes` (1,048,588).
pub(crate) const RECORD: usize = 1_048_000;
/// Maximum number of writes that wait for the append in flight. Further requests get
/// COORDINATOR_NOT_AVAILABLE.
pub(crate) const QUEUED_WRITES: usize = 4096;
/// Timeout of an append to the log: Kafka's `offsets.commit.timeout.ms`.
pub(crate) const APPEND_WAIT: Duration = Duration::from_secs(5);
/// How long a request waits for its coordinator to load before it gets
/// COORDINATOR_LOAD_IN_PROGRESS. Most loads end sooner, and clients log each of these errors.
pub(crate) const LOAD_WAIT: Duration = Duration::from_millis(500);
/// Pause before a coordinator that could not load its log tries again.
pub(crate) const LOAD_RETRY: Duration = Duration::from_millis(500);
/// How long FindCoordinator waits until the key's partition has a leader.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(1);
/// Timeout for the creation of the internal topic.
pub(crate) const CREATE_WAIT: Duration = Duration::from_secs(5);
/// Added to the time that a request may wait for its response. The timeout of the group or of the
/// append normally ends the wait earlier.
pub(crate) const RESPONSE_SLACK: Duration = Duration::from_secs(10);
/// How long a request may wait for its write: first for the append in flight, then for its own
/// append.
pub(crate) const WRITE_WAIT: Duration =
    APPEND_WAIT.saturating_mul(2).saturating_add(RESPONSE_SLACK);
/// Bytes per read while a partition is loaded.
pub(crate) const LOAD_CHUNK: usize = 1 << 20;
