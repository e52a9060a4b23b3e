//! A batch of one partition. It is open while records are added. When it is sealed, its bytes are
//! final; it is kept for retries until it is acked or given up.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use chronik_platform::host;
use chronik_protocol::records::{BatchBuilder, BatchHeader, Header, Record, records};
use tokio::time::Instant;

use super::event::ScheduledRecords;
use crate::admin::ProducerIdentity;

/// Maximum bytes that a record needs besides its key and value: for lengths, deltas and counts.
const RECORD_OVERHEAD: usize = 32;
/// Maximum bytes of the two lengths of a header.
const HEADER_OVERHEAD: usize = 10;

/// A record to send. Key and value are borrowed, because they are copied into the batch at once.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewRecord<'a> {
    pub key: Option<&'a [u8]>,
    /// `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header],
    /// Unix time in ms; `None` for the current time.
    pub timestamp: Option<i64>,
}

impl NewRecord<'_> {
    /// Maximum number of bytes that the record takes in a batch.
    pub fn max_encoded_size(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|(key, value)| HEADER_OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len));
        RECORD_OVERHEAD
            + headers.sum::<usize>()
            + self.key.map_or(0, <[u8]>::len)
            + self.value.map_or(0, <[u8]>::len)
    }
}

/// The batch to which new records are added.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    builder: BatchBuilder,
    due: Vec<ScheduledRecords>,
    weight: usize,
}

impl OpenBatch {
    /// Adds `record` to the batch. `due_at` is the time at which the record was due to be sent; its latency is measured
    /// from then.
    pub(super) fn push(&mut self, record: NewRecord<'_>, due_at: Instant) {
        self.builder.push(
            record.timestamp.unwrap_or_else(now_ms),
            record.key,
            record.value,
            record.headers,
        );
        self.weight += record.max_encoded_size();
        match self.due.last_mut() {
            Some(one) if one.at == due_at => one.records += 1,
            _ => self.due.push(ScheduledRecords {
                records: 1,
                at: due_at,
            }),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.builder.is_empty()
    }

    /// Size in bytes, before compression.
    pub(super) fn size(&self) -> usize {
        self.builder.size()
    }

    /// The number of records in the batch.
    pub(super) fn record_count(&self) -> u32 {
        self.builder.len() as u32
    }

    /// Returns the scheduled send time of the batch's first record, as passed to [`Self::push`]. `None` if the batch is
    /// empty.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.due.first().map(|one| one.at)
    }

    /// Encodes the collected records as a batch, and leaves `self` empty. `first_record_number` is the position of its
    /// first record among all records queued for the partition, from 0. `identity` is (producer id and epoch, base
    /// sequence), or `None` if the producer is not idempotent.
    pub(super) fn seal(
        &mut self,
        first_record_number: u64,
        identity: Option<(ProducerIdentity, i32)>,
    ) -> SealedBatch {
        let filled = std::mem::take(self);
        let records = filled.record_count();
        let due_at = filled.due_at().unwrap_or_else(Instant::now);
        let builder = match identity {
            Some((id, sequence)) => filled.builder.producer(id.id, id.epoch, sequence),
            None => filled.builder,
        };
        SealedBatch {
            bytes: builder.build(),
            first: first_record_number,
            records,
            weight: filled.weight,
            due: filled.due,
            due_at,
        }
    }
}

/// A batch whose bytes are final: every attempt sends the same bytes.
#[derive(Debug)]
pub(super) struct SealedBatch {
    pub bytes: Bytes,
    /// The number that [`super::Producer::push`] returned for the first record.
    pub first: u64,
    pub records: u32,
    /// The sum of its records' [`NewRecord::max_encoded_size`].
    pub weight: usize,
    pub due: Vec<ScheduledRecords>,
    /// When the first record was due to be sent. The age of the batch counts from then.
    pub due_at: Instant,
}

impl SealedBatch {
    /// Splits the batch into two batches, each with half of the records, in the same order. Returns `None` if it has
    /// only one record.
    pub(super) fn halves(&self) -> Option<[Self; 2]> {
        // Parsing cannot fail, because this module built the batch.
        let header = BatchHeader::parse(&self.bytes).ok()?;
        let records = records(&self.bytes).ok()?;
        let (front, back) = records.split_at(records.len() / 2);
        if front.is_empty() {
            return None;
        }
        let middle = front.len() as u32;
        Some([
            self.part(&header, front, 0),
            self.part(&header, back, middle),
        ])
    }

    /// Builds a batch from some of the records. `skip` is the number of records before them.
    fn part(&self, header: &BatchHeader, records: &[Record], skip: u32) -> Self {
        let mut builder = BatchBuilder::new();
        if header.is_idempotent() {
            let sequence = header.base_sequence.wrapping_add(skip as i32) & i32::MAX;
            builder = builder.producer(header.producer_id, header.producer_epoch, sequence);
        }
        let mut weight = 0;
        for record in records {
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            builder.push(record.timestamp, key, value, &record.headers);
            weight += NewRecord {
                key,
                value,
                headers: &record.headers,
                timestamp: None,
            }
            .max_encoded_size();
        }
        let count = records.len() as u32;
        Self {
            bytes: builder.build(),
            first: self.first + u64::from(skip),
            records: count,
            weight,
            due: due_part(&self.due, skip, count),
            ..*self
        }
    }
}

/// Returns the due times of `take` records, after the first `skip` records.
fn due_part(due: &[ScheduledRecords], mut skip: u32, mut take: u32) -> Vec<ScheduledRecords> {
    let mut part = Vec::new();
    for one in due {
        let passed = one.records.min(skip);
        let records = (one.records - passed).min(take);
        skip -= passed;
        take -= records;
        if records > 0 {
            part.push(ScheduledRecords {
                records,
                at: one.at,
            });
        }
    }
    part
}

/// The current time in milliseconds since 1970, as in record timestamps.
pub fn now_ms() -> i64 {
    let since = host::wall_clock().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as i64)
}
