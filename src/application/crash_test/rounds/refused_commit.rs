//! `refused-commit`: holds a commit, takes the partitions from the service, and lets the coordinator refuse the commit.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::instances::{
    has_started_or_exited, join_timeout, learn_whether_ids_are_shared, scale_in, spawn_second,
};
use super::shared::requests::hit_request;
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::instances::Age;
use crate::crash_test::wait_limits::MOMENT;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    learn_whether_ids_are_shared(harness).await?;
    let step = if harness.has_regular_step(FaultApi::TxnOffsetCommit) {
        FaultApi::TxnOffsetCommit
    } else {
        FaultApi::OffsetCommit
    };
    let hold = hit_request(harness, step, ClientEffect::HoldRequests(step)).await?;
    harness.take_partitions().await?;
    if harness.profile().second_instance.obstacle().is_none() {
        spawn_second(harness).await?;
        // An instance that commits before its first fetch waits for the hold too, so the round goes on without that fetch.
        harness
            .wait(Load::Steady, join_timeout(harness), has_started_or_exited)
            .await?;
        harness.assign_new_members().await?;
    }

    harness.release(hold).await?;
    harness.pass_time(Load::Steady, 2 * MOMENT).await?;
    // Only the first instance stays, so nothing hides it if that one hangs.
    scale_in(harness, Age::Newer).await
}
