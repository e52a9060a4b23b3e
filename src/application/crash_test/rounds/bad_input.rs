//! `repeated-input`, `malformed-input`, `tombstone` and `unknown-schema`: each partition gets a bad record. The service
//! fetches it in one batch with good records on both sides.

use super::shared::requests::build_backlog;
use super::shared::triggers::feed_bad_records;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::{BadInput, Input};
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>, kind: BadInput) -> Outcome {
    build_backlog(harness).await?;
    feed_bad_records(harness, kind).await?;
    harness.feed_and_wait(Input::Burst).await
}
