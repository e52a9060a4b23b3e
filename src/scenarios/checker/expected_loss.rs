//! The verdict for settings with which a fault may lose acked records, such as `acks=1`.
//!
//! The offsets of lost records are used again, which violates several invariants. So the history is
//! checked as if the lost records had not been acked. Any other violation still counts, for example
//! the loss of a record that a consumer had read.

use chronik_platform::host::HashSet;
use chronik_report::Conclusion;

use super::facts::{HistoryIndex, PresenceOnReplicas};
use super::{CheckReport, Counts, InvariantResult, check_strictly};
use crate::Invariant;
use crate::history::{History, Phase, ProduceOutcome};

/// Checks `history` a second time, now tolerating the loss of acked records, because some engines are allowed to lose
/// them during faults. The returned report marks the loss as expected. `strict_counts` has the record counts from the
/// first check, which tolerated no loss.
///
/// Returns `None` if the first check stands: the engine allows no loss, no record was lost, a lost record had been
/// read, or no injected fault is known to have taken effect.
pub(super) fn check(history: &History, strict_counts: Counts) -> Option<CheckReport> {
    let why = history.header.engine.as_ref()?.allowed_loss.as_ref()?;
    let lost = strict_counts
        .lost
        .filter(|lost| *lost > 0 && history.faults.iter().any(|fault| fault.proven.is_some()))?;
    let mut report = check_strictly(&without_lost_acks(history));
    // A lost record had been read, which no setting allows. So the loss itself is the failure to report.
    if report.invariant(Invariant::OneOffsetOneValue).result == InvariantResult::Failed {
        return None;
    }
    report.counts = Counts {
        reordered: report.counts.reordered,
        ..strict_counts
    };
    let reason = format!("{lost} acked records were lost, which is allowed: {why}");
    for it in &mut report.invariants {
        if it.invariant == Invariant::AckedIsDurable && it.result == InvariantResult::Passed {
            it.result = InvariantResult::ExpectedLoss;
            it.remarks.insert(0, reason.clone());
        }
    }
    // Like a violation, a loss counts even if other checks lack evidence. Their reasons stay.
    if report.verdict != Conclusion::Fail {
        report.verdict = Conclusion::ExpectedLoss;
        report.reasons.insert(0, reason);
    }
    Some(report)
}

/// Makes the result of each lost batch unknown, unless it was sent after all faults were healed.
fn without_lost_acks(history: &History) -> History {
    let facts = HistoryIndex::new(history);
    let lost: HashSet<_> = facts
        .acked
        .iter()
        .filter(|acked| acked.presence == PresenceOnReplicas::Missing)
        .map(|value| facts.contents.values.id(value.index))
        .collect();
    let after = history
        .phases
        .iter()
        .rfind(|mark| mark.phase == Phase::After);
    let mut changed = history.clone();
    for attempt in &mut changed.attempts {
        let is_early = after.is_none_or(|after| attempt.sent < after.at);
        if is_early && attempt.is_acked() && lost.contains(&attempt.values.0) {
            let why = String::from("acked, and lost in a fault");
            attempt.outcome = ProduceOutcome::Unknown { code: None, why };
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::check_history;
    use crate::checker::tests::history_builder::{HistoryBuilder, NODES};
    use crate::history::{
        EnginePromises, Event, FaultBegan, FaultKind, FaultNumber, FaultProven,
        InapplicableInvariant, Micros, PhaseMark,
    };

    /// Value 2 is acked and lost, and value 3 gets its offset.
    fn losing() -> HistoryBuilder {
        HistoryBuilder::new().acked(1, 0).acked(2, 1).acked(3, 1)
    }

    fn killed(history: HistoryBuilder) -> HistoryBuilder {
        history
            .event(Event::FaultBegan(FaultBegan {
                at: Micros(25),
                fault: FaultNumber(1),
                kind: FaultKind::Kill,
                nodes: NODES[..1].to_vec(),
                edges: Vec::new(),
            }))
            .event(Event::FaultProven(FaultProven {
                at: Micros(26),
                fault: FaultNumber(1),
                proof: String::new(),
            }))
    }

    fn checked(history: HistoryBuilder, engine: EnginePromises) -> CheckReport {
        let mut history = history.copies(&[1, 3]).finish();
        history.healed = Some(Micros(0));
        history.header.engine = Some(engine);
        check_history(&history)
    }

    fn may_lose() -> EnginePromises {
        EnginePromises {
            allowed_loss: Some("acks=1".into()),
            ..EnginePromises::default()
        }
    }

    #[test]
    fn a_record_loss_that_the_engine_guarantees_allow_gets_the_expected_loss_verdict() {
        let report = checked(killed(losing()), may_lose());
        assert_eq!(
            (report.verdict, report.counts.lost),
            (Conclusion::ExpectedLoss, Some(1)),
            "{:?}",
            report.reasons
        );
    }

    #[test]
    fn the_verdict_is_failed_if_the_guarantees_of_the_engine_do_not_allow_a_record_loss() {
        let healed = Event::Phase(PhaseMark {
            at: Micros(15),
            phase: Phase::After,
            quorum: true,
        });
        for (history, engine) in [
            (killed(losing()), EnginePromises::default()),
            (losing(), may_lose()),
            (killed(losing()).event(healed), may_lose()),
            (killed(losing()).read(1, 24, &[(1, 2)]), may_lose()),
        ] {
            assert_eq!(checked(history, engine).verdict, Conclusion::Fail);
        }
    }

    #[test]
    fn the_checker_skips_an_invariant_that_the_broker_under_test_does_not_guarantee() {
        let invariant = Invariant::AckedIsDurable;
        let excepted = vec![InapplicableInvariant {
            invariant,
            why: String::new(),
        }];
        let report = checked(
            losing(),
            EnginePromises {
                excepted,
                allowed_loss: None,
            },
        );
        assert_eq!(
            report.invariant(invariant).result,
            InvariantResult::NotApplicable
        );
    }
}
