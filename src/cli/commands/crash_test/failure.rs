//! The error for a crash test that could not run.

use std::collections::BTreeSet;

use chronik_application::crash_test::CrashTestError;
use chronik_application::{CheckError, LOG_MARK, PostgresError, RunnerError, last_error};
use chronik_client::ErrorCode;
use chronik_supervisor::escape;
use chronik_supervisor::traffic::{IncidentKind, Traffic};

use super::service_log::ServiceLog;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};

/// An error shows this many of the last lines of the log.
const OUTPUT_LINES: usize = 10;

pub(super) fn failure(error: CrashTestError, log: &ServiceLog, traffic: &Traffic) -> Failure {
    let error = match error {
        CrashTestError::Control(error) | CrashTestError::Runner(RunnerError::Control(error)) => {
            return error.into();
        }
        CrashTestError::Container(error) => {
            return log_excerpt(log)
                .into_iter()
                .fold(error.into(), Failure::fact);
        }
        CrashTestError::StillConnected => return still_connected(&error),
        other => other,
    };
    let Some(hint) = hint(&error, log) else {
        return with_refusals(
            Failure::new(Exit::Unknown, FailureCode::Unknown, error.to_string()),
            traffic,
        );
    };
    let failure = Failure::new(
        Exit::Precondition,
        FailureCode::ServiceNotReady,
        error.to_string(),
    );
    // A refusal is the likely cause, and the usual hint would then mislead.
    let failure = if traffic.refusals.is_empty() {
        failure.hint(hint)
    } else {
        with_refusals(failure, traffic)
    };
    // A service that has fetched records has overcome the refusals at its start.
    let has_fetched = traffic.fetches.iter().any(|fetch| fetch.records > 0);
    refusals(traffic)
        .filter(|_| !has_fetched)
        .chain(log_excerpt(log))
        .fold(failure, Failure::fact)
}

fn with_refusals(failure: Failure, traffic: &Traffic) -> Failure {
    traffic.refusals.iter().fold(failure, |failure, refusal| {
        let remedies = refusal.remedies().into_iter().map(|remedy| escape(&remedy));
        remedies.fold(failure.fact(escape(&refusal.to_string())), Failure::hint)
    })
}

fn still_connected(error: &CrashTestError) -> Failure {
    Failure::new(Exit::Unknown, FailureCode::Unknown, error.to_string())
        .hint("if your command starts the service elsewhere, the service still runs: stop it. Then test the service itself, or give `docker run` or `docker compose up SERVICE` directly, without a script or sudo")
        .hint("if another program uses the cluster, stop that; `docker compose up --no-deps SERVICE` starts no other service")
}

/// `None` for an error of the cluster or of a check.
fn hint(error: &CrashTestError, log: &ServiceLog) -> Option<&'static str> {
    Some(match error {
        CrashTestError::Control(_)
        | CrashTestError::Runner(RunnerError::Control(_))
        | CrashTestError::Container(_)
        | CrashTestError::StillConnected
        | CrashTestError::Cluster(_)
        | CrashTestError::TimedOut(_)
        | CrashTestError::Check(_) => return None,
        CrashTestError::Feed(_) => "give JSON samples that fit the schema: --feed TOPIC=FILE",
        CrashTestError::Store(CheckError::Postgres {
            source: PostgresError::NoUrl,
            ..
        }) => {
            "name the variable that has the URL with --dependency, or put the URL into the rule, as in postgresql://app@localhost/shop#invoices.order_id"
        }
        CrashTestError::Store(_) => {
            "check the URL and the names in the rule, which are case-sensitive; if the URL has no user or password, set PGUSER and PGPASSWORD"
        }
        CrashTestError::Search(_) => {
            "name the output with --expect 'TOPIC -> postgres:TABLE.COLUMN'"
        }
        CrashTestError::NoInputFound(_) => {
            "name its input topic with --feed TOPIC; if its input does not come from Kafka, use --feed-command"
        }
        CrashTestError::RejectedInput(_) => {
            "put a record that it accepts into a file, and name that with --feed TOPIC=FILE; if it rejects ids of nine digits, give --expect and --first-id"
        }
        CrashTestError::NoIdField(_) => {
            "name that field and the output, as in --expect 'TOPIC.FIELD -> OUTPUT'; an output is TOPIC.FIELD, postgres:TABLE.COLUMN or exec:COMMAND"
        }
        CrashTestError::NoOutputFound(_) if log_has_error(log) => {
            "if it rejects the records, put one that it accepts into a file, and name that with --feed TOPIC=FILE; if it has stored them, name the place with --expect"
        }
        CrashTestError::NoOutputFound(_) => {
            "name the output with --expect, such as 'TOPIC -> postgres:TABLE.COLUMN' or 'TOPIC -> exec:COMMAND'"
        }
        CrashTestError::RepeatedSamples => {
            "name the unique field in the rule, or write unique records with --feed-command; if the ids are too long for the service, choose others with --first-id"
        }
        CrashTestError::ChangedSamples(_) => {
            "check the rule and the service; if that field is a foreign key, write the records with --feed-command; if the ids are too long for the service, choose others with --first-id"
        }
        CrashTestError::Reset(_) => {
            "the command of --reset must also succeed before the first test, when the tables may not exist yet"
        }
        CrashTestError::FeedCommand(_) => {
            "try it by hand with FEED_FIRST=123456789 FEED_COUNT=1; if that id is too long, choose another with --first-id; for a slow start, raise --timeout"
        }
        CrashTestError::DependencyDown { .. } => {
            "start the dependency first; in RELAY_PORT:PORT, the second port is the dependency's own; with Docker Desktop, its container must publish that port"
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
            "let the service connect to $KAFKA_BOOTSTRAP_SERVERS; if its address is fixed, such as localhost:9092, stop whatever listens there and add --port-base 9092; for a slow start, raise --timeout"
        }
        CrashTestError::NotFetching(_) => {
            "does it subscribe to the input topic of the test, with the security protocol of the cluster? --topic creates other topics that it needs, and --timeout waits longer"
        }
    })
}

fn log_has_error(log: &ServiceLog) -> bool {
    let lines = log.tail().unwrap_or_default();
    last_error(lines.iter().map(String::as_str)).is_some()
}

fn refusals(traffic: &Traffic) -> impl Iterator<Item = String> {
    let codes = traffic
        .incidents
        .iter()
        .filter_map(|incident| match incident.kind {
            IncidentKind::Error(_, code) => Some(code),
            IncidentKind::NoResponse | IncidentKind::Rebalance => None,
        });
    let errors = codes
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|code| format!("the broker answered with {}", ErrorCode(code).name()));
    traffic
        .unexplained_refusals()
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
