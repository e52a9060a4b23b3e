//! The parts that several rounds have in common.

pub(super) mod instances;
pub(super) mod message_sweep;
pub(super) mod messages;
pub(super) mod outage;
pub(super) mod requests;
pub(super) mod triggers;

use std::time::Duration;

use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

/// No relay can see the buffers of a service, which may just have been flushed. Faults that need them are repeated.
pub(super) const ATTEMPTS: usize = 3;
/// The default of `heartbeat.interval.ms`.
const HEARTBEAT: Duration = Duration::from_secs(3);

/// The service catches up between two attempts, or the second would only meet the retries of the first.
pub(super) async fn repeat(
    harness: &mut Harness<'_>,
    times: usize,
    attempt: impl AsyncFn(&mut Harness<'_>) -> Outcome,
) -> Outcome {
    for _ in 1..times {
        attempt(harness).await?;
        harness.release_all().await?;
        harness.catch_up().await?;
    }
    attempt(harness).await
}

/// An instance learns within this time that it has lost its partitions.
pub(super) fn heartbeat_interval(harness: &Harness<'_>) -> Duration {
    harness.activity().heartbeat_interval.unwrap_or(HEARTBEAT)
}
