//! With `=>`, no id may have more outputs than committed inputs. That needs all inputs. The output of an aborted
//! input is reported for every rule.

use super::matching::Matching;
use super::non_empty;
use super::problem::{Repair, RuleProblem};

/// Reports the record ids that occur more often in an application's output than in its input. Returns `None` if there
/// are none, the `--expect` rule does not require exactly-once processing, or the input is incomplete.
pub fn repeated<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    if !matching.rule.exactly_once || matching.inputs.lacks_records {
        return None;
    }
    let repeated = matching
        .pairs()
        .filter(|(inputs, outputs)| outputs.len() > inputs.len());
    let outputs = non_empty(repeated.map(|(_, outputs)| [outputs[0], outputs[outputs.len() - 1]]))?;
    let traffic = matching.times.traffic;
    let has_offsets_in_transactions = traffic.commits.iter().any(|commit| commit.transactional);
    let batch = traffic
        .batches
        .iter()
        .find(|batch| Some(&batch.partition) == outputs[0][0].partition);
    let repair = match batch.map(|batch| batch.transactional) {
        Some(true) if !has_offsets_in_transactions => Some(Repair::OffsetsInTransaction),
        Some(false) => Some(Repair::Transactions),
        _ => None,
    };
    Some(RuleProblem::Repeated { outputs, repair })
}

/// Reports output records that the application should not have written: those whose input was in an aborted
/// transaction. If exactly-once processing is expected and some outputs have no input at all, reports those instead.
///
/// Returns `None` if there is nothing to report. Also returns `None` if the inputs are incomplete or still arriving,
/// because an output's input may not have been read.
pub fn without_input<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    let inputs = &matching.inputs;
    if inputs.lacks_records || inputs.unreadable > 0 || !matching.topics.input_ends.is_empty() {
        return None;
    }
    let firsts = matching
        .outputs
        .committed
        .values()
        .map(|outputs| outputs[0]);
    let extra = firsts.filter(|output| {
        !inputs.committed.contains_key(output.id) && !inputs.open.contains_key(output.id)
    });
    let (aborted, others): (Vec<_>, _) =
        extra.partition(|output| inputs.aborted.contains_key(output.id));
    let others = non_empty(others)
        .filter(|_| matching.rule.exactly_once)
        .map(RuleProblem::WithoutInput);
    others.or(non_empty(aborted).map(RuleProblem::OfAbortedInput))
}
