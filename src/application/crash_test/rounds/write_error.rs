//! `write-error`: the dependency answers one statement with an error. PostgreSQL raises a deadlock, and HTTP gives status 503.
//!
//! The failed statement has no effect. The service may retry it, exit, or write a dead letter. The idle service gets one
//! record after the other, and each time the error hits a statement that it has not hit yet.

use std::collections::HashSet;

use chronik_supervisor::DependencyFault;
use tokio::sync::oneshot;

use super::shared::messages::{
    MAX_MESSAGES, MAX_SAMPLES, batch_timeout, for_each_dependency, learn_idle_messages,
    record_fault, sweep_was_cut, try_without_tls,
};
use crate::crash_test::dependency::{HeldRejection, Protocol, Statement};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_dependency(harness, test_dependency).await
}

async fn test_dependency(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    require_readable_protocol(harness, dependency).await?;
    learn_idle_messages(harness).await?;
    harness.wait_for_rules().await?;
    let samples = harness.feed.sample_count();
    let mut max_statements = 0;
    for sample in 0..samples.min(MAX_SAMPLES) {
        let statements = reject_each_statement(harness, dependency, sample).await?;
        max_statements = max_statements.max(statements);
    }
    let has_hit_batch = reject_within_batch(harness, dependency, max_statements).await?;
    if !has_hit_batch && max_statements == 0 {
        let why = "the service sent no SQL statement or HTTP request into which the test can inject an error";
        return Err(not_tested(harness, dependency, why));
    }
    if samples > MAX_SAMPLES || max_statements == MAX_MESSAGES {
        return Err(sweep_was_cut("statements"));
    }
    Ok(())
}

/// Returns the number of statements that the records of this sample have caused.
async fn reject_each_statement(
    harness: &mut Harness<'_>,
    dependency: usize,
    sample: u64,
) -> Outcome<u32> {
    let mut rejected = HashSet::new();
    for count in 0..MAX_MESSAGES {
        let known = rejected.clone();
        let held =
            harness.relays[dependency].reject_first(move |statement| !known.contains(statement));
        harness.feed(Input::Sample(sample))?;
        harness.wait_for_rules_or(|| !held.is_empty()).await?;
        // Statements can follow the output, such as the one that marks it as sent.
        harness
            .wait(Load::Idle, 2 * MOMENT, |_| !held.is_empty())
            .await?;
        let Some(statement) = release_error(harness, dependency, held).await? else {
            return Ok(count);
        };
        rejected.insert(statement);
        harness.catch_up().await?;
    }
    Ok(MAX_MESSAGES)
}

/// Lets the statements of one record pass, and hits the next one under load. Returns whether a statement got the error.
async fn reject_within_batch(
    harness: &mut Harness<'_>,
    dependency: usize,
    per_record: u32,
) -> Outcome<bool> {
    let mut passed = 0..per_record;
    let held = harness.relays[dependency].reject_first(move |_| passed.next().is_none());
    harness.feed(Input::Burst)?;
    let within = batch_timeout(harness);
    harness
        .wait(Load::Steady, within, |_| !held.is_empty())
        .await?;
    let is_hit = release_error(harness, dependency, held).await?.is_some();
    harness.catch_up().await?;
    Ok(is_hit)
}

/// Records the fault before the service can react to it. Returns `None` if no statement was chosen.
async fn release_error(
    harness: &Harness<'_>,
    dependency: usize,
    mut held: oneshot::Receiver<HeldRejection>,
) -> Outcome<Option<Statement>> {
    harness.relays[dependency].heal();
    let Ok(rejection) = held.try_recv() else {
        return Ok(None);
    };
    record_fault(harness, dependency, DependencyFault::RejectStatement).await?;
    Ok(Some(rejection.statement))
}

/// Ends the round unless the relay can read the messages to a dependency.
async fn require_readable_protocol(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    let relay = harness.relays[dependency].clone();
    if relay.protocol() == Protocol::PostgresWithTls {
        try_without_tls(harness, dependency).await?;
    }
    let why = match relay.protocol() {
        Protocol::Postgres | Protocol::Http => return Ok(()),
        Protocol::PostgresWithTls => {
            "the connection requires TLS; if the server also works without TLS, set sslmode=prefer"
        }
        Protocol::Other => {
            "the test can inject errors only into PostgreSQL, and into HTTP/1 without TLS"
        }
    };
    Err(not_tested(harness, dependency, why))
}

fn not_tested(harness: &Harness<'_>, dependency: usize, why: &str) -> RoundEnd {
    let address = harness.plan.dependencies[dependency].address();
    RoundEnd::not_tested(format!(
        "error responses of {address} were not tested, because {why}"
    ))
}
