//! Reads a range of one partition from either end, one fetch at a time. Search, the browser page and `consume --last`
//! use it.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::records::{BatchHeader, Record, RecordError, Records, split};
use serde::Deserialize;

use crate::admin::{ClusterAdmin, OffsetSpec};
use crate::consumer::{AbortedBatches, FetchOptions, Isolation, Position, fetch_request};
use crate::{CallError, ClientError, ErrorCode};

/// One step returns at most this many records, because a compressed batch can have millions.
const MAX_STEP_RECORDS: usize = 100_000;
/// One step decompresses no further batch once its records take this much memory. A batch is at most 64 MiB.
const MAX_STEP_BYTES: usize = 4 << 20;
const FETCH: FetchOptions = FetchOptions {
    bytes: 1,
    wait: Duration::from_millis(100),
    most: 1 << 20,
};
/// The offsets of the first step from the end. Most readers want only the newest few records.
const FIRST_WINDOW: i64 = 100;

/// Which record comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScanOrder {
    #[default]
    Newest,
    Oldest,
}

/// The position of a reader in one partition. It holds no records and no connection, so a copy can repeat a step.
#[derive(Debug, Clone)]
pub struct PartitionScan {
    pub topic: String,
    pub partition: u32,
    /// The offsets that no step has covered yet. The caller may shrink the range.
    pub unread: Range<i64>,
    pub order: ScanOrder,
    /// With `ReadCommitted`, `unread` must end at or before the last stable offset.
    pub isolation: Isolation,
    /// How many offsets before the end of `unread` the next fetch begins, if the newest record comes first.
    window: i64,
}

struct FetchedBatch {
    header: BatchHeader,
    bytes: Bytes,
    /// True for a transaction marker, and for a batch of an aborted transaction.
    is_hidden: bool,
}

impl FetchedBatch {
    fn end(&self) -> i64 {
        self.header.last_offset() + 1
    }
}

impl PartitionScan {
    /// A scan that begins with the newest record, and includes the records of open and aborted transactions.
    pub fn new(topic: &str, partition: u32, unread: Range<i64>) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            unread,
            order: ScanOrder::Newest,
            isolation: Isolation::ReadUncommitted,
            window: FIRST_WINDOW,
        }
    }

    /// Reads at least one more offset, and returns the records there in the order of the scan. Transaction markers,
    /// compaction and retention leave offsets without a record, so the result may be empty.
    ///
    /// Fails if the leader does not answer. The scan then stays where it was.
    pub async fn step(&mut self, admin: &ClusterAdmin) -> Result<Vec<Record>, CallError> {
        let fetched = match self.order {
            ScanOrder::Newest => self.fetch_last(admin).await,
            ScanOrder::Oldest => self.fetch(admin, self.unread.start).await,
        };
        let leader = admin.connect_to_leader(&self.topic, self.partition).await?;
        match fetched {
            Ok(batches) => {
                let mut advanced = self.clone();
                let records = advanced
                    .take_records(&batches)
                    .map_err(|error| ClientError::malformed(leader.addr(), error))?;
                *self = advanced;
                Ok(records)
            }
            Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                // Retention may have deleted records since the scan began.
                let log_start = leader
                    .list_offset(&self.topic, self.partition, OffsetSpec::Earliest)
                    .await?;
                if log_start <= self.unread.start {
                    return Err(error);
                }
                self.unread.start = log_start.min(self.unread.end);
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    fn take_records(&mut self, batches: &[FetchedBatch]) -> Result<Vec<Record>, RecordError> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        for batch in batches {
            if bytes > MAX_STEP_BYTES || self.unread.is_empty() {
                break;
            }
            if !batch.is_hidden {
                let (records, memory) = self.open(batch)?;
                let is_cut = records.len() == MAX_STEP_RECORDS;
                taken.extend(records);
                bytes += memory;
                if let Some(last) = taken.last().filter(|_| is_cut) {
                    self.continue_after(last.offset..last.offset + 1);
                    break;
                }
            }
            self.continue_after(batch.header.base_offset..batch.end());
        }
        Ok(taken)
    }

    /// The first [`MAX_STEP_RECORDS`] unread records of a batch in the order of the scan, and the bytes of memory that
    /// the whole batch takes. Any of its records keeps that memory in use.
    fn open(&self, batch: &FetchedBatch) -> Result<(VecDeque<Record>, usize), RecordError> {
        let mut records = VecDeque::new();
        let mut memory = 0;
        for record in Records::of(&batch.bytes)? {
            let record = record?;
            memory += size_of::<Record>() + size_of_val(record.headers.as_slice()) + record.size();
            if self.unread.contains(&record.offset) {
                match self.order {
                    ScanOrder::Newest => records.push_front(record),
                    ScanOrder::Oldest => records.push_back(record),
                }
                records.truncate(MAX_STEP_RECORDS);
            }
        }
        Ok((records, memory))
    }

    /// Continues the scan behind these offsets, even if a step has already gone further.
    pub fn continue_after(&mut self, read: Range<i64>) {
        match self.order {
            ScanOrder::Newest => self.unread.end = read.start.max(self.unread.start),
            ScanOrder::Oldest => self.unread.start = read.end.min(self.unread.end),
        }
    }

    /// The last batches of `unread`, newest first. Kafka reads only forward, so the window shrinks until one fetch
    /// reaches its end.
    async fn fetch_last(&mut self, admin: &ClusterAdmin) -> Result<Vec<FetchedBatch>, CallError> {
        loop {
            let start = self.unread.start.max(self.unread.end - self.window);
            let mut batches = self.fetch(admin, start).await?;
            if batches.iter().all(|batch| batch.end() < self.unread.end) {
                self.window = (self.unread.end - start) / 2;
                continue;
            }
            batches.retain(|batch| batch.header.base_offset < self.unread.end);
            batches.reverse();
            if batches.is_empty() {
                // Compaction has removed all records of the window.
                self.unread.end = start;
            }
            let bytes: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
            if 2 * bytes < FETCH.most as usize {
                self.window = self.window.saturating_mul(2);
            }
            return Ok(batches);
        }
    }

    /// At least one batch. Each one ends after `offset`.
    async fn fetch(
        &self,
        admin: &ClusterAdmin,
        offset: i64,
    ) -> Result<Vec<FetchedBatch>, CallError> {
        let partition = self.partition;
        let leader = admin.connect_to_leader(&self.topic, partition).await?;
        let request = fetch_request(&self.topic, &[Position { partition, offset }], FETCH)
            .with_isolation_level(self.isolation as i8);
        let response = leader.call(request).await?;
        leader.check(response.error_code, None)?;
        let fetched = leader.only(leader.only(response.responses)?.partitions)?;
        leader.check(fetched.error_code, None)?;

        let malformed = |error| ClientError::malformed(leader.addr(), error);
        let mut aborted = AbortedBatches::new(fetched.aborted_transactions);
        let mut batches = Vec::new();
        for bytes in split(fetched.records.unwrap_or_default()).map_err(malformed)? {
            let header = BatchHeader::parse(&bytes).map_err(malformed)?;
            let is_hidden = aborted.is_aborted(&bytes) || header.is_control();
            batches.push(FetchedBatch {
                header,
                bytes,
                is_hidden,
            });
        }
        batches.retain(|batch| batch.end() > offset);
        if batches.is_empty() {
            // A new leader may not know the high watermark yet.
            leader.check(ErrorCode::LEADER_NOT_AVAILABLE.0, None)?;
        }
        Ok(batches)
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::records::BatchBuilder;

    use super::*;

    #[test]
    fn a_batch_with_very_many_records_is_read_in_several_steps() {
        let count = MAX_STEP_RECORDS + 5;
        let mut builder = BatchBuilder::new();
        for _ in 0..count {
            builder.push(0, None, None, &[]);
        }
        let bytes = builder.build();
        let header = BatchHeader::parse(&bytes).unwrap();
        let batches = [FetchedBatch {
            header,
            bytes,
            is_hidden: false,
        }];
        for order in [ScanOrder::Oldest, ScanOrder::Newest] {
            let mut scan = PartitionScan::new("orders", 0, 1..count as i64);
            scan.order = order;
            let first = scan.take_records(&batches).unwrap();
            let second = scan.take_records(&batches).unwrap();
            let mut offsets: Vec<i64> = first
                .iter()
                .chain(&second)
                .map(|record| record.offset)
                .collect();
            if order == ScanOrder::Newest {
                offsets.reverse();
            }
            assert_eq!(first.len(), MAX_STEP_RECORDS);
            assert!(offsets.into_iter().eq(1..count as i64) && scan.unread.is_empty());
        }
    }
}
