//! `lost-STEP-response`: a request succeeds, and the connection is reset instead of its response.

use chronik_supervisor::FaultApi;

use super::shared::requests::{build_backlog, hit_request, wait_until_used};
use super::shared::{ATTEMPTS, for_each_acked_output, repeat};
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::lost_response;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step == FaultApi::Produce {
        return repeat(harness, ATTEMPTS, async |harness| {
            for_each_acked_output(harness, lose_ack_in_backlog).await
        })
        .await;
    }
    hit_request(harness, step, lost_response(step, None)).await?;
    Ok(())
}

/// Loses an ack while further sends wait behind it.
async fn lose_ack_in_backlog(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let backlog = build_backlog(harness).await?;
    harness.pass_time(Load::Idle, MOMENT).await?;
    let loss = harness
        .hold(lost_response(FaultApi::Produce, output))
        .await?;
    harness.feed(Input::Burst)?;
    harness.release(backlog).await?;
    wait_until_used(harness, loss).await
}
