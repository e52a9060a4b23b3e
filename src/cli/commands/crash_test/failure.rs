//! The error for a crash test that could not run.

use std::collections::BTreeSet;

use chronik_application::crash_test::CrashTestError;
use chronik_application::{LOG_MARK, RunnerError, last_error};
use chronik_client::ErrorCode;
use chronik_supervisor::escape;
use chronik_supervisor::traffic::{IncidentKind, Traffic};

use super::service_log::ServiceLog;
use crate::cli::output::outcome::{Exit, Failure};

/// An error shows this many of the last lines of the log.
const OUTPUT_LINES: usize = 10;

pub(super) fn failure(error: CrashTestError, log: &ServiceLog, traffic: &Traffic) -> Failure {
    let hint = match error {
        CrashTestError::Control(error) | CrashTestError::Runner(RunnerError::Control(error)) => {
            return error.into();
        }
        CrashTestError::Cluster(_) | CrashTestError::TimedOut(_) | CrashTestError::Check(_) => {
            return Failure::new(Exit::Unknown, "UNKNOWN", error.to_string());
        }
        CrashTestError::Feed(_) => "give JSON samples that fit the schema: --feed TOPIC=FILE",
        CrashTestError::OldOutputs(_) => {
            "empty the store with --reset COMMAND, and print no heading"
        }
        CrashTestError::RepeatedSamples => {
            "name the unique field in the rule, or write unique records with --feed-command"
        }
        CrashTestError::ChangedSamples(_) => {
            "check the rule and the service; if that field is a foreign key, write the records with --feed-command"
        }
        CrashTestError::Reset(_) => {
            "the command of --reset must also succeed before the first test"
        }
        CrashTestError::FeedCommand(_) => {
            "try it by hand with FEED_FIRST=1 FEED_COUNT=1; for a slow start, raise --timeout"
        }
        CrashTestError::DependencyDown { .. } => {
            "start it first; in RELAY_PORT:PORT, its own port is the second"
        }
        CrashTestError::RelayPort { .. } => "the first port of --dependency must be a free one",
        CrashTestError::Runner(RunnerError::Process(_)) | CrashTestError::Process(_) => {
            "chronik-dev doctor looks for the usual causes"
        }
        CrashTestError::Runner(RunnerError::Spawn { .. }) => {
            "give the program and its arguments as separate words after --"
        }
        CrashTestError::Exited(_) => {
            "the service must keep running; `chronik-dev run --faults` tests a command that ends"
        }
        CrashTestError::NotConnected(_) => {
            "let it connect to $KAFKA_BOOTSTRAP_SERVERS, or for a fixed address stop the cluster that has it and use --port-base 9092; for a slow start, raise --timeout"
        }
        CrashTestError::NotFetching(_) => {
            "does it subscribe to the topic of --feed, with the security protocol of the cluster? --topic creates other topics that it needs, and --timeout waits longer"
        }
    };
    let failure =
        Failure::new(Exit::Precondition, "SERVICE_NOT_READY", error.to_string()).hint(hint);
    refusals(traffic)
        .chain(log_excerpt(log))
        .fold(failure, Failure::fact)
}

fn refusals(traffic: &Traffic) -> impl Iterator<Item = String> {
    let codes = traffic
        .incidents
        .iter()
        .filter_map(|incident| match incident.kind {
            IncidentKind::Error(code) => Some(code),
            IncidentKind::NoResponse | IncidentKind::Rebalance => None,
        });
    let errors = codes
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|code| format!("the broker answered with {}", ErrorCode(code).name()));
    traffic
        .refused_requests
        .iter()
        .map(|name| format!("the broker refused {name}: it does not support that version"))
        .chain(errors)
}

/// The last lines, after the last error above them: a stack trace or a shutdown often follows the cause.
fn log_excerpt(log: &ServiceLog) -> Vec<String> {
    let lines = log.tail().unwrap_or_default();
    let own: Vec<_> = lines
        .iter()
        .map(String::as_str)
        .filter(|line| !line.starts_with(LOG_MARK))
        .collect();
    let (earlier, last) = own.split_at(own.len().saturating_sub(OUTPUT_LINES));
    let cause = last_error(earlier.iter().copied())
        .into_iter()
        .flat_map(|line| [line, "..."]);
    let shown = cause
        .chain(last.iter().copied())
        .map(|line| format!("| {}", escape(line)));
    shown
        .chain((!own.is_empty()).then(|| format!("log: {}", log.path.display())))
        .collect()
}
