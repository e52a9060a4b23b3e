//! `leader-kill`: kills the leader of a partition that the service writes to, or else of one that it reads.

use chronik_supervisor::{Fault, ProcessFault};

use super::shared::requests::used_leaders;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::KAFKA_OUTAGE;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    // librdkafka can hang after the outage of a group coordinator in any service (its issue 5511).
    let mut coordinators = Vec::new();
    for group in harness.checker.topics.committed.keys() {
        coordinators.extend(harness.environment.coordinator(group).await?);
    }
    let leader = used_leaders(harness, harness.regular_output())
        .await?
        .into_iter()
        .min_by_key(|node| coordinators.contains(node))
        .ok_or_else(|| RoundEnd::missed("no partition of the service has a leader"))?;

    harness
        .inject(Fault::Process(leader, ProcessFault::Kill))
        .await?;
    let outage = KAFKA_OUTAGE.max(harness.environment.properties().election_delay);
    harness.pass_time(Load::Steady, outage + MOMENT).await
}
