//! Finds records by their timestamps, for ListOffsets.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::records;
use kafka_protocol::ResponseError;

use super::{Partition, TimestampHit};

/// The records of a batch that lie in the searched range.
struct SearchedBatch {
    records: Vec<records::Record>,
    /// The offset after the batch. Compaction may have removed the records right before it.
    end_offset: i64,
}

impl Partition {
    /// Finds the first record whose timestamp is at least `timestamp`, among the offsets less than `end_offset`. Blocks
    /// while it reads files. `None` if there is no such record. Fails if the log cannot be read.
    pub(crate) fn find_timestamp(
        &self,
        timestamp: i64,
        end_offset: i64,
    ) -> Result<Option<TimestampHit>, ResponseError> {
        let mut range = self.offsets().log_start..end_offset;
        // In the batch at the log start, the record with this timestamp may be deleted.
        while !range.is_empty() {
            let base = self
                .group
                .log()
                .batch_with_timestamp(timestamp, range.clone());
            let batch = self.batch_at(base, &range)?;
            let mut records = batch.records.iter();
            if let Some(record) = records.find(|record| record.timestamp >= timestamp) {
                return Ok(Some(self.hit(record)));
            }
            range.start = batch.end_offset;
        }
        Ok(None)
    }

    /// Finds the record with the largest timestamp (KIP-734), among those whose offset is less than `end_offset`.
    /// Returns `None` if there are no such records. Blocks while it reads files, and fails if the log cannot be read.
    pub(crate) fn max_timestamp(
        &self,
        end_offset: i64,
    ) -> Result<Option<TimestampHit>, ResponseError> {
        let log_start = self.offsets().log_start;
        if log_start >= end_offset {
            return Ok(None);
        }
        // In the batch at the log start, the record with the largest timestamp may be deleted.
        let first = self.batch_at(Ok(Some(log_start)), &(log_start..end_offset))?;
        let rest = first.end_offset.min(end_offset)..end_offset;
        let base = self.group.log().batch_with_max_timestamp(rest.clone());
        let later = self.batch_at(base, &rest)?;
        // If several records have the largest timestamp, the first one counts. `max_by_key` returns
        // the last one, so the order is reversed.
        let newest = first
            .records
            .iter()
            .chain(&later.records)
            .rev()
            .max_by_key(|record| record.timestamp);
        Ok(newest.map(|record| self.hit(record)))
    }

    /// Reads the batch at `base`. If there is none, the result has no records and ends with `range`.
    fn batch_at(
        &self,
        base: io::Result<Option<i64>>,
        range: &Range<i64>,
    ) -> Result<SearchedBatch, ResponseError> {
        let batch = base
            .and_then(|base| match base {
                Some(base) => self.read_batch(base.max(range.start)),
                None => Ok(Bytes::new()),
            })
            .map_err(|error| self.unreadable(&error))?;
        if batch.is_empty() {
            return Ok(SearchedBatch {
                records: Vec::new(),
                end_offset: range.end,
            });
        }
        let header = records::BatchHeader::parse(&batch).map_err(|error| error.code())?;
        let mut records = records::records(&batch).map_err(|error| error.code())?;
        records.retain(|record| range.contains(&record.offset));
        Ok(SearchedBatch {
            records,
            end_offset: header.last_offset() + 1,
        })
    }

    fn read_batch(&self, offset: i64) -> io::Result<Bytes> {
        // The log start may have moved during the search, and nothing before it can be read.
        let offsets = self.offsets();
        let from = offset.max(offsets.log_start);
        if from >= offsets.high_watermark {
            return Ok(Bytes::new());
        }
        self.group
            .log()
            .read_batches(from, offsets.high_watermark, 1)
    }

    fn hit(&self, record: &records::Record) -> TimestampHit {
        let offset = record.offset;
        let timestamp = record.timestamp;
        TimestampHit {
            offset,
            timestamp,
            epoch: self.epoch_at(offset),
        }
    }
}
