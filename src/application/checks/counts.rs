//! With `=>`, no id may have more outputs than committed inputs. That needs all inputs. The output of an aborted
//! input is reported for every rule.

use super::matching::Matching;
use super::non_empty;
use super::problem::RuleProblem;

/// Reports the record ids that occur more often in an application's output than in its input. Returns `None` if there
/// are none, the `--expect` rule does not require exactly-once processing, the input is incomplete, or another input
/// has the same ids and the same output.
pub(super) fn find_duplicates<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    if !matching.rule.exactly_once
        || matching.inputs.lacks_records
        || matching.merged_input().is_some()
    {
        return None;
    }
    let repeated = matching
        .pairs()
        .filter(|(inputs, outputs)| outputs.len() > inputs.len());
    non_empty(repeated.map(|(_, outputs)| [outputs[0], outputs[outputs.len() - 1]]))
        .map(RuleProblem::Repeated)
}

/// Finds output records of the application that have no valid input record. Reports the first of two problems that
/// applies: outputs have no input although exactly-once processing is expected, or outputs stem from aborted inputs.
///
/// Returns `None` if neither applies, or if not all inputs have been read, so that the check cannot decide.
pub(super) fn find_orphan_outputs<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    let inputs = &matching.inputs;
    if inputs.lacks_records || inputs.unreadable > 0 || !matching.topics.input_ends.is_empty() {
        return None;
    }
    let extra = matching
        .outputs
        .committed
        .values()
        .map(|outputs| outputs[0])
        .filter(|output| {
            !inputs.committed.contains_key(&output.id) && !inputs.open.contains_key(&output.id)
        });
    let (aborted, mut others): (Vec<_>, Vec<_>) =
        extra.partition(|output| inputs.aborted.contains_key(&output.id));
    let other_inputs = matching.other_inputs();
    others.retain(|output| !other_inputs.contains(output.id));
    let others = non_empty(others)
        .filter(|_| matching.rule.exactly_once && !matching.topics.has_unreadable_input)
        .map(RuleProblem::WithoutInput);
    others.or(non_empty(aborted).map(RuleProblem::OfAbortedInput))
}
