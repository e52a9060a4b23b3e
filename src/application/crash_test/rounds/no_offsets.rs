//! `no-offsets`: the service starts without committed offsets, is killed before its first commit, and misses records.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::requests::missed;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    harness.stop().await?;
    expire_inputs(harness).await?;

    let hold = harness
        .hold(ClientEffect::HoldRequests(FaultApi::OffsetCommit))
        .await?;
    harness.spawn().await?;
    // Some consumers commit their start offsets before they fetch.
    let is_up =
        |harness: &Harness<'_>| harness.has_started() || harness.activity().last_hit == Some(hold);
    if !harness
        .wait_for("the service to start", Load::Idle, is_up)
        .await?
    {
        return Err(missed(FaultApi::Fetch));
    }
    harness.kill().await?;

    harness.feed_and_wait(Input::Burst).await?;
    harness.release_all().await?;
    if !harness.start().await? {
        return Err(missed(FaultApi::Fetch));
    }
    Ok(())
}

/// Deletes the processed inputs and their offsets, as retention would. A service that starts at the earliest offset then
/// repeats nothing.
pub(super) async fn expire_inputs(harness: &Harness<'_>) -> Outcome {
    let ends = harness.checker().input_ends();
    harness.environment().delete_records(&ends).await?;
    let partitions: Vec<_> = ends.keys().collect();
    for group in harness.checker().topics.committed.keys() {
        harness
            .environment()
            .delete_offsets(group, &partitions)
            .await?;
    }
    Ok(())
}
