//! Tracks the last batches of each producer, so that a retry creates no duplicate (KIP-98,
//! KIP-360).
//!
//! The table is part of the replicated state and survives a failover. A new leader responds to a
//! retry with the offset of the original batch.
//!
//! The table also has the producers' transactions on this partition; see [`transactions`].

mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_protocol::records::BatchHeader;
use kafka_protocol::ResponseError;

pub(crate) use self::transactions::{AbortedTransaction, TransactionGuard};
use self::transactions::{ProducerTransaction, Transactions};
use crate::planted_bugs;
use crate::storage::ProducerClock;

/// The most clock entries (see [`ProducerTable`]) within `producer.id.expiration.ms`. By default that is one each hour.
const CLOCK_ENTRIES: i64 = 24;
/// Stands for a time that no clock entry has given yet.
const NO_TIME: i64 = -1;

/// Number of batches kept per producer. An idempotent producer has at most five in flight.
const BATCHES_KEPT: usize = 5;
/// Stands for the last batch of a producer whose epoch was raised by a marker: its next sequence
/// number is 0.
const RESTARTED: i32 = -1;

/// Identifies a batch of an idempotent producer. `first` and `last` are sequence numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchKey {
    pub producer: i64,
    pub epoch: i16,
    pub first: i32,
    pub last: i32,
}

impl BatchKey {
    /// Extracts the producer id, epoch and sequence range from a batch header. Returns `None` if the batch has no
    /// producer id or no sequence numbers.
    pub(crate) fn from_header(header: &BatchHeader) -> Option<Self> {
        (header.is_idempotent() && header.base_sequence >= 0).then(|| Self {
            producer: header.producer_id,
            epoch: header.producer_epoch,
            first: header.base_sequence,
            last: add(header.base_sequence, header.last_offset_delta),
        })
    }
}

/// Adds to a sequence number. Sequence numbers wrap from `i32::MAX` to 0.
fn add(sequence: i32, delta: i32) -> i32 {
    (i64::from(sequence) + i64::from(delta)).rem_euclid(i64::from(i32::MAX) + 1) as i32
}

/// Whether sequence number `first` comes before `second`, allowing for wraparound.
pub(super) fn is_before(first: i32, second: i32) -> bool {
    (1..i32::MAX / 2).contains(&add(second, -first))
}

/// The result of checking a batch's sequence numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SequenceCheck {
    /// The batch is new and continues its producer's sequence.
    Fresh,
    /// The batch is new, and its producer's previous one may have been deleted or lost.
    /// [`FirstBatches`](super::first_batches::FirstBatches) decides when it is appended.
    First,
    /// The batch was appended before, at this offset.
    Duplicate(i64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ProducerEntry {
    epoch: i16,
    /// First sequence, last sequence and base offset of the last batches, oldest first.
    batches: VecDeque<(i32, i32, i64)>,
    /// The time of the first clock entry after the producer's last batch, or [`NO_TIME`].
    idle_since: i64,
    /// The largest timestamp in that batch, which the client has chosen.
    last_timestamp: i64,
    transaction: ProducerTransaction,
}

/// A producer as DescribeProducers reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerState {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// -1 if the producer has written nothing in this epoch.
    pub last_sequence: i32,
    /// In ms since the Unix epoch; -1 if unknown.
    pub last_timestamp: i64,
    /// -1 before the first transaction has ended.
    pub coordinator_epoch: i32,
    /// The first offset of the open transaction.
    pub transaction_start: Option<i64>,
}

/// The producer table of a partition.
///
/// A producer expires a day after its last batch. The leader writes its time into the log, in a *clock entry*,
/// so all replicas expire the same producers at the same entry. The timestamps of batches do not count: a
/// client that loads history would expire the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProducerTable {
    by_id: BTreeMap<i64, ProducerEntry>,
    /// The time of the last clock entry, in ms since the Unix epoch.
    time: i64,
    /// The largest producer id that has expired. Ids are allocated in ascending order, so an
    /// unknown producer with a higher id has not expired.
    expired_upto: i64,
    transactions: Transactions,
}

impl Default for ProducerTable {
    fn default() -> Self {
        Self {
            by_id: BTreeMap::new(),
            time: NO_TIME,
            expired_upto: -1,
            transactions: Transactions::default(),
        }
    }
}

impl ProducerTable {
    /// Checks by sequence number whether the batch that `key` identifies is new or a duplicate (KIP-98). `in_flight`
    /// lists the batches that are proposed to Raft but not applied yet, oldest first.
    ///
    /// Fails if the producer epoch is stale or the sequence number is out of order. An unknown producer must start at
    /// sequence 0, unless its state may have been dropped (KIP-360): by expiry, or because its id is below
    /// `min_tracked_id`.
    pub(crate) fn check<'a>(
        &self,
        key: &BatchKey,
        in_flight: impl DoubleEndedIterator<Item = &'a BatchKey>,
        min_tracked_id: i64,
    ) -> Result<SequenceCheck, ResponseError> {
        let last_flying = in_flight.rev().find(|other| other.producer == key.producer);
        let known = self.by_id.get(&key.producer);
        let may_be_forgotten = key.producer < min_tracked_id || key.producer <= self.expired_upto;
        let (epoch, last) = match (last_flying, known) {
            (Some(flying), _) => (flying.epoch, Some(flying.last)),
            (None, Some(known)) => (known.epoch, known.batches.back().map(|batch| batch.1)),
            // An unknown producer must start at sequence 0: a higher sequence means that its first
            // batch was rejected. But the producer may continue a sequence if its entry may have
            // expired, or if its records may have been deleted (KIP-360).
            (None, None) if key.first == 0 => return Ok(SequenceCheck::Fresh),
            (None, None) if may_be_forgotten => return Ok(SequenceCheck::First),
            (None, None) => return Err(ResponseError::OutOfOrderSequenceNumber),
        };
        if key.epoch < epoch && planted_bugs::accepts_old_epochs() {
            return Ok(SequenceCheck::Fresh);
        }
        if key.epoch < epoch {
            return Err(ResponseError::InvalidProducerEpoch);
        }
        if let Some(offset) = known.and_then(|known| known.offset_of(key)) {
            return Ok(SequenceCheck::Duplicate(offset));
        }
        let expected = match last {
            _ if key.epoch > epoch => 0,
            Some(last) => add(last, 1),
            None if may_be_forgotten => key.first,
            None => 0,
        };
        if key.first == expected {
            return Ok(SequenceCheck::Fresh);
        }
        // A producer that began here left no gap, so all batches up to its last one are in the log.
        // A client may still have such a batch: if a leader is paused, the client continues with the
        // next one, and repeats the batches in flight when the first one rejects them. Clients take
        // this error for a success. After the other one, they would repeat the batch for minutes.
        let is_appended = !may_be_forgotten && known.is_some_and(|known| known.has_passed(key));
        Err(if is_appended {
            ResponseError::DuplicateSequenceNumber
        } else {
            ResponseError::OutOfOrderSequenceNumber
        })
    }

    /// Whether this partition's loss of records from `first_lost_offset` on could explain a gap in a producer's
    /// sequence numbers. `key` identifies the incoming batch.
    ///
    /// True if the producer's last stored batch predates the loss, and the incoming batch is not a retry of one that
    /// was already stored.
    pub(crate) fn may_have_lost_batches(&self, key: &BatchKey, first_lost_offset: i64) -> bool {
        self.by_id.get(&key.producer).is_some_and(|known| {
            let last = known.batches.back();
            !known.has_passed(key) && last.is_some_and(|(_, _, offset)| *offset < first_lost_offset)
        })
    }

    /// Whether the leader should append its current time to the log. Replicas use these logged times to expire idle
    /// producers.
    pub(crate) fn needs_time_entry(&self, clock: ProducerClock) -> bool {
        let would_change =
            |producer: &ProducerEntry| producer.idle_since == NO_TIME || producer.is_expired(clock);
        clock.now_ms.abs_diff(self.time) >= (clock.expiration_ms / CLOCK_ENTRIES) as u64
            && self.by_id.values().any(would_change)
    }

    /// Sets the table's clock, and removes expired producers. A producer expires if it has no
    /// open transaction and has been idle for longer than `producer.id.expiration.ms`.
    ///
    /// `clock` must come from the replicated log, so that all replicas remove the same producers.
    pub(crate) fn set_time(&mut self, clock: ProducerClock) {
        self.time = clock.now_ms;
        for producer in self.by_id.values_mut() {
            if producer.idle_since == NO_TIME {
                producer.idle_since = clock.now_ms;
            }
        }
        let expired = self
            .by_id
            .extract_if(.., |_, producer| producer.is_expired(clock));
        if let Some((id, _)) = expired.last() {
            self.expired_upto = self.expired_upto.max(id);
        }
    }

    /// Remembers the sequence numbers and base offset of an appended batch, so that a retry is recognized as a
    /// duplicate. Only the last `BATCHES_KEPT` batches of each producer are kept.
    pub(crate) fn record_batch(&mut self, key: &BatchKey, base_offset: i64) {
        let producer = self.active(key.producer, key.epoch);
        if producer.epoch != key.epoch {
            producer.epoch = key.epoch;
            producer.batches.clear();
        }
        producer
            .batches
            .push_back((key.first, key.last, base_offset));
        if producer.batches.len() > BATCHES_KEPT {
            producer.batches.pop_front();
        }
    }

    /// Marks the batch's producer as active. Use this for a batch without sequence numbers, such as one that a group
    /// coordinator writes on a producer's behalf.
    pub(crate) fn mark_active(&mut self, header: &BatchHeader) {
        self.active(header.producer_id, header.producer_epoch);
    }

    /// Stores the batch's largest timestamp as the time of its producer's last write, for DescribeProducers (KIP-664).
    /// Does nothing for an unknown producer.
    pub(crate) fn record_timestamp(&mut self, header: &BatchHeader) {
        if let Some(producer) = self.by_id.get_mut(&header.producer_id) {
            producer.last_timestamp = header.max_timestamp;
        }
    }

    /// The entry of a producer that has written a batch. It is added if needed.
    fn active(&mut self, id: i64, epoch: i16) -> &mut ProducerEntry {
        let producer = self.by_id.entry(id).or_insert_with(|| ProducerEntry {
            epoch,
            batches: VecDeque::new(),
            idle_since: NO_TIME,
            last_timestamp: NO_TIME,
            transaction: ProducerTransaction::default(),
        });
        producer.idle_since = NO_TIME;
        producer
    }

    /// The state of each known producer, ordered by id, for DescribeProducers.
    pub(crate) fn states(&self) -> impl Iterator<Item = ProducerState> {
        self.by_id.iter().map(|(id, producer)| ProducerState {
            producer_id: *id,
            producer_epoch: producer.epoch,
            last_sequence: producer.batches.back().map_or(-1, |batch| batch.1),
            last_timestamp: producer.last_timestamp,
            coordinator_epoch: producer.transaction.coordinator_epoch,
            transaction_start: producer.transaction.first_offset,
        })
    }

    /// Appends the encoded table to `out`.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_i64(self.time);
        out.put_i64(self.expired_upto);
        out.put_u32(self.by_id.len() as u32);
        for (id, producer) in &self.by_id {
            out.put_i64(*id);
            producer.encode(out);
        }
        self.transactions.encode(out);
    }

    /// Decodes what [`Self::encode`] wrote. Fails if the bytes are truncated.
    pub(crate) fn decode(bytes: &mut Bytes) -> io::Result<Self> {
        let mut table = Self {
            time: bytes.try_get_i64()?,
            expired_upto: bytes.try_get_i64()?,
            ..Self::default()
        };
        for _ in 0..bytes.try_get_u32()? {
            let id = bytes.try_get_i64()?;
            table.by_id.insert(id, ProducerEntry::decode(bytes)?);
        }
        table.decode_transactions(bytes)?;
        Ok(table)
    }
}

impl ProducerEntry {
    fn encode(&self, out: &mut BytesMut) {
        out.put_i16(self.epoch);
        out.put_i64(self.idle_since);
        out.put_i64(self.last_timestamp);
        self.transaction.encode(out);
        out.put_u8(self.batches.len() as u8);
        for (first, last, offset) in &self.batches {
            out.put_i32(*first);
            out.put_i32(*last);
            out.put_i64(*offset);
        }
    }

    fn decode(bytes: &mut Bytes) -> io::Result<Self> {
        Ok(Self {
            epoch: bytes.try_get_i16()?,
            idle_since: bytes.try_get_i64()?,
            last_timestamp: bytes.try_get_i64()?,
            transaction: ProducerTransaction::decode(bytes)?,
            batches: (0..bytes.try_get_u8()?)
                .map(|_| {
                    Ok((
                        bytes.try_get_i32()?,
                        bytes.try_get_i32()?,
                        bytes.try_get_i64()?,
                    ))
                })
                .collect::<io::Result<_>>()?,
        })
    }

    fn is_expired(&self, clock: ProducerClock) -> bool {
        let oldest = clock.now_ms.saturating_sub(clock.expiration_ms);
        (0..oldest).contains(&self.idle_since) && self.transaction.first_offset.is_none()
    }

    /// Whether a batch ends at or before the last appended one.
    fn has_passed(&self, key: &BatchKey) -> bool {
        let last = self.batches.back();
        self.epoch == key.epoch && last.is_some_and(|last| !is_before(last.1, key.last))
    }

    fn offset_of(&self, key: &BatchKey) -> Option<i64> {
        let same = |batch: &&(i32, i32, i64)| (batch.0, batch.1) == (key.first, key.last);
        (self.epoch == key.epoch)
            .then(|| self.batches.iter().find(same))?
            .map(|batch| batch.2)
    }
}

#[cfg(test)]
mod tests;
