//! `burst` and `batch-too-large`: the inputs arrive at once, so that the producer fills its batches.

use std::time::Duration;

use chronik_supervisor::{ClientEffect, FaultApi, FaultId, KafkaError, RequestFeature, Situation};
use tokio::time::Instant;

use super::shared::for_each_acked_output;
use super::shared::outage::wait_for_exit_or_outage;
use super::shared::requests::build_backlog;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{AUTO_COMMIT, MOMENT};
use crate::fault::lost_response;
use crate::round::RoundStatus;

const STEP: FaultApi = FaultApi::Produce;
/// Several times the default `batch.size` of the Java client, for each of three partitions.
const BURST: Burst = Burst {
    records: 2000,
    max_time: Duration::from_secs(20),
};
/// `records` is the default `batch.num.messages` of librdkafka. The acks are held during this burst, so `max_time` is far
/// below the request timeout of a client.
const FILLING_BURST: Burst = Burst {
    records: 10_000,
    max_time: Duration::from_secs(5),
};

struct Burst {
    records: u32,
    /// A slow service gets only as many records as it can work off in this time.
    max_time: Duration,
}

impl Burst {
    fn records_at(&self, time_per_record: Duration) -> u32 {
        (self.max_time.div_duration_f64(time_per_record) as u32).clamp(1, self.records)
    }
}

pub(super) async fn retry_burst(harness: &mut Harness<'_>) -> Outcome {
    require_batches(harness).await?;
    for_each_acked_output(harness, retry_burst_to_topic).await
}

pub(super) async fn refuse_as_too_large(harness: &mut Harness<'_>) -> Outcome {
    require_batches(harness).await?;
    for_each_acked_output(harness, refuse_batches_to_topic).await
}

/// Loses the ack of the first batch while the service still sends the others. Then lets the producer fill its batches, and
/// refuses those with a retriable error, so that the client must build them again and again. Some defects show at only one
/// of many retries. Larger batches make them more likely (librdkafka 4750).
async fn retry_burst_to_topic(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let pace = lose_ack_in_burst(harness, output).await?;

    let records = FILLING_BURST.records_at(pace);
    let backlog = feed_backlog(harness, records).await?;
    let held_acks = harness.hold(ClientEffect::HoldResponses(STEP)).await?;
    harness.release(backlog).await?;
    // No relay can see the service work off what it has fetched, because its producer waits for the acks.
    harness.pass_time(Load::Idle, pace * records).await?;

    // A producer without a limit on its requests in flight has sent everything, so it needs more inputs.
    let backlog = feed_backlog(harness, BURST.records_at(pace)).await?;
    let error = KafkaError {
        only: Some(RequestFeature::SeveralRecords),
        ..KafkaError::first_in(STEP, Situation::LeaderChange)
    };
    let exits = harness.instances().exits;
    let refusals = harness.hold(error.effect(output, None)).await?;
    harness.release(held_acks).await?;
    harness.release(backlog).await?;
    wait_until_hit(harness, &[refusals]).await?;
    wait_for_exit_or_outage(harness, exits).await
}

/// Returns the time that the service has needed for each record. The few records of `no-fault` show that only roughly.
async fn lose_ack_in_burst(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome<Duration> {
    let records = BURST.records_at(harness.profile().time_per_record);
    let backlog = feed_backlog(harness, records).await?;
    let lost = harness.hold(lost_response(STEP, output)).await?;
    harness.release(backlog).await?;
    let released = Instant::now();
    wait_until_hit(harness, &[lost]).await?;
    harness.wait_for_outputs().await?;
    let pace = released.elapsed() / records;
    harness.catch_up().await?;
    Ok(pace)
}

/// Feeds records while the fetches are held. The service gets them at once when the returned hold is released.
async fn feed_backlog(harness: &mut Harness<'_>, records: u32) -> Outcome<FaultId> {
    let backlog = build_backlog(harness).await?;
    harness
        .feed_and_wait(Input::Records(records.into()))
        .await?;
    // The service may have fetched the first records before the hold, and no fault should hit their small batches.
    wait_until_quiet(harness).await?;
    Ok(backlog)
}

/// Refuses each batch of several records as too large. Two reactions get a further fault: if the service writes the
/// records to another topic, that topic refuses its batches too. If the service commits before it has sent the records one
/// by one, those requests fail until the kill.
async fn refuse_batches_to_topic(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let too_large = KafkaError::first_in(STEP, Situation::BatchTooLarge);
    let began = harness.environment().traffic().await?.now;
    refuse_and_kill(harness, &[too_large.effect(output, None)]).await?;
    harness.catch_up().await?;
    if has_used_alternative(harness, output, began) {
        refuse_and_kill(harness, &[too_large.effect(None, None)]).await?;
        harness.catch_up().await?;
    }
    if harness.checker().has_seen_early_commit {
        let retriable = KafkaError::first_in(STEP, Situation::LeaderChange);
        let effects = [too_large, retriable].map(|error| error.effect(output, None));
        refuse_and_kill(harness, &effects).await?;
    }
    Ok(())
}

/// Whether the service has written, since this time of the recording, to a topic that a rule allows in place of `output`.
fn has_used_alternative(harness: &Harness<'_>, output: Option<&str>, since: Duration) -> bool {
    let written = harness.checker().outputs_since(since);
    let alternatives = output.map_or_default(|topic| harness.checker().alternatives_to(topic));
    alternatives
        .iter()
        .any(|topic| written.contains(&**topic) && !harness.profile().is_regular_output(topic))
}

/// Lets the service fetch a backlog under these faults, gives it time to commit, and kills it. A request gets the first
/// fault that matches it.
async fn refuse_and_kill(harness: &mut Harness<'_>, effects: &[ClientEffect]) -> Outcome {
    let backlog = build_backlog(harness).await?;
    // The service may have fetched the first records before the hold. If their batches were refused, the batches of the
    // backlog would queue behind them, and the service would never get to its commit.
    wait_until_quiet(harness).await?;
    let mut faults = Vec::new();
    for effect in effects {
        faults.push(harness.hold(effect.clone()).await?);
    }
    let exits = harness.instances().exits;
    harness.release(backlog).await?;
    wait_until_hit(harness, &faults).await?;
    let until_commit = harness.profile().time_to_commit().max(AUTO_COMMIT + MOMENT);
    // Feed nothing more. A new record would queue behind the refused batches, and delay the flush that precedes the commit.
    harness
        .wait(Load::Idle, until_commit, |harness| {
            harness.instances().exits > exits
        })
        .await?;
    harness.kill_and_restart().await
}

/// Returns when the service has fetched and produced nothing for 0.8 s, or after the time of a step.
async fn wait_until_quiet(harness: &mut Harness<'_>) -> Outcome {
    let deadline = Instant::now() + harness.wait_limits().for_step();
    loop {
        let before = harness.activity().records;
        harness.pass_time(Load::Idle, 2 * MOMENT).await?;
        if harness.activity().records == before || Instant::now() >= deadline {
            return Ok(());
        }
    }
}

/// Ends the round if the service works off its backlog without a batch that `faults` could hit. A service that is slower
/// than the broker sends a batch of several records only by chance.
async fn wait_until_hit(harness: &mut Harness<'_>, faults: &[FaultId]) -> Outcome {
    let is_hit = |harness: &Harness<'_>| {
        let last_hit = harness.activity().last_hit;
        last_hit.is_some_and(|fault| faults.contains(&fault))
    };
    let deadline = Instant::now() + BURST.max_time + harness.wait_limits().for_step();
    let mut has_caught_up = false;
    while !harness.wait(Load::Idle, MOMENT, is_hit).await? {
        if has_caught_up {
            return Err(sends_single_records());
        }
        if Instant::now() > deadline {
            return Err(RoundEnd::missed(
                "the service sent no batch of several records in time",
            ));
        }
        has_caught_up = harness.has_all_outputs().await?;
    }
    Ok(())
}

fn sends_single_records() -> RoundEnd {
    RoundEnd::Status(RoundStatus::NotApplicable(
        "the service sends each output in a batch of its own".into(),
    ))
}

/// Ends the round if the service sends each record alone, even if many are waiting.
async fn require_batches(harness: &mut Harness<'_>) -> Outcome {
    let has_batches = |harness: &Harness<'_>| {
        harness
            .activity()
            .features
            .contains(&(STEP, RequestFeature::SeveralRecords))
    };
    if !has_batches(harness) {
        let backlog = build_backlog(harness).await?;
        harness.release(backlog).await?;
        harness.catch_up().await?;
    }
    if !has_batches(harness) || !harness.has_regular_step(STEP) {
        return Err(sends_single_records());
    }
    Ok(())
}
