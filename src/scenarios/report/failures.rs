//! Chooses and orders the failures that the summary shows for each scenario.

use std::collections::BTreeSet;

use chronik_model::Invariant;
use chronik_report::Explanation;

use super::RunReport;
use crate::checker::{Violation, by_importance};
use crate::history::{Expectation, ExpectationResult};

/// The checks that earlier scenarios have failed without a fault. They say nothing about the fault of a later one.
#[derive(Debug, Default)]
pub(super) struct ShownDefects(BTreeSet<String>);

/// The failures of a run, one for each check.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The most important first.
    pub described: Vec<String>,
    /// The explanation of the first failure that has any steps.
    pub explanation: Option<Explanation>,
    /// The wait that has ended a failed run, if it is no violation itself.
    pub unjudged_ending: Option<String>,
    /// The names of the checks that also fail without a fault.
    pub shown_earlier: Vec<String>,
}

impl ShownDefects {
    /// Returns the failures of the next run of the summary, and remembers those that need no fault.
    pub(super) fn list(&mut self, run: &RunReport) -> Failures {
        let reports = by_importance(&run.check.invariants, run.ending.as_ref());
        let mut names = BTreeSet::new();
        let mut violations: Vec<_> = reports
            .into_iter()
            .flat_map(|report| &report.anomalies)
            .filter(|violation| names.insert(name(violation)))
            .collect();
        let is_ending = |violation: &Violation| {
            let mut ending = run.ending.iter();
            ending.any(|ending| violation.expectation.as_ref() == Some(&ending.what))
        };
        violations.sort_by_key(|violation| {
            (
                !is_ending(violation),
                self.is_repetition(violation),
                violation.needs_no_fault,
            )
        });
        let mut explanations = violations.iter().map(|violation| &violation.explanation);
        let mut failures = Failures {
            explanation: explanations
                .find(|explanation| !explanation.steps.is_empty())
                .cloned(),
            ..Failures::default()
        };
        if violations.first().is_some_and(|first| !is_ending(first)) {
            failures.unjudged_ending = run.ending.as_ref().and_then(describe_ending);
        }
        for violation in violations {
            if self.is_repetition(violation) && !failures.described.is_empty() {
                failures.shown_earlier.push(name(violation));
                continue;
            }
            failures.described.push(describe(violation, run));
            if violation.needs_no_fault {
                self.0.insert(name(violation));
            }
        }
        failures
    }

    /// A lost record is described in each scenario.
    fn is_repetition(&self, violation: &Violation) -> bool {
        let is_loss = violation.invariant == Invariant::AckedIsDurable && violation.value.is_some();
        !is_loss && self.0.contains(&name(violation))
    }
}

fn name(violation: &Violation) -> String {
    violation
        .expectation
        .clone()
        .unwrap_or_else(|| violation.invariant.to_string())
}

fn describe_ending(ending: &Expectation) -> Option<String> {
    let what = &ending.what;
    match &ending.found {
        ExpectationResult::Broken { why } => Some(format!(
            "the run ended at a deadline that the busy machine may explain: expected that {what}: {why}"
        )),
        ExpectationResult::NotObserved { why } => Some(format!("the run ended early: {why}")),
        ExpectationResult::Satisfied => None,
    }
}

fn describe(violation: &Violation, run: &RunReport) -> String {
    let when = if violation.needs_no_fault && !run.faults.is_empty() {
        "before the fault, "
    } else {
        ""
    };
    match violation.expectation {
        Some(_) => format!("{when}expected that {}", violation.what),
        None => format!("violates '{}': {}", violation.invariant, violation.what),
    }
}
