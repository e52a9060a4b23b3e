//! `retention`: while the service is down, retention deletes inputs that it has not read.
//!
//! Its committed offsets are then out of range. It must continue with the oldest records that still exist.

use chronik_supervisor::{FaultApi, ServiceFault};

use super::shared::requests::missed;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    harness.stop().await?;
    harness.check().await?;
    let unread_from = harness.checker().input_ends();

    harness.feed_and_wait(Input::Burst).await?;
    harness.check().await?;
    harness.ignore_inputs_since(&unread_from);
    harness
        .environment()
        .delete_records(&harness.checker().input_ends())
        .await?;
    harness.record(ServiceFault::ExpiredInput).await?;

    harness.feed_and_wait(Input::Burst).await?;
    if !harness.start().await? {
        return Err(missed(FaultApi::Fetch));
    }
    // Feed more records. If the consumer has jumped to the end, their outputs prove that it skipped the earlier records.
    harness.pass_time(Load::Steady, 3 * MOMENT).await
}
