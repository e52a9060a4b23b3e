//! The report as JUnit XML. Each run of a scenario is a test suite, each invariant is a test case, and each metric is a
//! property. An invariant that does not apply is skipped.

use chronik_report::Conclusion;
use chronik_report::junit::{self, Case, Suite};

use super::model::{Report, RunReport};
use crate::checker::{InvariantReport, InvariantResult, Violation};
use crate::metrics::Metric;

pub(super) fn junit(report: &Report) -> String {
    let mut suites = Vec::new();
    for scenario in &report.scenarios {
        for (number, run) in (1..).zip(&scenario.runs) {
            let name = match scenario.runs.len() {
                1 => scenario.name.clone(),
                all => format!("{} (run {number} of {all})", scenario.name),
            };
            suites.push(suite(name, run));
        }
    }
    if report.interrupted && report.number_of(Conclusion::Interrupted) == 0 {
        let verdict = Case {
            name: "verdict".into(),
            conclusion: Some(Conclusion::Interrupted),
            message: "the command has not completed all its runs".into(),
            ..Case::default()
        };
        suites.push(Suite {
            name: "remaining runs".into(),
            cases: vec![verdict],
            ..Suite::default()
        });
    }
    junit::write("chronik-dev scenario", suites)
}

fn suite(name: String, run: &RunReport) -> Suite {
    let mut cases: Vec<Case> = run.check.invariants.iter().map(case).collect();
    // No single invariant may show why the verdict is unknown or interrupted.
    if matches!(
        run.conclusion,
        Conclusion::Unknown | Conclusion::Interrupted
    ) {
        cases.push(Case {
            name: "verdict".into(),
            conclusion: Some(run.conclusion),
            message: format!("the verdict is {}", run.conclusion.name()),
            details: run.check.reasons.join("\n"),
            ..Case::default()
        });
    }
    for case in &mut cases {
        case.class = Some(run.header.scenario.clone());
    }
    Suite {
        name,
        took: Some(run.took),
        properties: properties(run),
        cases,
    }
}

fn properties(run: &RunReport) -> Vec<(String, String)> {
    let facts = [
        ("seed", run.header.seed.to_string()),
        ("target", run.header.target.clone()),
        ("repeat", run.header.repeat.clone()),
        ("verdict", run.conclusion.name().to_owned()),
    ];
    let settings = run
        .settings()
        .map(|(name, value)| (name.as_str(), value.clone()));
    let metrics = Metric::ALL
        .into_iter()
        .filter_map(|metric| Some((metric.key(), run.metrics.value(metric)?.to_string())));
    facts
        .into_iter()
        .chain(settings)
        .chain(metrics)
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn case(invariant: &InvariantReport) -> Case {
    let first_remark = invariant.remarks.first().cloned().unwrap_or_default();
    let (message, details) = match invariant.result {
        InvariantResult::Failed => (
            violations(invariant),
            invariant.anomalies.iter().map(violation_text).collect(),
        ),
        InvariantResult::NotApplicable => (first_remark, Vec::new()),
        _ => (first_remark, invariant.remarks.clone()),
    };
    Case {
        name: invariant.invariant.name().to_owned(),
        conclusion: invariant.result.conclusion(),
        message,
        details: details.join("\n"),
        assertions: Some(invariant.examined as usize),
        ..Case::default()
    }
}

/// The first violation, and the total number of violations.
fn violations(invariant: &InvariantReport) -> String {
    let first = invariant.anomalies.first().map_or_else(
        || invariant.invariant.to_string(),
        |violation| violation.what.clone(),
    );
    match invariant.broken {
        0 | 1 => first,
        times => format!("{first} ({times} violations)"),
    }
}

fn violation_text(violation: &Violation) -> String {
    let Violation {
        what,
        explanation,
        repeat,
        ..
    } = violation;
    format!("{what}\n{explanation}repeat: {repeat}\n")
}
