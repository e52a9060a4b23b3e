//! Gets the ids of idempotent producers.

use std::net::SocketAddr;

use super::{ANSWER_WITHIN, RunContext};
use crate::client::admin::{Admin, ProducerIdentity};
use crate::client::{CallError, ClientError};
use crate::model::defaults::PROGRESS_WITHIN;
use crate::scenarios::error::{ScenarioError, until};

/// A new producer id from the first broker that returns one. Apache Kafka rejects the first request
/// to each broker, while the broker gets a block of ids.
pub async fn identity(context: &RunContext) -> Result<ProducerIdentity, ScenarioError> {
    let mut brokers = context
        .brokers
        .values()
        .copied()
        .collect::<Vec<_>>()
        .into_iter()
        .cycle();
    until(
        "a broker returns a producer id",
        context.recorder.timeout(PROGRESS_WITHIN),
        async move || {
            let addr = brokers.next().ok_or("there are no brokers")?;
            identity_from(context, addr)
                .await
                .map_err(|error| error.to_string())
        },
    )
    .await
}

pub async fn identity_from(
    context: &RunContext,
    addr: SocketAddr,
) -> Result<ProducerIdentity, CallError> {
    let admin = Admin::connect(addr, context.recorder.timeout(ANSWER_WITHIN)).await?;
    let identity = admin.init_producer_id().await?;
    if identity.id < 0 || identity.epoch < 0 {
        return Err(ClientError::malformed(addr, "a negative producer id or epoch").into());
    }
    Ok(identity)
}
