//! `sigterm`: stops the service with inputs that it has just fetched, and then with outputs that have no ack yet.

use chronik_supervisor::{ClientEffect, FaultApi, GRACE_PERIOD};

use super::shared::ATTEMPTS;
use super::shared::messages::hold_all_messages;
use super::shared::requests::{feed_until_fetched, hit_request};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::instances::Age;
use crate::crash_test::wait_limits::MOMENT;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    if harness.has_step(FaultApi::Fetch) {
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
    } else if !harness.relays.is_empty() {
        hold_all_messages(harness).await?;
        harness.pass_time(Load::Steady, MOMENT).await?;
        terminate(harness).await?;
    }
    Ok(())
}

/// Sends SIGTERM, and keeps the holds for a moment longer. Returns when the next instance has started.
async fn terminate(harness: &mut Harness<'_>) -> Outcome {
    let exits = harness.instances.exits;
    let has_exited = |harness: &Harness<'_>| harness.instances.exits > exits;
    harness.send_sigterm(Age::Older).await?;
    harness.wait(Load::Idle, 3 * MOMENT, has_exited).await?;
    harness.release_all().await?;
    if !harness.wait(Load::Idle, GRACE_PERIOD, has_exited).await? {
        harness.kill_and_restart().await?;
    }
    harness.wait_until_started().await.map(drop)
}
