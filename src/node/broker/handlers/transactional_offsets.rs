//! AddOffsetsToTxn (25) and TxnOffsetCommit (28): consumed offsets as part of a producer's transaction
//! (KIP-98, KIP-447). Both concern two coordinators: the transaction's and the group's.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, TopicName, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};

use super::text;
use crate::consumer_groups::GroupCoordinators;
use crate::transactions::{PartitionCheck, Producer, TransactionCoordinators};

/// The first version of TxnOffsetCommit that adds the group's partition to the transaction itself
/// (KIP-890).
const ADDS_PARTITION: i16 = 5;
/// The first version of TxnOffsetCommit whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE: i16 = 4;

/// Handles AddOffsetsToTxn (KIP-98): lets the producer commit a consumer group's offsets in its transaction. To do so,
/// adds the group's partition of `__consumer_offsets` to the transaction. A failure becomes the response's error code.
pub(crate) async fn add(
    (groups, transactions): (&GroupCoordinators, &TransactionCoordinators),
    version: i16,
    request: &AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let added = async {
        let partition = groups.hosted.partition_for(&request.group_id).await?;
        let id = &request.transactional_id;
        let partitions = BTreeSet::from([partition]);
        transactions
            .add_partitions(version, id, producer, partitions)
            .await
    };
    let error = added.await.err();
    AddOffsetsToTxnResponse::default().with_error_code(error.map_or(0, |error| error.code()))
}

/// Handles TxnOffsetCommit: stores consumer offsets that take effect when the producer's transaction commits. Failures
/// become error codes in the response.
///
/// The group's `__consumer_offsets` partition must be part of the transaction. From request version 5 on, this call
/// adds it (KIP-890). With older versions, the client must have added it.
pub(crate) async fn commit(
    (groups, transactions): (&GroupCoordinators, &TransactionCoordinators),
    version: i16,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let id = request.transactional_id.clone();
    let group = request.group_id.clone();
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let check = match version {
        ADDS_PARTITION.. => PartitionCheck::Add,
        _ => PartitionCheck::Verify,
    };
    let verify = async {
        let (topic, index) = groups.hosted.partition_for(&group).await?;
        let partitions = [(TopicName(text(topic)), index)];
        let checked = transactions.check_partitions(&id, producer, &partitions, check);
        checked.await.map_err(|error| client_error(version, error))
    };
    groups.commit_in_transaction(version, request, verify).await
}

fn client_error(version: i16, error: ResponseError) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::TransactionAbortable if version < ABORTABLE => {
            ResponseError::InvalidTxnState
        }
        other => other,
    }
}
