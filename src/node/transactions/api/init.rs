//! InitProducerId (22) with a transactional id: starts a session that fences earlier ones.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::InitProducerIdRequest;

use super::{check_id, without_fenced, write};
use crate::coordinator::StateLog;
use crate::transactions::coordinators::{CoordinatorLookup, TransactionCoordinators};
use crate::transactions::transaction::{Initialization, Producer, TransactionResponse};

/// The first version whose clients know PRODUCER_FENCED.
const FENCED: i16 = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) struct InitContext {
    /// An unused producer id.
    pub new_id: i64,
    pub max_timeout: Duration,
}

impl TransactionCoordinators {
    /// Handles InitProducerId for a transactional producer (KIP-98): returns the producer id and epoch that it must use
    /// from now on. Fails if no producer id can be allocated or the transaction coordinator rejects the request.
    pub(crate) async fn init(
        &self,
        version: i16,
        request: &InitProducerIdRequest,
    ) -> TransactionResponse {
        let id = request.transactional_id.as_ref();
        let shard = self.hosted.coordinator_for(id.map_or("", |id| id));
        let new_id = self.producer_ids.allocate().await?;
        let max_timeout = self
            .hosted
            .cluster
            .spec()
            .settings
            .max_transaction_timeout();
        init(
            shard,
            version,
            request,
            InitContext {
                new_id,
                max_timeout,
            },
        )
        .await
    }
}

/// Handles InitProducerId for a transactional id: returns the producer id and epoch to use, and fences earlier
/// producers. `lookup` is the result of looking up the transaction coordinator.
///
/// Fails if the request's transactional id or transaction timeout is invalid, this node is not the coordinator, or the
/// requesting producer is itself fenced. Also fails while the coordinator is still updating or ending a transaction of
/// this transactional id.
pub(crate) async fn init<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    version: i16,
    request: &InitProducerIdRequest,
    InitContext {
        new_id,
        max_timeout,
    }: InitContext,
) -> TransactionResponse {
    let id = request.transactional_id.as_ref().map_or("", |id| id);
    check_id(id)?;
    let timeout = u64::try_from(request.transaction_timeout_ms).map(Duration::from_millis);
    if !timeout.is_ok_and(|timeout| !timeout.is_zero() && timeout <= max_timeout) {
        return Err(ResponseError::InvalidTransactionTimeout);
    }
    let known = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let init = Initialization {
        timeout_ms: request.transaction_timeout_ms,
        known: (known.id >= 0).then_some(known),
        new_id,
    };
    let response = write(lookup, |table, request, effects| {
        table.init_producer_id(id, &init, request, effects);
    });
    response.await.map_err(|error| match version {
        FENCED.. => error,
        _ => without_fenced(error),
    })
}
