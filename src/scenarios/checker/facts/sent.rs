//! The result of each value that was sent, and whether the replicas have it at the end.

use super::HistoryIndex;
use super::contents::{ContentId, ValueIndexMap};
use crate::history::{
    BatchIdentity, History, Micros, ProduceAttempt, ProduceOutcome, Records, ReplicaRead,
    TopicPartition, ValueId,
};

/// The index that stands for "no attempt" in [`SentValue`].
const NONE: u32 = u32::MAX;

#[derive(Debug, Clone, Copy)]
pub(crate) struct SentValue {
    first: u32,
    acked: u32,
    /// The number of the partition that the value was sent to.
    pub partition: u32,
    /// Whether all attempts to send the value have the same producer id, epoch and sequence number,
    /// so that a broker recognizes a retry.
    pub idempotent: bool,
    /// The number of attempts that may have stored the value: those that were not rejected.
    pub may_be_stored: u32,
    /// When the first of these attempts was sent.
    pub storable_since: Micros,
    /// The number of offsets at which the value was seen in its partition.
    pub copies: u32,
    /// The offset at which the value was first seen in its partition, in an ack or a read.
    pub found: Option<i64>,
}

impl SentValue {
    /// Returns the index, in the recorded history, of the first produce attempt that sent this value.
    pub(crate) fn first_attempt_index(&self) -> usize {
        self.first as usize
    }

    /// The index of the history event for the produce attempt that got this record value acked. `None` if no attempt
    /// was acked.
    pub(crate) fn ack_event_index(&self) -> Option<usize> {
        (self.acked != NONE).then_some(self.acked as usize)
    }

    /// Whether every attempt to send the value was rejected.
    pub(crate) fn is_rejected(&self) -> bool {
        self.may_be_stored == 0
    }

    /// Returns whether producer retries explain all duplicates of this record value. They do if the producer was not
    /// idempotent, and the log has at most one copy per send attempt that may have succeeded.
    pub(crate) fn may_be_repeated(&self) -> bool {
        !self.idempotent && self.copies <= self.may_be_stored
    }
}

/// Summarizes the produce attempts of each test record in `history`. `values` gives each record's index in the returned
/// list. `partition_index` must map a partition to its index among the partitions of all topics.
pub(super) fn summarize_attempts(
    history: &History,
    values: &ValueIndexMap,
    partition_index: impl Fn(TopicPartition) -> usize,
) -> Vec<SentValue> {
    let unsent = SentValue {
        first: NONE,
        acked: NONE,
        partition: 0,
        idempotent: true,
        may_be_stored: 0,
        storable_since: Micros::MAX,
        copies: 0,
        found: None,
    };
    let mut all = vec![unsent; values.len()];
    for (place, attempt) in history.attempts.iter().enumerate() {
        let start = values.index(attempt.values.0);
        let sent = &mut all[start..start + attempt.values.1 as usize];
        for (value, sent) in attempt.values.ids().zip(sent) {
            let before = (sent.first != NONE).then(|| &history.attempts[sent.first as usize]);
            if !matches!(attempt.outcome, ProduceOutcome::Failed { .. }) {
                sent.may_be_stored += 1;
                sent.storable_since = attempt.sent.min(sent.storable_since);
            }
            if attempt.is_acked() {
                sent.acked = place as u32;
            }
            let own = identity(attempt, value);
            sent.idempotent &=
                own.is_some() && before.is_none_or(|other| identity(other, value) == own);
            if before.is_none_or(|other| attempt.number < other.number) {
                sent.first = place as u32;
                sent.partition = partition_index(attempt.partition) as u32;
            }
        }
    }
    all
}

/// The producer id, epoch and sequence number by which a broker recognizes a retried value.
fn identity(attempt: &ProduceAttempt, value: ValueId) -> Option<(i64, i16, i64)> {
    let BatchIdentity {
        producer,
        epoch,
        sequence,
    } = attempt.identity?;
    let step = (value.0 - attempt.values.0.0) as i64;
    Some((producer, epoch, i64::from(sequence) + step))
}

/// Whether the replicas have an acked value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PresenceOnReplicas {
    /// All replicas have the value, as far as it has not expired.
    Everywhere,
    /// The replicas that were read up to the value's offset have the value, but not all were.
    OnReadReplicas,
    /// A replica that was read up to the value's offset does not have the value.
    Missing,
    /// No replica was read up to the value's offset.
    Unread,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct AckedValue {
    /// The value's index.
    pub index: u32,
    /// The number of the value's partition.
    pub partition: usize,
    /// The offset in the ack. If the ack has none, the offset at which the value was read, if it was.
    pub offset: Option<i64>,
    pub presence: PresenceOnReplicas,
}

/// Returns every acked record value with its offset and whether the replicas still had it at the end of the run. The
/// order is that of `facts.sent`.
pub(super) fn acked_values(facts: &HistoryIndex<'_>) -> Vec<AckedValue> {
    let finals = facts.finals.values();
    let copies = count_copies(facts, finals.map(|read| (read.partition, &read.records)));
    let replicas: Vec<Vec<&ReplicaRead>> = facts
        .partitions
        .iter()
        .map(|partition| facts.final_reads(*partition).collect())
        .collect();
    let acked = (0..).zip(&facts.sent).filter_map(|(index, sent)| {
        sent.ack_event_index()?;
        let offset = facts.acked_offset(index).or(sent.found);
        let partition = sent.partition as usize;
        let expected = replicas[partition]
            .iter()
            .filter(|replica| must_have(facts, replica, offset));
        let read = replicas[partition]
            .iter()
            .filter(|replica| was_read(replica, offset));
        let all = facts.history.replicas_of(facts.partitions[partition]);
        let presence = match expected.count() {
            0 => PresenceOnReplicas::Unread,
            expected if usize::from(copies[index as usize]) < expected => {
                PresenceOnReplicas::Missing
            }
            _ if read.count() < all.len() => PresenceOnReplicas::OnReadReplicas,
            _ => PresenceOnReplicas::Everywhere,
        };
        Some(AckedValue {
            index,
            partition,
            offset,
            presence,
        })
    });
    acked.collect()
}

/// Whether a replica must have the record at `offset`: the replica was read that far, and the
/// record cannot have expired. Retention must keep a minimum number of the newest records. If one
/// of them is missing, it was lost and did not expire. A record without a known offset must be in
/// each complete replica.
fn must_have(facts: &HistoryIndex<'_>, replica: &ReplicaRead, offset: Option<i64>) -> bool {
    let may_expire = facts.history.header.minimum.retention_bound(replica.end);
    was_read(replica, offset)
        && offset.is_none_or(|offset| offset >= replica.log_start.min(may_expire))
}

fn was_read(replica: &ReplicaRead, offset: Option<i64>) -> bool {
    replica.is_complete() || offset.is_some_and(|offset| replica.end > offset)
}

/// Counts, for each produced record value, how many of the replica `logs` contain it. The counts are in the order of
/// `facts.sent`. A value in the wrong partition is not counted.
pub(super) fn count_copies<'a>(
    facts: &HistoryIndex<'_>,
    logs: impl Iterator<Item = (TopicPartition, &'a Records)>,
) -> Vec<u16> {
    let mut copies = vec![0u16; facts.sent.len()];
    let mut last = vec![0u32; facts.sent.len()];
    for (stamp, (partition, records)) in (1..).zip(logs) {
        let number = facts.partition_index(partition);
        facts
            .contents
            .for_each_record(records, |_, ContentId(index)| {
                let at = index as usize;
                let sent = facts.sent.get(at);
                let ours = sent.is_some_and(|sent| sent.partition as usize == number);
                if ours && last[at] != stamp {
                    last[at] = stamp;
                    copies[at] = copies[at].saturating_add(1);
                }
            });
    }
    copies
}
