//! `verify HISTORY`: checks a recorded history again, offline.

use std::fs::File;
use std::path::{Path, PathBuf};

use chronik_scenarios::checker::{CheckReport, InvariantReport, InvariantResult, check_history};
use chronik_scenarios::history::{History, millis, read_history};
use chronik_supervisor::escape;
use serde_json::{Value, json};

use super::verdict;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, Outcome, error_of};
use crate::cli::output::printer::Printer;
use crate::cli::output::render;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev verify report/history.jsonl",
    after_long_help = "With --report DIR, a test keeps what it has recorded. `scenario` writes DIR/history.jsonl. \
`crash-test`, `run` and `verdict` write DIR/recording.msgpack. `verify` repeats the checks on such a file, and needs no \
cluster.\n\n\
Exit codes:\n  0  no invariant was violated\n  1  an invariant was violated\n  2  usage error\n  5  the file is missing, or is not a history\n  \
7  too little data to decide\n\n\
Example:\n  chronik-dev verify report/history.jsonl --json"
)]
pub(crate) struct Args {
    /// The file history.jsonl or recording.msgpack of a report
    #[arg(value_name = "HISTORY")]
    history: PathBuf,
}

/// Runs the `verify` command, which checks the recorded history of a test run for violations. Fails if the file is
/// unreadable or invalid. Violations are reported in the `Ok` result.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    if args.history.extension() == Some(verdict::RECORDING_EXTENSION.as_ref()) {
        return verdict::verify(printer, &args.history);
    }
    let history = load(args)?;
    let judgment = check_history(&history);
    let text = render::judgment::format_report(&history.header, &judgment, printer.stdout);
    let outcome = Outcome::new(json(&history, &judgment)).with_text(text);
    Ok(match error(&history, &judgment) {
        Some(failure) => outcome.with_error(failure),
        None => outcome,
    })
}

fn error(history: &History, judgment: &CheckReport) -> Option<Failure> {
    let (exit, code) = error_of(judgment.verdict, "LAW_BROKEN")?;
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

fn load(args: &Args) -> Result<History, Failure> {
    let name = escape(&args.history.display().to_string());
    let file = File::open(&args.history).map_err(|source| {
        let message = format!("cannot open the history {name}: {source}");
        Failure::new(Exit::Precondition, "NO_HISTORY", message).hint(which_file(&args.history))
    })?;
    read_history(file).map_err(|error| {
        let message = format!("{name} is not a history file");
        Failure::new(Exit::Precondition, "BAD_HISTORY", message)
            .fact(format!("caused by: {}", escape(&error.to_string())))
            .hint(which_file(&args.history))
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
