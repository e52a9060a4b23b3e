//! Aims an outage at one input after the other.
//!
//! A service may handle a failed write differently for each input. With records in all inputs, the first handler that exits
//! or blocks would keep the other handlers from reaching their error paths.

use crate::crash_test::error::{Outcome, end_with, status_so_far};
use crate::crash_test::harness::Harness;
use crate::round::RoundStatus;

const FED_TOGETHER: &str = "several inputs got records during the outage, so the handler of one input may have kept another \
    from reaching its error path; if the service can process an input on its own, test again with only that input and its rule";

/// `writes` returns how many writes the service has sent to the target of the outage. Runs `test` once for each input that
/// causes such writes, and feeds no other input with a rule meanwhile. If fewer than two inputs cause such writes on their
/// own, `test` runs once with all inputs.
///
/// The result is at best "not tested" if some input cannot be fed on its own.
pub(crate) async fn for_each_input(
    harness: &mut Harness<'_>,
    writes: impl Fn(&Harness<'_>) -> u64,
    test: impl AsyncFn(&mut Harness<'_>) -> Outcome,
) -> Outcome {
    let mut worst = status_of_inputs(harness);
    let inputs = inputs_that_write(harness, writes).await?;
    if inputs.len() < 2 {
        return end_with(status_so_far(test(harness).await)?.or_worse(worst));
    }
    for input in inputs {
        let outcome = harness.with_only_input(&input, &test).await;
        worst = status_so_far(outcome)?.or_worse(worst);
        harness.release_all().await?;
        harness.catch_up().await?;
    }
    end_with(worst)
}

/// The inputs of a join need each other. An input without a rule is always fed, because the service may need it for lookups.
fn status_of_inputs(harness: &Harness<'_>) -> RoundStatus {
    let topics = &harness.plan().feed.topics;
    let independent = &harness.feed_state().independent_topics;
    if topics.len() < 2 || topics.keys().all(|topic| independent.contains(topic)) {
        return RoundStatus::Passed;
    }
    RoundStatus::NotTested(FED_TOGETHER.into())
}

async fn inputs_that_write(
    harness: &mut Harness<'_>,
    writes: impl Fn(&Harness<'_>) -> u64,
) -> Outcome<Vec<String>> {
    let candidates = harness.feed_state().independent_topics.clone();
    let mut inputs = Vec::new();
    if candidates.len() < 2 {
        return Ok(inputs);
    }
    for input in candidates {
        let before = writes(harness);
        harness
            .with_only_input(&input, async |harness| harness.catch_up().await)
            .await?;
        // A check reads the traffic before the outputs, so only the next check is sure to have all writes.
        harness.wait_for_rules().await?;
        if writes(harness) > before {
            inputs.push(input);
        }
    }
    Ok(inputs)
}
