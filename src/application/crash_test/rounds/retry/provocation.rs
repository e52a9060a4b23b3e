//! Makes the service send the request that an error is meant for.

use std::time::Duration;

use chronik_supervisor::{ClientEffect, Fault, FaultApi, FaultId, HealScope, ProcessFault};

use super::has_been_used;
use crate::crash_test::dependency::DependencyRelay;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::rounds::no_offsets::expire_inputs;
use crate::crash_test::rounds::shared::requests::{hit_request, used_leaders, wait_for_step};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::ErrorSequence;

/// Clients look for a broker or a leader that they have lost within this time.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Provocation {
    Load,
    /// A start, with inputs waiting.
    Start,
    StartWithoutOffsets,
    Sigterm,
    /// The connections of the idle service are reset, as by the restart of a broker.
    Reconnect,
    /// The leader of an input stops gracefully.
    LeaderChange,
}

impl Provocation {
    /// The ways to cause a request of `step`, in the order in which they are tried. A repeated entry is a second attempt.
    pub(super) fn all_for(step: FaultApi, harness: &Harness<'_>) -> Vec<Self> {
        match step {
            FaultApi::ListOffsets if harness.has_committed() => {
                vec![Self::StartWithoutOffsets, Self::Start]
            }
            FaultApi::OffsetForLeaderEpoch => vec![Self::Start, Self::LeaderChange],
            FaultApi::Metadata => vec![Self::Start, Self::Reconnect],
            FaultApi::LeaveGroup => vec![Self::Sigterm],
            FaultApi::ListOffsets
            | FaultApi::FindCoordinator
            | FaultApi::JoinGroup
            | FaultApi::SyncGroup
            | FaultApi::OffsetFetch
            | FaultApi::InitProducerId => vec![Self::Start, Self::Start],
            _ => vec![Self::Load],
        }
    }

    /// Whether a provocation always causes this request, in a service that has sent it before. The other requests may come
    /// from a timer, or from a state that the test cannot bring about.
    pub(super) fn is_certain_for(step: FaultApi) -> bool {
        ![
            FaultApi::ListOffsets,
            FaultApi::OffsetForLeaderEpoch,
            FaultApi::LeaveGroup,
        ]
        .contains(&step)
    }

    /// Whether this provocation runs even after an earlier one has hit, because clients handle the error differently here.
    pub(super) fn is_another_situation(self) -> bool {
        self == Self::Reconnect
    }

    /// Injects the errors, provokes their request, and lets the service catch up. Sets `fault` to the id of the first error.
    pub(super) async fn inject_and_check(
        self,
        harness: &mut Harness<'_>,
        errors: &ErrorSequence,
        fault: &mut Option<FaultId>,
    ) -> Outcome {
        match self {
            Self::Load => under_load(harness, errors, fault).await?,
            Self::Start | Self::StartWithoutOffsets => {
                return self.at_start(harness, errors, fault).await;
            }
            Self::Sigterm => {
                *fault = Some(inject(harness, errors, None).await?);
                harness.stop().await?;
                harness.release_all().await?;
                harness.spawn().await?;
            }
            Self::Reconnect => at_reconnect(harness, errors, fault).await?,
            Self::LeaderChange => {
                *fault = Some(inject(harness, errors, None).await?);
                change_leader(harness, |harness| has_been_used(harness, *fault)).await?;
            }
        }
        harness.catch_up().await
    }

    /// Inputs wait at the start, so a consumer that begins at the wrong offset loses them.
    async fn at_start(
        self,
        harness: &mut Harness<'_>,
        errors: &ErrorSequence,
        fault: &mut Option<FaultId>,
    ) -> Outcome {
        harness.kill().await?;
        if self == Self::StartWithoutOffsets {
            expire_inputs(harness).await?;
        }
        if harness.plan().feed.command.is_none() {
            harness.feed_and_wait(Input::Burst).await?;
        }
        let output = harness
            .regular_output()
            .filter(|_| errors.first().is_only_for_producers());
        *fault = Some(inject(harness, errors, output).await?);
        harness.spawn().await?;
        if harness.plan().feed.command.is_some() {
            harness.wait_until_started().await?;
        }
        harness.catch_up().await?;
        if !has_been_used(harness, *fault) && harness.has_rare_producer() {
            // The producer may start only for the first dead letter.
            wait_for_step(harness, FaultApi::Produce, Load::Steady, |harness| {
                has_been_used(harness, *fault)
            })
            .await?;
            harness.relays().iter().for_each(DependencyRelay::heal);
            harness.catch_up().await?;
        }
        Ok(())
    }
}

/// Returns the id of the first error. Each error hits one request, for `topic` if the request has topics.
async fn inject(
    harness: &Harness<'_>,
    errors: &ErrorSequence,
    topic: Option<&str>,
) -> Outcome<FaultId> {
    let first = harness.hold(errors.first().effect(topic, Some(1))).await?;
    for next in errors.sequel() {
        harness.hold(next.effect(topic, Some(1))).await?;
    }
    Ok(first)
}

async fn under_load(
    harness: &mut Harness<'_>,
    errors: &ErrorSequence,
    fault: &mut Option<FaultId>,
) -> Outcome {
    let step = errors.first().api;
    if step == FaultApi::Produce {
        let output = harness.checker().main_output().map(str::to_owned);
        fail_first_of_queue(harness, errors, output.as_deref(), fault).await?;
    } else {
        let inputs = harness.plan().input_topics();
        let input = inputs.first().copied().filter(|_| step == FaultApi::Fetch);
        *fault = Some(inject(harness, errors, input).await?);
        harness.feed(Input::Burst)?;
        wait_for_step(harness, step, Load::Steady, |harness| {
            has_been_used(harness, *fault)
        })
        .await?;
    }
    if [FaultApi::Heartbeat, FaultApi::ConsumerGroupHeartbeat].contains(&step) {
        // The service may have records in hand, and react only at its next poll.
        harness.pass_time(Load::Steady, MOMENT).await?;
    }
    harness.relays().iter().for_each(DependencyRelay::heal);
    Ok(())
}

/// Holds produce requests until several are queued, and then fails the first one for `topic`. The later requests can
/// overtake its retry.
pub(super) async fn fail_first_of_queue(
    harness: &mut Harness<'_>,
    errors: &ErrorSequence,
    topic: Option<&str>,
    fault: &mut Option<FaultId>,
) -> Outcome {
    let step = FaultApi::Produce;
    let hold = hit_request(harness, step, ClientEffect::HoldRequests(step)).await?;
    harness.pass_time(Load::Steady, MOMENT).await?;
    *fault = Some(inject(harness, errors, topic).await?);
    harness.release(hold).await?;
    let is_used = |harness: &Harness<'_>| has_been_used(harness, *fault);
    if !harness.wait(Load::Steady, MOMENT, is_used).await? {
        // The error may need a batch of several records.
        harness.feed(Input::Burst)?;
        wait_for_step(harness, step, Load::Steady, is_used).await?;
    }
    Ok(())
}

/// The service gets no input until its client has good metadata again, because a send would fail in the meantime.
async fn at_reconnect(
    harness: &mut Harness<'_>,
    errors: &ErrorSequence,
    fault: &mut Option<FaultId>,
) -> Outcome {
    let output = harness.regular_output().map(str::to_owned);
    let reset = harness.hold(ClientEffect::Reset).await?;
    harness
        .wait(Load::Idle, MOMENT, |harness| {
            harness.activity().last_hit == Some(reset)
        })
        .await?;
    *fault = Some(inject(harness, errors, output.as_deref()).await?);
    harness.release(reset).await?;
    if harness
        .wait(Load::Idle, LOOKUP_TIMEOUT, |harness| {
            has_been_used(harness, *fault)
        })
        .await?
    {
        harness.pass_time(Load::Idle, LOOKUP_TIMEOUT / 2).await?;
    }
    Ok(())
}

/// Stops the leader of an input gracefully, and starts it again when `has_reacted` is true, or after [`LOOKUP_TIMEOUT`].
pub(super) async fn change_leader(
    harness: &mut Harness<'_>,
    has_reacted: impl Fn(&Harness<'_>) -> bool,
) -> Outcome {
    let Some(leader) = used_leaders(harness, None).await?.pop() else {
        return Ok(());
    };
    let stop = harness
        .inject(Fault::Process(leader, ProcessFault::Stop))
        .await?;
    harness
        .wait(Load::Steady, LOOKUP_TIMEOUT, has_reacted)
        .await?;
    Ok(harness.environment().heal(HealScope::One(stop)).await?)
}
