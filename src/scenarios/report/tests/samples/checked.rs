//! Sample runs with hand-written check results.

use std::time::Duration;

use super::{HOSTILE, KILLED, LED_AGAIN, LOAD, SampleRun, report};
use crate::Invariant;
use crate::checker::{
    CheckReport, Counts, EventKind, InvariantReport, InvariantResult, RelatedEvent, Violation,
};
use crate::history::Micros;
use crate::metrics::measure;
use crate::report::{Report, RunReport, ScenarioReport};
use chronik_report::{Conclusion, Explanation, Participant, Step};

/// A hand-written check result with one invariant of each outcome. The documents made from it stay
/// the same when the checker changes.
fn check(verdict: Conclusion) -> CheckReport {
    let invariant = |invariant, result, examined| InvariantReport {
        invariant,
        result,
        examined,
        broken: 0,
        remarks: Vec::new(),
        anomalies: Vec::new(),
    };
    let failed = verdict == Conclusion::Fail;
    let mut durable = invariant(Invariant::AckedIsDurable, InvariantResult::Passed, 14_640);
    let mut order = invariant(Invariant::Order, InvariantResult::Passed, 14_640);
    let mut absent = invariant(
        Invariant::CommittedOffsets,
        InvariantResult::NotApplicable,
        0,
    );
    absent.remarks = vec![String::from("no group reads in this scenario")];
    if failed {
        durable.result = InvariantResult::Failed;
        durable.broken = 2;
        durable.anomalies = vec![violation()];
    }
    if verdict == Conclusion::Unknown {
        order.result = InvariantResult::Unknown;
        order.remarks = vec![String::from("node-3's copy was not read: time-out")];
    }
    let reasons = match verdict {
        Conclusion::Pass => Vec::new(),
        Conclusion::Fail => vec![format!("acked is durable: {}", violation().what)],
        _ => {
            vec![String::from("order: node-3's copy was not read: time-out")]
        }
    };
    let counts = Counts {
        acked: Some(14_640),
        read: (verdict != Conclusion::Unknown).then_some(14_638 + 2 * u64::from(!failed)),
        lost: (verdict != Conclusion::Unknown).then_some(2 * u64::from(failed)),
        duplicated: Some(0),
        duplicates_allowed: Some(0),
        reordered: Some(0),
        unknown: Some(0),
    };
    let invariants = vec![durable, order, absent];
    CheckReport {
        verdict,
        reasons,
        invariants,
        counts,
    }
}

fn violation() -> Violation {
    let evidence = |at, kind, what: &str| RelatedEvent {
        at: Micros(at),
        answered: Micros(at),
        kind,
        node: None,
        what: what.to_owned(),
    };
    Violation {
        invariant: Invariant::AckedIsDurable,
        what: String::from("v0.17 was acked at offset 17 of orders-0 and is on no replica"),
        partition: Some(String::from("orders-0")),
        offset: Some(17),
        expectation: None,
        needs_no_fault: false,
        value: Some(String::from("v0.17")),
        evidence: vec![
            evidence(
                2_499_000,
                EventKind::Write,
                "client-1 sends v0.17 to node-1 for orders-0, acked",
            ),
            evidence(KILLED, EventKind::Fault, "fault begins: kill node-1"),
            evidence(
                LED_AGAIN,
                EventKind::Leader,
                "node-3 reports node-2 as leader of orders-0 in epoch 2",
            ),
            evidence(LOAD.end, EventKind::Replica, HOSTILE),
        ],
        explanation: Explanation {
            steps: vec![Step::new(
                Some(Micros(LOAD.end)),
                Participant::test(),
                HOSTILE,
            )],
            ..Explanation::default()
        },
        repeat: String::from("chronik-dev scenario leader-failover --seed 42"),
    }
}

/// A scenario with one run of a plot and a hand-written check result.
pub(crate) fn checked(plot: SampleRun, verdict: Conclusion) -> ScenarioReport {
    let history = plot.history();
    let metrics = measure(&history);
    let took = Duration::from_millis(5_640);
    let run = RunReport::new(&history, check(verdict), metrics, took);
    ScenarioReport::new(plot.scenario, vec![run])
}

pub(crate) fn one_of_each() -> Report {
    let named = |scenario| SampleRun {
        scenario,
        ..SampleRun::good()
    };
    let mut several = checked(named("network-partition"), Conclusion::Pass);
    several.runs.extend(
        checked(
            SampleRun {
                slower: 31_000,
                ..named("network-partition")
            },
            Conclusion::Pass,
        )
        .runs,
    );
    let mut failed = checked(SampleRun::good(), Conclusion::Fail);
    failed.runs[0].kept = Some("out/leader-failover/run-1".into());
    report(vec![
        checked(named("clean-startup"), Conclusion::Pass),
        failed,
        checked(named("pause-leader"), Conclusion::Unknown),
        several,
        checked(SampleRun::interrupted(), Conclusion::Unknown),
    ])
}
