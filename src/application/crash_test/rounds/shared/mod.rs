//! The parts that several rounds have in common.

pub(super) mod inputs;
pub(super) mod instances;
pub(super) mod message_sweep;
pub(super) mod messages;
pub(super) mod outage;
pub(super) mod requests;
pub(super) mod triggers;

use std::time::Duration;

use chronik_supervisor::FaultApi;

use crate::crash_test::error::{Outcome, RoundEnd, end_with, status_so_far};
use crate::crash_test::harness::Harness;
use crate::crash_test::profile::{OutputTopic, Trigger};
use crate::round::RoundStatus;

/// No relay can see the buffers of a service, which may just have been flushed. Faults that need them are repeated.
pub(super) const ATTEMPTS: usize = 3;
/// The default of `heartbeat.interval.ms`.
const HEARTBEAT: Duration = Duration::from_secs(3);

/// The service catches up between two attempts, or the second would only meet the retries of the first.
pub(super) async fn repeat(
    harness: &mut Harness<'_>,
    times: usize,
    attempt: impl AsyncFn(&mut Harness<'_>) -> Outcome,
) -> Outcome {
    for _ in 1..times {
        attempt(harness).await?;
        harness.release_all().await?;
        harness.catch_up().await?;
    }
    attempt(harness).await
}

/// Like [`for_each_output`], for a fault that hits a response. Leaves out the topics that get only writes with `acks=0`.
pub(super) async fn for_each_acked_output(
    harness: &mut Harness<'_>,
    test: impl AsyncFn(&mut Harness<'_>, Option<&str>) -> Outcome,
) -> Outcome {
    for_each_output(harness, async |harness, topic| match topic {
        Some(topic) if harness.checker().acks_of(topic) == [0].into() => Err(RoundEnd::Status(
            RoundStatus::NotApplicable(format!("the service writes to {topic} with acks=0")),
        )),
        _ => test(harness, topic).await,
    })
    .await
}

/// Aims a fault at each output topic in turn, because a service may handle errors differently for each. The topic is
/// `None` if the service has written to no output topic of a rule. The result is "not applicable" only if it is so for
/// all topics.
pub(super) async fn for_each_output(
    harness: &mut Harness<'_>,
    test: impl AsyncFn(&mut Harness<'_>, Option<&str>) -> Outcome,
) -> Outcome {
    let topics = harness.profile().output_topics.clone();
    match &topics[..] {
        [] => {
            let topic = harness.checker().main_output().map(str::to_owned);
            return test(harness, topic.as_deref()).await;
        }
        [only] => return test_topic(harness, only, &test).await,
        _ => {}
    }
    let mut statuses = Vec::new();
    for topic in &topics {
        let is_main =
            harness.regular_output().or(harness.checker().main_output()) == Some(&topic.name);
        let outcome = test_topic(harness, topic, &test).await;
        statuses.push(match status_so_far(outcome)? {
            RoundStatus::Missed(why) if !is_main => leave_out(harness, &topic.name, &why),
            status => status,
        });
        harness.release_all().await?;
        harness.catch_up().await?;
    }
    let applies = |status: &RoundStatus| !matches!(status, RoundStatus::NotApplicable(_));
    if statuses.iter().any(applies) {
        statuses.retain(applies);
    }
    end_with(
        statuses
            .into_iter()
            .fold(RoundStatus::Passed, RoundStatus::or_worse),
    )
}

/// Runs `test`. For a dead-letter topic, it sets the trigger of Produce meanwhile, so that [`requests::wait_for_step`]
/// causes a dead letter.
async fn test_topic(
    harness: &mut Harness<'_>,
    topic: &OutputTopic,
    test: &impl AsyncFn(&mut Harness<'_>, Option<&str>) -> Outcome,
) -> Outcome {
    let usual_triggers = harness.profile().triggers.clone();
    let is_needed = |trigger: &Trigger| usual_triggers.get(&FaultApi::Produce) != Some(trigger);
    let Some(trigger) = topic.trigger.filter(is_needed) else {
        return test(harness, Some(&topic.name)).await;
    };
    harness
        .profile_mut()
        .triggers
        .insert(FaultApi::Produce, trigger);
    let outcome = test(harness, Some(&topic.name)).await;
    let has_missed = matches!(outcome, Err(RoundEnd::Status(RoundStatus::Missed(_))));
    if has_missed || !harness.has_rare_producer() {
        // The topic may be an ordinary one, which happened to get its first record during a fault.
        harness.profile_mut().forget_trigger_of(&topic.name);
    }
    harness.profile_mut().triggers = usual_triggers;
    if !has_missed {
        return outcome;
    }
    harness.release_all().await?;
    harness.catch_up().await?;
    test(harness, Some(&topic.name)).await
}

/// Gives up on a topic that a fault has missed. A correct service may write to it only rarely, or only after its start.
fn leave_out(harness: &mut Harness<'_>, topic: &str, why: &str) -> RoundStatus {
    let topics = &mut harness.profile_mut().output_topics;
    topics.retain(|other| other.name != topic);
    RoundStatus::NotTested(format!(
        "this round and the later ones leave out the topic {topic}, because {why}"
    ))
}

/// An instance learns within this time that it has lost its partitions.
pub(super) fn heartbeat_interval(harness: &Harness<'_>) -> Duration {
    harness.activity().heartbeat_interval.unwrap_or(HEARTBEAT)
}
