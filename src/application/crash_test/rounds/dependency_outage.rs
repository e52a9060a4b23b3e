//! `dependency-outage`: cuts off one dependency after the other, until the service reacts, and then under load.
//!
//! A service may skip a record, and exit after several such failures. Its restart would repair the loss, so a service that
//! exits only under load gets another outage without load.

use std::cell::Cell;
use std::time::Duration;

use chronik_supervisor::DependencyFault;

use super::shared::messages::{for_each_dependency_and_input, missed_dependency, record_fault};
use super::shared::outage::{OutageBounds, run_dependency_outage, wait_for_reaction};
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};

/// Long enough to fill the queue of a service that does not wait for its writes.
const OUTAGE_UNDER_LOAD: Duration = Duration::from_secs(5);

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_dependency_and_input(harness, cut_off).await
}

pub(super) async fn cut_off(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    let relay = harness.relays()[dependency].clone();
    let messages = relay.message_count();
    let failures = relay.failures();
    let has_exited_under_load = Cell::new(false);
    run_dependency_outage(harness, dependency, async |harness| {
        let failures = relay.failures();
        let exits_before = harness.instances().exits;
        let backoff = cut_off_until_reaction(harness, dependency).await?;
        let exits_before_load = harness.instances().exits;
        add_load(harness).await?;
        if harness.instances().exits > exits_before {
            has_exited_under_load.set(exits_before_load == exits_before);
            // The service may have exited at the reset of its connection, and may still be starting.
            let has_connected = |_: &Harness<'_>| relay.failures() > failures;
            harness
                .wait_for("a connection to the dependency", Load::Idle, has_connected)
                .await?;
        }
        Ok(backoff)
    })
    .await?;
    if has_exited_under_load.get() {
        run_dependency_outage(harness, dependency, async |harness| {
            cut_off_until_reaction(harness, dependency).await
        })
        .await?;
    }
    if relay.message_count() == messages || relay.failures() == failures {
        return Err(missed_dependency(harness, dependency));
    }
    Ok(())
}

/// Leaves the fault in place. Returns how long the service may still sleep before its next attempt.
async fn cut_off_until_reaction(harness: &mut Harness<'_>, dependency: usize) -> Outcome<Duration> {
    let relay = harness.relays()[dependency].clone();
    let failures = relay.failures();
    record_fault(harness, dependency, DependencyFault::Down).await?;
    relay.cut_off();
    // With more inputs, the first attempts for those would look like retries.
    harness.feed(Input::Records(harness.feed_state().sample_count()))?;
    let bounds = OutageBounds::new(harness.plan().outage);
    wait_for_reaction(harness, bounds, |_| relay.failures(), failures).await
}

async fn add_load(harness: &mut Harness<'_>) -> Outcome {
    let under_load = OUTAGE_UNDER_LOAD.max(harness.profile().commit_interval);
    harness.pass_time(Load::Steady, under_load).await?;
    // A rule for an amount shows an early commit only when all inputs are committed.
    let until_commit = harness.profile().time_to_commit();
    harness.pass_time(Load::Idle, until_commit).await
}
