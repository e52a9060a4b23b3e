//! Aims faults at the Kafka requests of the service. A relay holds the request or its response, so no round has to race
//! for the gap between two steps.

use chronik_model::NodeId;
use chronik_supervisor::{ClientEffect, ClientFault, Fault, FaultApi, FaultId};

use super::triggers::provoke;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MOMENT};

/// No relay can hold the writes of a service without an output topic. These records keep a fast one busy until a signal
/// arrives.
const SINK_BACKLOG: u64 = 72;
/// A step that was first seen under a fault comes again within this many times `--outage`.
const OUTAGES_PER_TRIGGER: u32 = MAX_OUTAGE_FACTOR + 1;

pub(crate) fn missed(step: FaultApi) -> RoundEnd {
    RoundEnd::missed(format!(
        "the service sent no {step} request in time; if it does so rarely, raise --timeout"
    ))
}

/// Injects a fault, and returns when it has hit a request of `step`. Ends the round if no such request comes.
pub(crate) async fn hit_request(
    harness: &mut Harness<'_>,
    step: FaultApi,
    effect: ClientEffect,
) -> Outcome<FaultId> {
    // A service joins its group when it starts.
    let needs_start = step == FaultApi::JoinGroup;
    if needs_start {
        harness.kill().await?;
    }
    let load = if effect == ClientEffect::HoldResponses(FaultApi::OffsetCommit) {
        Load::Watched
    } else {
        Load::Steady
    };
    let fault = harness.hold(effect).await?;
    if needs_start {
        harness.spawn().await?;
    }
    if !feed_until_hit(harness, step, fault, load).await? {
        return Err(missed(step));
    }
    Ok(fault)
}

/// Returns whether the fault has hit a request of `step` in time.
pub(crate) async fn feed_until_hit(
    harness: &mut Harness<'_>,
    step: FaultApi,
    fault: FaultId,
    load: Load,
) -> Outcome<bool> {
    harness.feed(Input::Burst)?;
    wait_for_step(harness, step, load, |harness| {
        harness.activity().last_hit == Some(fault)
    })
    .await
}

/// Holds the produce requests to one node, and feeds the service until it has sent one, or for the time of a step.
pub(crate) async fn hold_write_to(harness: &mut Harness<'_>, node: NodeId) -> Outcome {
    let hold = ClientFault {
        client: None,
        nodes: Some(vec![node]),
        effect: ClientEffect::HoldRequests(FaultApi::Produce),
    };
    let hold = harness.inject(Fault::Client(hold)).await?;
    feed_until_hit(harness, FaultApi::Produce, hold, Load::Steady)
        .await
        .map(drop)
}

/// Waits until a fault for a single produce request has hit it.
pub(crate) async fn wait_until_used(harness: &mut Harness<'_>, fault: FaultId) -> Outcome {
    let is_used = |harness: &Harness<'_>| harness.activity().used_faults.contains(&fault);
    if !wait_for_step(harness, FaultApi::Produce, Load::Steady, is_used).await? {
        return Err(missed(FaultApi::Produce));
    }
    Ok(())
}

/// If the service takes the step only under a fault, that fault is injected too. It lasts until all holds are released.
pub(crate) async fn wait_for_step(
    harness: &mut Harness<'_>,
    step: FaultApi,
    load: Load,
    is_hit: impl Fn(&Harness<'_>) -> bool,
) -> Outcome<bool> {
    if let Some(trigger) = harness.profile().triggers.get(&step).copied() {
        let produced = harness.activity().produced_records();
        provoke(harness, trigger).await?;
        let within =
            OUTAGES_PER_TRIGGER * harness.plan().outage + 2 * harness.profile().commit_interval;
        if harness.wait(load, within, &is_hit).await? {
            return Ok(true);
        }
        if harness.activity().produced_records() > produced {
            // The trigger works, but the requests were not those that the caller waits for.
            return Ok(false);
        }
        // The step is only rare, and happened to come first during a fault.
        harness.profile_mut().triggers.remove(&step);
        harness.heal_dependencies();
    }
    harness
        .wait_for(&format!("a {step} request"), load, is_hit)
        .await
}

/// Returns when the service has just fetched new records.
pub(crate) async fn feed_until_fetched(harness: &mut Harness<'_>) -> Outcome {
    harness.pass_time(Load::Steady, MOMENT).await?;
    let before = harness.activity().fetched;
    harness.feed(Input::Burst)?;
    if harness.regular_output().is_none() && harness.profile().time_per_record.is_zero() {
        harness.feed(Input::Records(SINK_BACKLOG))?;
    }
    // The first record may be the last one of the steady feed.
    let has_fetched = |harness: &Harness<'_>| harness.activity().fetched > before + 1;
    if !harness
        .wait_for("a fetch", Load::Watched, has_fetched)
        .await?
    {
        return Err(missed(FaultApi::Fetch));
    }
    Ok(())
}

/// Holds the fetches, and feeds each partition. The service gets the records at once when the hold is released.
pub(crate) async fn build_backlog(harness: &mut Harness<'_>) -> Outcome<FaultId> {
    let hold = harness
        .hold(ClientEffect::HoldRequests(FaultApi::Fetch))
        .await?;
    // The first records end the fetches that are under way.
    harness.feed_and_wait(Input::Burst).await?;
    harness.feed_and_wait(Input::Burst).await?;
    Ok(hold)
}

/// The leaders of the partitions of `output`, the last written first. Without an output, those of the inputs. If no rule
/// names a topic, those of the partitions that the service has fetched, or else written.
pub(crate) async fn used_leaders(
    harness: &Harness<'_>,
    output: Option<&str>,
) -> Outcome<Vec<NodeId>> {
    let checker = harness.checker();
    let traffic = &checker.recording.traffic;
    let written = traffic.batches.iter().rev().map(|batch| &batch.partition);
    let fetched = traffic.fetches.iter().map(|fetch| &fetch.partition);
    let inputs = checker.input_ends();
    let used: Vec<_> = match output {
        Some(output) => written
            .filter(|partition| *partition.topic == *output)
            .collect(),
        None if !inputs.is_empty() => inputs.keys().collect(),
        None if !traffic.fetches.is_empty() => fetched.collect(),
        None => written.collect(),
    };
    let leaders = harness.environment().leaders().await?;
    Ok(used
        .into_iter()
        .filter_map(|partition| leaders.get(partition).copied())
        .collect())
}
