//! `write-error`: the dependency answers one message with an error. PostgreSQL raises a deadlock, and HTTP gives status 503.
//!
//! The failed request has no effect. The service may retry it, exit, or write a dead letter.

use chronik_supervisor::DependencyFault;
use tokio::time::timeout;

use super::shared::messages::{
    RESPONSE_TIMEOUT, for_each_dependency, hit_messages_to, learn_idle_messages, record_fault,
};
use crate::crash_test::dependency::Protocol;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::Harness;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_dependency(harness, async |harness, dependency| {
        require_readable_protocol(harness, dependency).await?;
        learn_idle_messages(harness).await?;
        harness.wait_for_rules().await?;
        hit_messages_to(harness, dependency, &async |harness, message, position| {
            let is_rejected = timeout(RESPONSE_TIMEOUT, message.reject()).await == Ok(Ok(()));
            if is_rejected {
                position
                    .record(harness, DependencyFault::RejectMessage)
                    .await?;
            }
            Ok(is_rejected)
        })
        .await
    })
    .await
}

/// Ends the round unless the relay can read the messages to a dependency.
async fn require_readable_protocol(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    let relay = harness.relays[dependency].clone();
    if relay.protocol() == Protocol::PostgresWithTls {
        // Most clients ask for TLS, and go on without it.
        relay.decline_tls();
        record_fault(harness, dependency, DependencyFault::DeclineTls).await?;
        harness.redeploy().await?;
    }
    let why = match relay.protocol() {
        Protocol::Postgres | Protocol::Http => return Ok(()),
        Protocol::PostgresWithTls => "it requires TLS; to test them, allow sslmode=prefer",
        Protocol::Other => "that needs PostgreSQL, or HTTP/1 without TLS",
    };
    let address = harness.plan.dependencies[dependency].address();
    Err(RoundEnd::not_tested(format!(
        "error responses of {address} were not tested, because {why}"
    )))
}
