//! InitProducerId (22): an id for an idempotent producer, or a session for a transactional one (KIP-98,
//! KIP-360).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};

use super::HandlerContext;
use crate::planted_bugs;
use crate::transactions::Producer;

/// Responds to InitProducerId (KIP-98). A new producer gets an unused producer id. A producer with a known
/// transactional id gets its existing producer id with the next epoch. A failure becomes the response's error code.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let producer = match check(request) {
        Ok(()) if request.transactional_id.is_some() => {
            cx.transactions.init(version, request).await
        }
        Ok(()) => allocate(cx).await,
        Err(error) => Err(error),
    };
    respond(producer)
}

/// Checks the request. A producer that already has an id gets a new one, as in Apache Kafka:
/// without a transactional id, the two ids are not related.
fn check(request: &InitProducerIdRequest) -> Result<(), ResponseError> {
    let has_id = request.producer_id.0 >= 0;
    let has_epoch = request.producer_epoch >= 0;
    if has_id == has_epoch {
        Ok(())
    } else {
        Err(ResponseError::InvalidRequest)
    }
}

/// Failures to allocate an id are temporary, so the client gets an error that every client retries.
async fn allocate(cx: &HandlerContext) -> Result<Producer, ResponseError> {
    if planted_bugs::withholds_producer_ids() {
        return Err(ResponseError::CoordinatorLoadInProgress);
    }
    let id = cx.producer_ids.allocate().await;
    id.map(planted_bugs::producer_id)
        .map(|id| Producer { id, epoch: 0 })
        .map_err(|_passing| ResponseError::CoordinatorLoadInProgress)
}

fn respond(producer: Result<Producer, ResponseError>) -> InitProducerIdResponse {
    match producer {
        Ok(producer) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch),
        Err(error) => InitProducerIdResponse::default()
            .with_error_code(error.code())
            .with_producer_epoch(-1),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::encodes_at_all_versions;
    use super::*;

    #[test]
    fn the_init_producer_id_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::InitProducerId, |_| {
            [
                Ok(Producer { id: 7, epoch: 1 }),
                Err(ResponseError::UnsupportedVersion),
            ]
            .map(|producer| ResponseKind::InitProducerId(respond(producer)))
            .into()
        });
    }

    #[test]
    fn a_producer_id_without_an_epoch_is_rejected() {
        let idempotent = InitProducerIdRequest::default().with_transactional_id(None);
        assert_eq!(check(&idempotent), Ok(()));
        let again = idempotent
            .clone()
            .with_producer_id(ProducerId(5))
            .with_producer_epoch(3);
        assert_eq!(check(&again), Ok(()));
        let half = idempotent.clone().with_producer_id(ProducerId(5));
        assert_eq!(check(&half).unwrap_err().code(), 42);
    }
}
