//! Removes groups and offsets: on request, when they expire, and when their topic is deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError;

use super::Coordinator;
use super::requests::offset_record;
use crate::consumer_groups::group::{
    ConsumerGroup, Effects, EventTime, GroupWrite, OffsetChange, RequestId, WriteCompletion,
};
use crate::consumer_groups::limits;
use crate::consumer_groups::records::{OffsetValue, group_key};
use crate::coordinator::records::LogRecord;
use crate::metadata::MetadataImage;

/// One result per requested offset, or one error for the whole request.
pub(crate) type DeleteResults = Result<Vec<Result<(), ResponseError>>, ResponseError>;

impl Coordinator {
    /// Deletes the consumer group `group_id` and all its offsets (DeleteGroups). The response to `request` is delivered
    /// through `effects`. It is an error if the group is unknown or still has members.
    pub(crate) fn delete_group(
        &mut self,
        group_id: &str,
        request: RequestId,
        effects: &mut Effects,
    ) {
        let removable = match self.group(group_id) {
            None => Err(ResponseError::GroupIdNotFound),
            Some(group) if !group.is_empty() => Err(ResponseError::NonEmptyGroup),
            Some(_) => Ok(()),
        };
        match removable {
            Ok(()) => self.remove(group_id, Some(request), effects),
            Err(code) => effects.queue_write_response(Some(request), Err(code)),
        }
    }

    fn remove(&mut self, id: &str, request: Option<RequestId>, effects: &mut Effects) {
        let Some(partitions_in_log) = self.with(id, |group| {
            group.mark_dead(effects.now);
            group.offsets().partitions_in_log()
        }) else {
            return;
        };
        let mut records: Vec<LogRecord> = partitions_in_log
            .into_iter()
            .map(|(topic, partition)| tombstone(topic, partition))
            .map(|change| offset_record(id, &change))
            .collect();
        records.push(LogRecord {
            key: group_key(id),
            value: None,
        });
        push_in_pieces(id, records, WriteCompletion::Removal { request }, effects);
    }

    /// Handles OffsetDelete (KIP-496): deletes the committed offsets of the consumer group `group_id`. `partitions`
    /// selects them as `(topic, partition)` pairs.
    ///
    /// Immediately returns one result per pair; the client's `request_id` completes later, once the deletion is stored.
    /// A pair fails if a member subscribes to its topic. The whole call fails if the group is unknown, or if its
    /// members do not use the consumer protocol.
    pub(crate) fn delete_offsets(
        &mut self,
        group_id: &str,
        partitions: &[(String, i32)],
        request_id: RequestId,
        effects: &mut Effects,
    ) -> DeleteResults {
        let group = self.group(group_id).ok_or(ResponseError::GroupIdNotFound);
        let known = group
            .and_then(|group| Ok((group.topics_in_use()?, group.offsets().partitions_in_log())));
        let (in_use, stored) = match known {
            Ok(known) => known,
            Err(code) => {
                effects.queue_write_response(Some(request_id), Err(code));
                return Err(code);
            }
        };
        let requested: BTreeSet<&(String, i32)> = partitions.iter().collect();
        let removed = stored
            .into_iter()
            .filter(|offset| requested.contains(offset) && !in_use.contains(&offset.0))
            .map(|(topic, partition)| tombstone(topic, partition));
        self.change_offsets(group_id, removed.collect(), Some(request_id), effects);
        let results = partitions.iter().map(|(topic, _)| {
            let is_unused = (!in_use.contains(topic)).then_some(());
            is_unused.ok_or(ResponseError::GroupSubscribedToTopic)
        });
        Ok(results.collect())
    }

    /// Changes offsets of a group. Responds to the request, if any, when the changes are stored.
    fn change_offsets(
        &mut self,
        id: &str,
        changes: Vec<OffsetChange>,
        request: Option<RequestId>,
        effects: &mut Effects,
    ) {
        if changes.is_empty() {
            return effects.queue_write_response(request, Ok(()));
        }
        self.with(id, |group| group.offsets_mut().begin(&changes));
        let records = changes
            .iter()
            .map(|change| offset_record(id, change))
            .collect();
        push_in_pieces(
            id,
            records,
            WriteCompletion::Offsets { changes, request },
            effects,
        );
    }

    /// Removes the committed offsets whose `retention` has expired (KIP-211), and the consumer groups that have neither
    /// members nor offsets. Queues the log writes in `effects`.
    pub(crate) fn expire_offsets(&mut self, retention: Duration, effects: &mut Effects) {
        let now = effects.now;
        self.change_all(|group| expired_of(group, now, retention), effects);
        let without_offsets: Vec<String> = self
            .groups
            .iter()
            .filter(|(_, group)| group.has_no_members_or_offsets())
            .map(|(id, _)| id.clone())
            .collect();
        for id in without_offsets {
            self.remove(&id, None, effects);
        }
    }

    /// Whether [`Self::purge_topics`], which removes the committed offsets of deleted topics, has already run for the
    /// current cluster metadata. `applied_index` is the index of the last applied entry of the metadata log.
    pub(crate) fn is_purged_at(&self, applied_index: u64) -> bool {
        self.purged_at == Some(applied_index)
    }

    /// Removes the offsets that consumer groups have committed for deleted topics, even if a new topic has the same
    /// name. Queues the log writes in `effects`.
    ///
    /// `image` must be up to date, because a topic that is missing from it counts as deleted.
    pub(crate) fn purge_topics(&mut self, image: &MetadataImage, effects: &mut Effects) {
        self.purged_at = Some(image.applied);
        self.change_all(|group| corrections_of(group, image), effects);
    }

    fn change_all(
        &mut self,
        changes: impl Fn(&ConsumerGroup) -> Vec<OffsetChange>,
        effects: &mut Effects,
    ) {
        let changes: Vec<_> = self
            .groups
            .iter()
            .map(|(id, group)| (id.clone(), changes(group)))
            .collect();
        for (id, changes) in changes {
            self.change_offsets(&id, changes, None, effects);
        }
    }
}

fn expired_of(group: &ConsumerGroup, now: EventTime, retention: Duration) -> Vec<OffsetChange> {
    // During a rebalance, the subscriptions are not known yet (KIP-496).
    let is_settled =
        group.is_empty() || group.stable_protocol().is_some() || group.server_assigned().is_some();
    let Some(in_use) = group.topics_in_use().ok().filter(|_| is_settled) else {
        return Vec::new();
    };
    let settled = group.offsets().cleanup_candidates();
    settled
        .filter(|(topic, _, value)| {
            !in_use.contains(*topic) && is_expired(group, value, now, retention)
        })
        .map(|(topic, partition, _)| tombstone(topic.to_owned(), partition))
        .collect()
}

fn corrections_of(group: &ConsumerGroup, image: &MetadataImage) -> Vec<OffsetChange> {
    let settled = group.offsets().cleanup_candidates();
    let corrections = settled.filter_map(|(topic, partition, value)| {
        let current = image.topic(topic).map(|topic| topic.id);
        if current.is_some() && value.topic == current {
            return None;
        }
        // Offset records of versions 0 to 3 have no topic id. Such an offset gets the id of the
        // topic that has this name now.
        let is_old = current.is_some() && value.topic.is_none();
        let with_id = is_old.then(|| OffsetValue {
            topic: current,
            ..value.clone()
        });
        Some(OffsetChange {
            topic: topic.to_owned(),
            partition,
            value: with_id,
        })
    });
    corrections.collect()
}

/// Whether an offset has expired whose topic no member subscribes to. Its age counts from the commit, or from
/// when the last member left if that is later.
fn is_expired(
    group: &ConsumerGroup,
    committed: &OffsetValue,
    now: EventTime,
    retention: Duration,
) -> bool {
    if let Some(at) = committed.expires_at {
        return now.wall_ms >= at;
    }
    let committed_at = committed.committed_at;
    let from =
        if !group.is_empty() || group.protocol_type().is_empty() || group.state_since_ms() < 0 {
            committed_at
        } else {
            group.state_since_ms().max(committed_at)
        };
    let age = now.wall_ms.saturating_sub(from);
    u128::try_from(age).is_ok_and(|age| age >= retention.as_millis())
}

fn tombstone(topic: String, partition: i32) -> OffsetChange {
    OffsetChange {
        topic,
        partition,
        value: None,
    }
}

/// Splits records into writes of at most [`limits::RECORD`] bytes. The last write carries `done`.
fn push_in_pieces(id: &str, records: Vec<LogRecord>, done: WriteCompletion, effects: &mut Effects) {
    let write = |records, done| GroupWrite {
        group: id.to_owned(),
        records,
        transaction: None,
        done,
    };
    let mut piece = Vec::new();
    let mut bytes = 0;
    for record in records {
        if bytes + record.len() > limits::RECORD && !piece.is_empty() {
            effects
                .writes
                .push(write(std::mem::take(&mut piece), WriteCompletion::Nothing));
            bytes = 0;
        }
        bytes += record.len();
        piece.push(record);
    }
    effects.writes.push(write(piece, done));
}
