//! The checker: takes a history and returns a verdict.
//!
//! The checker only reads the history, which holds what clients and the supervisor observed. So a
//! stored history, or one of another Kafka cluster, gets the same checks as a live run.
//! `invariants` has the checks, `facts` indexes the history for them, `related_events` collects the
//! events around a violation, and `minimum_evidence` checks that the history has enough evidence.
//! Time and memory are proportional to the size of the history, because values are unique and have
//! known offsets, as in Jepsen's Kafka workload.
//!
//! The verdict is "passed" if every applicable invariant held, each had something to check, and the
//! history has the scenario's minimum evidence. A single violation makes it "failed". Everything
//! else is "unknown".

mod expected_loss;
mod explanation;
mod facts;
mod findings;
mod invariants;
mod minimum_evidence;
mod related_events;
#[cfg(test)]
pub(super) mod tests;

use chronik_report::Conclusion;
use facts::{HistoryIndex, PresenceOnReplicas};
pub(crate) use findings::EventKind;
use findings::ViolationLog;
pub use findings::{
    CheckReport, Counts, InvariantReport, InvariantResult, RelatedEvent, Violation,
};

use super::Invariant;
use super::history::{EndReason, Expectation, History};

/// Checks a history against all invariants.
pub fn check_history(history: &History) -> CheckReport {
    let strict = check_strictly(history);
    expected_loss::check(history, strict.counts).unwrap_or(strict)
}

/// Checks a history in which every ack is a promise.
fn check_strictly(history: &History) -> CheckReport {
    let facts = HistoryIndex::new(history);
    let invariants = Invariant::ALL.map(|invariant| check(invariant, &facts));
    let ordered = by_importance(&invariants, history.ending_expectation());
    let violations = reasons(&ordered, InvariantResult::Failed);
    let failed = !violations.is_empty();
    let missing = minimum_evidence::missing_evidence(history);
    let unknown = reasons(&ordered, InvariantResult::Unknown);
    // A run that the machine has stopped lacks evidence, but that is only the consequence.
    let reasons = if !failed && history.end.is_some_and(|end| end.how == EndReason::GaveUp) {
        [unknown, missing].concat()
    } else {
        [violations, missing, unknown].concat()
    };
    CheckReport {
        verdict: match (failed, reasons.is_empty()) {
            (true, _) => Conclusion::Fail,
            (false, true) => Conclusion::Pass,
            (false, false) => Conclusion::Unknown,
        },
        reasons,
        counts: counts(&facts, &invariants),
        invariants: invariants.into(),
    }
}

/// The results in the order in which reasons are given. If the `ending` of a run that was given up is a violation, it comes
/// first, because others may follow from it. Lost records and torn transactions come before their consequences.
pub(crate) fn by_importance<'a>(
    invariants: &'a [InvariantReport],
    ending: Option<&Expectation>,
) -> Vec<&'a InvariantReport> {
    let is_first = |report: &InvariantReport| {
        let first = report.anomalies.first();
        ending.is_some_and(|ending| {
            first.is_none_or(|first| first.expectation.as_ref() == Some(&ending.what))
        })
    };
    let mut ordered: Vec<_> = invariants.iter().collect();
    ordered.sort_by_key(|report| match report.invariant {
        Invariant::Expectations if is_first(report) => 0,
        Invariant::AckedIsDurable | Invariant::AtomicTransactions | Invariant::ReadCommitted => 1,
        _ => 2,
    });
    ordered
}

/// Checks one invariant. A violation counts even if the scenario says that the invariant does not
/// apply, unless the engine does not promise it.
fn check(invariant: Invariant, facts: &HistoryIndex<'_>) -> InvariantReport {
    let mut findings = ViolationLog::new(invariant, facts);
    let header = &facts.history.header;
    let excepted = header.exemption_reason(invariant);
    if excepted.is_none() {
        invariants::check(invariant, facts, &mut findings);
    }
    let report = findings.into_report();
    // These two need the same evidence, so a scenario lists only the second.
    let listed = match invariant {
        Invariant::ReleaseBeforeAssignment => Invariant::OneOwnerPerGeneration,
        other => other,
    };
    let skipped = header.skipped.iter().find(|one| one.invariant == listed);
    match excepted.or(skipped.map(|skipped| skipped.why.as_str())) {
        Some(why) if report.result != InvariantResult::Failed => InvariantReport {
            result: InvariantResult::NotApplicable,
            remarks: vec![why.to_owned()],
            ..report
        },
        _ => report,
    }
}

/// Returns one line for each invariant whose result is `result`: its first violation or, if there
/// is none, the first remark in its report.
fn reasons(invariants: &[&InvariantReport], result: InvariantResult) -> Vec<String> {
    let reasons = invariants
        .iter()
        .filter(|report| report.result == result)
        .map(|report| {
            let violation = report.anomalies.first().map(|violation| &violation.what);
            let first = violation.or(report.remarks.first());
            format!("{}: {}", report.invariant, first.map_or("", String::as_str))
        });
    reasons.collect()
}

fn counts(facts: &HistoryIndex<'_>, invariants: &[InvariantReport]) -> Counts {
    // The number of violations, if the invariant had something to check.
    let broken = |invariant| {
        let report = invariants
            .iter()
            .find(|report| report.invariant == invariant)?;
        (report.examined > 0).then_some(report.broken)
    };
    let sent = !facts.sent.is_empty();
    let unknown = facts
        .sent
        .iter()
        .filter(|value| value.ack_event_index().is_none() && !value.is_rejected());
    let acked = |presence| {
        broken(Invariant::AckedIsDurable)?;
        let acked = facts.acked.iter();
        Some(acked.filter(|acked| acked.presence == presence).count() as u64)
    };
    let allowed = facts
        .duplicates
        .iter()
        .filter(|double| facts.sent[double.index as usize].may_be_repeated())
        .count() as u64;
    // The invariant is also violated by a batch that was rejected for no reason.
    let duplicated =
        broken(Invariant::NoDuplicate).map(|all| all.min(facts.duplicates.len() as u64 - allowed));
    Counts {
        acked: sent.then_some(facts.acked.len() as u64),
        read: acked(PresenceOnReplicas::Everywhere),
        lost: acked(PresenceOnReplicas::Missing),
        duplicated,
        duplicates_allowed: duplicated.map(|_| allowed),
        reordered: broken(Invariant::Order),
        unknown: sent.then(|| unknown.count() as u64),
    }
}
