//! `kill-after-STEP`: kills the service when a request has succeeded.

use chronik_supervisor::{ClientEffect, FaultApi, KafkaError};

use super::shared::requests::{feed_until_fetched, hit_request};
use super::shared::{ATTEMPTS, for_each_acked_output};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step == FaultApi::Fetch {
        // The service must have the records, so this response is not held.
        feed_until_fetched(harness).await?;
        return harness.kill_and_restart().await;
    }
    // A sink may write while its commit is under way, and no relay holds that write.
    let races = step == FaultApi::OffsetCommit && harness.regular_output().is_none();
    let attempts = if races { ATTEMPTS } else { 1 };
    for _ in 0..attempts {
        hit_request(harness, step, ClientEffect::HoldResponses(step)).await?;
        harness.kill_and_restart().await?;
    }
    if step == FaultApi::Produce && harness.profile().output_topics.len() > 1 {
        harness.catch_up().await?;
        for_each_acked_output(harness, kill_after_write_to).await?;
    }
    Ok(())
}

/// While all responses are held, a service that waits for its first topic never gets to the next one. So the broker
/// appends the batches for `topic` and returns an error, and the batches for other topics succeed.
async fn kill_after_write_to(harness: &mut Harness<'_>, topic: Option<&str>) -> Outcome {
    let error = KafkaError::all_of(FaultApi::Produce)
        .find(|error| error.injected.is_executed && harness.activity().could_get(*error));
    let Some(error) = error else {
        // Kafka returns such an error only to a producer with `acks=all`.
        return Ok(());
    };
    hit_request(harness, FaultApi::Produce, error.effect(topic, None)).await?;
    harness.kill_and_restart().await
}
