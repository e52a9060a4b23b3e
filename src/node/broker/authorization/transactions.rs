//! The rules of the APIs for idempotent and transactional producers.

use chronik_model::acl::Operation::{Alter, ClusterAction, Describe, IdempotentWrite, Read, Write};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
    ListTransactionsRequest, ListTransactionsResponse, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

use super::request_check::{CLUSTER_DENIED, TOPIC_DENIED, TRANSACTIONAL_ID_DENIED};
use super::{Decision, RequestCheck};

/// From this version on, AddPartitionsToTxn is a request between brokers (KIP-890).
const BETWEEN_BROKERS: i16 = 4;

pub(super) fn init_producer_id(
    request: &InitProducerIdRequest,
    check: &RequestCheck,
) -> Decision<InitProducerIdResponse> {
    let action = match &request.transactional_id {
        Some(id) => Write.transactional_id(id),
        None if check.rights().may_write_to_a_topic() => return Decision::allow(),
        None => IdempotentWrite.cluster(),
    };
    check.require(action, |code| {
        InitProducerIdResponse::default()
            .with_error_code(code)
            .with_producer_epoch(-1)
    })
}

/// If one topic is denied, no partition is added.
pub(super) fn add_partitions(
    request: &AddPartitionsToTxnRequest,
    check: &RequestCheck,
) -> Decision<AddPartitionsToTxnResponse> {
    let response = AddPartitionsToTxnResponse::default();
    if check.version >= BETWEEN_BROKERS {
        return check.require(ClusterAction.cluster(), |code| {
            response.with_error_code(code)
        });
    }
    let topics = &request.v3_and_below_topics;
    let results = if check
        .denies_and_reports(Write.transactional_id(&request.v3_and_below_transactional_id))
    {
        topics
            .iter()
            .map(|topic| failed_topic(topic, |_| TRANSACTIONAL_ID_DENIED))
            .collect()
    } else if topics
        .iter()
        .any(|topic| !check.allows(Write.topic(&topic.name)))
    {
        topics
            .iter()
            .map(|topic| fail_topic_of_refused_request(topic, check))
            .collect()
    } else {
        return Decision::allow();
    };
    Decision::Refuse(response.with_results_by_topic_v3_and_below(results))
}

/// A denied topic gets the authorization error. The partitions of an allowed topic are not attempted, or unknown.
fn fail_topic_of_refused_request(
    topic: &AddPartitionsToTxnTopic,
    check: &RequestCheck,
) -> AddPartitionsToTxnTopicResult {
    if check.denies_and_reports(Write.topic(&topic.name)) {
        return failed_topic(topic, |_| TOPIC_DENIED);
    }
    let count = check
        .image
        .topic(&topic.name)
        .map_or(0, |known| known.partitions.len() as i32);
    failed_topic(topic, |index| {
        if (0..count).contains(&index) {
            ResponseError::OperationNotAttempted.code()
        } else {
            ResponseError::UnknownTopicOrPartition.code()
        }
    })
}

fn failed_topic(
    topic: &AddPartitionsToTxnTopic,
    code_of: impl Fn(i32) -> i16,
) -> AddPartitionsToTxnTopicResult {
    let partitions = topic.partitions.iter().map(|index| {
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(*index)
            .with_partition_error_code(code_of(*index))
    });
    AddPartitionsToTxnTopicResult::default()
        .with_name(topic.name.clone())
        .with_results_by_partition(partitions.collect())
}

pub(super) fn add_offsets(
    request: &AddOffsetsToTxnRequest,
    check: &RequestCheck,
) -> Decision<AddOffsetsToTxnResponse> {
    let response = |code| AddOffsetsToTxnResponse::default().with_error_code(code);
    if check.denies_and_reports(Write.transactional_id(&request.transactional_id)) {
        return Decision::Refuse(response(TRANSACTIONAL_ID_DENIED));
    }
    check.require(Read.group(&request.group_id), response)
}

pub(super) fn end(request: &EndTxnRequest, check: &RequestCheck) -> Decision<EndTxnResponse> {
    check.require(Write.transactional_id(&request.transactional_id), |code| {
        EndTxnResponse::default().with_error_code(code)
    })
}

/// An administrator ends a hanging transaction with this request (KIP-664).
pub(super) fn write_markers(
    request: &WriteTxnMarkersRequest,
    check: &RequestCheck,
) -> Decision<WriteTxnMarkersResponse> {
    if check.allows(ClusterAction.cluster()) {
        return Decision::allow();
    }
    check.require(Alter.cluster(), |_| {
        WriteTxnMarkersResponse::default()
            .with_markers(request.markers.iter().map(denied_marker).collect())
    })
}

fn denied_marker(marker: &WritableTxnMarker) -> WritableTxnMarkerResult {
    let topics = marker.topics.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|index| {
            WritableTxnMarkerPartitionResult::default()
                .with_partition_index(*index)
                .with_error_code(CLUSTER_DENIED)
        });
        WritableTxnMarkerTopicResult::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    WritableTxnMarkerResult::default()
        .with_producer_id(marker.producer_id)
        .with_topics(topics.collect())
}

pub(super) fn describe(
    request: &mut DescribeTransactionsRequest,
    check: &RequestCheck,
) -> Decision<DescribeTransactionsResponse> {
    let denied = check.take_denied(&mut request.transactional_ids, |id| {
        Describe.transactional_id(id)
    });
    let errors = denied.into_iter().map(|id| {
        TransactionState::default()
            .with_transactional_id(id)
            .with_error_code(TRANSACTIONAL_ID_DENIED)
    });
    let check = check.clone();
    Decision::<DescribeTransactionsResponse>::partial(
        &request.transactional_ids,
        errors.collect(),
        |response| &mut response.transaction_states,
    )
    .amend(move |response| {
        for state in &mut response.transaction_states {
            state
                .topics
                .retain(|topic| check.allows(Describe.topic(&topic.topic)));
        }
    })
}

pub(super) fn list(
    _: &ListTransactionsRequest,
    check: &RequestCheck,
) -> Decision<ListTransactionsResponse> {
    let check = check.clone();
    Decision::allow().amend(move |response: &mut ListTransactionsResponse| {
        response
            .transaction_states
            .retain(|state| check.allows(Describe.transactional_id(&state.transactional_id)));
    })
}
