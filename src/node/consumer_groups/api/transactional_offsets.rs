//! TxnOffsetCommit (28): offsets that become visible when the producer commits its transaction.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::offsets::{all_partitions_unknown, checked_changes, commit_code, store};
use crate::consumer_groups::coordinators::CoordinatorLookup;
use crate::coordinator::{OpenTransaction, StateLog};
use crate::metadata::MetadataImage;

/// The first version with the member's id and generation (KIP-447).
const MEMBERS: i16 = 3;

/// Handles TxnOffsetCommit: stores a consumer group's offsets as part of a transaction. `coordinator` is the result of
/// looking up the group's coordinator. The response has an error code for each partition.
///
/// `verify` must confirm with the transaction coordinator that the transaction includes the group's partition of
/// `__consumer_offsets`. If `verify` fails, nothing is stored.
pub(super) async fn commit<L: StateLog>(
    coordinator: CoordinatorLookup<L>,
    image: &MetadataImage,
    (version, request): (i16, TxnOffsetCommitRequest),
    verify: impl Future<Output = Result<(), ResponseError>>,
) -> TxnOffsetCommitResponse {
    let mut plain = plain_commit(version, &request);
    let checked = checked_changes(image, &plain);
    let changes = checked.iter().flatten().cloned().collect();
    let committed = async {
        let coordinator = coordinator?;
        if all_partitions_unknown(&checked) {
            return Ok(());
        }
        // Taken before the verification: a marker that is written after it rejects the offsets.
        let transaction = OpenTransaction {
            producer_id: request.producer_id.0,
            producer_epoch: request.producer_epoch,
            guard: coordinator.transaction_guard(request.producer_id.0),
        };
        verify.await?;
        store(Ok(coordinator), &plain, changes, Some(transaction)).await
    };
    let result = committed.await;
    let mut codes = checked
        .into_iter()
        .map(|checked| commit_code(&checked, result));
    let topics = std::mem::take(&mut plain.topics).into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(codes.by_ref())
            .map(|(partition, code)| {
                TxnOffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            })
            .collect();
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

/// The same offsets as a commit without a transaction.
fn plain_commit(version: i16, request: &TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_committed_metadata(partition.committed_metadata.clone())
        });
        OffsetCommitRequestTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    let commit = OffsetCommitRequest::default()
        .with_group_id(request.group_id.clone())
        .with_topics(topics.collect());
    if version < MEMBERS {
        return commit.with_generation_id_or_member_epoch(-1);
    }
    commit
        .with_generation_id_or_member_epoch(request.generation_id_or_member_epoch)
        .with_member_id(request.member_id.clone())
        .with_group_instance_id(request.group_instance_id.clone())
}
