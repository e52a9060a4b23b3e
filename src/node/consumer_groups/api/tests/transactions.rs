//! Tests of TxnOffsetCommit, and of OffsetFetch while a transaction is open.

use std::future::ready;

use chronik_protocol::records::{Marker, TransactionResult};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetFetchRequest, ProducerId, TxnOffsetCommitRequest};

use super::offsets::image;
use super::*;
use crate::consumer_groups::api::{offsets, transactional_offsets};
use crate::consumer_groups::shard::tests::until;

const PRODUCER: i64 = 9;
const OTHER: i64 = 10;

fn request(offset: i64) -> TxnOffsetCommitRequest {
    let partition = TxnOffsetCommitRequestPartition::default()
        .with_partition_index(0)
        .with_committed_offset(offset);
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(topic("t"))
        .with_partitions(vec![partition]);
    TxnOffsetCommitRequest::default()
        .with_group_id(group("g"))
        .with_producer_id(ProducerId(PRODUCER))
        .with_producer_epoch(0)
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

async fn commit(
    stage: &Stage,
    (version, request): (i16, TxnOffsetCommitRequest),
    verified: Result<(), ResponseError>,
) -> i16 {
    let asked = (version, request);
    let committed =
        transactional_offsets::commit(shard(stage), &image(), asked, ready(verified)).await;
    let body = ResponseKind::TxnOffsetCommit(committed);
    let ResponseKind::TxnOffsetCommit(read) =
        through_the_wire(ApiKey::TxnOffsetCommit, version, &body)
    else {
        panic!("another kind");
    };
    read.topics[0].partitions[0].error_code
}

/// The committed offset and the error code.
async fn fetch(stage: &Stage, require_stable: bool) -> (i64, i16) {
    let topics = OffsetFetchRequestTopics::default()
        .with_name(topic("t"))
        .with_partition_indexes(vec![0]);
    let requested = OffsetFetchRequestGroup::default()
        .with_group_id(group("g"))
        .with_topics(Some(vec![topics]));
    let request = OffsetFetchRequest::default()
        .with_groups(vec![requested])
        .with_require_stable(require_stable);
    let fetched = offsets::fetch(|_| shard(stage), &image(), 9, request).await;
    let partition = &fetched.groups[0].topics[0].partitions[0];
    (partition.committed_offset, partition.error_code)
}

fn end(stage: &Stage, result: TransactionResult) {
    end_of(PRODUCER, stage, result);
}

/// Writes a marker as the partition does for the transaction coordinator.
fn end_of(producer_id: i64, stage: &Stage, result: TransactionResult) {
    let marker = Marker {
        producer_id,
        producer_epoch: 0,
        coordinator_epoch: 1,
        result,
        outcome: None,
    };
    stage.log.append_replicated(&marker.build(0));
}

#[tokio::test]
async fn offset_fetch_returns_a_transactional_offset_only_after_its_transaction_commits() {
    for version in versions(ApiKey::TxnOffsetCommit) {
        let stage = Stage::leading();
        assert_eq!(commit(&stage, (version, request(5)), Ok(())).await, 0);
        assert_eq!(fetch(&stage, false).await, (-1, 0));
        assert_eq!(fetch(&stage, true).await, (-1, 88));
        end(&stage, TransactionResult::Commit);
        until(async || fetch(&stage, true).await == (5, 0)).await;
        assert_eq!(commit(&stage, (version, request(9)), Ok(())).await, 0);
        end(&stage, TransactionResult::Abort);
        until(async || fetch(&stage, true).await == (5, 0)).await;
    }
}

#[tokio::test]
async fn a_new_group_coordinator_restores_the_pending_offsets_of_an_open_transaction() {
    let stage = Stage::leading();
    assert_eq!(commit(&stage, (3, request(5)), Ok(())).await, 0);
    let second = Stage::over(Arc::clone(&stage.log));
    assert_eq!(fetch(&second, true).await, (-1, 88));
    end(&stage, TransactionResult::Commit);
    until(async || fetch(&second, true).await == (5, 0)).await;
    let third = Stage::over(Arc::clone(&stage.log));
    assert_eq!(fetch(&third, true).await, (5, 0));
}

#[tokio::test]
async fn a_non_transactional_offset_commit_overrides_an_earlier_transactional_one() {
    let stage = Stage::leading();
    assert_eq!(commit(&stage, (3, request(5)), Ok(())).await, 0);
    stage.commit_one().await;
    assert_eq!(
        fetch(&stage, true).await,
        (-1, ResponseError::UnstableOffsetCommit.code())
    );
    end(&stage, TransactionResult::Commit);
    until(async || fetch(&stage, true).await == (1, 0)).await;
}

#[tokio::test]
async fn the_later_txn_offset_commit_wins_regardless_of_which_transaction_commits_first() {
    for order in [[PRODUCER, OTHER], [OTHER, PRODUCER]] {
        let stage = Stage::leading();
        let later = request(9).with_producer_id(ProducerId(OTHER));
        assert_eq!(commit(&stage, (3, request(5)), Ok(())).await, 0);
        assert_eq!(commit(&stage, (3, later), Ok(())).await, 0);
        for producer in order {
            end_of(producer, &stage, TransactionResult::Commit);
        }
        until(async || fetch(&stage, true).await == (9, 0)).await;
    }
}

#[tokio::test]
async fn txn_offset_commit_rejects_a_wrong_producer_epoch_or_group_generation() {
    let stage = Stage::leading();
    let unverified = Err(ResponseError::InvalidProducerEpoch);
    assert_eq!(commit(&stage, (3, request(5)), unverified).await, 47);
    let unknown = request(5)
        .with_generation_id_or_member_epoch(3)
        .with_member_id(text("m"));
    assert_eq!(commit(&stage, (3, unknown.clone()), Ok(())).await, 22);
    stage.settle_member().await;
    assert_eq!(commit(&stage, (3, unknown.clone()), Ok(())).await, 22);
    let member = unknown.with_generation_id_or_member_epoch(1);
    assert_eq!(commit(&stage, (3, member), Ok(())).await, 0);
    assert_eq!(commit(&stage, (2, request(6)), Ok(())).await, 0);
}
