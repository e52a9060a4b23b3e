//! `kill-after-STEP`: kills the service when a request has succeeded.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::ATTEMPTS;
use super::shared::requests::{feed_until_fetched, hit_request};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step == FaultApi::Fetch {
        // The service must have the records, so this response is not held.
        feed_until_fetched(harness).await?;
        return harness.kill_and_restart().await;
    }
    // A sink may write while its commit is under way, and no relay holds that write.
    let races = step == FaultApi::OffsetCommit && harness.regular_output().is_none();
    let attempts = if races { ATTEMPTS } else { 1 };
    for _ in 0..attempts {
        hit_request(harness, step, ClientEffect::HoldResponses(step)).await?;
        harness.kill_and_restart().await?;
    }
    Ok(())
}
