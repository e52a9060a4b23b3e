//! The rules of the APIs that read and write partitions.

use bytes::Bytes;
use chronik_model::TopicId;
use chronik_model::acl::Operation::{ClusterAction, Delete, Describe, Read, Write};
use chronik_protocol::records::BatchHeader;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, DescribeProducersRequest,
    DescribeProducersResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest,
    ProduceResponse,
};

use super::decision::take_failed;
use super::request_check::{TOPIC_DENIED, TRANSACTIONAL_ID_DENIED};
use super::{Decision, RequestCheck};

/// The first version of Fetch that identifies topics by id.
const FETCH_BY_ID: i16 = 13;

pub(super) fn produce(
    request: &mut ProduceRequest,
    check: &RequestCheck,
) -> Decision<ProduceResponse> {
    let is_transaction_denied = has_transactional_batch(request)
        && request
            .transactional_id
            .as_ref()
            .is_none_or(|id| check.denies_and_reports(Write.transactional_id(id)));
    let transaction_error = is_transaction_denied.then_some(TRANSACTIONAL_ID_DENIED);
    let errors = take_failed(
        &mut request.topic_data,
        |topic| transaction_error.or_else(|| check.report_if_denied(Write.topic(&topic.name))),
        failed_produce,
    );
    Decision::partial(&request.topic_data, errors, |response| {
        &mut response.responses
    })
}

fn failed_produce(topic: &TopicProduceData, code: i16) -> TopicProduceResponse {
    let partitions = topic.partition_data.iter().map(|partition| {
        PartitionProduceResponse::default()
            .with_index(partition.index)
            .with_error_code(code)
            .with_base_offset(-1)
    });
    TopicProduceResponse::default()
        .with_name(topic.name.clone())
        .with_partition_responses(partitions.collect())
}

/// Without such a batch, the transactional id of a request has no effect.
fn has_transactional_batch(request: &ProduceRequest) -> bool {
    request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data)
        .filter_map(|partition| BatchHeader::parse(partition.records.as_deref()?).ok())
        .any(|header| header.is_transactional())
}

pub(super) fn fetch(request: &mut FetchRequest, check: &RequestCheck) -> Decision<FetchResponse> {
    let errors = take_failed(
        &mut request.topics,
        |topic| fetch_error(topic, check),
        failed_fetch,
    );
    Decision::partial(&request.topics, errors, |response| &mut response.responses)
}

/// An unknown id does not reach the handler, because the topic may exist by then.
fn fetch_error(topic: &FetchTopic, check: &RequestCheck) -> Option<i16> {
    let name = match check.image.topic_by_id(TopicId(topic.topic_id)) {
        _ if check.version < FETCH_BY_ID => topic.topic.as_str(),
        Some(known) => &known.name,
        None => return Some(ResponseError::UnknownTopicId.code()),
    };
    check.report_if_denied(Read.topic(name))
}

fn failed_fetch(topic: &FetchTopic, code: i16) -> FetchableTopicResponse {
    let partitions = topic.partitions.iter().map(|partition| {
        PartitionData::default()
            .with_partition_index(partition.partition)
            .with_error_code(code)
            .with_high_watermark(-1)
            .with_records(Some(Bytes::new()))
    });
    FetchableTopicResponse::default()
        .with_topic(topic.topic.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

pub(super) fn list_offsets(
    request: &mut ListOffsetsRequest,
    check: &RequestCheck,
) -> Decision<ListOffsetsResponse> {
    let denied = check.take_denied(&mut request.topics, |topic| Describe.topic(&topic.name));
    let errors = denied.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            ListOffsetsPartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(TOPIC_DENIED)
        });
        ListOffsetsTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    Decision::partial(&request.topics, errors.collect(), |response| {
        &mut response.topics
    })
}

pub(super) fn offset_for_leader_epoch(
    request: &mut OffsetForLeaderEpochRequest,
    check: &RequestCheck,
) -> Decision<OffsetForLeaderEpochResponse> {
    if check.allows(ClusterAction.cluster()) {
        return Decision::allow();
    }
    let denied = check.take_denied(&mut request.topics, |topic| Describe.topic(&topic.topic));
    let errors = denied.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            EpochEndOffset::default()
                .with_partition(partition.partition)
                .with_error_code(TOPIC_DENIED)
        });
        OffsetForLeaderTopicResult::default()
            .with_partitions(partitions.collect())
            .with_topic(topic.topic)
    });
    Decision::partial(&request.topics, errors.collect(), |response| {
        &mut response.topics
    })
}

pub(super) fn delete_records(
    request: &mut DeleteRecordsRequest,
    check: &RequestCheck,
) -> Decision<DeleteRecordsResponse> {
    let denied = check.take_denied(&mut request.topics, |topic| Delete.topic(&topic.name));
    let errors = denied.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            DeleteRecordsPartitionResult::default()
                .with_partition_index(partition.partition_index)
                .with_low_watermark(-1)
                .with_error_code(TOPIC_DENIED)
        });
        DeleteRecordsTopicResult::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    Decision::partial(&request.topics, errors.collect(), |response| {
        &mut response.topics
    })
}

pub(super) fn describe_producers(
    request: &mut DescribeProducersRequest,
    check: &RequestCheck,
) -> Decision<DescribeProducersResponse> {
    let denied = check.take_denied(&mut request.topics, |topic| Read.topic(&topic.name));
    let errors = denied.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|index| {
            PartitionResponse::default()
                .with_partition_index(*index)
                .with_error_code(TOPIC_DENIED)
        });
        TopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    Decision::partial(&request.topics, errors.collect(), |response| {
        &mut response.topics
    })
}
