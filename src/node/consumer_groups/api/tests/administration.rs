//! Tests of DescribeGroups, ListGroups, DeleteGroups and OffsetDelete.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest, OffsetDeleteRequest,
};
use kafka_protocol::protocol::Encodable;

use super::offsets::image;
use super::*;
use crate::consumer_groups::api::{groups, offsets};

/// A shard with the group "g": no members, one offset of "t".
async fn stage() -> Stage {
    let stage = Stage::leading();
    stage.commit_one().await;
    stage
}

fn encodes(message: &impl Encodable, version: i16) {
    let encoded = message.encode(&mut BytesMut::new(), version);
    encoded.unwrap_or_else(|error| panic!("v{version}: {error}"));
}

#[tokio::test]
async fn describe_groups_returns_group_state_and_members_in_every_api_version() {
    let stage = stage().await;
    stage.settle_member().await;
    for version in 0..=6 {
        let request = DescribeGroupsRequest::default()
            .with_groups(vec![group("g"), group("nowhere")])
            .with_include_authorized_operations(version >= 3);
        let response = groups::describe(|_| shard(&stage), version, request).await;
        encodes(&response, version);
        let known = &response.groups[0];
        assert_eq!(known.error_code, 0);
        assert_eq!(known.group_state, text("Stable"));
        assert_eq!(known.protocol_type, text("consumer"));
        assert_eq!(known.protocol_data, text("range"));
        assert_eq!(known.members[0].member_assignment, "w");
        let absent = &response.groups[1];
        assert_eq!(absent.group_state, text("Dead"));
        let code = if version >= 6 { 69 } else { 0 };
        assert_eq!(absent.error_code, code);
    }
}

#[tokio::test]
async fn list_groups_includes_groups_without_members() {
    let stage = stage().await;
    for version in 0..=5 {
        let shards = vec![Arc::clone(&stage.shard)];
        let response = groups::list(shards, ListGroupsRequest::default()).await;
        encodes(&response, version);
        assert_eq!(response.groups.len(), 1);
        assert_eq!(response.groups[0].group_id, group("g"));
        assert_eq!(response.groups[0].group_state, text("Empty"));
    }
}

#[tokio::test]
async fn list_groups_filters_by_state_and_type() {
    let stage = stage().await;
    for (states, types, count) in [
        (vec!["empty"], vec![], 1),
        (vec!["Stable"], vec![], 0),
        (vec![], vec!["Classic"], 1),
        (vec![], vec!["consumer"], 0),
    ] {
        let request = ListGroupsRequest::default()
            .with_states_filter(states.into_iter().map(text).collect())
            .with_types_filter(types.into_iter().map(text).collect());
        let response = groups::list(vec![Arc::clone(&stage.shard)], request).await;
        assert_eq!(response.groups.len(), count);
    }
}

#[tokio::test]
async fn list_groups_returns_coordinator_load_in_progress_while_a_coordinator_is_loading() {
    let stage = stage().await;
    stage.lose_reads();
    let shards = vec![Arc::clone(&stage.shard)];
    let response = groups::list(shards, ListGroupsRequest::default()).await;
    let loading = ResponseError::CoordinatorLoadInProgress.code();
    assert_eq!(response.error_code, loading);
}

#[tokio::test]
async fn a_consumer_group_can_be_deleted_with_every_version_of_delete_groups() {
    for version in 0..=2 {
        let stage = stage().await;
        let request = || DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
        let response = groups::delete(|_| shard(&stage), request()).await;
        encodes(&response, version);
        assert_eq!(response.results[0].error_code, 0);
        let again = groups::delete(|_| shard(&stage), request()).await;
        let gone = ResponseError::GroupIdNotFound.code();
        assert_eq!(again.results[0].error_code, gone);
    }
}

fn offset_delete(topics: &[&'static str]) -> OffsetDeleteRequest {
    let topics = topics.iter().map(|name| {
        OffsetDeleteRequestTopic::default()
            .with_name(topic(name))
            .with_partitions(vec![OffsetDeleteRequestPartition::default()])
    });
    OffsetDeleteRequest::default()
        .with_group_id(group("g"))
        .with_topics(topics.collect())
}

#[tokio::test]
async fn offset_delete_succeeds_even_for_missing_or_already_deleted_offsets() {
    let stage = stage().await;
    let request = offset_delete(&["t", "never-committed"]);
    let response = offsets::delete(shard(&stage), &image(), request.clone()).await;
    encodes(&response, 0);
    assert_eq!(response.error_code, 0);
    assert_eq!(response.topics.len(), 2);
    let again = offsets::delete(shard(&stage), &image(), request).await;
    assert_eq!(again.error_code, 0, "the group exists until the cleanup");
}

#[tokio::test]
async fn offset_delete_keeps_the_offsets_of_subscribed_topics() {
    let stage = stage().await;
    stage.settle_member().await;
    let response = offsets::delete(shard(&stage), &image(), offset_delete(&["t", "u"])).await;
    let codes: Vec<i16> = response
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code)
        .collect();
    let in_use = ResponseError::GroupSubscribedToTopic.code();
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(codes, [in_use, unknown]);
}
