//! `aborted-input`: each partition ends with aborted records, and then with one committed record after aborted ones.

use std::collections::BTreeSet;

use super::shared::requests::build_backlog;
use crate::crash_test::environment::TransactionSize;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    hold_fetches_and_abort(harness, TransactionSize::AboveOneFetch).await?;
    harness.release_all().await?;
    harness.wait_for_rules().await?;

    hold_fetches_and_abort(harness, TransactionSize::OneRecord).await?;
    // With more records, a later commit would replace a wrong one.
    harness.feed_and_wait(Input::OnePerPartition).await?;
    harness.release_all().await?;
    harness.wait_for_rules().await?;

    // Only the next instance shows whether the offsets that the service has committed after the gap are right.
    harness.stop().await?;
    harness.start().await.map(drop)
}

/// With its fetches held, the service gets the aborted records in one response with the committed ones. Only the first
/// partition of each topic gets a transaction of `size`.
async fn hold_fetches_and_abort(harness: &mut Harness<'_>, size: TransactionSize) -> Outcome {
    build_backlog(harness).await?;
    let mut topics = BTreeSet::new();
    let records = harness.next_records(Input::OnePerPartition)?;
    for record in &records {
        let size = if topics.insert(&record.partition.topic) {
            size
        } else {
            TransactionSize::OneRecord
        };
        harness.environment().write_aborted(record, size).await?;
    }
    Ok(())
}
