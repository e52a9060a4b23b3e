//! A group that a user resets skips or repeats records on request, which is no mistake of the application.

use super::matching::{Matching, Occurrence};
use super::problem::RuleProblem;

/// Whether a reset in the browser page may have caused `problem`.
pub(super) fn explains(matching: &Matching<'_>, problem: &RuleProblem<'_>) -> bool {
    match problem {
        RuleProblem::Lost { inputs, .. } => {
            inputs.iter().all(|input| was_skipped(matching, *input))
        }
        RuleProblem::Repeated { .. }
        | RuleProblem::OutOfOrder { .. }
        | RuleProblem::WrongAmount(_) => matching.input_resets().next().is_some(),
        _ => false,
    }
}

/// Whether a reset has passed this input before any commit of the application did.
fn was_skipped(matching: &Matching<'_>, input: Occurrence<'_>) -> bool {
    let commit = matching.times.first_commit_past(input);
    matching.input_resets().any(|reset| {
        Some(&reset.partition) == input.partition
            && input.offset < reset.offset
            && commit.is_none_or(|commit| commit.at > reset.at)
    })
}
