//! Renders the report as JUnit XML. Each run of a scenario is a test suite, each invariant is a
//! test case, and each metric is a property. A violated invariant is a failure.
//!
//! An invariant that does not apply is skipped. An unknown result is an error, because it must not
//! count as passed.

use std::fmt::Write as _;
use std::time::Duration;

use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};

use super::model::{Report, RunReport, ScenarioReport};
use crate::checker::{Conclusion, InvariantReport, InvariantResult, Violation};
use crate::metrics::Metric;

/// Renders the report as JUnit XML, with one test suite per scenario run.
pub fn junit(report: &Report) -> String {
    let mut document = quick_junit::Report::new("chronik-dev scenario");
    let took: Duration = report
        .scenarios
        .iter()
        .map(ScenarioReport::total_duration)
        .sum();
    document.set_time(took);
    for scenario in &report.scenarios {
        for (number, run) in (1..).zip(&scenario.runs) {
            let name = match scenario.runs.len() {
                1 => scenario.name.clone(),
                all => format!("{} (run {number} of {all})", scenario.name),
            };
            document.add_test_suite(suite(&name, run));
        }
    }
    if report.interrupted && report.number_of(Conclusion::Interrupted) == 0 {
        let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
        status.set_message("the command has not completed all its runs");
        let mut remaining = TestSuite::new("remaining runs");
        remaining.add_test_case(TestCase::new("verdict", status));
        document.add_test_suite(remaining);
    }
    document.to_string().expect("writing to memory cannot fail")
}

fn suite(name: &str, run: &RunReport) -> TestSuite {
    let mut suite = TestSuite::new(name);
    suite.set_time(run.took);
    suite.add_properties([
        ("seed", run.header.seed.to_string().as_str()),
        ("target", &run.header.target),
        ("repeat", &run.header.repeat),
        ("verdict", run.conclusion.name()),
    ]);
    suite.add_properties(run.settings().map(|(name, value)| (name, value)));
    for metric in Metric::ALL {
        if let Some(value) = run.metrics.value(metric) {
            suite.add_property((metric.key(), value.to_string().as_str()));
        }
    }
    for invariant in &run.check.invariants {
        let mut case = TestCase::new(invariant.invariant.name(), status(invariant));
        case.set_classname(&run.header.scenario);
        case.set_assertions(invariant.examined as usize);
        if invariant.result == InvariantResult::Passed && !invariant.remarks.is_empty() {
            case.set_system_out(invariant.remarks.join("\n"));
        }
        suite.add_test_case(case);
    }
    // An unknown or interrupted verdict is an additional test case with all reasons.
    if matches!(
        run.conclusion,
        Conclusion::Unknown | Conclusion::Interrupted
    ) {
        let word = run.conclusion.name();
        let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
        status.set_type(word);
        status.set_message(format!("the verdict is {word}"));
        status.set_description(run.check.reasons.join("\n"));
        let mut case = TestCase::new("verdict", status);
        case.set_classname(&run.header.scenario);
        suite.add_test_case(case);
    }
    suite
}

fn status(invariant: &InvariantReport) -> TestCaseStatus {
    let remark = invariant.remarks.first().map_or("", String::as_str);
    match invariant.result {
        InvariantResult::Passed => TestCaseStatus::success(),
        InvariantResult::Failed => {
            let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
            status.set_type("invariant");
            status.set_message(violations(invariant));
            let shown: Vec<String> = invariant.anomalies.iter().map(violation_text).collect();
            status.set_description(shown.join("\n"));
            status
        }
        InvariantResult::Unknown | InvariantResult::ExpectedLoss => {
            let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
            status.set_type(invariant.result.name());
            status.set_message(remark);
            status.set_description(invariant.remarks.join("\n"));
            status
        }
        InvariantResult::NotApplicable => {
            let mut status = TestCaseStatus::skipped();
            status.set_message(remark);
            status
        }
    }
}

/// The first violation, and the total number of violations.
fn violations(invariant: &InvariantReport) -> String {
    let first = invariant.anomalies.first();
    let first = first.map_or_else(
        || invariant.invariant.to_string(),
        |violation| violation.what.clone(),
    );
    match invariant.broken {
        0 | 1 => first,
        times => format!("{first} ({times} violations)"),
    }
}

fn violation_text(violation: &Violation) -> String {
    let mut text = format!("{}\n", violation.what);
    for evidence in &violation.evidence {
        let _infallible = writeln!(text, "  {}  {}", evidence.at, evidence.what);
    }
    let _infallible = writeln!(text, "  repeat: {}", violation.repeat);
    text
}
