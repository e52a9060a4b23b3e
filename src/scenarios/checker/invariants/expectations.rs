//! Checks the scenario's own expectations, such as an exit code or a deadline, and that no node exits
//! unexpectedly.

use crate::checker::facts::HistoryIndex;
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{Expectation, ExpectationResult, History, NodeChange, NodeEvent};

/// Adds a violation to `findings` for each failed assertion of the scenario. An assertion that was not evaluated, or
/// that timed out on a slow machine, counts as unknown.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let history = facts.history;
    for expectation in by_importance(history) {
        findings.examined += 1;
        let what = &expectation.what;
        match &expectation.found {
            ExpectationResult::Satisfied => {}
            ExpectationResult::Broken { why } => {
                findings.record_broken_expectation(expectation, why);
            }
            ExpectationResult::NotObserved { why } => {
                findings.record_missing_evidence(|| format!("{what}: {why}"));
            }
        }
    }
    let recorded = history.expectations.len();
    let needed = history.header.minimum.expectations;
    if recorded < needed as usize {
        findings.record_missing_evidence(|| {
            format!("{recorded} of {needed} expectations were checked")
        });
    }
}

/// First the expectation that has ended the run, and last those from before the fault.
fn by_importance(history: &History) -> Vec<&Expectation> {
    let ending = history.ending_expectation();
    let mut all: Vec<_> = history.expectations.iter().collect();
    all.sort_by_key(|one| (Some(*one) != ending, history.is_before_faults(one.at)));
    all
}

/// Reports each unexpected exit of a node process.
pub(super) fn check_exits(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let events = &facts.history.nodes;
    for (place, NodeEvent { at, node, change }) in events.iter().enumerate() {
        findings.examined += 1;
        if let NodeChange::Exited {
            status,
            expected: false,
        } = change
        {
            findings.record_violation(ViolationLocation::default(), |_| {
                let process = events[..place]
                    .iter()
                    .filter(|event| event.node == *node)
                    .rev()
                    .find_map(|event| match event.change {
                        NodeChange::Spawned { pid } => Some(format!(" (process {pid})")),
                        _ => None,
                    })
                    .unwrap_or_default();
                format!("{node}{process} exited unexpectedly at {at}: {status}")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::Invariant;
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HistoryBuilder, exit, promise};
    use crate::history::{
        DelaySource, Event, Expectation, ExpectationResult, MachineDelay, Micros,
    };

    #[test]
    fn the_check_fails_if_any_scenario_assertion_is_violated() {
        let result = |history: HistoryBuilder| history.result(Invariant::Expectations);
        let why = || String::from("it took 6 s");
        let kept = || HistoryBuilder::new().event(promise(ExpectationResult::Satisfied));
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
        assert_eq!(result(kept()), InvariantResult::Passed);
        let broken = promise(ExpectationResult::Broken { why: why() });
        assert_eq!(result(kept().event(broken)), InvariantResult::Failed);
        let missing_evidence = promise(ExpectationResult::NotObserved { why: why() });
        assert_eq!(
            result(kept().event(missing_evidence)),
            InvariantResult::Unknown
        );
    }

    #[test]
    fn the_check_fails_if_a_node_exits_unexpectedly() {
        let result = |history: HistoryBuilder| history.result(Invariant::NoNodeDies);
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
        assert_eq!(
            result(HistoryBuilder::new().event(exit(1, true))),
            InvariantResult::Passed
        );
        assert_eq!(
            result(HistoryBuilder::new().event(exit(1, false))),
            InvariantResult::Failed
        );
    }

    #[test]
    fn a_missed_deadline_is_unknown_if_the_test_machine_stalled_for_most_of_the_wait() {
        let with_delay = |length| {
            let at = Micros(12_000_000);
            let of = DelaySource::Timer;
            let missed = Expectation {
                began: Some(Micros(2_000_000)),
                ..Expectation::broken(at, "records are acked within 10 s", String::new())
            };
            let delay = Event::MachineDelay(MachineDelay { at, of, length });
            HistoryBuilder::new()
                .event(missed.into())
                .event(delay)
                .result(Invariant::Expectations)
        };
        assert_eq!(with_delay(Micros(100_000)), InvariantResult::Failed);
        assert_eq!(with_delay(Micros(9_000_000)), InvariantResult::Unknown);
    }
}
