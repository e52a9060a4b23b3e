//! A number in a store must have changed by the count of the inputs, or by the sum of one of their fields.
//!
//! No id shows which inputs are done. So the number is judged when all inputs are committed, or when it stays the same.

use std::time::Duration;

use chronik_model::rule::AmountFunction;

use super::matching::{Matching, Occurrence};
use super::missing_output::passed_offset;
use super::problem::{Doubt, RuleProblem};
use super::waiting;

/// A repeated input can make up for one that is still on its way, so a number that is right must stay so for this long.
const QUIET: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Totals {
    pub inputs: u64,
    /// The change that the inputs ask for.
    pub expected: f64,
    /// The change of the store since the start of the test.
    pub found: f64,
    /// Half of the smallest change by one input. A column of floats may be off by less than that.
    tolerance: f64,
}

impl Totals {
    /// Fails if an input or the store has no number.
    pub(crate) fn of(matching: &Matching<'_>) -> Result<Self, Doubt> {
        let changes = changes(matching)?;
        let listing = matching
            .topics
            .listings
            .get(&matching.rule.outputs[0])
            .ok_or(Doubt::NoNumber)?;
        let sum = |values: &[String]| {
            values
                .iter()
                .map(|value| number(value))
                .sum::<Option<f64>>()
                .ok_or(Doubt::NoNumber)
        };
        let smallest = changes
            .iter()
            .map(|change| change.abs())
            .filter(|size| *size > 0.0)
            .reduce(f64::min);
        Ok(Self {
            inputs: changes.len() as u64,
            expected: changes.iter().sum(),
            found: sum(&listing.ids)? - sum(&listing.old_ids)?,
            tolerance: smallest.ok_or(Doubt::NoInput)? / 2.0,
        })
    }

    fn agree(self) -> bool {
        (self.found - self.expected).abs() < self.tolerance
    }

    /// Whether the store has changed by less than the inputs ask for.
    pub(crate) fn is_too_low(self) -> bool {
        !self.agree() && self.found / self.expected < 1.0
    }

    /// About how many inputs the store has counted.
    pub(crate) fn done(self) -> u64 {
        let share = if self.agree() {
            1.0
        } else {
            self.found / self.expected
        };
        ((share * self.inputs as f64).round() as u64).min(self.inputs)
    }
}

pub(super) fn check<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    let totals = match Totals::of(matching) {
        Ok(totals) => totals,
        Err(doubt) => return Some(RuleProblem::Undecided(doubt)),
    };
    let uncommitted = uncommitted_inputs(matching);
    if uncommitted.is_empty() {
        return (!totals.agree()).then_some(RuleProblem::WrongAmount(totals));
    }
    let traffic = matching.times.traffic;
    if totals.agree() {
        let changed_at = matching.topics.listings[&matching.rule.outputs[0]].changed_at;
        return (traffic.now.saturating_sub(changed_at) < QUIET)
            .then_some(RuleProblem::Pending(uncommitted));
    }
    Some(match waiting::classify(matching, uncommitted).pop()? {
        // A service that keeps its offsets elsewhere looks stuck when it is done.
        RuleProblem::Stuck { .. } if traffic.commits.is_empty() => RuleProblem::WrongAmount(totals),
        other => other,
    })
}

/// Returns, for each input record, the value that it must add to the amount.
fn changes(matching: &Matching<'_>) -> Result<Vec<f64>, Doubt> {
    let inputs = &matching.inputs;
    let amount = matching.rule.amount.expect("the rule is for an amount");
    if inputs.lacks_records || !matching.topics.input_ends.is_empty() {
        return Err(Doubt::RemovedRecords);
    }
    let sign = if amount.is_subtracted { -1.0 } else { 1.0 };
    match amount.function {
        AmountFunction::Count => Ok(vec![
            sign;
            (matching.input_record_count() + inputs.unreadable)
                as usize
        ]),
        AmountFunction::Sum if inputs.unreadable > 0 => Err(Doubt::UnreadableInput),
        AmountFunction::Sum => inputs
            .committed
            .values()
            .flatten()
            .map(|input| Ok(sign * number(input.id_text).ok_or(Doubt::NoNumber)?))
            .collect(),
    }
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

fn uncommitted_inputs<'a>(matching: &Matching<'a>) -> Vec<Occurrence<'a>> {
    let mut uncommitted = Vec::new();
    for partition in matching.topics.logs.keys() {
        let passed = passed_offset(matching, partition);
        let own = matching.inputs.committed.values().flatten();
        let first = uncommitted.len();
        uncommitted.extend(
            own.filter(|input| input.partition == Some(partition) && input.offset >= passed),
        );
        uncommitted[first..].sort_by_key(|input: &Occurrence<'_>| input.offset);
    }
    uncommitted
}
