//! The transactions on a partition, derived from its batches in log order (KIP-98).
//!
//! The first transactional batch of a producer opens a transaction, and a marker ends it. Records
//! at or above the first offset of an open transaction are not stable: consumers with
//! `read_committed` do not get them yet.

use std::collections::BTreeSet;
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_protocol::records::{BatchHeader, Marker, TransactionResult};
use kafka_protocol::ResponseError;

use super::{ProducerTable, RESTARTED, SequenceCheck};
use crate::planted_bugs;

/// Encodes a missing offset.
const NO_OFFSET: i64 = -1;

/// A transaction whose records consumers with `read_committed` skip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the marker.
    pub last_offset: i64,
}

impl AbortedTransaction {
    /// Whether a batch belongs to this transaction.
    pub(crate) fn contains(&self, batch: &BatchHeader) -> bool {
        batch.is_transactional()
            && batch.producer_id == self.producer_id
            && (self.first_offset..self.last_offset).contains(&batch.base_offset)
    }
}

/// The state of a producer's transactions when somebody looked at it. A transactional batch is
/// appended only if no marker of its producer was written since. Otherwise a late batch could open
/// a transaction that stays open (KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TransactionGuard {
    last_marker: Option<i64>,
    /// The producer's epoch, if it has an open transaction here.
    open_epoch: Option<i16>,
}

impl TransactionGuard {
    /// Whether the producer has an open transaction with this epoch on the partition. If not, the broker must verify
    /// the transaction with its coordinator before it appends a batch (KIP-890).
    pub(crate) fn is_open(&self, producer_epoch: i16) -> bool {
        self.open_epoch == Some(producer_epoch)
    }
}

/// The part of a producer's entry that concerns transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducerTransaction {
    pub first_offset: Option<i64>,
    /// The coordinator epoch of the last marker; -1 without one.
    pub coordinator_epoch: i32,
    last_marker: Option<i64>,
    /// Which transaction ended last; see [`Marker::outcome`].
    last_outcome: Option<i64>,
}

impl Default for ProducerTransaction {
    fn default() -> Self {
        Self {
            first_offset: None,
            coordinator_epoch: -1,
            last_marker: None,
            last_outcome: None,
        }
    }
}

impl ProducerTransaction {
    /// Encodes this producer's transaction state and appends the bytes to `out`.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let first_offset = planted_bugs::stored_transaction_start(self.first_offset);
        out.put_i64(first_offset.unwrap_or(NO_OFFSET));
        out.put_i32(self.coordinator_epoch);
        out.put_i64(self.last_marker.unwrap_or(NO_OFFSET));
        out.put_i64(self.last_outcome.unwrap_or(NO_OFFSET));
    }

    pub(super) fn decode(bytes: &mut Bytes) -> io::Result<Self> {
        let offset = |wire| (wire != NO_OFFSET).then_some(wire);
        Ok(Self {
            first_offset: offset(bytes.try_get_i64()?),
            coordinator_epoch: bytes.try_get_i32()?,
            last_marker: offset(bytes.try_get_i64()?),
            last_outcome: offset(bytes.try_get_i64()?),
        })
    }
}

/// The transactions of all producers of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Transactions {
    /// The first offsets of the open transactions.
    open: BTreeSet<i64>,
    /// In the order of their markers.
    aborted: Vec<AbortedTransaction>,
}

impl Transactions {
    /// Serializes the list of aborted transactions to `out`. Open transactions are left out, because they are
    /// serialized with each producer's state.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u32(self.aborted.len() as u32);
        for aborted in &self.aborted {
            out.put_i64(aborted.producer_id);
            out.put_i64(aborted.first_offset);
            out.put_i64(aborted.last_offset);
        }
    }
}

impl ProducerTable {
    /// Checks whether a transaction's commit or abort marker (KIP-98) is new to this partition, or a duplicate of one
    /// that it already has. Fails if a new marker has a stale coordinator epoch or producer epoch.
    ///
    /// Duplicates are recognized by the offset of the commit or abort in the coordinator's log. A later coordinator may
    /// reuse those offsets after a data loss, so a marker with a higher coordinator epoch is never a duplicate.
    pub(crate) fn check_marker(&self, marker: &Marker) -> Result<SequenceCheck, ResponseError> {
        let Some(producer) = self.by_id.get(&marker.producer_id) else {
            return Ok(SequenceCheck::Fresh);
        };
        let transaction = &producer.transaction;
        let is_known_epoch = marker.coordinator_epoch <= transaction.coordinator_epoch;
        if is_known_epoch && marker.outcome.is_some() && marker.outcome <= transaction.last_outcome
        {
            let offset = transaction.last_marker.unwrap_or(NO_OFFSET);
            return Ok(SequenceCheck::Duplicate(offset));
        }
        let is_restored = marker.coordinator_epoch == Marker::RESTORED && marker.outcome.is_some();
        if marker.coordinator_epoch < transaction.coordinator_epoch && !is_restored {
            return Err(ResponseError::TransactionCoordinatorFenced);
        }
        if marker.producer_epoch < producer.epoch {
            return Err(ResponseError::InvalidProducerEpoch);
        }
        Ok(SequenceCheck::Fresh)
    }

    /// The first offset of the producer's open transaction. `None` if no transaction is open.
    pub(crate) fn transaction_start(&self, producer_id: i64) -> Option<i64> {
        self.by_id.get(&producer_id)?.transaction.first_offset
    }

    /// Captures the producer's transaction state before the broker verifies the transaction with its coordinator
    /// (KIP-890). Pass the result to [`Self::check_transaction`], which detects whether the transaction has ended in
    /// the meantime.
    pub(crate) fn transaction_guard(&self, producer_id: i64) -> TransactionGuard {
        let producer = self.by_id.get(&producer_id);
        let open = producer.filter(|producer| producer.transaction.first_offset.is_some());
        TransactionGuard {
            last_marker: producer.and_then(|producer| producer.transaction.last_marker),
            open_epoch: open.map(|producer| producer.epoch),
        }
    }

    /// Checks that a producer's transaction state lets it append a batch. `guard` is a snapshot of that state from when
    /// the batch's transaction was verified (KIP-890), or `None` for a non-transactional batch.
    ///
    /// Fails with `InvalidTxnState` for a non-transactional batch in an open transaction. Fails with
    /// `NotEnoughReplicas` if the producer has committed or aborted since the snapshot. That code is used to make the
    /// client retry, since the batch may belong to its next transaction.
    pub(crate) fn check_transaction(
        &self,
        producer_id: i64,
        guard: Option<TransactionGuard>,
    ) -> Result<(), ResponseError> {
        let now = self.transaction_guard(producer_id);
        match guard {
            Some(guard) if guard.last_marker != now.last_marker => {
                Err(ResponseError::NotEnoughReplicas)
            }
            None if now.open_epoch.is_some() => Err(ResponseError::InvalidTxnState),
            _ => Ok(()),
        }
    }

    /// Opens the producer's transaction at `base_offset`. Does nothing if one is open or the producer is unknown.
    pub(crate) fn open_transaction(&mut self, producer_id: i64, base_offset: i64) {
        if let Some(producer) = self.by_id.get_mut(&producer_id)
            && producer.transaction.first_offset.is_none()
        {
            producer.transaction.first_offset = Some(base_offset);
            self.transactions.open.insert(base_offset);
        }
    }

    /// Commits or aborts a producer's open transaction, as `marker` specifies. `offset` is the marker's offset in the
    /// log. Also fences earlier epochs of that producer, even if no transaction is open.
    pub(crate) fn end_transaction(&mut self, marker: &Marker, offset: i64) {
        let producer = self.active(marker.producer_id, marker.producer_epoch);
        if marker.producer_epoch > producer.epoch {
            producer.epoch = marker.producer_epoch;
            producer.batches = [(RESTARTED, RESTARTED, offset)].into();
        }
        let transaction = &mut producer.transaction;
        transaction.coordinator_epoch = transaction.coordinator_epoch.max(marker.coordinator_epoch);
        transaction.last_marker = Some(offset);
        transaction.last_outcome = marker.outcome.or(transaction.last_outcome);
        let Some(first_offset) = transaction.first_offset.take() else {
            return;
        };
        self.transactions.open.remove(&first_offset);
        if marker.result == TransactionResult::Abort {
            self.transactions.aborted.push(AbortedTransaction {
                producer_id: marker.producer_id,
                first_offset,
                last_offset: offset,
            });
        }
    }

    /// Returns the offset at which the oldest open transaction begins. Consumers with `read_committed` must stop there
    /// (KIP-98). Returns `None` if no transaction is open.
    pub(crate) fn first_unstable_offset(&self) -> Option<i64> {
        self.transactions.open.first().copied()
    }

    /// Forgets the aborted transactions that ended before the offset `log_start`.
    pub(crate) fn drop_aborted_below(&mut self, log_start: i64) {
        let aborted = &mut self.transactions.aborted;
        let kept = aborted.partition_point(|aborted| aborted.last_offset < log_start);
        aborted.drain(..kept);
    }

    /// Returns the aborted transactions that overlap the offsets `from..end`, sorted by first offset. A transaction
    /// extends to its abort marker.
    pub(crate) fn aborted_between(&self, from: i64, end: i64) -> Vec<AbortedTransaction> {
        let aborted = &self.transactions.aborted;
        let skipped = aborted.partition_point(|aborted| aborted.last_offset < from);
        let mut found: Vec<_> = aborted[skipped..]
            .iter()
            .copied()
            .filter(|aborted| aborted.first_offset < end)
            .collect();
        found.sort_unstable_by_key(|aborted| aborted.first_offset);
        found
    }

    /// Reads what [`ProducerTransaction::encode`] and [`Transactions::encode`] have written. Fails if
    /// the bytes are truncated.
    pub(super) fn decode_transactions(&mut self, bytes: &mut Bytes) -> io::Result<()> {
        for producer in self.by_id.values() {
            self.transactions
                .open
                .extend(producer.transaction.first_offset);
        }
        for _ in 0..bytes.try_get_u32()? {
            self.transactions.aborted.push(AbortedTransaction {
                producer_id: bytes.try_get_i64()?,
                first_offset: bytes.try_get_i64()?,
                last_offset: bytes.try_get_i64()?,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
