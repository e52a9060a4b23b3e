//! Tests of OffsetCommit and OffsetFetch.

use std::collections::BTreeMap;

use chronik_model::{NodeId, TopicId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use uuid::Uuid;

use super::*;
use crate::consumer_groups::api::offsets;
use crate::metadata::{MetadataImage, PartitionImage, Reassignment, RecordLoss, TopicImage};

/// The topic of [`image`].
const TOPIC: TopicId = TopicId(Uuid::from_u128(1));

/// Metadata with one topic "t" of two partitions.
pub(super) fn image() -> MetadataImage {
    image_of(TOPIC)
}

fn image_of(id: TopicId) -> MetadataImage {
    let partition = PartitionImage {
        extra_voter: None,
        replicas: vec![NodeId(1)],
        initializer: NodeId(1),
        added_at: 0,
        loss: RecordLoss::default(),
        reassignment: Reassignment::default(),
    };
    let topic = TopicImage {
        name: "t".into(),
        created_at: 0,
        next_producer_id: 0,
        id,
        partitions: vec![partition; 2],
        configs: BTreeMap::new(),
    };
    MetadataImage {
        topics: [topic].into_iter().collect(),
        ..MetadataImage::default()
    }
}

fn partition(index: i32, offset: i64) -> OffsetCommitRequestPartition {
    OffsetCommitRequestPartition::default()
        .with_partition_index(index)
        .with_committed_offset(offset)
        .with_committed_leader_epoch(3)
        .with_committed_metadata(Some(text("note")))
}

fn commit_request(partitions: Vec<OffsetCommitRequestPartition>) -> OffsetCommitRequest {
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic("t"))
        .with_partitions(partitions);
    OffsetCommitRequest::default()
        .with_group_id(group("g"))
        .with_topics(vec![topic])
}

async fn commit_at(
    stage: &Stage,
    version: i16,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let response = offsets::commit(shard(stage), &image(), version, request).await;
    let body = ResponseKind::OffsetCommit(response);
    match through_the_wire(ApiKey::OffsetCommit, version, &body) {
        ResponseKind::OffsetCommit(response) => response,
        other => panic!("{other:?}"),
    }
}

fn codes(response: &OffsetCommitResponse) -> Vec<i16> {
    response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .collect()
}

async fn fetch_at(stage: &Stage, version: i16, request: OffsetFetchRequest) -> OffsetFetchResponse {
    fetch_in(stage, &image(), (version, request)).await
}

async fn fetch_in(
    stage: &Stage,
    image: &MetadataImage,
    (version, request): (i16, OffsetFetchRequest),
) -> OffsetFetchResponse {
    let response = offsets::fetch(|_| shard(stage), image, version, request).await;
    let body = ResponseKind::OffsetFetch(response);
    match through_the_wire(ApiKey::OffsetFetch, version, &body) {
        ResponseKind::OffsetFetch(response) => response,
        other => panic!("{other:?}"),
    }
}

/// A request of any version, for these partitions of "t" or for all.
fn fetch_request(version: i16, partitions: Option<Vec<i32>>) -> OffsetFetchRequest {
    if version >= 8 {
        let topics = partitions.map(|partitions| {
            let asked = OffsetFetchRequestTopics::default()
                .with_name(topic("t"))
                .with_partition_indexes(partitions);
            vec![asked]
        });
        let asked = OffsetFetchRequestGroup::default()
            .with_group_id(group("g"))
            .with_topics(topics);
        return OffsetFetchRequest::default().with_groups(vec![asked]);
    }
    let topics = partitions.map(|partitions| {
        let asked = OffsetFetchRequestTopic::default()
            .with_name(topic("t"))
            .with_partition_indexes(partitions);
        vec![asked]
    });
    OffsetFetchRequest::default()
        .with_group_id(group("g"))
        .with_topics(topics)
}

/// Partition, offset, epoch and metadata of every partition in the response.
fn positions(response: &OffsetFetchResponse) -> Vec<(i32, i64, i32, String)> {
    let of_groups = response.groups.iter().flat_map(|group| {
        group
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| {
                (
                    partition.partition_index,
                    partition.committed_offset,
                    partition.committed_leader_epoch,
                    partition.metadata.as_deref().unwrap_or_default().to_owned(),
                )
            })
    });
    let of_topics = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| {
            (
                partition.partition_index,
                partition.committed_offset,
                partition.committed_leader_epoch,
                partition.metadata.as_deref().unwrap_or_default().to_owned(),
            )
        });
    of_groups.chain(of_topics).collect()
}

#[tokio::test]
async fn offset_fetch_returns_the_committed_offsets_in_every_api_version() {
    let stage = Stage::leading();
    for (at, version) in versions(ApiKey::OffsetCommit).enumerate() {
        let offset = at as i64;
        let response = commit_at(&stage, version, commit_request(vec![partition(1, offset)])).await;
        assert_eq!(codes(&response), [0], "v{version}");
        for version in versions(ApiKey::OffsetFetch) {
            let response =
                fetch_at(&stage, version, fetch_request(version, Some(vec![1, 0]))).await;
            let epoch = if version >= 5 { 3 } else { -1 };
            let expected = [
                (1, offset, epoch, "note".to_owned()),
                (0, -1, -1, String::new()),
            ];
            assert_eq!(positions(&response), expected, "v{version}");
        }
    }
}

#[tokio::test]
async fn offset_fetch_without_a_topic_list_returns_all_committed_offsets() {
    let stage = Stage::leading();
    commit_at(&stage, 9, commit_request(vec![partition(1, 4)])).await;
    for version in versions(ApiKey::OffsetFetch).filter(|version| *version >= 2) {
        let response = fetch_at(&stage, version, fetch_request(version, None)).await;
        assert_eq!(positions(&response).len(), 1, "v{version}");
    }
}

#[tokio::test]
async fn a_recreated_topic_has_no_committed_consumer_offsets() {
    let stage = Stage::leading();
    commit_at(&stage, 9, commit_request(vec![partition(1, 100)])).await;
    // A new coordinator knows only what is in the log.
    let stage = Stage::over(Arc::clone(&stage.log));
    let successor = image_of(TopicId(Uuid::from_u128(2)));
    for version in versions(ApiKey::OffsetFetch) {
        let one = (version, fetch_request(version, Some(vec![1])));
        let response = fetch_in(&stage, &successor, one).await;
        assert_eq!(positions(&response), [(1, -1, -1, String::new())]);
    }
    let all = (9, fetch_request(9, None));
    let response = fetch_in(&stage, &successor, all).await;
    assert_eq!(positions(&response), []);
}

#[tokio::test]
async fn offset_fetch_returns_no_committed_offset_for_a_deleted_topic() {
    let stage = Stage::leading();
    commit_at(&stage, 9, commit_request(vec![partition(1, 100)])).await;
    let one = (9, fetch_request(9, Some(vec![1])));
    let response = fetch_in(&stage, &MetadataImage::default(), one).await;
    assert_eq!(positions(&response)[0].1, -1);
}

#[tokio::test]
async fn offset_fetch_returns_offset_minus_one_for_an_unknown_group() {
    let stage = Stage::leading();
    for version in versions(ApiKey::OffsetFetch) {
        let response = fetch_at(&stage, version, fetch_request(version, Some(vec![0]))).await;
        assert_eq!(positions(&response), [(0, -1, -1, String::new())]);
    }
}

#[tokio::test]
async fn offset_commit_stores_the_valid_partitions_of_a_partly_invalid_request() {
    let stage = Stage::leading();
    let long =
        partition(0, 1).with_committed_metadata(Some(StrBytes::from_string("x".repeat(4097))));
    let longest =
        partition(1, 2).with_committed_metadata(Some(StrBytes::from_string("x".repeat(4096))));
    let request = commit_request(vec![long, longest, partition(2, 3), partition(-1, 3)]);
    let response = commit_at(&stage, 9, request).await;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    let too_large = ResponseError::OffsetMetadataTooLarge.code();
    assert_eq!(codes(&response), [too_large, 0, unknown, unknown]);
    let response = fetch_at(&stage, 9, fetch_request(9, Some(vec![0, 1]))).await;
    let offsets: Vec<i64> = positions(&response)
        .iter()
        .map(|position| position.1)
        .collect();
    assert_eq!(offsets, [-1, 2]);
}

#[tokio::test]
async fn an_offset_committed_with_null_metadata_is_fetched_with_an_empty_metadata_string() {
    let stage = Stage::leading();
    let partition = partition(0, 1).with_committed_metadata(None);
    commit_at(&stage, 9, commit_request(vec![partition])).await;
    let response = fetch_at(&stage, 9, fetch_request(9, Some(vec![0]))).await;
    assert_eq!(positions(&response), [(0, 1, 3, String::new())]);
}

#[tokio::test]
async fn an_offset_commit_by_a_member_of_an_unknown_consumer_group_is_rejected() {
    let stage = Stage::leading();
    let request = commit_request(vec![partition(0, 1), partition(1, 1)])
        .with_member_id(text("m"))
        .with_generation_id_or_member_epoch(4);
    for version in versions(ApiKey::OffsetCommit) {
        let response = commit_at(&stage, version, request.clone()).await;
        let code = if version >= 9 { 69 } else { 22 };
        assert_eq!(codes(&response), [code; 2], "v{version}");
    }
}

#[tokio::test]
async fn offset_fetch_and_offset_commit_on_the_wrong_broker_return_not_coordinator() {
    let code = ResponseError::NotCoordinator.code();
    for version in versions(ApiKey::OffsetFetch) {
        let away = |_: &str| CoordinatorLookup::<MemoryLog>::Err(ResponseError::NotCoordinator);
        let request = fetch_request(version, Some(vec![0]));
        let response = offsets::fetch(away, &image(), version, request).await;
        let expected = match version {
            ..2 => response.topics[0].partitions[0].error_code,
            2..8 => response.error_code,
            8.. => response.groups[0].error_code,
        };
        assert_eq!(expected, code, "v{version}");
        let body = ResponseKind::OffsetFetch(response);
        through_the_wire(ApiKey::OffsetFetch, version, &body);
    }
    let away = CoordinatorLookup::<MemoryLog>::Err(ResponseError::NotCoordinator);
    let request = commit_request(vec![partition(0, 1)]);
    let response = offsets::commit(away, &image(), 9, request).await;
    assert_eq!(codes(&response), [code]);
}

#[tokio::test]
async fn one_offset_fetch_request_returns_the_offsets_of_several_groups() {
    let stage = Stage::leading();
    commit_at(&stage, 9, commit_request(vec![partition(0, 6)])).await;
    let mut request = fetch_request(8, Some(vec![0]));
    let mut other = request.groups[0].clone();
    other.group_id = group("other");
    request.groups.push(other);
    let response = fetch_at(&stage, 8, request).await;
    assert_eq!(response.groups[1].group_id, group("other"));
    let offsets: Vec<i64> = positions(&response)
        .iter()
        .map(|position| position.1)
        .collect();
    assert_eq!(offsets, [6, -1]);
}

#[tokio::test]
async fn a_replaced_coordinator_does_not_reject_the_generation_of_a_commit() {
    let stage = Stage::leading();
    let request = commit_request(vec![partition(0, 7)])
        .with_member_id(text("newer"))
        .with_generation_id_or_member_epoch(2);
    let response = commit_at(&stage, 8, request.clone()).await;
    assert_eq!(codes(&response), [ResponseError::IllegalGeneration.code()]);

    stage.log.lose_leadership_silently();
    let response = commit_at(&stage, 8, request).await;
    assert_eq!(codes(&response), [ResponseError::NotCoordinator.code()]);
}
