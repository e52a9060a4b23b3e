//! Aims an outage at one kind of input after the other.
//!
//! A service may handle a failed write differently for each input topic and each sample. With records of all kinds, the first
//! handler that exits or blocks would keep the other handlers from reaching their error paths.

use super::messages::MAX_SAMPLES;
use crate::crash_test::error::{Outcome, end_with, status_so_far};
use crate::crash_test::feed::InputSelection;
use crate::crash_test::harness::Harness;
use crate::round::RoundStatus;

/// Runs `test` with the whole feed. If several input topics or samples cause writes to the target of the outage, runs it again
/// for each of them, and feeds only those records meanwhile. `writes` returns the number of such writes so far.
///
/// The result is at best "not tested" if some kind of record cannot be fed on its own.
pub(crate) async fn for_each_input(
    harness: &mut Harness<'_>,
    writes: impl Fn(&Harness<'_>) -> u64,
    test: impl AsyncFn(&mut Harness<'_>) -> Outcome,
) -> Outcome {
    let selections = find_selections_that_write(harness, writes).await?;
    // Only with the whole feed can a record that succeeds overtake one whose write fails.
    let mut worst = status_so_far(test(harness).await)?;
    if selections.len() > 1 {
        for selection in &selections {
            harness.release_all().await?;
            harness.catch_up().await?;
            let outcome = harness.with_only_input(selection, &test).await;
            worst = worst.or_worse(status_so_far(outcome)?);
        }
    }
    let coverage =
        reason_for_partial_pass(harness).map_or(RoundStatus::Passed, RoundStatus::NotTested);
    end_with(worst.or_worse(coverage))
}

/// Says which records get no outage of their own; `None` if all do.
///
/// The inputs of a join need each other. An input without a rule is always fed, because the service may need it for lookups.
fn reason_for_partial_pass(harness: &Harness<'_>) -> Option<String> {
    let topics = &harness.plan().feed.topics;
    let feed = harness.feed_state();
    let is_independent = |topic| feed.independent_topics.contains(topic);
    let (records, remedy) = if topics.len() > 1 && !topics.keys().all(is_independent) {
        (
            "the input topics".into(),
            "if the service can process an input on its own, test again with only that input and its rule",
        )
    } else if feed.has_sequences() {
        (
            "the events of one sample".into(),
            "if the service can process an event on its own, give that event its own line",
        )
    } else if feed.sample_count() > MAX_SAMPLES {
        (
            format!("the samples after the first {MAX_SAMPLES}"),
            "give --feed one sample of each kind",
        )
    } else {
        return None;
    };
    Some(format!(
        "{records} got no outages of their own, so the handler for one record may have kept another handler from reaching its error path; {remedy}"
    ))
}

async fn find_selections_that_write(
    harness: &mut Harness<'_>,
    writes: impl Fn(&Harness<'_>) -> u64,
) -> Outcome<Vec<InputSelection>> {
    let mut candidates = harness.feed_state().selections();
    candidates.retain(|selection| selection.sample < MAX_SAMPLES);
    let mut selections = Vec::new();
    if candidates.len() < 2 {
        return Ok(selections);
    }
    for selection in candidates {
        let before = writes(harness);
        harness
            .with_only_input(&selection, async |harness| harness.catch_up().await)
            .await?;
        // A check reads the traffic before the outputs, so only the next check is sure to have all writes.
        harness.wait_for_rules().await?;
        if writes(harness) > before {
            selections.push(selection);
        }
    }
    Ok(selections)
}
