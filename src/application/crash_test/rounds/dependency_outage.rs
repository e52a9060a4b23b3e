//! `dependency-outage`: cuts off one dependency after the other, under load.

use std::time::Duration;

use chronik_supervisor::DependencyFault;

use super::shared::messages::{for_each_dependency, missed_dependency, record_fault};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;

/// Longer than three retries with pauses of a second.
const OUTAGE: Duration = Duration::from_secs(5);

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_dependency(harness, cut_off).await
}

async fn cut_off(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    let relay = harness.relays[dependency].clone();
    let messages = relay.message_count();

    record_fault(harness, dependency, DependencyFault::Down).await?;
    relay.cut_off();
    let outage = OUTAGE.max(harness.profile.commit_interval) + MOMENT;
    harness.pass_time(Load::Steady, outage).await?;
    relay.heal();
    record_fault(harness, dependency, DependencyFault::Up).await?;

    harness.catch_up().await?;
    if relay.message_count() == messages {
        return Err(missed_dependency(harness, dependency));
    }
    Ok(())
}
