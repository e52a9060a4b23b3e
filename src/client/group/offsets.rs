//! Requests and responses for a group's offsets.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::Membership;
use crate::ErrorCode;
use crate::admin::{group_id, topic_name};

/// An OffsetFetch request for partitions of one topic.
pub fn fetch_request(group: &str, topic: &str, partitions: &[u32]) -> OffsetFetchRequest {
    let indexes = partitions.iter().map(|partition| *partition as i32);
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partition_indexes(indexes.collect());
    OffsetFetchRequest::default()
        .with_group_id(group_id(group))
        .with_topics(Some(vec![topic]))
}

/// The committed offset of each partition of a topic; `None` for a partition without one. Fails with the first
/// error code in the response, or UNKNOWN_TOPIC_OR_PARTITION if it lacks the topic.
pub fn committed_offsets(
    response: &OffsetFetchResponse,
    topic: &str,
) -> Result<BTreeMap<u32, Option<i64>>, i16> {
    let topics = response
        .topics
        .iter()
        .filter(|one| one.name.as_str() == topic);
    let missing = topics
        .clone()
        .next()
        .map_or(ErrorCode::UNKNOWN_TOPIC.0, |_| 0);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let codes = partitions.clone().map(|partition| partition.error_code);
    let mut codes = [response.error_code, missing].into_iter().chain(codes);
    if let Some(code) = codes.find(|code| *code != 0) {
        return Err(code);
    }
    let consumed = partitions.map(|partition| {
        let offset = Some(partition.committed_offset).filter(|offset| *offset >= 0);
        (partition.partition_index as u32, offset)
    });
    Ok(consumed.collect())
}

/// Builds an OffsetCommit request for `member` of the consumer group `group`. `next_offsets` has the next offset to
/// read in each partition of `topic`.
pub fn commit_request(
    group: &str,
    member: &Membership,
    topic: &str,
    next_offsets: &BTreeMap<u32, i64>,
) -> OffsetCommitRequest {
    let partitions = next_offsets.iter().map(|(partition, offset)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(*partition as i32)
            .with_committed_offset(*offset)
            .with_committed_leader_epoch(-1)
            .with_committed_metadata(Some(StrBytes::default()))
    });
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(partitions.collect());
    OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(member.generation)
        .with_member_id(StrBytes::from_string(member.id.clone()))
        .with_group_instance_id(member.instance_id())
        .with_topics(vec![topic])
}

/// Returns the error codes for `topic` in an OffsetCommit response, by partition. 0 means that the offset was
/// committed.
pub fn commit_codes(response: &OffsetCommitResponse, topic: &str) -> BTreeMap<u32, i16> {
    response
        .topics
        .iter()
        .filter(|one| one.name.as_str() == topic)
        .flat_map(|topic| &topic.partitions)
        .map(|partition| (partition.partition_index as u32, partition.error_code))
        .collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::offset_commit_response::{
        OffsetCommitResponsePartition, OffsetCommitResponseTopic,
    };
    use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseTopic;

    use super::*;

    #[test]
    fn the_client_ignores_other_topics_in_offset_fetch_and_offset_commit_responses() {
        let topic = OffsetFetchResponseTopic::default().with_name(topic_name("a"));
        let fetched = OffsetFetchResponse::default().with_topics(vec![topic]);
        assert!(
            committed_offsets(&fetched, "a").is_ok() && committed_offsets(&fetched, "b").is_err()
        );
        let topic = OffsetCommitResponseTopic::default()
            .with_name(topic_name("a"))
            .with_partitions(vec![OffsetCommitResponsePartition::default()]);
        let stored = OffsetCommitResponse::default().with_topics(vec![topic]);
        assert_eq!(
            ["a", "b"].map(|name| commit_codes(&stored, name).len()),
            [1, 0]
        );
    }
}
