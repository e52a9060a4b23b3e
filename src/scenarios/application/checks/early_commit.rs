//! An input must not be committed before its first output is acked, because a crash in between loses it.
//!
//! A commit in a transaction is exempt. The check needs the first output, so it needs complete logs and unique ids.

use super::matching::Matching;
use super::problem::RuleProblem;

/// Reports input records whose offset the application committed before their first output record was acked. A crash
/// between the two would lose the output. Transactional commits are exempt.
pub fn check<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    let times = &matching.times;
    let known = matching.pairs().filter(|(inputs, _)| {
        inputs.len() == 1 && !matching.outputs.lacks_records && !matching.inputs.lacks_records
    });
    let mut early = known.filter_map(|(inputs, outputs)| {
        let commit = times
            .commit(inputs[0])
            .filter(|commit| !commit.transactional)?;
        let acked = outputs
            .iter()
            .filter_map(|output| Some(times.ack(*output)?.ended))
            .min()?;
        Some((inputs[0], acked.checked_sub(commit.at)?))
    });
    let (first, by) = early.next()?;
    Some(RuleProblem::EarlyCommit {
        inputs: 1 + early.count(),
        first,
        by,
    })
}
