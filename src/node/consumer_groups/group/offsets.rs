//! The committed offsets of a group, and the check whether a client may commit.
//!
//! OffsetFetch returns an offset only after its record is committed in the log.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::records::TransactionResult;
use kafka_protocol::ResponseError;

use super::{ConsumerGroup, EventTime, OffsetChange, State};
use crate::consumer_groups::records::{OffsetValue, subscribed_topics};

/// The protocol type whose metadata is in Kafka's consumer format.
const CONSUMER: &str = "consumer";

/// The identity that a client sends with a commit or a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitIdentity<'a> {
    /// Empty for a consumer that assigns partitions to itself.
    pub member_id: &'a str,
    pub instance: Option<&'a str>,
    /// Negative for a consumer that assigns partitions to itself.
    pub generation: i32,
}

#[derive(Debug, Default)]
pub(crate) struct GroupOffsets {
    committed: BTreeMap<String, BTreeMap<i32, OffsetValue>>,
    /// Number of in-flight changes, by topic and partition.
    in_flight: BTreeMap<(String, i32), usize>,
    /// Offsets in the log whose transactions are open, by producer id.
    pending: BTreeMap<i64, BTreeMap<(String, i32), PendingOffset>>,
    last_pending: u64,
    was_used: bool,
}

#[derive(Debug)]
struct PendingOffset {
    value: OffsetValue,
    /// Grows in log order, over all producers.
    number: u64,
    /// A later commit takes precedence. The partition stays unstable all the same, as in Kafka.
    is_replaced: bool,
}

impl GroupOffsets {
    /// The committed offset of a partition, if there is one.
    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&OffsetValue> {
        self.committed.get(topic)?.get(&partition)
    }

    /// The committed offsets, by topic and partition.
    pub(crate) fn topics(&self) -> &BTreeMap<String, BTreeMap<i32, OffsetValue>> {
        &self.committed
    }

    /// Returns the committed offsets that cleanup may consider for deletion, as `(topic, partition, offset)`. Skips a
    /// partition if a newer commit is being written or is part of an open transaction, because the deletion could erase
    /// that commit.
    pub(crate) fn cleanup_candidates(&self) -> impl Iterator<Item = (&str, i32, &OffsetValue)> {
        let all = self.committed.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(partition, value)| (topic.as_str(), *partition, value))
        });
        all.filter(|(topic, partition, _)| {
            let key = ((*topic).to_owned(), *partition);
            !self.in_flight.contains_key(&key) && self.pending(topic, *partition).next().is_none()
        })
    }

    /// The offsets that open transactions may commit for a partition.
    pub(crate) fn pending(
        &self,
        topic: &str,
        partition: i32,
    ) -> impl Iterator<Item = &OffsetValue> {
        let key = (topic.to_owned(), partition);
        self.pending
            .values()
            .filter_map(move |offsets| Some(&offsets.get(&key)?.value))
    }

    /// Whether this producer id has offsets pending in an open transaction.
    pub(crate) fn has_transaction(&self, producer: i64) -> bool {
        self.pending.contains_key(&producer)
    }

    /// Stores a consumer offset that was sent in the transaction of `producer_id`. The offset takes effect only if the
    /// transaction commits.
    pub(crate) fn add_pending(&mut self, producer_id: i64, change: OffsetChange) {
        if let Some(value) = change.value {
            self.last_pending += 1;
            let number = self.last_pending;
            let offsets = self.pending.entry(producer_id).or_default();
            let pending = PendingOffset {
                value,
                number,
                is_replaced: false,
            };
            offsets.insert((change.topic, change.partition), pending);
        }
    }

    /// Resolves the offsets that the producer with id `producer_id` sent in its transaction (KIP-98). On a commit, they
    /// become the consumer group's committed offsets, unless newer ones have replaced them. On an abort, they are
    /// dropped.
    pub(crate) fn end_transaction(&mut self, producer_id: i64, result: TransactionResult) {
        self.was_used = true;
        let mut offsets = self.pending.remove(&producer_id).unwrap_or_default();
        offsets.retain(|_, pending| !pending.is_replaced);
        if result == TransactionResult::Abort {
            return;
        }
        for ((topic, partition), pending) in offsets {
            let change = OffsetChange {
                topic,
                partition,
                value: Some(pending.value),
            };
            self.replace(change, pending.number);
        }
    }

    /// Returns, sorted, every `(topic, partition)` for which this consumer group has an offset. This includes offsets
    /// that are still being written or belong to an open transaction.
    pub(crate) fn partitions_in_log(&self) -> Vec<(String, i32)> {
        let committed = self.committed.iter().flat_map(|(topic, partitions)| {
            partitions
                .keys()
                .map(move |partition| (topic.clone(), *partition))
        });
        let pending = self.pending.values().flat_map(BTreeMap::keys);
        let uncommitted = self.in_flight.keys().chain(pending).cloned();
        let mut all: Vec<_> = committed.chain(uncommitted).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether this consumer group has ever committed or deleted an offset, or taken part in a transaction that has
    /// ended. The coordinator keeps such a group, even without members, until the group expires or is deleted.
    pub(crate) fn was_used(&self) -> bool {
        self.was_used
    }

    /// Whether the consumer group has no offsets to keep: none are committed, being written to the log, or pending in a
    /// transaction.
    pub(crate) fn can_drop(&self) -> bool {
        self.committed.is_empty() && self.in_flight.is_empty() && self.pending.is_empty()
    }

    /// Marks the consumer offsets in `changes` as being written to the log, which protects them from offset cleanup.
    /// Call [`Self::finish_write`] when the write has finished.
    pub(crate) fn begin(&mut self, changes: &[OffsetChange]) {
        // Without changes there is no write, and no call of `end`.
        self.was_used |= changes.is_empty();
        for change in changes {
            let key = (change.topic.clone(), change.partition);
            *self.in_flight.entry(key).or_default() += 1;
        }
    }

    /// Applies `changes` to the consumer group's offsets after their log write has finished, or drops them if
    /// `write_result` is an error. `producer_id` is set for a transactional write, whose changes wait until the
    /// transaction commits.
    ///
    /// Call [`Self::begin`] before the write.
    pub(crate) fn finish_write(
        &mut self,
        changes: Vec<OffsetChange>,
        producer_id: Option<i64>,
        write_result: Result<(), ResponseError>,
    ) {
        self.was_used |= write_result.is_ok();
        for change in changes {
            let key = (change.topic.clone(), change.partition);
            if let Some(count) = self.in_flight.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.in_flight.remove(&key);
                }
            }
            match producer_id {
                _ if write_result.is_err() => {}
                Some(producer_id) => self.add_pending(producer_id, change),
                None => self.apply(change),
            }
        }
    }

    /// Sets or deletes a partition's committed offset, once `change` is stored in the log. The change overrides any
    /// offsets for that partition that are pending in open transactions.
    pub(crate) fn apply(&mut self, change: OffsetChange) {
        self.replace(change, self.last_pending);
    }

    /// Applies a change. It replaces the offsets of open transactions up to this number.
    fn replace(&mut self, change: OffsetChange, upto: u64) {
        let key = (change.topic.clone(), change.partition);
        for offsets in self.pending.values_mut() {
            if change.value.is_none() {
                offsets.remove(&key);
            } else if let Some(pending) = offsets.get_mut(&key) {
                pending.is_replaced |= pending.number <= upto;
            }
        }
        self.pending.retain(|_, offsets| !offsets.is_empty());
        if let Some(value) = change.value {
            let partitions = self.committed.entry(change.topic).or_default();
            partitions.insert(change.partition, value);
            return;
        }
        if let Some(partitions) = self.committed.get_mut(&change.topic) {
            partitions.remove(&change.partition);
            if partitions.is_empty() {
                self.committed.remove(&change.topic);
            }
        }
    }
}

impl ConsumerGroup {
    /// Checks that `committer` may commit offsets now, and renews its session if it is a member. Fails if the member is
    /// unknown or fenced, or names the wrong generation. Also fails while the consumer group is being removed, or while
    /// a rebalance waits for SyncGroup.
    pub(crate) fn check_commit(
        &mut self,
        committer: CommitIdentity<'_>,
        changes: &[OffsetChange],
        now: EventTime,
    ) -> Result<(), ResponseError> {
        if self.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        if committer.generation < 0 && self.is_empty() {
            return Ok(());
        }
        if let Some(group) = self.server_assigned() {
            return group.check_commit(committer, changes);
        }
        let is_anonymous = committer.generation < 0
            && committer.member_id.is_empty()
            && committer.instance.is_none();
        if is_anonymous {
            return Err(ResponseError::UnknownMemberId);
        }
        self.validate(committer.member_id, committer.instance)?;
        if committer.generation != self.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        self.member_mut(committer.member_id).renew_session(now.at);
        match self.state {
            // After its JoinGroup response, the member must send SyncGroup before it commits
            // offsets.
            State::Completing { .. } => Err(ResponseError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Checks whether `committer` may commit offsets in a transaction (KIP-447). Fails if the member is unknown or
    /// fenced, its generation is wrong, or the consumer group is being removed.
    ///
    /// A commit without a member id and generation is allowed, because older producers send neither.
    pub(crate) fn check_transactional_commit(
        &self,
        committer: CommitIdentity<'_>,
        changes: &[OffsetChange],
    ) -> Result<(), ResponseError> {
        if self.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        let is_anonymous = committer.member_id.is_empty() && committer.instance.is_none();
        if committer.generation < 0 && (is_anonymous || self.is_empty()) {
            return Ok(());
        }
        if let Some(group) = self.server_assigned() {
            // Producers do not know STALE_MEMBER_EPOCH.
            return group
                .check_commit(committer, changes)
                .map_err(|code| match code {
                    ResponseError::StaleMemberEpoch => ResponseError::IllegalGeneration,
                    other => other,
                });
        }
        self.validate(committer.member_id, committer.instance)?;
        if committer.generation != self.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        Ok(())
    }

    /// Returns the topics that the group's members subscribe to. Their committed offsets must not be deleted.
    ///
    /// Fails with `NonEmptyGroup` if a member's subscription cannot be decoded, because any topic may then be in use.
    pub(crate) fn topics_in_use(&self) -> Result<BTreeSet<String>, ResponseError> {
        if let Some(group) = self.server_assigned() {
            return Ok(group.topics_in_use());
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            let metadata = member
                .protocols
                .first()
                .map(|offered| &offered.metadata)
                .filter(|_| self.protocol_type() == CONSUMER);
            let named = metadata.and_then(|metadata| subscribed_topics(metadata).ok());
            topics.extend(named.ok_or(ResponseError::NonEmptyGroup)?);
        }
        Ok(topics)
    }
}
