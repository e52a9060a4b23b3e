//! `kill-before-write`: kills the service while a message to its dependency is held. The message never arrives.

use chronik_supervisor::DependencyFault;

use super::shared::messages::at_each_message;
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    at_each_message(harness, async |harness, message, position| {
        position
            .record(harness, DependencyFault::HoldMessage)
            .await?;
        // A service that does not wait for its writes commits meanwhile.
        let hold = harness.wait_limits().for_held_message(position.number);
        harness.pass_time(position.load, hold).await?;
        harness.kill_and_restart().await?;
        drop(message);
        Ok(true)
    })
    .await
}
