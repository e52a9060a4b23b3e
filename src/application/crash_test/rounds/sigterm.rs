//! `sigterm`: stops the service with inputs that it has just fetched, first after a pause and then under load. The last
//! signal comes while outputs have no ack yet.

use chronik_supervisor::{ClientEffect, FaultApi, GRACE_PERIOD};
use tokio::time::Instant;

use super::shared::ATTEMPTS;
use super::shared::messages::hold_all_messages;
use super::shared::requests::{feed_until_fetched, hit_request, missed};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::instances::Age;
use crate::crash_test::wait_limits::MOMENT;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    if harness.has_step(FaultApi::Fetch) {
        terminate_at_first_record(harness).await?;
        for attempt in 0..ATTEMPTS as u32 {
            // The same time after each start would meet the same phase of a timer of the service.
            harness
                .pass_time(Load::Steady, MOMENT * attempt * 2 / 3)
                .await?;
            feed_until_fetched(harness).await?;
            terminate(harness).await?;
        }
    }
    let produce = FaultApi::Produce;
    if harness.has_regular_step(produce) {
        hit_request(harness, produce, ClientEffect::HoldRequests(produce)).await?;
        terminate(harness).await?;
    } else if !harness.relays().is_empty() {
        hold_all_messages(harness).await?;
        harness.pass_time(Load::Steady, MOMENT).await?;
        terminate(harness).await?;
    }
    if harness.instances().may_have_killed_children {
        return Err(RoundEnd::not_tested(
            "the container has several processes, and the test cannot see whether they were killed without a shutdown when the main one exited; a script should start the service with `exec`",
        ));
    }
    Ok(())
}

/// Sends SIGTERM at the first fetch after the idle end of the previous round. Under load, a service that flushes full
/// batches may have an empty buffer at each signal. A single record stays in the buffer.
async fn terminate_at_first_record(harness: &mut Harness<'_>) -> Outcome {
    let before = harness.activity().fetched;
    let has_fetched = |harness: &Harness<'_>| harness.activity().fetched > before;
    if !harness
        .wait_for("a fetch", Load::Watched, has_fetched)
        .await?
    {
        return Err(missed(FaultApi::Fetch));
    }
    terminate(harness).await
}

/// Sends SIGTERM, and keeps the holds for a moment longer. Returns when the next instance has started.
async fn terminate(harness: &mut Harness<'_>) -> Outcome {
    let exits = harness.instances().exits;
    let has_exited = |harness: &Harness<'_>| harness.instances().exits > exits;
    let began = Instant::now();
    harness.send_sigterm(Age::Older).await?;
    // Keep feeding: an empty poll makes many services flush, which would hide a missing flush at shutdown.
    harness.wait(Load::Steady, 3 * MOMENT, has_exited).await?;
    harness.release_all().await?;
    if !harness.wait(Load::Idle, GRACE_PERIOD, has_exited).await? {
        harness.kill_and_restart().await?;
    }
    // The processes behind a start script are killed after the same time, which looks like an exit.
    let was_killed = began.elapsed() >= GRACE_PERIOD;
    harness.wait_until_started().await?;
    if was_killed {
        return Err(RoundEnd::not_tested(format!(
            "the service still ran {} s after SIGTERM, and was killed; a script needs `exec` to pass the signal on, and process 1 of a container needs a handler or `init: true`",
            GRACE_PERIOD.as_secs()
        )));
    }
    Ok(())
}
