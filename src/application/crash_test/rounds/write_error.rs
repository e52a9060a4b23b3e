//! `write-error`: the dependency answers one statement with an error. PostgreSQL raises a deadlock, and HTTP gives status 503.
//!
//! The failed statement has no effect. The service may retry it, exit, or write a dead letter. The idle service gets one
//! record after the other, and each time the error hits a statement that it has not hit yet. Each kind of statement
//! then gets the error again, at each attempt, until the service reacts.

use chronik_supervisor::DependencyFault;
use indexmap::{IndexMap, IndexSet};
use tokio::sync::oneshot;

use super::shared::messages::{
    MAX_MESSAGES, MAX_SAMPLES, batch_timeout, for_each_dependency_and_input, learn_idle_messages,
    record_fault, sweep_was_cut, try_without_tls,
};
use super::shared::outage::{OutageBounds, run_dependency_outage, wait_for_reaction};
use crate::crash_test::dependency::{HeldRejection, Protocol, Statement};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_dependency_and_input(harness, test_dependency).await
}

async fn test_dependency(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    require_readable_protocol(harness, dependency).await?;
    learn_idle_messages(harness).await?;
    harness.wait_for_rules().await?;
    let samples = harness.feed_state().sample_count();
    let mut max_statements = 0;
    let mut first_statements = IndexMap::new();
    for sample in 0..samples.min(MAX_SAMPLES) {
        let statements = reject_each_statement(harness, dependency, sample).await?;
        max_statements = max_statements.max(statements.len() as u32);
        for statement in statements
            .into_iter()
            .filter(Statement::is_first_of_its_shape)
        {
            first_statements.entry(statement).or_insert(sample);
        }
    }
    let mut has_repeated_all = !first_statements.is_empty();
    for (statement, sample) in first_statements {
        has_repeated_all &= reject_until_reaction(harness, dependency, statement, sample).await?;
    }
    let has_hit_batch = reject_within_batch(harness, dependency, max_statements).await?;
    if !has_hit_batch && max_statements == 0 {
        let why = "the service sent no SQL statement or HTTP request into which the test can inject an error";
        return Err(RoundEnd::untestable(reason(harness, dependency, why)));
    }
    if samples > MAX_SAMPLES || max_statements == MAX_MESSAGES {
        return Err(sweep_was_cut("statements"));
    }
    if !has_repeated_all {
        return Err(RoundEnd::not_tested(
            "a statement did not come a second time, so the test could not fail it at each attempt",
        ));
    }
    Ok(())
}

/// Returns the statements that the records of this sample have caused.
async fn reject_each_statement(
    harness: &mut Harness<'_>,
    dependency: usize,
    sample: u64,
) -> Outcome<IndexSet<Statement>> {
    let mut rejected = IndexSet::new();
    for _ in 0..MAX_MESSAGES {
        let known = rejected.clone();
        let held =
            harness.relays()[dependency].reject_first(move |statement| !known.contains(statement));
        harness.feed(Input::Sample(sample))?;
        harness.wait_for_rules_or(|| !held.is_empty()).await?;
        // Statements can follow the output, such as the one that marks it as sent.
        harness
            .wait(Load::Idle, 2 * MOMENT, |_| !held.is_empty())
            .await?;
        let Some(statement) = release_error(harness, dependency, held).await? else {
            break;
        };
        rejected.insert(statement);
        harness.catch_up().await?;
    }
    Ok(rejected)
}

/// Feeds one record of a sample, and fails each attempt of one of its statements. Returns whether that statement came.
async fn reject_until_reaction(
    harness: &mut Harness<'_>,
    dependency: usize,
    statement: Statement,
    sample: u64,
) -> Outcome<bool> {
    let relay = harness.relays()[dependency].clone();
    let failures = relay.failures();
    run_dependency_outage(harness, dependency, async |harness| {
        let before = relay.failures();
        record_fault(harness, dependency, DependencyFault::RejectRepeatedly).await?;
        relay.reject_each_like(statement.clone());
        harness.feed(Input::Sample(sample))?;
        let bounds = OutageBounds::new(harness.plan().outage);
        wait_for_reaction(harness, bounds, |_| relay.failures(), before).await
    })
    .await?;
    Ok(relay.failures() > failures)
}

/// Lets the statements of one record pass, and hits the next one under load. Returns whether a statement got the error.
async fn reject_within_batch(
    harness: &mut Harness<'_>,
    dependency: usize,
    per_record: u32,
) -> Outcome<bool> {
    let mut passed = 0..per_record;
    let held = harness.relays()[dependency].reject_first(move |_| passed.next().is_none());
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
    harness.relays()[dependency].heal();
    let Ok(rejection) = held.try_recv() else {
        return Ok(None);
    };
    record_fault(harness, dependency, DependencyFault::RejectStatement).await?;
    Ok(Some(rejection.statement))
}

/// Ends the round unless the relay can read the messages to a dependency.
async fn require_readable_protocol(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    let relay = harness.relays()[dependency].clone();
    if relay.protocol() == Protocol::PostgresWithTls {
        try_without_tls(harness, dependency).await?;
    }
    match relay.protocol() {
        Protocol::Postgres | Protocol::Http => Ok(()),
        Protocol::PostgresWithTls => {
            let why = "the connection requires TLS; if the server also works without TLS, set sslmode=prefer";
            Err(RoundEnd::not_tested(reason(harness, dependency, why)))
        }
        Protocol::Other => {
            let why =
                "the test can inject errors only into PostgreSQL, and into HTTP/1 without TLS";
            Err(RoundEnd::untestable(reason(harness, dependency, why)))
        }
    }
}

fn reason(harness: &Harness<'_>, dependency: usize, why: &str) -> String {
    let address = harness.plan().dependencies[dependency].name();
    format!("error responses of {address} were not tested, because {why}")
}
