//! `repeated-input`, `malformed-input`, `tombstone` and `unknown-schema`: each partition gets a bad record. The service
//! fetches it in one batch with good records on both sides.

use chronik_supervisor::ServiceFault;

use super::shared::requests::build_backlog;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::{BadInput, Input};
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>, kind: BadInput) -> Outcome {
    build_backlog(harness).await?;
    harness.feed_and_wait(Input::OnePerPartition).await?;
    harness.check().await?;
    let starts = harness.checker.input_ends();

    harness.feed_and_wait(Input::Bad(kind)).await?;
    harness.check().await?;
    // The bad records need no output.
    for (partition, end) in harness.checker.input_ends() {
        if let Some(start) = starts.get(&partition)
            && harness.plan.feed.topics.contains_key(&*partition.topic)
        {
            let bad_inputs = &mut harness.checker.topics.bad_inputs;
            bad_inputs.entry(partition).or_default().extend(*start..end);
        }
    }
    harness.checker.topics.has_unreadable_input |= kind != BadInput::Repeated;

    harness.record(ServiceFault::BadInput).await?;
    harness.feed_and_wait(Input::Burst).await
}
