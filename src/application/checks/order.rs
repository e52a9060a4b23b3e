//! With `in order`, the records of one key in one partition must reach the output in their order.
//!
//! Only the first output of each record counts, because a service repeats its work after a crash. Outputs in
//! different partitions have no order, so those of one key must be in the same partition of their topic.

use std::collections::HashMap;

use super::matching::Matching;
use super::non_empty;
use super::problem::{Doubt, RuleProblem};

/// Checks that the application wrote the outputs for each key in the order of their inputs. Returns a problem if
/// outputs are out of order, or if order cannot be judged because no key occurs twice.
///
/// Returns `None` if the order is correct, the user's `--expect` rule does not require order, or some output records
/// could not be read.
pub(super) fn check<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    if !matching.rule.in_order || matching.outputs.lacks_records {
        return None;
    }
    let mut last = HashMap::new();
    let mut compared = 0;
    let mut wrong = Vec::new();
    for (inputs, outputs) in matching
        .pairs()
        .filter(|(inputs, _)| inputs[0].key.is_some())
    {
        let input = inputs[0];
        let output = outputs[0];
        let topic = output.partition.map(|partition| &partition.topic);
        let Some(earlier) = last.insert((input.partition, input.key, topic), output) else {
            continue;
        };
        compared += 1;
        if earlier.partition != output.partition || earlier.offset > output.offset {
            wrong.push([earlier, output]);
        }
    }
    if compared == 0 {
        return Some(RuleProblem::Undecided(Doubt::NoRepeatedKey));
    }
    non_empty(wrong).map(RuleProblem::OutOfOrder)
}
