//! `end-txn-outage`: the commit of a transaction keeps failing with a retriable error, so that the service's call can time
//! out.
//!
//! After that timeout, the service cannot know whether the transaction is committed. So the round tests both
//! cases: the broker has committed the transaction, and it has not.

use chronik_supervisor::{FaultApi, KafkaError, Situation};

use super::shared::outage::wait_for_exit_or_outage;
use super::shared::requests::hit_request;
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;

const STEP: FaultApi = FaultApi::EndTxn;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    let executed = KafkaError::first_in(STEP, Situation::Overload);
    fail_commits(harness, executed).await?;
    harness.release_all().await?;
    harness.catch_up().await?;

    let refused = KafkaError::first_in(STEP, Situation::TooFewReplicas);
    fail_commits(harness, refused).await
}

async fn fail_commits(harness: &mut Harness<'_>, error: KafkaError) -> Outcome {
    let exits = harness.instances().exits;
    hit_request(harness, STEP, error.effect(None, None)).await?;
    wait_for_exit_or_outage(harness, exits).await
}
