//! Gets the ids of idempotent producers.

use chronik_client::admin::{Admin, ProducerIdentity};
use chronik_client::producer::Acks;
use chronik_client::{BrokerAddress, CallError, ClientError};
use chronik_model::defaults::PROGRESS_TIMEOUT;
use chronik_supervisor::wait::{Unmet, poll_until};

use super::{ANSWER_TIMEOUT, RunContext};
use crate::error::ScenarioError;

/// Gets a new producer id for an idempotent producer. Returns `None` if the test run uses acks=1, which rules out
/// idempotence.
///
/// Tries `brokers` in rotation, and fails if none returns an id in time. Retries are needed because an Apache Kafka
/// broker rejects its first request while it fetches a block of ids.
pub(super) async fn new_producer_id(
    context: &RunContext,
    brokers: impl IntoIterator<Item = &BrokerAddress>,
) -> Result<Option<ProducerIdentity>, ScenarioError> {
    if context.acks == Acks::One {
        return Ok(None);
    }
    let brokers: Vec<BrokerAddress> = brokers.into_iter().cloned().collect();
    let mut brokers = brokers.into_iter().cycle();
    poll_until(
        "a broker returns a producer id",
        context.recorder.extend_timeout(PROGRESS_TIMEOUT),
        async move || {
            let addr = brokers.next().ok_or("there are no brokers")?;
            request_producer_id(context, &addr)
                .await
                .map_err(Unmet::from)
        },
    )
    .await
    .map(Some)
    .map_err(ScenarioError::from)
}

/// Sends InitProducerId to one broker. Fails if the request fails, or returns a negative id or epoch.
pub async fn request_producer_id(
    context: &RunContext,
    addr: &BrokerAddress,
) -> Result<ProducerIdentity, CallError> {
    let admin = Admin::connect(addr, context.recorder.extend_timeout(ANSWER_TIMEOUT)).await?;
    let identity = admin.init_producer_id().await?;
    if identity.id < 0 || identity.epoch < 0 {
        return Err(ClientError::malformed(addr.socket, "a negative producer id or epoch").into());
    }
    if !context.recorder.record_producer_id(identity.id) {
        let why = format!("{addr} returned the id {} of another producer", identity.id);
        context
            .recorder
            .record_failed_check("each producer gets its own id", why);
    }
    Ok(identity)
}
