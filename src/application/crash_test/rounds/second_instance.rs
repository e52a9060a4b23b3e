//! `second-instance`: the service loses partitions under load, and gets them back, twice. It then loses them once more
//! while its writes are held. If the service cannot run twice, the test itself joins its group.

use chronik_supervisor::wait::{Unmet, unmet};
use chronik_supervisor::{ClientEffect, FaultApi, ServiceFault};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::shared::heartbeat_interval;
use super::shared::instances::{
    has_started_or_exited, no_partition_moved, scale_in, scale_out_and_in, spawn_second,
    wait_for_second,
};
use super::shared::messages::hold_all_messages;
use crate::crash_test::environment::ExtraMember;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::instances::Age;
use crate::crash_test::wait_limits::MOMENT;

/// Whether the writes of the service are held while it learns of a rebalance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    Flowing,
    Held,
}

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    if !harness.has_step(FaultApi::JoinGroup) {
        return super::without_group::run(harness).await;
    }
    let has_moved = scale_out_and_in(harness).await?;
    if let Some(obstacle) = harness.profile().second_instance.obstacle() {
        return rebalance_without_second(harness, &obstacle).await;
    }
    if !has_moved {
        return Err(no_partition_moved(harness));
    }
    harness.catch_up().await?;
    // A service that collects records has none in hand just after a flush, and the test cannot see that. So it gets
    // a second pair of rebalances.
    if harness.instances().count() == 1 {
        scale_out_and_in(harness).await?;
        harness.catch_up().await?;
    }
    if harness.instances().count() == 1 {
        replace_instance(harness).await?;
    }
    Ok(())
}

/// A rolling deployment: the new instance gets some partitions, and then the rest.
///
/// Only this join has a hold, which fills the queue of a worker but lets a batching service empty its buffer.
async fn replace_instance(harness: &mut Harness<'_>) -> Outcome {
    harness.assign_new_members().await?;
    spawn_second(harness).await?;
    let has_connected = |harness: &Harness<'_>| {
        harness.activity().connections > harness.before_start().connections
            || harness.instances().has_newest_exited
    };
    harness
        .wait_for("the second instance", Load::Steady, has_connected)
        .await?;
    hold_writes_until(harness, has_started_or_exited).await?;
    if !wait_for_second(harness).await? {
        return Err(no_partition_moved(harness));
    }
    harness.catch_up().await?;

    harness.pass_time(Load::Steady, MOMENT).await?;
    scale_in(harness, Age::Older).await?;
    if harness.plan().feed.command.is_some() {
        // The command may need the port of the first instance.
        harness.redeploy().await?;
    }
    Ok(())
}

/// Holds the first instance's acks, the offsets of its transaction or its messages to dependencies, until it has learned
/// of the rebalance. A service that keeps up with the feed would otherwise have no unfinished work then.
async fn hold_writes_until(
    harness: &mut Harness<'_>,
    has_rebalanced: impl Fn(&Harness<'_>) -> bool,
) -> Outcome {
    if harness.has_regular_step(FaultApi::TxnOffsetCommit) {
        harness
            .hold(ClientEffect::HoldRequests(FaultApi::TxnOffsetCommit))
            .await?;
    } else if harness.regular_output().is_some() {
        harness
            .hold(ClientEffect::HoldResponses(FaultApi::Produce))
            .await?;
    } else {
        hold_all_messages(harness).await?;
    }
    harness.feed(Input::Burst)?;
    let within = heartbeat_interval(harness) + MOMENT;
    harness.wait(Load::Steady, within, has_rebalanced).await?;
    harness.release_all().await
}

async fn rebalance_without_second(harness: &mut Harness<'_>, obstacle: &str) -> Outcome {
    for writes in [Writes::Flowing, Writes::Held] {
        harness.catch_up().await?;
        if let Err(why) = join_and_leave(harness, writes).await? {
            return Err(RoundEnd::missed(format!(
                "the test could not join the group ({why}), and {obstacle}"
            )));
        }
    }
    Ok(())
}

/// The inner error says why no partition has moved.
async fn join_and_leave(harness: &mut Harness<'_>, writes: Writes) -> Outcome<Result<(), Unmet>> {
    let Some(member) = extra_member(harness).await? else {
        return Ok(Err(unmet!("no member has an input")));
    };
    let group = member.group.clone();
    let state = member.state.subscribe();
    let has_revoked = |_: &Harness<'_>| state.borrow().has_revoked;
    harness.pass_time(Load::Steady, MOMENT).await?;

    harness.record(ServiceFault::ExtraMember).await?;
    let mut membership = JoinSet::new();
    membership.spawn(harness.environment().join_group(member).await?);
    if writes == Writes::Held {
        hold_writes_until(harness, has_revoked).await?;
    }
    harness
        .wait_for("a rebalance", Load::Steady, has_revoked)
        .await?;
    harness.pass_time(Load::Steady, 2 * MOMENT).await?;

    let refusal = membership.try_join_next().and_then(Result::ok);
    membership.shutdown().await;
    let id = state.borrow().id.clone();
    harness.environment().remove_member(&group, &id).await?;
    harness
        .pass_time(Load::Steady, heartbeat_interval(harness))
        .await?;
    if !has_revoked(harness) {
        return Ok(Err(refusal.unwrap_or_else(|| unmet!("no partition moved"))));
    }
    Ok(Ok(()))
}

/// A member for the first group that has an input assigned.
async fn extra_member(harness: &Harness<'_>) -> Outcome<Option<ExtraMember>> {
    let inputs = harness.plan().input_topics();
    for group in harness.checker().recording.traffic.groups() {
        let input = harness
            .environment()
            .members(group)
            .await?
            .into_values()
            .flatten()
            .find(|topic| inputs.is_empty() || inputs.contains(&topic.as_str()));
        if let Some(topic) = input {
            return Ok(Some(ExtraMember {
                group: group.to_owned(),
                topic,
                timeout: harness.wait_limits().for_step(),
                state: watch::Sender::default(),
            }));
        }
    }
    Ok(None)
}
