//! `leader-kill`, `coordinator-kill` and `txn-coordinator-kill`: kills a broker that the service needs. The broker stays
//! down until the service has caught up without it.

use chronik_client::admin::CoordinatorOf;
use chronik_model::NodeId;
use chronik_supervisor::{Fault, ProcessFault};

use super::shared::requests::used_leaders;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::KAFKA_OUTAGE;

/// Kills the leader of a partition that the service writes to, or else of one that it reads.
pub(super) async fn kill_leader(harness: &mut Harness<'_>) -> Outcome {
    let leaders = used_leaders(harness, harness.regular_output()).await?;
    let leader = leaders
        .first()
        .ok_or_else(|| RoundEnd::missed("no partition of the service has a leader"))?;
    kill(harness, *leader).await
}

/// Kills the coordinator of the group that has committed last.
pub(super) async fn kill_group_coordinator(harness: &mut Harness<'_>) -> Outcome {
    let traffic = &harness.checker().recording.traffic;
    let committing = traffic.commits.last().map(|commit| &*commit.group);
    let group = committing
        .or_else(|| traffic.groups().pop_first())
        .map(str::to_owned);
    kill_coordinator(harness, CoordinatorOf::Group, group).await
}

pub(super) async fn kill_transaction_coordinator(harness: &mut Harness<'_>) -> Outcome {
    let id = harness.activity().transactional_id.clone();
    kill_coordinator(harness, CoordinatorOf::TransactionalId, id).await
}

async fn kill_coordinator(
    harness: &mut Harness<'_>,
    key_type: CoordinatorOf,
    key: Option<String>,
) -> Outcome {
    let unknown = || RoundEnd::missed("the test cannot tell which broker is the coordinator");
    let key = key.ok_or_else(unknown)?;
    let coordinator = harness.environment().coordinator(key_type, &key).await?;
    kill(harness, coordinator.ok_or_else(unknown)?).await
}

async fn kill(harness: &mut Harness<'_>, node: NodeId) -> Outcome {
    let partitions = harness.environment().leaders().await?.len();
    harness
        .inject(Fault::Process(node, ProcessFault::Kill))
        .await?;
    let outage = KAFKA_OUTAGE.max(harness.environment().properties().election_delay);
    harness.pass_time(Load::Steady, outage + MOMENT).await?;
    if !has_failed_over(harness, node, partitions).await? {
        return Err(RoundEnd::not_tested(
            "the other brokers did not take over from the killed one in time; give each topic three replicas, and a min.insync.replicas of at most 2",
        ));
    }
    harness.catch_up().await
}

/// Waits until the feed is written, and the other nodes lead this many partitions. Returns whether that happened in time.
async fn has_failed_over(
    harness: &mut Harness<'_>,
    killed: NodeId,
    partitions: usize,
) -> Outcome<bool> {
    for _ in 0..KAFKA_OUTAGE.div_duration_f32(MOMENT) as u32 {
        let leaders = harness.environment().leaders().await?;
        let served = leaders.values().filter(|leader| **leader != killed).count();
        if served >= partitions && !harness.environment().has_queued_records() {
            return Ok(true);
        }
        harness.pass_time(Load::Idle, MOMENT).await?;
    }
    Ok(false)
}
