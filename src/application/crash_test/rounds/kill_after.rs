//! `kill-after-STEP`: kills the service when a request has succeeded.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::requests::{feed_until_fetched, hit_request};
use super::shared::{ATTEMPTS, for_each_output};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step == FaultApi::Fetch {
        // The service must have the records, so this response is not held.
        feed_until_fetched(harness).await?;
        return harness.kill_and_restart().await;
    }
    if step == FaultApi::Produce {
        return for_each_output(harness, async |harness, _| {
            kill_before_response(harness, step).await
        })
        .await;
    }
    // A sink may write while its commit is under way, and no relay holds that write.
    let races = step == FaultApi::OffsetCommit && harness.regular_output().is_none();
    let attempts = if races { ATTEMPTS } else { 1 };
    for _ in 0..attempts {
        kill_before_response(harness, step).await?;
    }
    Ok(())
}

async fn kill_before_response(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    hit_request(harness, step, ClientEffect::HoldResponses(step)).await?;
    harness.kill_and_restart().await
}
