//! Requests of clients with their results: produce, fetch, search and offset commit.

use std::sync::Arc;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClientId, Micros, TopicPartition, ValueId, ValueRange};

/// One batch, sent once to one broker with acks=all.
///
/// Every attempt must be in the history. An attempt without a response at the end is recorded as
/// unknown. If an attempt were missing, the checker would report its values as never sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProduceAttempt {
    pub client: ClientId,
    /// Position among the client's produce requests, in the order of sending.
    pub number: u64,
    /// Identifies the connection among all connections of the client. Each reconnect and each
    /// broker has another number.
    pub connection: u32,
    /// `None` for a producer that is not idempotent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<BatchIdentity>,
    pub partition: TopicPartition,
    /// The values of the batch, in order.
    pub values: ValueRange,
    /// When the first value was due according to the load schedule, which does not wait for
    /// responses. Latencies are measured from this time on.
    pub intended: Micros,
    /// The time just before the first byte was sent.
    pub sent: Micros,
    /// The time just after the last byte of the response arrived, or when the client gave up.
    pub answered: Micros,
    pub broker: NodeId,
    pub outcome: ProduceOutcome,
}

/// Identifies a batch, so that a broker recognizes a retry (KIP-98).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BatchIdentity {
    pub producer: i64,
    pub epoch: i16,
    /// The sequence number of the batch's first record.
    pub sequence: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProduceOutcome {
    /// The broker acked the batch.
    Ok {
        /// The offset of the first record.
        base: i64,
    },
    /// The broker acked the batch without an offset. Clients report this as success, too.
    OkWithoutOffset {
        /// The Kafka error code: DUPLICATE_SEQUENCE_NUMBER, or 0.
        code: i16,
    },
    /// The broker rejected the batch, and its error code rules out that the batch was written.
    Failed {
        /// The Kafka error code.
        code: i16,
    },
    /// The batch may have been written: a timeout, a disconnect or an ambiguous error.
    Unknown {
        /// The Kafka error code. `None` without a response.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        code: Option<i16>,
        why: String,
    },
}

impl ProduceOutcome {
    /// DUPLICATE_SEQUENCE_NUMBER: the broker has the batch, but no longer knows its offset.
    pub(crate) const DUPLICATE: i16 = 46;
}

impl ProduceAttempt {
    pub fn is_acked(&self) -> bool {
        matches!(
            self.outcome,
            ProduceOutcome::Ok { .. } | ProduceOutcome::OkWithoutOffset { .. }
        )
    }

    /// The offset that the broker assigned to the batch's first record. `None` if the attempt failed, its outcome is
    /// unknown, or the ack had no offset.
    pub fn acked_offset(&self) -> Option<i64> {
        match self.outcome {
            ProduceOutcome::Ok { base } => Some(base),
            _ => None,
        }
    }

    /// The Kafka error code of the response. `None` for an ack, or if there was no response.
    pub fn code(&self) -> Option<i16> {
        match self.outcome {
            ProduceOutcome::Ok { .. } | ProduceOutcome::OkWithoutOffset { .. } => None,
            ProduceOutcome::Failed { code } => Some(code),
            ProduceOutcome::Unknown { code, .. } => code,
        }
    }

    /// The offset of the last record. `None` unless the attempt was acked with an offset.
    pub fn last_offset(&self) -> Option<i64> {
        Some(self.acked_offset()? + i64::from(self.values.1) - 1)
    }
}

/// A fetch of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    pub client: ClientId,
    /// How the client got the partition. After a new assignment the client may start at any offset.
    pub assignment: AssignmentId,
    pub partition: TopicPartition,
    /// The requested offset.
    #[serde(rename = "asked")]
    pub offset: i64,
    pub sent: Micros,
    /// When the response arrived or the client gave up.
    pub answered: Micros,
    pub broker: NodeId,
    pub answer: ReadAnswer,
}

impl Read {
    /// The fetched records. `None` if the fetch failed.
    pub fn records(&self) -> Option<&Records> {
        match &self.answer {
            ReadAnswer::Records { records, .. } => Some(records),
            ReadAnswer::Error { .. } | ReadAnswer::Lost { .. } => None,
        }
    }

    /// Whether a member of a consumer group sent this fetch.
    pub fn is_by_group(&self) -> bool {
        matches!(self.assignment, AssignmentId::Group { .. })
    }
}

/// Identifies how and when a partition was assigned to a client.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AssignmentId {
    /// The client chose the partition itself. The number increases each time the client starts over
    /// from an offset of its choice.
    Own(u64),
    /// The consumer group assigned the partition.
    Group { group: Arc<str>, generation: i32 },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadAnswer {
    /// A response without an error. It may contain no records.
    Records {
        high_watermark: i64,
        /// The high watermark minus the last stable offset.
        last_stable_lag: i64,
        log_start: i64,
        /// The records of the first batch from the requested offset on, and all of later batches.
        records: Records,
    },
    Error {
        /// The Kafka error code.
        code: i16,
    },
    /// No response.
    Lost { why: String },
}

/// Records of one partition in the order of the response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// Records with intact values of this run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<ValuesFromOffset>,
    /// Records that were changed, or that are not from this run.
    #[serde(default, rename = "strange", skip_serializing_if = "Vec::is_empty")]
    pub unexpected: Vec<UnexpectedRecord>,
    /// The offsets at which the leader epoch of the batches changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub epochs: Vec<LeaderEpochStart>,
}

/// Consecutive values at consecutive offsets. In JSON: `[offset, value, count]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValuesFromOffset(
    /// The first offset.
    pub i64,
    /// The value at the first offset.
    pub ValueId,
    /// The number of values.
    pub u32,
);

impl ValuesFromOffset {
    /// Returns the range of ids that identify these test records, without their offsets.
    pub fn range(self) -> ValueRange {
        ValueRange(self.1, self.2)
    }

    /// Returns an (offset, id) pair for each of these consecutive records. The id is the unique number that the test
    /// producer gave to the record's value.
    pub fn pairs(self) -> impl Iterator<Item = (i64, ValueId)> {
        (self.0..).zip(self.range().ids())
    }

    /// Returns the offset after the last of these consecutive records.
    pub fn end(self) -> i64 {
        self.0 + i64::from(self.2)
    }
}

/// A leader epoch and the offset from which it applies, up to the next `LeaderEpochStart`. In JSON:
/// `[offset, epoch]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderEpochStart(
    /// The first offset.
    pub i64,
    /// The partition leader epoch of the batch header.
    pub i32,
);

/// A record that was changed, or that is not from this run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnexpectedRecord {
    pub offset: i64,
    pub kind: UnexpectedKind,
    /// Distinguishes unexpected records from each other: the number of the value for
    /// [`UnexpectedKind::Altered`], or a checksum for other kinds.
    pub hash: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnexpectedKind {
    /// The value does not belong to this run.
    Foreign,
    /// The value starts like a scenario's value, but has a wrong checksum or length. Also stands
    /// for a corrupt batch.
    Corrupt,
    /// The value is intact, but the record's key, headers or timestamp were changed.
    Altered,
}

impl Records {
    /// Appends the record at `offset` to this list. `value` is the unique number that the test producer put into the
    /// record.
    pub fn push(&mut self, offset: i64, value: ValueId) {
        if let Some(last) = self.values.last_mut()
            && last.end() == offset
            && last.1.0.checked_add(u64::from(last.2)) == Some(value.0)
        {
            last.2 += 1;
            return;
        }
        self.values.push(ValuesFromOffset(offset, value, 1));
    }

    /// Records that a leader epoch begins at `offset`. Call this in increasing offset order. A call that is out of
    /// order, or repeats the latest epoch, is ignored.
    pub fn push_epoch(&mut self, offset: i64, epoch: i32) {
        if (self.epochs.last()).is_none_or(|last| last.1 != epoch && last.0 < offset) {
            self.epochs.push(LeaderEpochStart(offset, epoch));
        }
    }

    /// The number of records.
    pub fn count(&self) -> u64 {
        let values: u64 = self.values.iter().map(|run| u64::from(run.2)).sum();
        values + self.unexpected.len() as u64
    }

    /// The offset after the last record. `None` without records.
    pub fn end(&self) -> Option<i64> {
        let value = self.values.last().map(|run| run.end());
        let unexpected = self
            .unexpected
            .last()
            .map(|unexpected| unexpected.offset + 1);
        value.max(unexpected)
    }

    /// The leader epoch at an offset. `None` before the first batch.
    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        let after = self.epochs.partition_point(|run| run.0 <= offset);
        Some(self.epochs[after.checked_sub(1)?].1)
    }
}

/// The log of one replica at the end of the scenario, read with Fetch requests to that replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRead {
    pub node: NodeId,
    pub partition: TopicPartition,
    pub began: Micros,
    pub ended: Micros,
    pub log_start: i64,
    /// The offset after the last record read.
    pub end: i64,
    /// The offset up to which the log must be read: the one after the last acked record, or the
    /// leader's log end if that is higher.
    pub goal: i64,
    /// A rolling hash over the offset, leader epoch, key, value, headers and timestamp of each
    /// record.
    pub hash: u64,
    /// Why the replica was not read up to `goal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
    pub records: Records,
}

impl ReplicaRead {
    /// Whether the whole requested range of offsets was read from the replica.
    pub fn is_complete(&self) -> bool {
        self.unread.is_none() && self.end >= self.goal
    }
}

/// The records of one partition that a search on one node returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchRead {
    /// The node that received the search.
    pub node: NodeId,
    pub partition: TopicPartition,
    /// When the first request of the search was sent.
    pub sent: Micros,
    pub answered: Micros,
    /// All records below this offset had to be found. `None` for searches before the final checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<i64>,
    /// Why the search did not reach its end. `None` if the node called the result complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
    /// The hits, sorted by offset. A record that was found twice is listed twice.
    pub hits: Records,
}

/// A commit of one partition's offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    pub client: ClientId,
    pub group: Arc<str>,
    pub generation: i32,
    pub partition: TopicPartition,
    /// The offset of the first unprocessed record.
    pub offset: i64,
    pub sent: Micros,
    /// When the response arrived or the client gave up.
    pub answered: Micros,
    /// The coordinator that received the request.
    pub broker: NodeId,
    pub outcome: CommitOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommitOutcome {
    Ok,
    /// The coordinator rejected the commit.
    Failed {
        /// The Kafka error code.
        code: i16,
    },
    /// It is unknown whether the offset was committed.
    Unknown {
        why: String,
    },
}

/// A committed offset that a coordinator returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    pub client: ClientId,
    pub group: Arc<str>,
    pub partition: TopicPartition,
    pub sent: Micros,
    pub answered: Micros,
    /// The coordinator that received the request.
    pub broker: NodeId,
    /// `None` when no offset is committed.
    pub offset: Option<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_stores_records_with_consecutive_offsets_and_values_as_one_range() {
        let mut records = Records::default();
        for (offset, value) in [(0, 5), (1, 6), (2, 8), (4, 9)] {
            records.push(offset, ValueId(value));
        }
        let runs = [(0, 5, 2), (2, 8, 1), (4, 9, 1)];
        let runs =
            runs.map(|(offset, value, count)| ValuesFromOffset(offset, ValueId(value), count));
        assert_eq!(records.values, runs);
        assert_eq!((records.count(), records.end()), (4, Some(5)));
    }

    #[test]
    fn a_leader_epoch_covers_all_offsets_up_to_the_start_of_the_next_epoch() {
        let mut records = Records::default();
        for (offset, epoch) in [(0, 1), (3, 1), (5, 4)] {
            records.push_epoch(offset, epoch);
        }
        let at = |offset| records.epoch_at(offset);
        assert_eq!(
            (at(-1), at(0), at(4), at(5), at(99)),
            (None, Some(1), Some(1), Some(4), Some(4))
        );
    }
}
