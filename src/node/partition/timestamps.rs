//! Finds records by their timestamps, for ListOffsets.

use std::io;

use chronik_protocol::records;
use kafka_protocol::ResponseError;

use super::{Partition, TimestampHit};

impl Partition {
    /// Finds the first record whose timestamp is at least `timestamp`, among the offsets less than `end_offset`. Blocks
    /// while it reads files. `None` if there is no such record. Fails if the log cannot be read.
    pub fn find_timestamp(
        &self,
        timestamp: i64,
        end_offset: i64,
    ) -> Result<Option<TimestampHit>, ResponseError> {
        let mut from = self.offsets().log_start;
        loop {
            let range = from..end_offset;
            let base = self.group.log().batch_with_timestamp(timestamp, range);
            let records = self.records_at(base)?;
            let mut kept = records
                .iter()
                .filter(|record| (from..end_offset).contains(&record.offset));
            if let Some(record) = kept.find(|record| record.timestamp >= timestamp) {
                return Ok(Some(self.hit(record)));
            }
            // In the batch at the log start, the record with this timestamp may be deleted.
            match records.last() {
                Some(last) if last.offset >= from => from = last.offset + 1,
                _ => return Ok(None),
            }
        }
    }

    /// Finds the record with the largest timestamp (KIP-734), among those whose offset is less than `end_offset`.
    /// Returns `None` if there are no such records. Blocks while it reads files, and fails if the log cannot be read.
    pub fn max_timestamp(&self, end_offset: i64) -> Result<Option<TimestampHit>, ResponseError> {
        let log_start = self.offsets().log_start;
        if log_start >= end_offset {
            return Ok(None);
        }
        // In the batch at the log start, the record with the largest timestamp may be deleted.
        let first = self.records_at(Ok(Some(log_start)))?;
        let next = first.last().map_or(log_start, |record| record.offset + 1);
        let base = self.group.log().batch_with_max_timestamp(next..end_offset);
        let others = self.records_at(base)?;
        let kept = |record: &&records::Record| (log_start..end_offset).contains(&record.offset);
        let kept = first.iter().filter(kept);
        // If several records have the largest timestamp, the first one counts. `max_by_key` returns
        // the last one, so the order is reversed.
        let kept = kept.chain(&others).rev();
        let newest = kept.max_by_key(|record| record.timestamp);
        Ok(newest.map(|record| self.hit(record)))
    }

    /// The records of the batch at `base`; none if no batch was found.
    fn records_at(
        &self,
        base: io::Result<Option<i64>>,
    ) -> Result<Vec<records::Record>, ResponseError> {
        let Some(base) = base.map_err(|error| self.unreadable(&error))? else {
            return Ok(Vec::new());
        };
        // The batch may begin before the log start, where nothing can be read.
        let offsets = self.offsets();
        let from = base.max(offsets.log_start);
        let batches = self
            .group
            .log()
            .read_batches(from, offsets.high_watermark, 1);
        let batches = batches.map_err(|error| self.unreadable(&error))?;
        records::records(&batches).map_err(|error| error.code())
    }

    fn hit(&self, record: &records::Record) -> TimestampHit {
        let (offset, timestamp) = (record.offset, record.timestamp);
        TimestampHit {
            offset,
            timestamp,
            epoch: self.epoch_at(offset),
        }
    }
}
