//! Reports as JSON.
//!
//! [`json_summary`] is the stable format of `scenario --json`. [`full_report`] adds every run in full: each metric
//! with the start and end of its measurement, every invariant and every violation. A value that was
//! not measured is null, never 0. Interrupted scenarios are counted as unknown, those with an
//! expected loss as failed.

use chronik_report::Conclusion;
use serde_json::{Map, Value, json};

use super::model::{Report, RunReport, ScenarioReport, SkippedScenario};
use crate::history::{Micros, RecordedFault, millis};
use crate::metrics::{ExceptedTime, Interval, Metric, Unit};

/// Summarizes the scenario results as JSON. `scenario --json` prints this summary as its `data` field.
pub fn json_summary(report: &Report) -> Value {
    with_scenarios(report, scenario)
}

/// Builds the content of `report.json`: the summary that [`json_summary`] returns, plus the details of each scenario run.
pub fn full_report(report: &Report) -> Value {
    let mut full = with_scenarios(report, |one| {
        let mut data = scenario(one);
        data["runs"] = one.runs.iter().map(run).collect();
        data
    });
    full["schema_version"] = json!(1);
    full
}

fn with_scenarios(report: &Report, show: impl Fn(&ScenarioReport) -> Value) -> Value {
    json!({
        "seed": report.seed,
        "verdict": report.conclusion().name(),
        "scenarios": report.scenarios.iter().map(show).collect::<Value>(),
        "passed": report.number_of(Conclusion::Pass),
        "failed": report.number_of(Conclusion::Fail) + report.number_of(Conclusion::ExpectedLoss),
        "skipped": report.skipped.iter().map(skipped).collect::<Value>(),
        "untested_settings": report.untested(),
        "unknown": report.number_of(Conclusion::Unknown)
            + report.number_of(Conclusion::Interrupted),
    })
}

fn skipped(skipped: &SkippedScenario) -> Value {
    json!({ "name": skipped.name, "why": skipped.why })
}

fn scenario(scenario: &ScenarioReport) -> Value {
    json!({
        "name": scenario.name,
        "verdict": scenario.conclusion().name(),
        "took_ms": millis(scenario.total_duration()),
        "metrics": metrics(scenario),
        "counts": {
            "acked": scenario.sum_counter(|counts| counts.acked),
            "read": scenario.sum_counter(|counts| counts.read),
            "lost": scenario.sum_counter(|counts| counts.lost),
            "duplicated": scenario.sum_counter(|counts| counts.duplicated),
            "reordered": scenario.sum_counter(|counts| counts.reordered),
            "unknown": scenario.sum_counter(|counts| counts.unknown),
        },
        "reasons": scenario.reported_run().check.reasons,
        "anomalies": scenario.violations().collect::<Vec<_>>(),
        "faults": scenario.runs.iter().flat_map(|run| &run.faults).map(fault).collect::<Value>(),
        "exceptions": scenario.runs.iter().flat_map(|run| &run.exceptions).map(exception).collect::<Value>(),
        "report": scenario.output_dir(),
    })
}

/// One value for each metric, or its distribution if there are several runs.
fn metrics(scenario: &ScenarioReport) -> Value {
    let shown = Metric::ALL.map(|metric| {
        let value = match scenario.runs.as_slice() {
            [only] => number(metric, only.metrics.value(metric)),
            _ => json!(scenario.distribution(metric)),
        };
        (metric.key().to_owned(), value)
    });
    Value::Object(Map::from_iter(shown))
}

fn number(metric: Metric, value: Option<f64>) -> Value {
    match metric.unit() {
        Unit::Millis => json!(value),
        Unit::Count => json!(value.map(|value| value as u64)),
    }
}

fn exception(exception: &ExceptedTime) -> Value {
    json!({ "why": exception.why, "ms": millis(exception.length) })
}

fn fault(fault: &RecordedFault) -> Value {
    json!({
        "fault": fault.to_string(),
        "kind": fault.began.kind,
        "nodes": fault.began.nodes,
        "edges": fault.began.edges,
        "began_ms": fault.began.at.ms(),
        "proven_ms": fault.proven.as_ref().map(|proven| proven.at.ms()),
        "ended_ms": fault.ended.map(Micros::ms),
        "proof": fault.proven.as_ref().map(|proven| &proven.proof),
    })
}

fn run(run: &RunReport) -> Value {
    let shown = Metric::ALL.map(|metric| {
        let value = match metric.unit() {
            Unit::Millis => json!(run.metrics.measured_interval(metric).map(measured)),
            Unit::Count => number(metric, run.metrics.value(metric)),
        };
        (metric.key().to_owned(), value)
    });
    json!({
        "verdict": run.conclusion.name(),
        "took_ms": millis(run.took),
        "header": run.header,
        "metrics": Value::Object(Map::from_iter(shown)),
        "judgement": run.check,
        "faults": run.faults.iter().map(fault).collect::<Value>(),
        "kept": run.kept,
    })
}

/// A metric with the start and end of its measurement, in milliseconds.
fn measured(measured: &Interval) -> Value {
    json!({
        "ms": millis(measured.length()),
        "from_ms": measured.from.ms(),
        "to_ms": measured.to.ms(),
        "what": measured.what,
    })
}
