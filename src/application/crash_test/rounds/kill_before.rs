//! `kill-before-STEP`: kills the service while a request is held. The request never arrives.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::kill_before_produce;
use super::shared::requests::hit_request;
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step == FaultApi::Produce {
        return kill_before_produce::run(harness).await;
    }
    hit_request(harness, step, ClientEffect::HoldRequests(step)).await?;
    harness.kill_and_restart().await
}
