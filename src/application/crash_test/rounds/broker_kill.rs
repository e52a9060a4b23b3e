//! `leader-kill`, `coordinator-kill` and `txn-coordinator-kill`: kills a broker that the service needs. The broker stays
//! down until the service has caught up without it.

use chronik_client::admin::CoordinatorOf;
use chronik_model::NodeId;
use chronik_supervisor::{ClientEffect, ClientFault, Fault, FaultApi, HealScope, ProcessFault};
use tokio::time::Instant;

use super::shared::requests::{feed_until_hit, hold_write_to, used_leaders};
use crate::TopicUse;
use crate::crash_test::error::{Outcome, RoundEnd, end_with, status_so_far};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::KAFKA_OUTAGE;
use crate::round::RoundStatus;

/// With fewer replicas, a partition has no majority after the loss of one.
const MIN_REPLICAS: usize = 3;

/// Kills a leader that the service uses. The round never passes if outputs may depend on writes with `acks=0`, because the
/// kill may have missed those writes.
pub(super) async fn kill_leader(harness: &mut Harness<'_>) -> Outcome {
    let topics = harness.checker().topics_without_acks();
    let Some((topic, _)) = topics.first() else {
        return kill_used_leader(harness).await;
    };
    status_so_far(lose_write_without_acks(harness, topic).await)?;
    harness.environment().heal(HealScope::All).await?;
    harness.catch_up().await?;
    let status = status_so_far(kill_used_leader(harness).await)?;
    // The service may have used further topics during the round.
    let risk = risk_without_acks(&harness.checker().topics_without_acks());
    Err(RoundEnd::undecided(match status {
        RoundStatus::Passed => risk,
        other => format!("{risk}; the round was incomplete: {}", other.reason()),
    }))
}

/// Kills the leader of a partition that the service writes to, or else of one that it reads.
async fn kill_used_leader(harness: &mut Harness<'_>) -> Outcome {
    let checker = harness.checker();
    let output = harness.regular_output().or_else(|| {
        let is_regular = |topic: &str| harness.profile().is_regular_output(topic);
        checker.busiest_output(is_regular)
    });
    let leader = last_used_leader(harness, output).await?;
    if output.is_some() {
        // Otherwise only chance decides whether a write waits for the dead broker, which may also lead its input.
        hold_write_to(harness, leader).await?;
    }
    kill(harness, leader).await.map(drop)
}

/// For a `topic` that the service writes with `acks=0`, so that it cannot notice a lost write.
async fn lose_write_without_acks(harness: &mut Harness<'_>, topic: &str) -> Outcome {
    let leader = last_used_leader(harness, Some(topic)).await?;
    // A held write to another topic could wait for its ack, and so keep the service from committing.
    let hold = ClientFault {
        client: None,
        nodes: Some(vec![leader]),
        effect: ClientEffect::HoldWrites(topic.to_owned()),
    };
    let hold = harness.inject(Fault::Client(hold)).await?;
    feed_until_hit(harness, FaultApi::Produce, hold, Load::Steady).await?;
    // The held write is lost for good only once its input is committed. If the broker also coordinates the group, an
    // earlier kill would fail that commit, and the service would process the input again.
    let time_to_commit = harness.profile().time_to_commit();
    harness.pass_time(Load::Steady, time_to_commit).await?;
    kill(harness, leader).await.map(drop)
}

/// Names all `topics`, because `--allow weak-acks` applies to all of them.
fn risk_without_acks(topics: &[(String, TopicUse)]) -> String {
    let names: Vec<_> = topics.iter().map(|(topic, _)| topic.as_str()).collect();
    let risk = format!(
        "the service writes to {} with acks=0, which can lose records, although this round has lost none; set acks=all",
        names.join(" and ")
    );
    if topics
        .iter()
        .any(|(_, topic_use)| *topic_use == TopicUse::Output)
    {
        return risk;
    }
    format!(
        "{risk}, or add --allow weak-acks if no output of a rule depends on its writes to {}",
        names.join(" or ")
    )
}

async fn last_used_leader(harness: &Harness<'_>, output: Option<&str>) -> Outcome<NodeId> {
    let leaders = used_leaders(harness, output).await?;
    let leader = leaders.first().copied();
    leader.ok_or_else(|| RoundEnd::missed("no partition of the service has a leader"))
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
    let commits = kill(harness, coordinator.ok_or_else(unknown)?).await?;
    // Outputs do not show that the service has found the new coordinator of its group.
    let has_committed = |harness: &Harness<'_>| harness.activity().commits > commits;
    if key_type == CoordinatorOf::Group && !has_committed(harness) {
        harness
            .wait_for("a commit", Load::Steady, has_committed)
            .await?;
    }
    Ok(())
}

/// Returns when the service has caught up without the node. The result is the number of commits before the kill.
async fn kill(harness: &mut Harness<'_>, node: NodeId) -> Outcome<u64> {
    if harness.environment().properties().nodes < MIN_REPLICAS {
        return Err(RoundEnd::not_tested(format!(
            "a cluster cannot go on without one of its brokers unless it has {MIN_REPLICAS}; raise --nodes"
        )));
    }
    let partitions = harness.environment().leaders().await?.len();
    harness
        .inject(Fault::Process(node, ProcessFault::Kill))
        .await?;
    harness.release_all().await?;
    let commits = harness.environment().activity().await?.commits;
    let outage = KAFKA_OUTAGE.max(harness.environment().properties().election_delay);
    harness.pass_time(Load::Steady, outage + MOMENT).await?;
    wait_for_failover(harness, node, partitions).await?;
    // After a stall of the library, the restarted service must catch up while the node is still down.
    let outcome = harness.catch_up().await;
    end_with(harness.recover_from_defects(outcome).await?)?;
    Ok(commits)
}

/// Waits until the feed is written, and each of the `partitions` has a leader other than `killed`. Ends the round if that
/// does not happen in time.
async fn wait_for_failover(
    harness: &mut Harness<'_>,
    killed: NodeId,
    partitions: usize,
) -> Outcome {
    let deadline = Instant::now() + KAFKA_OUTAGE;
    loop {
        let leaders = harness.environment().leaders().await?;
        let served = leaders.values().filter(|leader| **leader != killed).count();
        if served >= partitions && !harness.environment().has_queued_records() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            if let Some(end) = explain_by_replicas(harness).await? {
                return Err(end);
            }
            return Err(if served < partitions {
                RoundEnd::missed("the other brokers did not take over from the killed one in time")
            } else {
                RoundEnd::not_tested(
                    "a topic cannot be written without the killed broker; give each topic a min.insync.replicas of at most 2",
                )
            });
        }
        harness.pass_time(Load::Idle, MOMENT).await?;
    }
}

/// `None` if each topic has enough replicas for a failover.
async fn explain_by_replicas(harness: &Harness<'_>) -> Outcome<Option<RoundEnd>> {
    let topics = harness
        .environment()
        .topics_with_fewer_replicas(MIN_REPLICAS)
        .await?;
    let options: Vec<_> = topics
        .iter()
        .map(|(topic, partitions)| format!("--topic {topic}:{partitions}"))
        .collect();
    Ok((!options.is_empty()).then(|| {
        RoundEnd::not_tested(format!(
            "a topic with fewer than {MIN_REPLICAS} replicas cannot be used without the killed broker; add {}, so that the test creates it with enough",
            options.join(" ")
        ))
    }))
}
