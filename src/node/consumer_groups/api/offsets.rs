//! OffsetCommit, OffsetFetch and OffsetDelete.

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse, TopicName,
};

use super::{check_group, checked_instance, code, text};
use crate::consumer_groups::coordinator::{DeleteResults, OffsetCommit};
use crate::consumer_groups::coordinators::CoordinatorLookup;
use crate::consumer_groups::group::{CommitIdentity, ConsumerGroup, OffsetChange};
use crate::consumer_groups::limits;
use crate::consumer_groups::records::OffsetValue;
use crate::coordinator::{OpenTransaction, StateLog};
use crate::metadata::{MetadataImage, TopicImage};
use crate::{now_ms, planted_bugs};

/// The first version of OffsetCommit with the error `GroupIdNotFound` (KIP-848).
const GROUP_NOT_FOUND: i16 = 9;
/// The first version of OffsetFetch with several groups.
const BATCHED_FETCH: i16 = 8;
/// The first version of OffsetFetch with an error for the whole group.
const GROUP_ERROR: i16 = 2;

/// Handles OffsetCommit: stores a consumer group's offsets, and waits until they are committed in the coordinator's
/// log. `lookup` is the result of looking up that coordinator.
///
/// Failures are reported as an error code per partition, for example if the partition is not in the cluster metadata
/// `image`.
pub(super) async fn commit<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    image: &MetadataImage,
    version: i16,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let checked = checked_changes(image, &request);
    let changes = checked.iter().flatten().cloned().collect();
    let stored = if all_partitions_unknown(&checked) {
        lookup.map(drop)
    } else {
        store(lookup, &request, changes, None).await
    };
    let result = match stored {
        Err(ResponseError::GroupIdNotFound) if version < GROUP_NOT_FOUND => {
            Err(ResponseError::IllegalGeneration)
        }
        result => result,
    };
    let mut codes = checked
        .into_iter()
        .map(|checked| commit_code(&checked, result));
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(codes.by_ref())
            .map(|(partition, code)| {
                OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            })
            .collect();
        OffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

/// Whether an offset commit names only partitions that do not exist. Such a commit creates no consumer group and opens
/// no transaction.
pub(super) fn all_partitions_unknown(
    partition_results: &[Result<OffsetChange, ResponseError>],
) -> bool {
    partition_results
        .iter()
        .all(|one| matches!(one, Err(ResponseError::UnknownTopicOrPartition)))
}

/// Returns the error code for one partition of an offset commit, or 0 on success.
///
/// If both the validation and the write failed, returns the validation error, with two exceptions. The write errors
/// `NotCoordinator` and `CoordinatorLoadInProgress` take precedence, because the validation may have used stale topic
/// metadata. Any write error takes precedence over `OffsetMetadataTooLarge`, because Kafka checks the group before it
/// checks that size.
pub(super) fn commit_code(
    validation_result: &Result<OffsetChange, ResponseError>,
    write_result: Result<(), ResponseError>,
) -> i16 {
    let is_unsure = matches!(
        write_result,
        Err(ResponseError::NotCoordinator | ResponseError::CoordinatorLoadInProgress)
    );
    match validation_result {
        // Errors of the group take precedence, as in Kafka.
        Err(ResponseError::OffsetMetadataTooLarge) if write_result.is_err() => code(write_result),
        Err(error) if !is_unsure => error.code(),
        _ => code(write_result),
    }
}

/// Commits the offsets in `changes` for the consumer group that `request` names. `lookup` is the group's coordinator.
/// With a `transaction`, the offsets take effect only when it commits.
///
/// Fails if the group id or instance id is too long, this node is not the coordinator, the group rejects the committer,
/// or the write fails.
pub(super) async fn store<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    request: &OffsetCommitRequest,
    changes: Vec<OffsetChange>,
    transaction: Option<OpenTransaction>,
) -> Result<(), ResponseError> {
    check_group(&request.group_id)?;
    let instance = checked_instance(request.group_instance_id.as_ref())?;
    let committer = CommitIdentity {
        member_id: &request.member_id,
        instance: instance.as_deref(),
        generation: request.generation_id_or_member_epoch,
    };
    lookup?
        .write(|coordinator, id, effects| {
            let commit = OffsetCommit {
                request: id,
                changes,
                transaction,
            };
            coordinator.commit(&request.group_id, committer, commit, effects);
        })
        .await
}

/// Validates an OffsetCommit request. Returns the offset to store, or an error, for each partition in request order. A
/// partition gets an error if it is unknown or its commit metadata is too large.
pub(super) fn checked_changes(
    image: &MetadataImage,
    request: &OffsetCommitRequest,
) -> Vec<Result<OffsetChange, ResponseError>> {
    let now = now_ms();
    // Up to version 4, a request may have its own retention time (KIP-211).
    let expires_at =
        (request.retention_time_ms != -1).then(|| now.saturating_add(request.retention_time_ms));
    let changes = request.topics.iter().flat_map(|topic| {
        let known = image.topic(&topic.name).map(|known| &**known);
        topic
            .partitions
            .iter()
            .map(move |partition| checked_change(known, partition, now, expires_at))
    });
    changes.collect()
}

fn check_partition(topic: Option<&TopicImage>, index: i32) -> Result<&TopicImage, ResponseError> {
    let has_it = |topic: &&TopicImage| {
        usize::try_from(index).is_ok_and(|partition| partition < topic.partitions.len())
    };
    topic
        .filter(has_it)
        .ok_or(ResponseError::UnknownTopicOrPartition)
}

fn checked_change(
    topic: Option<&TopicImage>,
    requested: &OffsetCommitRequestPartition,
    committed_at: i64,
    expires_at: Option<i64>,
) -> Result<OffsetChange, ResponseError> {
    let topic = check_partition(topic, requested.partition_index)?;
    let metadata = requested.committed_metadata.as_deref().unwrap_or_default();
    if metadata.encode_utf16().count() > limits::OFFSET_METADATA {
        return Err(ResponseError::OffsetMetadataTooLarge);
    }
    let value = OffsetValue {
        offset: requested.committed_offset,
        leader_epoch: requested.committed_leader_epoch,
        metadata: metadata.to_owned(),
        committed_at,
        expires_at,
        topic: Some(topic.id),
    };
    Ok(OffsetChange {
        topic: topic.name.clone(),
        partition: requested.partition_index,
        value: Some(value),
    })
}

/// Which offsets a consumer wants (KIP-447).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stability {
    Any,
    /// An open transaction may change an offset. The consumer then waits for its end.
    Stable,
}

impl Stability {
    fn of(request: &OffsetFetchRequest) -> Self {
        if request.require_stable {
            Self::Stable
        } else {
            Self::Any
        }
    }
}

/// Responds to OffsetFetch with the committed offsets of the requested consumer groups, or -1 for a partition without
/// one. From version 8 on, a request can name several groups (KIP-709). Failures become error codes in the response.
pub(super) async fn fetch<L: StateLog>(
    find_coordinator: impl Fn(&str) -> CoordinatorLookup<L>,
    image: &MetadataImage,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    if version < BATCHED_FETCH {
        return fetch_one_group(find_coordinator(&request.group_id), image, version, request).await;
    }
    let stability = Stability::of(&request);
    let groups = request.groups.into_iter().map(|requested| {
        let find_coordinator = find_coordinator(&requested.group_id);
        async move {
            let fetched = try_fetch(find_coordinator, image, &requested, stability).await;
            let group = OffsetFetchResponseGroup::default().with_group_id(requested.group_id);
            match fetched {
                Ok(topics) => group.with_topics(topics),
                Err(error) => group.with_error_code(error.code()),
            }
        }
    });
    OffsetFetchResponse::default().with_groups(join_all(groups).await)
}

/// Handles OffsetFetch versions before [`BATCHED_FETCH`], whose requests name a single group.
async fn fetch_one_group<L: StateLog>(
    shard: CoordinatorLookup<L>,
    image: &MetadataImage,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let stability = Stability::of(&request);
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    let requested = OffsetFetchRequestGroup::default()
        .with_group_id(request.group_id)
        .with_topics(topics);
    let (topics, code) = match try_fetch(shard, image, &requested, stability).await {
        Ok(topics) => (topics, 0),
        Err(error) if version >= GROUP_ERROR => {
            return OffsetFetchResponse::default().with_error_code(error.code());
        }
        // The response of OffsetFetch version 1 has no error code for the whole group, so each
        // partition gets the error.
        Err(error) => (
            committed_offsets(None, &requested, image, stability),
            error.code(),
        ),
    };
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_metadata(partition.metadata)
                .with_error_code(if code == 0 {
                    partition.error_code
                } else {
                    code
                })
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default().with_topics(topics.collect())
}

async fn try_fetch<L: StateLog>(
    shard: CoordinatorLookup<L>,
    image: &MetadataImage,
    requested: &OffsetFetchRequestGroup,
    stability: Stability,
) -> Result<Vec<OffsetFetchResponseTopics>, ResponseError> {
    check_group(&requested.group_id)?;
    shard?
        .execute_confirmed(|coordinator, _| {
            let group = coordinator.group(&requested.group_id);
            if let Some(members) = group.and_then(ConsumerGroup::server_assigned)
                && requested.member_epoch >= 0
            {
                members.check_epoch(CommitIdentity {
                    member_id: requested.member_id.as_deref().unwrap_or_default(),
                    instance: None,
                    generation: requested.member_epoch,
                })?;
            }
            Ok(committed_offsets(group, requested, image, stability))
        })
        .await?
}

/// The offsets of the requested partitions, or all offsets if the request names no topics.
fn committed_offsets(
    group: Option<&ConsumerGroup>,
    requested: &OffsetFetchRequestGroup,
    image: &MetadataImage,
    stability: Stability,
) -> Vec<OffsetFetchResponseTopics> {
    let Some(requested) = &requested.topics else {
        return group.map_or_else(Vec::new, |group| all_offsets(group, image, stability));
    };
    let topics = requested.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|partition| {
            let committed = group
                .and_then(|group| group.offsets().get(&topic.name, *partition))
                .filter(|value| is_current(image, &topic.name, value));
            let offset = partition_offset(*partition, committed);
            checked_stable(offset, (group, &topic.name), image, stability)
        });
        OffsetFetchResponseTopics::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    topics.collect()
}

fn all_offsets(
    group: &ConsumerGroup,
    image: &MetadataImage,
    stability: Stability,
) -> Vec<OffsetFetchResponseTopics> {
    let topics = group.offsets().topics().iter().map(|(topic, partitions)| {
        let partitions = partitions
            .iter()
            .filter(|(_, value)| is_current(image, topic, value))
            .map(|(partition, value)| {
                let offset = partition_offset(*partition, Some(value));
                checked_stable(offset, (Some(group), topic), image, stability)
            });
        OffsetFetchResponseTopics::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions.collect())
    });
    topics
        .filter(|topic| !topic.partitions.is_empty())
        .collect()
}

/// Returns `false` if an offset belongs to a deleted topic. `image` must be from after a read barrier.
fn is_current(image: &MetadataImage, topic: &str, committed: &OffsetValue) -> bool {
    let current = image.topic(topic).map(|topic| topic.id);
    committed.topic.is_none() || committed.topic == current
}

/// Replaces an offset with an error if the consumer wants stable offsets and this one is not.
fn checked_stable(
    offset: OffsetFetchResponsePartitions,
    (group, topic): (Option<&ConsumerGroup>, &str),
    image: &MetadataImage,
    stability: Stability,
) -> OffsetFetchResponsePartitions {
    let index = offset.partition_index;
    let is_unstable = group.is_some_and(|group| {
        let mut pending = group.offsets().pending(topic, index);
        pending.any(|value| is_current(image, topic, value))
    });
    if stability == Stability::Any || !is_unstable {
        return offset;
    }
    partition_offset(index, None).with_error_code(ResponseError::UnstableOffsetCommit.code())
}

fn partition_offset(index: i32, committed: Option<&OffsetValue>) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(index)
        .with_committed_offset(
            committed.map_or(planted_bugs::reported_missing_offset(), |value| {
                value.offset
            }),
        )
        .with_committed_leader_epoch(committed.map_or(-1, |value| {
            planted_bugs::committed_epoch(value.leader_epoch)
        }))
        .with_metadata(Some(text(committed.map_or("", |value| &value.metadata))))
}

/// Responds to OffsetDelete (KIP-496): deletes a consumer group's committed offsets for the requested partitions. A
/// partition gets an error if it does not exist, or if a member subscribes to its topic. `lookup` is the group's
/// coordinator, or the error to respond with.
pub(super) async fn delete<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    image: &MetadataImage,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let mut results = match try_delete(lookup, &request).await {
        Ok(results) => results.into_iter(),
        Err(error) => return OffsetDeleteResponse::default().with_error_code(error.code()),
    };
    let topics = request.topics.into_iter().map(|topic| {
        let known = image.topic(&topic.name).map(|known| &**known);
        let partitions = topic
            .partitions
            .iter()
            .zip(results.by_ref())
            .map(|(partition, result)| {
                let result = check_partition(known, partition.partition_index).and(result);
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code(result))
            })
            .collect();
        OffsetDeleteResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

/// One result per partition, in the order of the request.
async fn try_delete<L: StateLog>(
    shard: CoordinatorLookup<L>,
    request: &OffsetDeleteRequest,
) -> DeleteResults {
    check_group(&request.group_id)?;
    let requested: Vec<(String, i32)> = request
        .topics
        .iter()
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|partition| (topic.name.to_string(), partition.partition_index))
        })
        .collect();
    let mut results = Ok(Vec::new());
    shard?
        .write(|coordinator, id, effects| {
            results = coordinator.delete_offsets(&request.group_id, &requested, id, effects);
        })
        .await?;
    results
}
