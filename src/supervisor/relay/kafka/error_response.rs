//! Builds the responses that carry an injected error, as Apache Kafka would send them.
//!
//! A request that would change the cluster is kept from the node, unless its error says that it was executed. A request
//! that only reads always reaches the node, and its response is changed. A blocked Fetch would invalidate the client's
//! fetch session (KIP-227).

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, BrokerId,
    ConsumerGroupHeartbeatResponse, EndTxnResponse, FetchResponse, FindCoordinatorResponse,
    HeartbeatResponse, InitProducerIdResponse, JoinGroupResponse, LeaveGroupResponse,
    MetadataResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchResponse,
    ProduceRequest, ProduceResponse, RequestKind, ResponseKind, SyncGroupResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::{ErrorPlace, InjectedError, RequestFeature, RequestFilter, has_several_records};

/// The first version of OffsetFetch with an error for the whole group.
const OFFSET_FETCH_WITH_GROUP_ERROR: i16 = 2;

/// The error response for a request that does not reach the node.
pub(super) enum Rejection {
    Whole(ResponseKind),
    /// The errors for some partitions, and the request for the others, which the node executes.
    Part(ResponseKind, Box<RequestKind>),
}

/// Rejects the parts of `request` that match `filter`. Returns `None` if nothing matches, or if the node must get the
/// request, so that [`fail_response`] applies.
pub(super) fn reject(
    request: &RequestKind,
    filter: &RequestFilter,
    error: InjectedError,
) -> Option<Rejection> {
    let code = error.code;
    match request {
        _ if error.is_executed => None,
        RequestKind::Produce(produce) if produce.acks != 0 => reject_batches(produce, filter, code),
        RequestKind::OffsetCommit(commit) => reject_offsets(commit, filter, code),
        RequestKind::Fetch(_) if error.place == ErrorPlace::Response => Some(Rejection::Whole(
            FetchResponse::default().with_error_code(code).into(),
        )),
        other => reject_whole(other, code).map(Rejection::Whole),
    }
}

fn reject_batches(
    request: &ProduceRequest,
    filter: &RequestFilter,
    code: i16,
) -> Option<Rejection> {
    let error = PartitionProduceResponse::default()
        .with_error_code(code)
        .with_base_offset(-1);
    let spares_single_records = filter.only == Some(RequestFeature::SeveralRecords);
    let mut rest = request.clone();
    let mut response = ProduceResponse::default();
    for topic in rest
        .topic_data
        .iter_mut()
        .filter(|topic| filter.selects(&topic.name))
    {
        let errors = topic
            .partition_data
            .extract_if(.., |data| {
                !spares_single_records || has_several_records(data)
            })
            .map(|data| error.clone().with_index(data.index));
        response.responses.push(
            TopicProduceResponse::default()
                .with_partition_responses(errors.collect())
                .with_name(topic.name.clone()),
        );
    }
    rest.topic_data
        .retain(|topic| !topic.partition_data.is_empty());
    response
        .responses
        .retain(|topic| !topic.partition_responses.is_empty());
    let rest = (!rest.topic_data.is_empty()).then_some(rest);
    (!response.responses.is_empty()).then(|| Rejection::new(response, rest))
}

fn reject_offsets(
    request: &OffsetCommitRequest,
    filter: &RequestFilter,
    code: i16,
) -> Option<Rejection> {
    let error = OffsetCommitResponsePartition::default().with_error_code(code);
    let mut rest = request.clone();
    let topics = rest
        .topics
        .extract_if(.., |topic| filter.selects(&topic.name))
        .map(|topic| {
            let errors = topic
                .partitions
                .iter()
                .map(|asked| error.clone().with_partition_index(asked.partition_index));
            OffsetCommitResponseTopic::default()
                .with_partitions(errors.collect())
                .with_name(topic.name)
        });
    let response = OffsetCommitResponse::default().with_topics(topics.collect());
    let rest = (!rest.topics.is_empty()).then_some(rest);
    (!response.topics.is_empty()).then(|| Rejection::new(response, rest))
}

impl Rejection {
    fn new(errors: impl Into<ResponseKind>, rest: Option<impl Into<RequestKind>>) -> Self {
        match rest {
            Some(rest) => Self::Part(errors.into(), Box::new(rest.into())),
            None => Self::Whole(errors.into()),
        }
    }
}

/// The error response for the kinds of request that are always rejected as a whole.
fn reject_whole(request: &RequestKind, code: i16) -> Option<ResponseKind> {
    Some(match request {
        RequestKind::JoinGroup(join) => JoinGroupResponse::default()
            .with_member_id(join.member_id.clone())
            .with_error_code(code)
            .into(),
        RequestKind::SyncGroup(_) => SyncGroupResponse::default().with_error_code(code).into(),
        RequestKind::Heartbeat(_) => HeartbeatResponse::default().with_error_code(code).into(),
        RequestKind::LeaveGroup(_) => LeaveGroupResponse::default().with_error_code(code).into(),
        RequestKind::ConsumerGroupHeartbeat(_) => ConsumerGroupHeartbeatResponse::default()
            .with_error_code(code)
            .into(),
        RequestKind::InitProducerId(_) => failed_init(code).into(),
        RequestKind::AddPartitionsToTxn(add) => reject_partitions(add, code).into(),
        RequestKind::AddOffsetsToTxn(_) => AddOffsetsToTxnResponse::default()
            .with_error_code(code)
            .into(),
        RequestKind::TxnOffsetCommit(commit) => reject_transactional_offsets(commit, code).into(),
        RequestKind::EndTxn(_) => EndTxnResponse::default().with_error_code(code).into(),
        _ => return None,
    })
}

fn failed_init(code: i16) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_producer_epoch(-1)
        .with_error_code(code)
}

/// Handles the versions up to 3. Only brokers send later versions, which have other fields.
fn reject_partitions(request: &AddPartitionsToTxnRequest, code: i16) -> AddPartitionsToTxnResponse {
    let error = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
    let topics = request.v3_and_below_topics.iter().map(|topic| {
        let errors = topic
            .partitions
            .iter()
            .map(|index| error.clone().with_partition_index(*index));
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(errors.collect())
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
}

fn reject_transactional_offsets(
    request: &TxnOffsetCommitRequest,
    code: i16,
) -> TxnOffsetCommitResponse {
    let error = TxnOffsetCommitResponsePartition::default().with_error_code(code);
    let topics = request.topics.iter().map(|topic| {
        let errors = topic
            .partitions
            .iter()
            .map(|asked| error.clone().with_partition_index(asked.partition_index));
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(errors.collect())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

/// Adds the `errors` of a [`Rejection::Part`] to the node's response for the rest of the request.
pub(super) fn merge(response: &mut ResponseKind, errors: ResponseKind) {
    match (response, errors) {
        (ResponseKind::Produce(all), ResponseKind::Produce(errors)) => {
            for failed in errors.responses {
                match all
                    .responses
                    .iter_mut()
                    .find(|topic| topic.name == failed.name)
                {
                    Some(topic) => topic.partition_responses.extend(failed.partition_responses),
                    None => all.responses.push(failed),
                }
            }
        }
        (ResponseKind::OffsetCommit(all), ResponseKind::OffsetCommit(errors)) => {
            all.topics.extend(errors.topics);
        }
        _ => unreachable!("only these requests are rejected in part"),
    }
}

/// Calls `fail` for each item, and returns whether there was any.
fn fail_each<'a, T: 'a>(
    items: impl Iterator<Item = &'a mut T>,
    fail: impl FnMut(&'a mut T),
) -> bool {
    items.map(fail).count() > 0
}

/// Puts an error into the node's response of this API version, for the topics that match `filter`. Returns whether it has
/// done so. For a write, the error replaces only a success, because it says that the write was executed.
pub(super) fn fail_response(
    response: &mut ResponseKind,
    version: i16,
    filter: &RequestFilter,
    error: InjectedError,
) -> bool {
    let code = error.code;
    match response {
        _ if error.is_executed => fail_write(response, filter, code),
        // The node has served this fetch, so its session exists. An error for the whole response waits for the next request.
        ResponseKind::Fetch(fetch) if error.place != ErrorPlace::Response => {
            fail_fetch(fetch, filter, code)
        }
        ResponseKind::Metadata(metadata) => fail_metadata(metadata, filter, error),
        ResponseKind::OffsetFetch(offsets) => fail_offset_fetch(offsets, version, error),
        ResponseKind::FindCoordinator(found) => fail_find_coordinator(found, code),
        ResponseKind::ListOffsets(list) => {
            let topics = list
                .topics
                .iter_mut()
                .filter(|topic| filter.selects(&topic.name));
            fail_each(
                topics.flat_map(|topic| &mut topic.partitions),
                |partition| {
                    partition.error_code = code;
                    partition.timestamp = -1;
                    partition.offset = -1;
                    partition.leader_epoch = -1;
                },
            )
        }
        ResponseKind::OffsetForLeaderEpoch(ends) => {
            let topics = ends
                .topics
                .iter_mut()
                .filter(|topic| filter.selects(&topic.topic));
            fail_each(
                topics.flat_map(|topic| &mut topic.partitions),
                |partition| {
                    partition.error_code = code;
                    partition.leader_epoch = -1;
                    partition.end_offset = -1;
                },
            )
        }
        _ => false,
    }
}

fn fail_write(response: &mut ResponseKind, filter: &RequestFilter, code: i16) -> bool {
    let codes: Vec<&mut i16> = match response {
        ResponseKind::Produce(produce) => return fail_appended_batches(produce, filter, code),
        ResponseKind::InitProducerId(init) if init.error_code == 0 => {
            *init = failed_init(code);
            return true;
        }
        ResponseKind::EndTxn(end) if end.error_code == 0 => {
            *end = EndTxnResponse::default().with_error_code(code);
            return true;
        }
        ResponseKind::AddOffsetsToTxn(added) => vec![&mut added.error_code],
        ResponseKind::AddPartitionsToTxn(added) => added
            .results_by_topic_v3_and_below
            .iter_mut()
            .flat_map(|topic| &mut topic.results_by_partition)
            .map(|partition| &mut partition.partition_error_code)
            .collect(),
        ResponseKind::OffsetCommit(commit) => commit
            .topics
            .iter_mut()
            .filter(|topic| filter.selects(&topic.name))
            .flat_map(|topic| &mut topic.partitions)
            .map(|partition| &mut partition.error_code)
            .collect(),
        ResponseKind::TxnOffsetCommit(commit) => commit
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
            .map(|partition| &mut partition.error_code)
            .collect(),
        _ => Vec::new(),
    };
    fail_each(codes.into_iter().filter(|old| **old == 0), |old| {
        *old = code;
    })
}

fn fail_appended_batches(
    response: &mut ProduceResponse,
    filter: &RequestFilter,
    code: i16,
) -> bool {
    let appended = response
        .responses
        .iter_mut()
        .filter(|topic| filter.selects(&topic.name))
        .flat_map(|topic| &mut topic.partition_responses)
        .filter(|partition| partition.error_code == 0);
    fail_each(appended, |partition| {
        partition.error_code = code;
        partition.base_offset = -1;
    })
}

fn fail_fetch(response: &mut FetchResponse, filter: &RequestFilter, code: i16) -> bool {
    let topics = response
        .responses
        .iter_mut()
        .filter(|topic| filter.selects(&topic.topic));
    fail_each(
        topics.flat_map(|topic| &mut topic.partitions),
        |partition| {
            partition.error_code = code;
            partition.records = Some(Bytes::new());
            partition.high_watermark = -1;
            partition.last_stable_offset = -1;
            partition.log_start_offset = -1;
        },
    )
}

fn fail_metadata(
    response: &mut MetadataResponse,
    filter: &RequestFilter,
    error: InjectedError,
) -> bool {
    let topics = response
        .topics
        .iter_mut()
        .filter(|topic| topic.name.as_ref().is_some_and(|name| filter.selects(name)));
    if error.place == ErrorPlace::Partition {
        return fail_each(
            topics.flat_map(|topic| &mut topic.partitions),
            |partition| {
                partition.error_code = error.code;
                partition.leader_id = BrokerId(-1);
                // Kafka raises the epoch when a partition gets a leader, so this state must precede the real one.
                // librdkafka 2.5 would otherwise ignore the real leader for as long as its epoch lasts.
                partition.leader_epoch = (partition.leader_epoch - 1).max(-1);
            },
        );
    }
    fail_each(topics, |topic| {
        topic.error_code = error.code;
        topic.topic_id = uuid::Uuid::nil();
        topic.partitions.clear();
    })
}

/// With an error for the whole group, Kafka lists no topics.
fn fail_offset_fetch(
    response: &mut OffsetFetchResponse,
    version: i16,
    error: InjectedError,
) -> bool {
    if error.place == ErrorPlace::Response && version >= OFFSET_FETCH_WITH_GROUP_ERROR {
        if response.groups.is_empty() {
            response.error_code = error.code;
            response.topics.clear();
        }
        for group in &mut response.groups {
            group.error_code = error.code;
            group.topics.clear();
        }
        return true;
    }
    let of_one_group = response
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .map(|partition| (&mut partition.error_code, &mut partition.committed_offset));
    let of_several_groups = response
        .groups
        .iter_mut()
        .flat_map(|group| &mut group.topics)
        .flat_map(|topic| &mut topic.partitions)
        .map(|partition| (&mut partition.error_code, &mut partition.committed_offset));
    let mut has_failed = false;
    for (code, offset) in of_one_group.chain(of_several_groups) {
        *code = error.code;
        *offset = -1;
        has_failed = true;
    }
    has_failed
}

fn fail_find_coordinator(response: &mut FindCoordinatorResponse, code: i16) -> bool {
    if response.coordinators.is_empty() {
        response.error_code = code;
        response.node_id = BrokerId(-1);
        response.host = StrBytes::default();
        response.port = -1;
    }
    for coordinator in &mut response.coordinators {
        coordinator.error_code = code;
        coordinator.node_id = BrokerId(-1);
        coordinator.host = StrBytes::default();
        coordinator.port = -1;
    }
    true
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};

    use super::*;
    use crate::api::{FaultApi, KafkaError};

    /// At an unexpected error of one partition, the Java consumer drops the records that it has for the others.
    #[test]
    fn a_fetch_that_began_before_the_fault_gets_only_the_errors_of_partitions() {
        let topic =
            FetchableTopicResponse::default().with_partitions(vec![PartitionData::default()]);
        let served = FetchResponse::default().with_responses(vec![topic]);
        let filter = RequestFilter::all(FaultApi::Fetch);
        for error in KafkaError::all_of(FaultApi::Fetch) {
            let mut response = served.clone().into();
            assert_eq!(
                fail_response(&mut response, 12, &filter, error.injected),
                error.injected.place == ErrorPlace::Partition,
                "{error}"
            );
        }
    }
}
