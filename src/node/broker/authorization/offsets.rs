//! The rules of the APIs for the offsets of consumer groups.

use chronik_model::acl::Operation::{Delete, Describe, Read, Write};
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::decision::take_failed;
use super::request_check::{GROUP_DENIED, TOPIC_DENIED};
use super::{Decision, RequestCheck};

/// The first version of OffsetFetch with an error for the whole group.
const GROUP_ERROR: i16 = 2;
/// The first version of OffsetFetch with several groups.
const BATCHED_FETCH: i16 = 8;

pub(super) fn commit(
    request: &mut OffsetCommitRequest,
    check: &RequestCheck,
) -> Decision<OffsetCommitResponse> {
    let group_error = check.report_if_denied(Read.group(&request.group_id));
    let errors = take_failed(
        &mut request.topics,
        |topic| group_error.or_else(|| check.report_if_denied(Read.topic(&topic.name))),
        failed_commit,
    );
    if request.topics.is_empty() {
        return Decision::Refuse(OffsetCommitResponse::default().with_topics(errors));
    }
    Decision::partial(&request.topics, errors, |response| &mut response.topics)
}

fn failed_commit(topic: &OffsetCommitRequestTopic, code: i16) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetCommitResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_error_code(code)
    });
    OffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}

pub(super) fn commit_in_transaction(
    request: &mut TxnOffsetCommitRequest,
    check: &RequestCheck,
) -> Decision<TxnOffsetCommitResponse> {
    let request_error = check
        .report_if_denied(Write.transactional_id(&request.transactional_id))
        .or_else(|| check.report_if_denied(Read.group(&request.group_id)));
    let errors = take_failed(
        &mut request.topics,
        |topic| request_error.or_else(|| check.report_if_denied(Read.topic(&topic.name))),
        failed_commit_in_transaction,
    );
    // Even without a topic, the handler would change the transaction.
    if request.topics.is_empty() {
        return Decision::Refuse(TxnOffsetCommitResponse::default().with_topics(errors));
    }
    Decision::partial(&request.topics, errors, |response| &mut response.topics)
}

fn failed_commit_in_transaction(
    topic: &TxnOffsetCommitRequestTopic,
    code: i16,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        TxnOffsetCommitResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_error_code(code)
    });
    TxnOffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}

/// A request for all offsets of a group lists the topics that the client may describe, and is no denial.
pub(super) fn fetch(
    request: &mut OffsetFetchRequest,
    check: &RequestCheck,
) -> Decision<OffsetFetchResponse> {
    if check.version < BATCHED_FETCH {
        return fetch_one_group(request, check);
    }
    let denied = check.take_denied(&mut request.groups, |group| Describe.group(&group.group_id));
    let errors = denied.into_iter().map(|group| {
        OffsetFetchResponseGroup::default()
            .with_group_id(group.group_id)
            .with_error_code(GROUP_DENIED)
    });
    let denied_topics: Vec<_> = request
        .groups
        .iter_mut()
        .filter_map(|group| {
            group
                .topics
                .as_mut()
                .map(|topics| (group.group_id.clone(), topics))
        })
        .map(|(group, topics)| {
            (
                group,
                check.take_denied(topics, |topic| Describe.topic(&topic.name)),
            )
        })
        .collect();
    let check = check.clone();
    Decision::<OffsetFetchResponse>::partial(&request.groups, errors.collect(), |response| {
        &mut response.groups
    })
    .amend(move |response| {
        for group in response
            .groups
            .iter_mut()
            .filter(|group| group.error_code == 0)
        {
            group
                .topics
                .retain(|topic| check.allows(Describe.topic(&topic.name)));
            if let Some((_, denied)) = denied_topics.iter().find(|(id, _)| *id == group.group_id) {
                group.topics.extend(denied.iter().map(denied_batched_topic));
            }
        }
    })
}

fn fetch_one_group(
    request: &mut OffsetFetchRequest,
    check: &RequestCheck,
) -> Decision<OffsetFetchResponse> {
    if check.denies_and_reports(Describe.group(&request.group_id)) {
        let response = OffsetFetchResponse::default();
        return Decision::Refuse(if check.version < GROUP_ERROR {
            let topics = request.topics.iter().flatten();
            response.with_topics(
                topics
                    .map(|topic| failed_topic(topic, GROUP_DENIED))
                    .collect(),
            )
        } else {
            response.with_error_code(GROUP_DENIED)
        });
    }
    let topics = request.topics.as_mut();
    let denied =
        topics.map(|topics| check.take_denied(topics, |topic| Describe.topic(&topic.name)));
    let check = check.clone();
    Decision::allow().amend(move |response: &mut OffsetFetchResponse| {
        response
            .topics
            .retain(|topic| check.allows(Describe.topic(&topic.name)));
        if response.error_code == 0 {
            response.topics.extend(
                denied
                    .iter()
                    .flatten()
                    .map(|topic| failed_topic(topic, TOPIC_DENIED)),
            );
        }
    })
}

fn failed_topic(topic: &OffsetFetchRequestTopic, code: i16) -> OffsetFetchResponseTopic {
    let partitions = topic.partition_indexes.iter().map(|index| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(*index)
            .with_committed_offset(-1)
            .with_error_code(code)
    });
    OffsetFetchResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}

fn denied_batched_topic(topic: &OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|index| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(*index)
            .with_committed_offset(-1)
            .with_error_code(TOPIC_DENIED)
    });
    OffsetFetchResponseTopics::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}

pub(super) fn delete(
    request: &mut OffsetDeleteRequest,
    check: &RequestCheck,
) -> Decision<OffsetDeleteResponse> {
    if check.denies_and_reports(Delete.group(&request.group_id)) {
        return Decision::Refuse(OffsetDeleteResponse::default().with_error_code(GROUP_DENIED));
    }
    let denied = check.take_denied(&mut request.topics, |topic| Read.topic(&topic.name));
    let errors = denied.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(TOPIC_DENIED)
        });
        OffsetDeleteResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    Decision::allow().amend(move |response: &mut OffsetDeleteResponse| {
        if response.error_code == 0 {
            response.topics.extend(errors);
        }
    })
}
