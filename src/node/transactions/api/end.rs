//! EndTxn (26): commits or aborts a transaction. The response is sent when the outcome is stored; the
//! markers follow.

use std::sync::Arc;

use chronik_protocol::records::TransactionResult;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};

use super::{check_id, without_fenced, write};
use crate::coordinator::StateLog;
use crate::metadata::MetadataImage;
use crate::transactions::TransactionCoordinators;
use crate::transactions::coordinators::CoordinatorLookup;
use crate::transactions::records::{NO_PRODUCER_ID, ProtocolVersion};
use crate::transactions::transaction::{Ending, Producer, Transaction, TransactionResponse};

/// The first version whose clients know PRODUCER_FENCED.
const FENCED: i16 = 2;
/// The first version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE: i16 = 4;
/// The first version whose clients take a new epoch from the response (KIP-890).
const NEW_EPOCHS: i16 = 5;

/// What an EndTxn needs from the cluster.
pub(crate) struct EndContext {
    /// A new producer id, if the epochs of the current one are exhausted.
    pub new_id: i64,
    pub image: Arc<MetadataImage>,
}

impl EndContext {
    /// Collects what an EndTxn request needs from the cluster: the metadata, and a new producer id if the producer has
    /// used up its epochs and `version` is 5 or later (KIP-890). Either may require a call to the controller;
    /// fails with `CoordinatorNotAvailable` if that call gets no response.
    pub(crate) async fn collect(
        coordinators: &TransactionCoordinators,
        version: i16,
        request: &EndTxnRequest,
    ) -> Result<Self, ResponseError> {
        let cluster = &coordinators.hosted.cluster;
        let new_id = if version >= NEW_EPOCHS && producer(request).is_exhausted() {
            coordinators.producer_ids.allocate().await?
        } else {
            NO_PRODUCER_ID
        };
        // A node that loses records waits until its peers know that, but only those that it reaches.
        if request.committed
            && (!cluster.reaches_all_nodes() || coordinators.fence_timer.was_paused_lately())
        {
            let is_current = cluster.read_barrier().await;
            is_current.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        }
        let image = cluster.image();
        Ok(Self { new_id, image })
    }
}

/// Handles EndTxn (KIP-98): commits or aborts a transaction. Failures become the response's error code.
///
/// `coordinator` is the result of looking up the transaction's coordinator. `context` is the result of
/// [`EndContext::collect`], which provides the cluster metadata. If either is an error, the request fails.
pub(crate) async fn handle<L: StateLog>(
    coordinator: CoordinatorLookup<L>,
    version: i16,
    request: &EndTxnRequest,
    context: Result<EndContext, ResponseError>,
) -> EndTxnResponse {
    let ended = match context {
        Ok(EndContext { new_id, image }) => {
            end(
                coordinator,
                ending(version, request, new_id),
                request,
                &image,
            )
            .await
        }
        Err(error) => Err(error),
    };
    respond(version, ended)
}

async fn end<L: StateLog>(
    shard: CoordinatorLookup<L>,
    ending: Ending,
    request: &EndTxnRequest,
    image: &MetadataImage,
) -> TransactionResponse {
    let id = &request.transactional_id;
    let is_commit = request.committed;
    check_id(id)?;
    let has_lost_records = |open: &Transaction| open.has_lost_records(ending.producer, image);
    write(shard, |table, request, effects| {
        if is_commit && table.get(id).is_some_and(has_lost_records) {
            let refusal = Err(ResponseError::TransactionAbortable);
            return effects.responses.push((request, refusal));
        }
        table.end(id, &ending, request, effects);
    })
    .await
}

fn ending(version: i16, request: &EndTxnRequest, new_id: i64) -> Ending {
    Ending {
        producer: producer(request),
        result: TransactionResult::from(request.committed),
        protocol: match version {
            NEW_EPOCHS.. => ProtocolVersion::NewEpochs,
            _ => ProtocolVersion::Classic,
        },
        new_id,
    }
}

fn producer(request: &EndTxnRequest) -> Producer {
    Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    }
}

fn respond(version: i16, ended: TransactionResponse) -> EndTxnResponse {
    let response = EndTxnResponse::default();
    match ended {
        Ok(next) if version >= NEW_EPOCHS => response
            .with_producer_id(ProducerId(next.id))
            .with_producer_epoch(next.epoch),
        Ok(_) => response,
        // Older clients abort after this error, and go on with a new epoch (KIP-360).
        Err(ResponseError::TransactionAbortable) if version < ABORTABLE => {
            response.with_error_code(ResponseError::UnknownProducerId.code())
        }
        Err(error) if version < FENCED => response.with_error_code(without_fenced(error).code()),
        Err(error) => response.with_error_code(error.code()),
    }
}
