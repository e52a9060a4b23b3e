//! `failed-write`: resets the connection to the dependency instead of delivering a message.

use chronik_supervisor::DependencyFault;

use super::shared::messages::at_each_message;
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    at_each_message(harness, async |harness, message, position| {
        position
            .record(harness, DependencyFault::FailMessage)
            .await?;
        message.reset_connection();
        Ok(true)
    })
    .await
}
