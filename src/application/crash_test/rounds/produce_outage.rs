//! `produce-outage`: the writes to Kafka keep failing with a retriable error until the service reacts.

use chronik_supervisor::{FaultApi, KafkaError};

use super::shared::for_each_output;
use super::shared::outage::{wait_for_reaction, wait_out_backoff};
use super::shared::requests::{feed_until_hit, missed};
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};

const STEP: FaultApi = FaultApi::Produce;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_output(harness, fail_writes).await
}

async fn fail_writes(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let error = KafkaError::all_of(STEP)
        .find(|error| !error.injected.is_executed && harness.activity().could_get(*error))
        .expect("each produce request can get NOT_LEADER_OR_FOLLOWER");
    let failures =
        |harness: &Harness<'_>| harness.activity().errors.get(&STEP).copied().unwrap_or(0);
    let before = failures(harness);
    let outage = harness.hold(error.effect(output, None)).await?;
    if harness.has_regular_step(STEP) {
        harness.feed(Input::OnePerPartition)?;
        harness.feed(Input::Records(harness.feed_state().sample_count()))?;
    } else if !feed_until_hit(harness, STEP, outage, Load::Steady).await? {
        return Err(missed(STEP));
    }
    let backoff = wait_for_reaction(harness, failures, before).await?;
    harness.heal_dependencies();
    harness.release(outage).await?;
    if failures(harness) == before {
        return Err(missed(STEP));
    }
    wait_out_backoff(harness, backoff).await
}
