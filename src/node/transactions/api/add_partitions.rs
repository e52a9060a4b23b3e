//! AddPartitionsToTxn (24): adds partitions to a transaction, or verifies for a partition's leader
//! that they are part of it (KIP-890).

use std::collections::BTreeSet;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::{check_id, without_fenced, write};
use crate::coordinator::StateLog;
use crate::metadata::MetadataImage;
use crate::transactions::coordinators::{CoordinatorLookup, TransactionCoordinators};
use crate::transactions::table::TransactionTable;
use crate::transactions::transaction::Producer;

/// The first version with several transactions. Only brokers send it.
const BATCHED: i16 = 4;
/// The first version whose clients know PRODUCER_FENCED.
const FENCED: i16 = 2;

type PartitionResult = Result<(), ResponseError>;

/// Adds the partitions in an AddPartitionsToTxn request to their transactions. Each partition gets its own error code
/// in the response.
pub(crate) async fn handle(
    coordinators: &TransactionCoordinators,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let image = coordinators.hosted.cluster.image();
    let transactions = if version >= BATCHED {
        request.transactions
    } else {
        let only = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        vec![only]
    };
    let results = transactions.into_iter().map(|transaction| {
        let shard = coordinators
            .hosted
            .coordinator_for(&transaction.transactional_id);
        add(shard, &image, version, transaction)
    });
    build_response(version, join_all(results).await)
}

/// Builds the AddPartitionsToTxn response. Before version 4, it holds the result of only one transaction.
pub(crate) fn build_response(
    version: i16,
    mut results: Vec<AddPartitionsToTxnResult>,
) -> AddPartitionsToTxnResponse {
    let response = AddPartitionsToTxnResponse::default();
    if version >= BATCHED {
        return response.with_results_by_transaction(results);
    }
    let only = results.pop().unwrap_or_default();
    response.with_results_by_topic_v3_and_below(only.topic_results)
}

impl TransactionCoordinators {
    /// Adds `(topic, partition index)` pairs to the transaction with the transactional id `id`. `version` is the API
    /// version of the client's request; errors are converted to codes that this version supports.
    ///
    /// Fails if this node is not the coordinator, or the producer is unknown or fenced. Also fails while the
    /// transaction is committing, aborting or waiting for an earlier change to be stored.
    pub(crate) async fn add_partitions(
        &self,
        version: i16,
        id: &str,
        producer: Producer,
        partitions: BTreeSet<(String, i32)>,
    ) -> PartitionResult {
        let shard = self.hosted.coordinator_for(id);
        let added = add_to_transaction(shard, id, producer, partitions).await;
        added.map_err(|error| client_error(version, error))
    }
}

fn client_error(version: i16, error: ResponseError) -> ResponseError {
    if version < FENCED {
        return without_fenced(error);
    }
    error
}

/// Adds partitions to a transaction (AddPartitionsToTxn). If `transaction.verify_only` is set, only checks that they
/// were already added (KIP-890). Returns an error code for each partition.
///
/// `version` is the request's API version, which decides the error codes that the client understands.
pub(crate) async fn add<L: StateLog>(
    coordinator: CoordinatorLookup<L>,
    image: &MetadataImage,
    version: i16,
    transaction: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let partitions: Vec<(String, i32)> = transaction
        .topics
        .iter()
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|index| (topic.name.to_string(), *index))
        })
        .collect();
    let results = match check_partitions(image, &partitions) {
        Err(results) => results,
        Ok(()) if transaction.verify_only => verify(coordinator, &transaction, &partitions).await,
        Ok(()) => {
            let result = try_add(coordinator, &transaction, &partitions).await;
            vec![result; partitions.len()]
        }
    };
    let mut codes = results.into_iter().map(|result| match result {
        Ok(()) => 0,
        Err(error) => client_error(version, error).code(),
    });
    let topics = transaction
        .topics
        .into_iter()
        .map(|topic| {
            let results = topic
                .partitions
                .iter()
                .zip(codes.by_ref())
                .map(|(index, code)| {
                    AddPartitionsToTxnPartitionResult::default()
                        .with_partition_index(*index)
                        .with_partition_error_code(code)
                })
                .collect();
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name)
                .with_results_by_partition(results)
        })
        .collect();
    AddPartitionsToTxnResult::default()
        .with_transactional_id(transaction.transactional_id)
        .with_topic_results(topics)
}

/// Adds all partitions or none: if one does not exist, the others are not attempted.
fn check_partitions(
    image: &MetadataImage,
    partitions: &[(String, i32)],
) -> Result<(), Vec<PartitionResult>> {
    let exists = |(topic, index): &(String, i32)| {
        let count = image.topic(topic).map_or(0, |topic| topic.partitions.len());
        usize::try_from(*index).is_ok_and(|index| index < count)
    };
    if partitions.iter().all(exists) {
        return Ok(());
    }
    let results = partitions.iter().map(|partition| {
        Err(if exists(partition) {
            ResponseError::OperationNotAttempted
        } else {
            ResponseError::UnknownTopicOrPartition
        })
    });
    Err(results.collect())
}

async fn try_add<L: StateLog>(
    shard: CoordinatorLookup<L>,
    transaction: &AddPartitionsToTxnTransaction,
    partitions: &[(String, i32)],
) -> PartitionResult {
    add_to_transaction(
        shard,
        &transaction.transactional_id,
        producer(transaction),
        partitions.iter().cloned().collect(),
    )
    .await
}

async fn add_to_transaction<L: StateLog>(
    shard: CoordinatorLookup<L>,
    id: &str,
    producer: Producer,
    partitions: BTreeSet<(String, i32)>,
) -> PartitionResult {
    check_id(id)?;
    let response = write(shard, |table, request, effects| {
        let now_ms = effects.now.wall_ms;
        table.change(id, request, effects, |transaction| {
            transaction.add_partitions(producer, &partitions, now_ms)
        });
    });
    response.await.map(drop)
}

async fn verify<L: StateLog>(
    shard: CoordinatorLookup<L>,
    transaction: &AddPartitionsToTxnTransaction,
    partitions: &[(String, i32)],
) -> Vec<PartitionResult> {
    let id = &transaction.transactional_id;
    let verified = async {
        check_id(id)?;
        let verify = |table: &mut TransactionTable, _: &mut _| {
            let known = table
                .get(id)
                .ok_or(ResponseError::InvalidProducerIdMapping)?;
            Ok(partitions
                .iter()
                .map(|partition| known.verify(producer(transaction), partition))
                .collect())
        };
        // A newer coordinator may know a producer or a partition that this one rejects.
        let is_accepted = |results: &Result<Vec<PartitionResult>, ResponseError>| {
            results
                .as_ref()
                .is_ok_and(|results| results.iter().all(Result::is_ok))
        };
        shard?.execute_then_confirm(verify, is_accepted).await?
    };
    let verified = verified.await;
    verified.unwrap_or_else(|error| vec![Err(error); partitions.len()])
}

fn producer(transaction: &AddPartitionsToTxnTransaction) -> Producer {
    Producer {
        id: transaction.producer_id.0,
        epoch: transaction.producer_epoch,
    }
}

/// Returns the first partition error in `response`, or `Ok` if there is none. Skips `OperationNotAttempted`, which only
/// means that another partition failed.
pub(crate) fn first_error(response: &AddPartitionsToTxnResponse) -> PartitionResult {
    response
        .results_by_transaction
        .iter()
        .flat_map(|transaction| &transaction.topic_results)
        .flat_map(|topic| &topic.results_by_partition)
        .filter_map(|result| ResponseError::try_from_code(result.partition_error_code))
        .find(|error| *error != ResponseError::OperationNotAttempted)
        .map_or(Ok(()), Err)
}
