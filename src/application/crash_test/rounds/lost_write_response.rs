//! `lost-write-response`: the dependency executes a message, and the connection is reset instead of the response.

use chronik_supervisor::DependencyFault;

use super::shared::messages::{at_each_message, deliver};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    at_each_message(harness, async |harness, message, position| {
        let Some(response) = deliver(harness, message, position).await else {
            return Ok(false);
        };
        position
            .record(harness, DependencyFault::LoseResponse)
            .await?;
        response.reset_connection();
        Ok(true)
    })
    .await
}
