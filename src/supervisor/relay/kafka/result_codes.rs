//! The error codes of a response.

use kafka_protocol::messages::{ApiKey, ResponseKind};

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
        ResponseKind::Fetch(it) => partitions!(it.responses, topic).collect(),
        ResponseKind::OffsetCommit(it) => partitions!(it.topics, name).collect(),
        ResponseKind::TxnOffsetCommit(it) => partitions!(it.topics, name).collect(),
        ResponseKind::Metadata(it) => {
            let results = it.topics.iter().map(|topic| {
                let codes = topic
                    .partitions
                    .iter()
                    .map(|partition| partition.error_code);
                let name = topic.name.as_ref().map_or("", |name| name.as_str());
                of(name, -1, codes.max().unwrap_or(topic.error_code))
            });
            results.collect()
        }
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

/// `None` for a response that has no [`result_codes`].
pub(super) fn api_of(response: &ResponseKind) -> Option<ApiKey> {
    Some(match response {
        ResponseKind::Produce(_) => ApiKey::Produce,
        ResponseKind::Fetch(_) => ApiKey::Fetch,
        ResponseKind::OffsetCommit(_) => ApiKey::OffsetCommit,
        ResponseKind::TxnOffsetCommit(_) => ApiKey::TxnOffsetCommit,
        ResponseKind::Metadata(_) => ApiKey::Metadata,
        ResponseKind::FindCoordinator(_) => ApiKey::FindCoordinator,
        ResponseKind::JoinGroup(_) => ApiKey::JoinGroup,
        ResponseKind::ConsumerGroupHeartbeat(_) => ApiKey::ConsumerGroupHeartbeat,
        ResponseKind::Heartbeat(_) => ApiKey::Heartbeat,
        ResponseKind::EndTxn(_) => ApiKey::EndTxn,
        ResponseKind::InitProducerId(_) => ApiKey::InitProducerId,
        _ => return None,
    })
}
