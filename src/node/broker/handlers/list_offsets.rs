//! ListOffsets (2): the start and end of a partition, and the record for a timestamp.
//!
//! Only a leader that a majority confirms returns offsets, and none above the high watermark; for
//! `read_committed`, none above the last stable offset. The response has the leader epoch of the
//! offset, because clients later request the end of that epoch (KIP-320).

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::HandlerContext;
use super::confirmed_leaders::ConfirmedLeaders;
use crate::partition::{Isolation, Partition, TimestampHit};

/// The first version with leader epochs.
const EPOCHS: i16 = 4;

/// The meaning of a timestamp in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OffsetQuery {
    /// The high watermark, or the last stable offset for `read_committed`.
    Latest,
    /// The log start offset.
    Earliest,
    /// The record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// The last offset in tiered storage (KIP-1005). This broker has no tiered storage.
    LatestTiered,
    /// The first record with this timestamp or a later one.
    At(i64),
}

impl OffsetQuery {
    fn of(version: i16, timestamp: i64) -> Result<Self, ResponseError> {
        match timestamp {
            -1 => Ok(Self::Latest),
            -2 => Ok(Self::Earliest),
            -3 if version >= 7 => Ok(Self::MaxTimestamp),
            // The first offset on local disk (KIP-405): without tiered storage, the log start.
            -4 if version >= 8 => Ok(Self::Earliest),
            -5 if version >= 9 => Ok(Self::LatestTiered),
            0.. => Ok(Self::At(timestamp)),
            _ => Err(ResponseError::UnsupportedVersion),
        }
    }
}

/// Handles ListOffsets: looks up the requested offset of each partition, such as the earliest or latest. A partition
/// gets an error code unless a majority of its replicas confirms that this node leads it.
///
/// Treats every sender as a consumer, and so reveals no offset beyond the high watermark. The request's replica id
/// cannot tell consumers from replicas, because kafka-python consumers send 0 instead of -1.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &ListOffsetsRequest,
) -> ListOffsetsResponse {
    let mut names = Vec::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter();
        names.extend(partitions.map(|requested| (topic.name.as_str(), requested.partition_index)));
    }
    let leaders = ConfirmedLeaders::confirm(&cx.cluster, names).await;
    let mut answers = Vec::new();
    let isolation = Isolation::from_level(request.isolation_level);
    for topic in &request.topics {
        for requested in &topic.partitions {
            let query = OffsetQuery::of(version, requested.timestamp);
            let name = (topic.name.as_str(), requested.partition_index);
            let leader = leaders.get(name, requested.current_leader_epoch);
            answers.push(match (query, leader) {
                (Ok(query), Ok(leader)) => look_up(leader, query, isolation).await,
                (Err(error), _) | (_, Err(error)) => Err(error),
            });
        }
    }
    let mut answers = answers.into_iter();
    respond(version, request, |_, _| {
        answers.next().expect("each partition has an answer")
    })
}

async fn look_up(
    partition: Arc<Partition>,
    query: OffsetQuery,
    isolation: Isolation,
) -> Result<Option<TimestampHit>, ResponseError> {
    let at = |offset, epoch_of| TimestampHit {
        offset,
        timestamp: -1,
        epoch: partition.epoch_at(epoch_of),
    };
    let offsets = partition.offsets();
    let end = offsets.readable_end(isolation);
    match query {
        // The epoch is that of the last record below the end.
        OffsetQuery::Latest => Ok(Some(at(end, end - 1))),
        OffsetQuery::Earliest => Ok(Some(at(offsets.log_start, offsets.log_start))),
        OffsetQuery::MaxTimestamp => off_thread(move || partition.max_timestamp(end)).await,
        OffsetQuery::LatestTiered => Ok(None),
        OffsetQuery::At(timestamp) => {
            off_thread(move || partition.find_timestamp(timestamp, end)).await
        }
    }
}

/// Searches a log for a timestamp on a blocking thread, because the search may read files.
async fn off_thread(
    search: impl FnOnce() -> Result<Option<TimestampHit>, ResponseError> + Send + 'static,
) -> Result<Option<TimestampHit>, ResponseError> {
    let found = chronik_ports::panics::contain_blocking(search).await;
    found.unwrap_or(Err(ResponseError::KafkaStorageError))
}

fn respond(
    version: i16,
    request: &ListOffsetsRequest,
    mut answer: impl FnMut(&str, &ListOffsetsPartition) -> Result<Option<TimestampHit>, ResponseError>,
) -> ListOffsetsResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter();
        ListOffsetsTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(
                partitions
                    .map(|requested| entry(version, requested, answer(&topic.name, requested)))
                    .collect(),
            )
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

fn entry(
    version: i16,
    requested: &ListOffsetsPartition,
    answer: Result<Option<TimestampHit>, ResponseError>,
) -> ListOffsetsPartitionResponse {
    let entry =
        ListOffsetsPartitionResponse::default().with_partition_index(requested.partition_index);
    match answer {
        Err(error) => entry.with_error_code(error.code()),
        Ok(None) => entry,
        Ok(Some(hit)) => entry
            .with_timestamp(hit.timestamp)
            .with_offset(hit.offset)
            .with_leader_epoch(if version >= EPOCHS { hit.epoch } else { -1 }),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::list_offsets_request::ListOffsetsTopic;
    use kafka_protocol::messages::{ApiKey, ResponseKind, TopicName};

    use super::super::fixture::encodes_at_all_versions;
    use super::super::text;
    use super::*;

    fn request() -> ListOffsetsRequest {
        let partitions =
            (0..3).map(|index| ListOffsetsPartition::default().with_partition_index(index));
        let topic = ListOffsetsTopic::default()
            .with_name(TopicName(text("a")))
            .with_partitions(partitions.collect());
        ListOffsetsRequest::default().with_topics(vec![topic])
    }

    fn sample(
        _topic: &str,
        requested: &ListOffsetsPartition,
    ) -> Result<Option<TimestampHit>, ResponseError> {
        match requested.partition_index {
            0 => Ok(Some(TimestampHit {
                offset: 5,
                timestamp: 6,
                epoch: 7,
            })),
            1 => Ok(None),
            _ => Err(ResponseError::NotLeaderOrFollower),
        }
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::ListOffsets, |version| {
            vec![ResponseKind::ListOffsets(respond(
                version,
                &request(),
                sample,
            ))]
        });
    }

    #[test]
    fn the_response_gives_each_partition_its_offset_or_minus_one_if_none_was_found() {
        let answer = respond(4, &request(), sample);
        let found: Vec<_> = answer.topics[0]
            .partitions
            .iter()
            .map(|entry| {
                (
                    entry.error_code,
                    entry.offset,
                    entry.timestamp,
                    entry.leader_epoch,
                )
            })
            .collect();
        assert_eq!(found, [(0, 5, 6, 7), (0, -1, -1, -1), (6, -1, -1, -1)]);
    }

    #[test]
    fn list_offsets_rejects_a_sentinel_timestamp_that_the_request_version_does_not_support() {
        assert_eq!(OffsetQuery::of(1, -1), Ok(OffsetQuery::Latest));
        assert_eq!(OffsetQuery::of(1, -2), Ok(OffsetQuery::Earliest));
        assert_eq!(OffsetQuery::of(1, 0), Ok(OffsetQuery::At(0)));
        for (timestamp, since, query) in [
            (-3, 7, OffsetQuery::MaxTimestamp),
            (-4, 8, OffsetQuery::Earliest),
            (-5, 9, OffsetQuery::LatestTiered),
        ] {
            assert_eq!(OffsetQuery::of(since, timestamp), Ok(query));
            assert_eq!(
                OffsetQuery::of(since - 1, timestamp).unwrap_err().code(),
                35
            );
        }
        assert!(OffsetQuery::of(9, -6).is_err());
    }
}
