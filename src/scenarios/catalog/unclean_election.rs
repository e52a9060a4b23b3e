//! `unclean-election`: shrinks the ISR to the leader, kills the leader, and starts the replica that is behind.
//!
//! A safe cluster rejects the writes in between, or waits for the old leader. With `min.insync.replicas=1` and
//! `unclean.leader.election.enable=true`, Apache Kafka does neither, and loses acked records. The partition has two
//! replicas, so that the controllers keep their majority while the ISR shrinks.

use std::time::Duration;

use chronik_model::NodeId;
use chronik_supervisor::wait::{poll_until_sync, unmet};

use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, PartitionSeen, TopicPartition};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    shrinks_isr: true,
    faults: &[FaultKind::Stop, FaultKind::Kill],
    needs: &[Need::NewCluster],
    evidence: |_, _| MinimumEvidence::with_faults(2),
    ..Scenario::new(
        "unclean-election",
        "kills the last in-sync replica, and starts one that is behind",
        "No acked record is lost.",
        |run| Box::pin(execute(run)),
    )
};

const UNAVAILABLE: &str =
    "a partition with one of two replicas may reject writes, or have no leader";
/// The leader must answer this many writes while it is alone in the ISR.
const ANSWERS: usize = 50;
/// The old leader stays down for this long after it has lost the partition, so that the other replica can be elected.
const WITHOUT_LEADER: Duration = Duration::from_secs(2);

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.create_topic_with_replicas("orders", 2).await?;
    run.start_load(&orders, LoadProfile::FullLoad).await?;
    run.begin_initial_phase().await?;
    let partition = TopicPartition(orders.number, 0);
    let leader = run.wait_for_leader(partition).await?;
    let follower = run.pick_follower(partition, &[leader])?;

    run.step("shrinking the ISR to the leader");
    run.enter_fault_phase(Majority::Lost);
    let unavailable = run.allow_stalls(UNAVAILABLE);
    let stop = run.nemesis()?.stop(&[follower]).await?;
    wait_for_metadata(run, "the ISR shrinks to the leader", leader, |seen| {
        seen.isr == [leader]
    })
    .await?;
    wait_for_answers(run, leader).await?;

    run.step("killing the leader");
    let kill = run.nemesis()?.kill(&[leader]).await?;
    run.end_fault(stop).await?;
    wait_for_metadata(
        run,
        "the killed node loses its partition",
        follower,
        |seen| seen.leader != Some(leader),
    )
    .await?;
    run.wait_until_elapsed(run.now(), WITHOUT_LEADER).await?;
    check_setting_had_effect(run, partition, follower);

    run.end_fault(kill).await?;
    run.wait_poll_until_synced(&orders.name, 1).await?;
    drop(unavailable);
    run.finish().await
}

/// A broker that accepts the setting but elects no replica has not shown that the setting is safe. The built-in broker
/// says at its start that it ignores the setting.
fn check_setting_had_effect(run: &ScenarioRun, partition: TopicPartition, follower: NodeId) {
    let is_enabled = run
        .plan
        .settings
        .get("unclean.leader.election.enable")
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let was_elected = run.context.recorder.with_history(|history| {
        history
            .metadata_of(partition)
            .filter(|(response, _)| response.node == follower)
            .last()
            .is_some_and(|(_, seen)| seen.leader == Some(follower))
    });
    if is_enabled && !was_elected && !run.plan.engine.is_built_in() {
        run.record_unchecked(
            "unclean.leader.election.enable=true takes effect",
            format!(
                "{follower} was not elected; with KRaft, Apache Kafka needs 3.9 or later for that"
            ),
        );
    }
}

/// Waits until the newest Metadata of `node` describes the scenario's only partition as expected.
async fn wait_for_metadata(
    run: &ScenarioRun,
    what: &str,
    node: NodeId,
    is_expected: impl Fn(&PartitionSeen) -> bool,
) -> Result<(), ScenarioError> {
    poll_until_sync(what, run.progress_timeout(), || {
        let newest = run.context.recorder.with_history(|history| {
            history
                .metadata_of(TopicPartition(0, 0))
                .filter(|(response, _)| response.node == node)
                .last()
                .map(|(_, seen)| seen.clone())
        });
        let seen = newest.ok_or("it is not listed")?;
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        is_expected(&seen).then_some(()).ok_or_else(|| {
            unmet!(
                "{node} reports leader {:?}, ISR {:?}",
                ids(seen.leader.as_slice()),
                ids(&seen.isr)
            )
        })
    })
    .await
    .map_err(ScenarioError::from)
}

async fn wait_for_answers(run: &ScenarioRun, leader: NodeId) -> Result<(), ScenarioError> {
    let since = run.now();
    poll_until_sync(
        "the leader acks or rejects writes",
        run.progress_timeout(),
        || {
            let answered = run.context.recorder.with_history(|history| {
                history
                    .attempts
                    .iter()
                    .filter(|attempt| attempt.sent >= since && attempt.broker == leader)
                    .filter(|attempt| attempt.is_acked() || attempt.code().is_some())
                    .count()
            });
            (answered >= ANSWERS)
                .then_some(())
                .ok_or_else(|| unmet!("it has answered {answered} of {ANSWERS}"))
        },
    )
    .await
    .map_err(ScenarioError::from)
}
