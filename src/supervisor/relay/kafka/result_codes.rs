//! The error codes of a response.

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{AddPartitionsToTxnResponse, OffsetFetchResponse, ResponseKind};

/// The result for one partition of a response, or for the whole response.
pub(super) struct ResultCode<'a> {
    pub topic: &'a str,
    pub index: i32,
    pub code: i16,
    /// The base offset in a produce response.
    pub offset: i64,
}

/// Extracts the error codes from a Kafka response, one per partition if the API reports them that way. The result is
/// empty for APIs that the relay does not record.
pub(super) fn result_codes(response: &ResponseKind) -> Vec<ResultCode<'_>> {
    let of = |topic, index, code| ResultCode {
        topic,
        index,
        code,
        offset: -1,
    };
    let whole = |code| vec![of("", -1, code)];
    macro_rules! partitions {
        ($topics:expr, $name:ident) => {
            $topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| {
                    of(
                        topic.$name.as_str(),
                        partition.partition_index,
                        partition.error_code,
                    )
                })
            })
        };
    }
    match response {
        ResponseKind::Produce(it) => {
            let results = it.responses.iter().flat_map(|topic| {
                topic.partition_responses.iter().map(|result| ResultCode {
                    offset: result.base_offset,
                    ..of(topic.name.as_str(), result.index, result.error_code)
                })
            });
            results.collect()
        }
        ResponseKind::Fetch(it) if it.error_code != 0 => whole(it.error_code),
        ResponseKind::ListOffsets(it) => partitions!(it.topics, name).collect(),
        ResponseKind::OffsetForLeaderEpoch(it) => {
            let results = it.topics.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|end| of(topic.topic.as_str(), end.partition, end.error_code))
            });
            results.collect()
        }
        ResponseKind::OffsetFetch(it) => whole(of_offset_fetch(it)),
        ResponseKind::AddPartitionsToTxn(it) => whole(of_added_partitions(it)),
        ResponseKind::AddOffsetsToTxn(it) => whole(it.error_code),
        ResponseKind::SyncGroup(it) => whole(it.error_code),
        ResponseKind::LeaveGroup(it) => whole(it.error_code),
        ResponseKind::Fetch(it) => partitions!(it.responses, topic).collect(),
        ResponseKind::OffsetCommit(it) => partitions!(it.topics, name).collect(),
        ResponseKind::TxnOffsetCommit(it) => partitions!(it.topics, name).collect(),
        ResponseKind::Metadata(it) => it.topics.iter().map(of_topic_metadata).collect(),
        ResponseKind::FindCoordinator(it) => whole(
            it.coordinators
                .first()
                .map_or(it.error_code, |coordinator| coordinator.error_code),
        ),
        ResponseKind::JoinGroup(it) => whole(it.error_code),
        ResponseKind::ConsumerGroupHeartbeat(it) => whole(it.error_code),
        ResponseKind::Heartbeat(it) => whole(it.error_code),
        ResponseKind::EndTxn(it) => whole(it.error_code),
        ResponseKind::InitProducerId(it) => whole(it.error_code),
        _ => Vec::new(),
    }
}

fn of_topic_metadata(topic: &MetadataResponseTopic) -> ResultCode<'_> {
    let codes = topic
        .partitions
        .iter()
        .map(|partition| partition.error_code);
    ResultCode {
        topic: topic.name.as_ref().map_or("", |name| name.as_str()),
        index: -1,
        code: codes.max().unwrap_or(topic.error_code),
        offset: -1,
    }
}

fn of_offset_fetch(response: &OffsetFetchResponse) -> i16 {
    let of_one_group = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code);
    let of_several_groups = response.groups.iter().flat_map(|group| {
        let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .map(|partition| partition.error_code)
            .chain([group.error_code])
    });
    first_error(
        of_one_group
            .chain(of_several_groups)
            .chain([response.error_code]),
    )
}

fn of_added_partitions(response: &AddPartitionsToTxnResponse) -> i16 {
    let codes = response
        .results_by_topic_v3_and_below
        .iter()
        .flat_map(|topic| &topic.results_by_partition)
        .map(|partition| partition.partition_error_code);
    first_error(codes)
}

/// Zero if there is no error.
pub(super) fn first_error(mut codes: impl Iterator<Item = i16>) -> i16 {
    codes.find(|code| *code != 0).unwrap_or(0)
}
