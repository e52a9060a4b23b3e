//! Indexes a history for the checks: every value that was sent, and the content seen at every
//! offset.
//!
//! The index is built once. Its time and memory are proportional to the size of the history. Values
//! and offsets are unique and dense, so most tables are arrays. This module does not report
//! violations. The `invariants` module does.

mod contents;
mod offsets;
mod sent;
mod transactions;
mod watermarks;

use std::collections::BTreeMap;

use chronik_model::NodeId;
use chronik_platform::host::HashSet;
pub(super) use contents::{ContentId, ContentKind, ContentTable, UnsentContent};
pub(super) use offsets::ContentsByOffset;
pub(super) use sent::{AckedValue, PresenceOnReplicas, SentValue};
pub(super) use transactions::{TransactionIndex, Visibility, final_stable_reads};
pub(super) use watermarks::{ReplicaProcess, Watermarks};

use crate::history::{
    EndReason, History, ProduceAttempt, Records, ReplicaRead, TopicPartition, ValueId, ValueRange,
};

/// An offset with two different contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OffsetConflict {
    pub partition: TopicPartition,
    pub offset: i64,
    /// The content in the first ack or read of this offset.
    pub first: ContentId,
    /// A different content in a later ack or read.
    pub other: ContentId,
}

/// A value with two offsets in its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DuplicateValue {
    /// The value's index in [`HistoryIndex::sent`].
    pub index: u32,
    /// The offset in the first ack or read of this value.
    pub first: i64,
    /// A different offset in a later ack or read.
    pub other: i64,
}

#[derive(Debug)]
pub(super) struct HistoryIndex<'a> {
    pub history: &'a History,
    /// The contents of all records.
    pub contents: ContentTable,
    /// The results of all sent values, by value index.
    pub sent: Vec<SentValue>,
    /// The first content seen at each offset, by partition number.
    pub offsets: Vec<ContentsByOffset>,
    /// At most one conflict for each offset.
    pub conflicts: Vec<OffsetConflict>,
    /// At most one entry for each value.
    pub duplicates: Vec<DuplicateValue>,
    /// All partitions. A partition's index in this list is its number in all other fields.
    pub partitions: Vec<TopicPartition>,
    /// The last read of each replica, after all faults were healed or before its topic was deleted.
    pub finals: BTreeMap<(TopicPartition, NodeId), &'a ReplicaRead>,
    /// Every acked value, and whether all replicas have it.
    pub acked: Vec<AckedValue>,
    pub transactions: TransactionIndex,
    /// The offsets in the headers of all fetch responses.
    pub watermarks: Vec<Watermarks>,
    /// The number of each topic's first partition.
    starts: Vec<usize>,
}

impl<'a> HistoryIndex<'a> {
    /// Builds the lookup tables over a scenario's history that the invariant checks share.
    pub(super) fn new(history: &'a History) -> Self {
        let mut starts = Vec::with_capacity(history.topics.len());
        let mut next = 0;
        for topic in &history.topics {
            starts.push(next);
            next += topic.partitions.len();
        }
        let contents = ContentTable::new(history);
        let seen = ObservedContents::new(history, &contents, &starts);
        let mut facts = Self {
            history,
            contents,
            sent: seen.sent,
            offsets: seen.offsets,
            conflicts: seen.conflicts,
            duplicates: seen.duplicates,
            partitions: history.partitions().collect(),
            finals: finals(history),
            acked: Vec::new(),
            transactions: TransactionIndex::default(),
            watermarks: watermarks::collect(history),
            starts,
        };
        facts.acked = sent::acked_values(&facts);
        facts.transactions = TransactionIndex::new(&facts);
        facts
    }

    /// The zero-based index of a partition among the partitions of all topics.
    pub(super) fn partition_index(&self, partition: TopicPartition) -> usize {
        number(&self.starts, partition)
    }

    /// Returns the original produce attempt that `attempt` retries, or the same attempt if it is not a retry.
    pub(super) fn original_attempt(&self, attempt: &ProduceAttempt) -> &'a ProduceAttempt {
        let index = self.contents.values.index(attempt.values.0);
        &self.history.attempts[self.sent[index].first_attempt_index()]
    }

    /// Looks up what the history says about one produced record value, such as its partition and whether it was acked.
    /// `None` if no producer tried to send `value_id`.
    pub(super) fn sent_value(&self, value_id: ValueId) -> Option<&SentValue> {
        let mut found = None;
        let values = &self.contents.values;
        values.for_each_piece(ValueRange(value_id, 1), |_, _, index| found = index);
        self.sent.get(found? as usize)
    }

    /// The offset that the broker's ack gave to a produced record. `index` is the record's position in `self.sent`.
    /// `None` if the record was not acked, or the ack has no offset.
    pub(super) fn acked_offset(&self, index: u32) -> Option<i64> {
        let attempt = &self.history.attempts[self.sent[index as usize].ack_event_index()?];
        let first = self.contents.values.index(attempt.values.0);
        Some(attempt.acked_offset()? + i64::from(index) - first as i64)
    }

    /// Returns the base offset of an acked batch. If the ack has no offset, uses the offset at which the batch was
    /// later read. Returns `None` if the batch was not acked, or its offset is unknown or ambiguous.
    pub(super) fn base_offset_of(&self, attempt: &ProduceAttempt) -> Option<i64> {
        let sent = &self.sent[self.contents.values.index(attempt.values.0)];
        let found = sent
            .found
            .filter(|_| attempt.is_acked() && sent.copies == 1);
        attempt.acked_offset().or(found)
    }

    /// Returns the partition's log at the end of the run, taken from the first replica that was read completely. `None`
    /// if no replica was read completely.
    pub(super) fn final_log(&self, partition: TopicPartition) -> Option<&'a ReplicaRead> {
        self.final_reads(partition).find(|copy| copy.is_complete())
    }

    /// Returns what was read from each replica of `partition` at the end of the run.
    pub(super) fn final_reads(
        &self,
        partition: TopicPartition,
    ) -> impl Iterator<Item = &'a ReplicaRead> {
        let all = (partition, NodeId(0))..=(partition, NodeId(u64::MAX));
        self.finals.range(all).map(|(_, replica)| *replica)
    }
}

/// The values and offsets that appear in acks and in records that were read.
struct ObservedContents {
    sent: Vec<SentValue>,
    offsets: Vec<ContentsByOffset>,
    conflicts: Vec<OffsetConflict>,
    /// The partitions and offsets of `conflicts`, so that each one is added only once.
    known: HashSet<(TopicPartition, i64)>,
    duplicates: Vec<DuplicateValue>,
    /// Each value with each offset after its first, so that each copy is counted only once.
    copies: HashSet<(ContentId, i64)>,
}

impl ObservedContents {
    /// Goes through all acks, then through the records of all fetches and replicas. Collects the
    /// conflicts and the duplicate values.
    fn new(history: &History, contents: &ContentTable, starts: &[usize]) -> Self {
        let number = |partition| number(starts, partition);
        let mut seen = Self {
            sent: sent::summarize_attempts(history, &contents.values, number),
            offsets: tables(history, number),
            conflicts: Vec::new(),
            known: HashSet::default(),
            duplicates: Vec::new(),
            copies: HashSet::default(),
        };
        for attempt in &history.attempts {
            let first = contents.values.index(attempt.values.0) as u32;
            let acked = attempt.acked_offset().map(|base| (base..).zip(first..));
            for (offset, index) in acked.into_iter().flatten().take(attempt.values.1 as usize) {
                let number = number(attempt.partition);
                seen.add(number, attempt.partition, offset, ContentId(index));
            }
        }
        for (_, partition, records) in all_records(history) {
            let number = number(partition);
            contents.for_each_record(records, |offset, content| {
                seen.add(number, partition, offset, content);
            });
        }
        seen.offsets
            .iter_mut()
            .for_each(ContentsByOffset::build_sorted_offsets);
        seen
    }

    fn add(&mut self, number: usize, partition: TopicPartition, offset: i64, content: ContentId) {
        if let Some(first) = self.offsets[number].insert_or_compare(offset, content)
            && self.known.insert((partition, offset))
        {
            self.conflicts.push(OffsetConflict {
                partition,
                offset,
                first,
                other: content,
            });
        }
        let sent = self.sent.get_mut(content.0 as usize);
        let Some(sent) = sent.filter(|sent| sent.partition as usize == number) else {
            return;
        };
        let first = *sent.found.get_or_insert(offset);
        let is_new = first != offset && self.copies.insert((content, offset));
        sent.copies = sent.copies.max(1) + u32::from(is_new);
        if is_new && sent.copies == 2 {
            self.duplicates.push(DuplicateValue {
                index: content.0,
                first,
                other: offset,
            });
        }
    }
}

fn number(starts: &[usize], partition: TopicPartition) -> usize {
    starts[partition.0 as usize] + partition.1 as usize
}

/// Returns all records that were read during a test run, with the node and partition they came from. This covers
/// consumer fetches, direct reads of replicas, and `read_committed` reads.
pub(super) fn all_records(
    history: &History,
) -> impl Iterator<Item = (NodeId, TopicPartition, &Records)> {
    let reads = history
        .reads
        .iter()
        .filter_map(|read| Some((read.broker, read.partition, read.records()?)));
    let replicas = history
        .replicas
        .iter()
        .map(|replica| (replica.node, replica.partition, &replica.records));
    let stable = history
        .stable_reads
        .iter()
        .map(|read| (read.node, read.partition, &read.records));
    reads.chain(replicas).chain(stable)
}

/// Returns the last read of each replica that began after all faults were healed, or whose topic
/// was deleted afterwards.
fn finals(history: &History) -> BTreeMap<(TopicPartition, NodeId), &ReplicaRead> {
    // If the faults of a run cannot be ended, a replica may be down. The others still show what was lost.
    let gave_up = history.end.is_some_and(|end| end.how == EndReason::GaveUp);
    let answers = history.attempts.iter().map(|attempt| attempt.answered);
    let faults = history.faults.iter().map(|fault| fault.began.at);
    let last_change = answers.chain(faults).max();
    let reads = history.replicas.iter().filter(|replica| {
        history.is_after_healing(replica.began)
            || history.is_deleted(replica.partition.0)
            || (gave_up && replica.is_complete() && Some(replica.began) >= last_change)
    });
    reads
        .map(|replica| ((replica.partition, replica.node), replica))
        .collect()
}

/// Creates an empty table for each partition, with space for the records that were seen there.
fn tables(history: &History, number: impl Fn(TopicPartition) -> usize) -> Vec<ContentsByOffset> {
    let mut sizes = vec![(i64::MAX, 0); history.partitions().count()];
    let mut note = |partition, from: i64, records: usize| {
        let (first, all) = &mut sizes[number(partition)];
        *first = from.min(*first);
        *all += records;
    };
    for attempt in &history.attempts {
        if let Some(base) = attempt.acked_offset() {
            note(attempt.partition, base, attempt.values.1 as usize);
        }
    }
    for (_, partition, records) in all_records(history) {
        for run in &records.values {
            note(partition, run.0, run.2 as usize);
        }
        for unexpected in &records.unexpected {
            note(partition, unexpected.offset, 1);
        }
    }
    sizes
        .into_iter()
        .map(|(first, records)| ContentsByOffset::new(first, records))
        .collect()
}
