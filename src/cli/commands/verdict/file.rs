//! `verdict FILE`: checks the history of a scenario or the recording of an application again, without a cluster.

use std::fs::File;
use std::path::Path;

use chronik_application::Recording;
use chronik_application::report::ApplicationReport;
use chronik_scenarios::checker::{CheckReport, InvariantReport, InvariantResult, check_history};
use chronik_scenarios::history::{History, millis, read_history};
use chronik_supervisor::escape;
use serde_json::{Value, json};

use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome, error_of};
use crate::cli::output::printer::Printer;
use crate::cli::output::render;

/// Fails if the file is unreadable or invalid. Violations are reported in the `Ok` result.
pub(super) fn check(printer: &Printer, path: &Path) -> CommandResult {
    if path.extension() == Path::new(super::RECORDING).extension() {
        check_recording(printer, path)
    } else {
        check_scenario(printer, path)
    }
}

fn check_recording(printer: &Printer, path: &Path) -> CommandResult {
    let name = path.display();
    let bytes = std::fs::read(path)
        .map_err(|source| Failure::system(format!("cannot read {name}"), &source))?;
    let recording = Recording::decode(&bytes).ok_or_else(|| {
        Failure::usage(format!(
            "{name} is damaged, or is not a recording of this version of chronik-dev"
        ))
    })?;
    super::outcome(printer, &ApplicationReport::new(recording), None)
}

fn check_scenario(printer: &Printer, path: &Path) -> CommandResult {
    let history = load(path)?;
    let judgment = check_history(&history);
    let text = render::judgment::format_report(&history.header, &judgment, printer.stdout);
    let outcome = Outcome::new(json(&history, &judgment)).with_text(text);
    Ok(match error(&history, &judgment) {
        Some(failure) => outcome.with_error(failure),
        None => outcome,
    })
}

fn error(history: &History, judgment: &CheckReport) -> Option<Failure> {
    let (exit, code) = error_of(judgment.verdict, FailureCode::LawBroken)?;
    let of = |result| {
        judgment
            .invariants
            .iter()
            .filter(move |verdict: &&InvariantReport| verdict.result == result)
            .map(|verdict| verdict.invariant.name())
            .collect::<Vec<_>>()
    };
    let details =
        json!({"broken": of(InvariantResult::Failed), "unknown": of(InvariantResult::Unknown)});
    let message = judgment.reasons.join("\n");
    let failure = Failure::new(exit, code, message).with_details(details);
    Some(failure.hint(format!("repeat it: {}", history.header.repeat)))
}

fn load(path: &Path) -> Result<History, Failure> {
    let name = escape(&path.display().to_string());
    let file = File::open(path).map_err(|source| {
        let message = format!("cannot open the history {name}: {source}");
        Failure::new(Exit::Precondition, FailureCode::NoHistory, message).hint(which_file(path))
    })?;
    read_history(file).map_err(|error| {
        let message = format!("{name} is not a history file");
        Failure::new(Exit::Precondition, FailureCode::BadHistory, message)
            .fact(format!("caused by: {}", escape(&error.to_string())))
            .hint(which_file(path))
    })
}

/// The hint for a path that is no history. If it is the directory of a report, names the file in it.
fn which_file(given: &Path) -> String {
    let files = ["history.jsonl", "recording.msgpack"].map(|name| given.join(name));
    match files.iter().find(|file| file.is_file()) {
        Some(file) => {
            let file = escape(&file.display().to_string());
            format!("name the file instead of its directory: {file}")
        }
        None => String::from(
            "name a file that a test wrote with --report DIR: DIR/history.jsonl of `scenario`, \
             or DIR/recording.msgpack of `crash-test`, `run` or `verdict`",
        ),
    }
}

fn json(history: &History, judgment: &CheckReport) -> Value {
    let invariants: Vec<Value> = judgment.invariants.iter().map(invariant).collect();
    let anomalies: Vec<_> = judgment.violations().collect();
    json!({
        "scenario": history.header.scenario,
        "seed": history.header.seed,
        "target": history.header.target,
        "took_ms": history.end.map(|end| millis(end.at.duration())),
        "verdict": judgment.verdict,
        "reasons": judgment.reasons,
        "invariants": invariants,
        "counts": judgment.counts,
        "anomalies": anomalies,
    })
}

fn invariant(verdict: &InvariantReport) -> Value {
    json!({
        "invariant": verdict.invariant,
        "result": verdict.result,
        "examined": verdict.examined,
        "broken": verdict.broken,
        "remarks": verdict.remarks,
    })
}
