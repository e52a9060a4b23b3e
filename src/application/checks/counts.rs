//! With `=>`, no id may have more outputs than committed inputs. That needs all inputs. The output of an aborted
//! input is reported for every rule.

use chronik_supervisor::traffic::Partition;

use super::matching::Matching;
use super::non_empty;
use super::problem::RuleProblem;
use crate::late_output::is_internal;
use crate::outcome::InputRelation;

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

/// Reports a `->` rule whose output has most ids more than once, if the service reads another input too. The outputs for
/// that input may have the same ids, even if it has no rule or names the output in another way.
pub(super) fn find_several_outputs<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    let recording = matching.recording;
    let is_other_input = |partition: &Partition| {
        !recording.sides(partition).contains(&matching.rule.input)
            && !recording.is_output(partition)
            && !is_internal(&partition.topic)
    };
    let repeated = matching
        .pairs()
        .filter(|(inputs, outputs)| outputs.len() > inputs.len());
    let can_hide_loss = !matching.rule.exactly_once
        && 2 * repeated.count() > matching.inputs.committed.len()
        && recording.traffic.fetches.iter().any(|fetch| {
            fetch.records > 0
                && !recording.traffic.is_manual(fetch.client)
                && is_other_input(&fetch.partition)
        })
        && matching.merged_input().is_none();
    can_hide_loss.then_some(RuleProblem::SeveralOutputs)
}

/// Finds output records of the application that have no valid input record. Reports the first of two problems that
/// applies: outputs have no input although exactly-once processing is expected, or outputs stem from aborted inputs.
///
/// Returns `None` if neither applies, or if not all inputs have been read, so that the check cannot decide. An output
/// without an input is not reported if it may stem from another input whose ids are unknown.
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
    others
        .retain(|output| !inputs.ignored.contains(&output.id) && !other_inputs.contains(output.id));
    let knows_all_ids = matching.topics.input_relation != InputRelation::MergedWithUnknownInput
        && !matching.topics.has_unreadable_input
        && !other_inputs.lacks_records
        && other_inputs.unreadable == 0;
    let others = non_empty(others)
        .filter(|_| matching.rule.exactly_once && knows_all_ids)
        .map(RuleProblem::WithoutInput);
    others.or(non_empty(aborted).map(RuleProblem::OfAbortedInput))
}
