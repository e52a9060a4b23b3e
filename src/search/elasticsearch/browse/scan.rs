//! Reads a range of one partition from either end, one fetch at a time.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::admin::Admin;
use chronik_client::consumer::{FetchOptions, Position, fetch_request};
use chronik_client::{CallError, ClientError, ErrorCode};
use chronik_protocol::records::{BatchHeader, Record, RecordError, records, split};
use serde::Deserialize;

use super::rows::{Row, RowFilter, size_of_record};

/// The most rows in a response.
pub(super) const MAX_ROWS: usize = 100;
/// One step decompresses no further batch once its records take this much memory.
const MAX_STEP_BYTES: usize = 4 << 20;
const FETCH: FetchOptions = FetchOptions {
    bytes: 1,
    wait: Duration::from_millis(100),
    most: 1 << 20,
};

/// Which record comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Order {
    #[default]
    Newest,
    Oldest,
}

struct FetchedBatch {
    header: BatchHeader,
    bytes: Bytes,
}

impl FetchedBatch {
    fn parse(bytes: Bytes) -> Result<Self, RecordError> {
        let header = BatchHeader::parse(&bytes)?;
        Ok(Self { header, bytes })
    }

    fn end(&self) -> i64 {
        self.header.last_offset() + 1
    }
}

pub(super) struct PartitionScan {
    pub partition: u32,
    /// The matches that are not in the response yet.
    pub rows: VecDeque<Row>,
    order: Order,
    unread: Range<i64>,
    /// The timestamp of the record that was read last.
    reached: Option<i64>,
    /// How many offsets before the end of `unread` the next fetch begins, if the newest record comes first.
    window: i64,
}

impl PartitionScan {
    pub fn new(partition: u32, unread: Range<i64>, order: Order) -> Self {
        Self {
            partition,
            rows: VecDeque::new(),
            order,
            unread,
            reached: None,
            window: MAX_ROWS as i64,
        }
    }

    /// The offsets with which the next request continues.
    pub fn remaining(&self) -> Range<i64> {
        match (self.rows.front(), self.order) {
            (None, _) => self.unread.clone(),
            (Some(row), Order::Newest) => self.unread.start..row.offset + 1,
            (Some(row), Order::Oldest) => row.offset..self.unread.end,
        }
    }

    /// The scan with the lowest rank continues. This merges the partitions by timestamp.
    pub fn rank(&self) -> Option<i64> {
        let timestamp = self
            .rows
            .front()
            .map(|row| row.timestamp)
            .or(self.reached)?;
        Some(match self.order {
            Order::Newest => timestamp.saturating_neg(),
            Order::Oldest => timestamp,
        })
    }

    /// Reads at least one more offset, and adds the matches to `rows`. Fails if the leader does not answer.
    pub async fn step(
        &mut self,
        leader: &Admin,
        topic: &str,
        filter: &mut RowFilter,
    ) -> Result<(), CallError> {
        let batches = match self.order {
            Order::Newest => self.fetch_last(leader, topic).await?,
            Order::Oldest => self.fetch(leader, topic, self.unread.start).await?,
        };
        let mut records = self
            .take_records(&batches)
            .map_err(|error| ClientError::malformed(leader.addr(), error))?;
        if filter.matches_all() {
            records.truncate(MAX_ROWS);
        }
        filter.load_schemas(&records).await;
        self.add_matches(&records, filter);
        Ok(())
    }

    fn add_matches(&mut self, records: &[Record], filter: &RowFilter) {
        for record in records {
            self.reached = Some(record.timestamp);
            self.rows.extend(filter.row(self.partition, record));
            if self.rows.len() == MAX_ROWS {
                self.continue_after(record.offset..record.offset + 1);
                return;
            }
        }
    }

    fn continue_after(&mut self, read: Range<i64>) {
        match self.order {
            Order::Newest => self.unread.end = read.start.max(self.unread.start),
            Order::Oldest => self.unread.start = read.end.min(self.unread.end),
        }
    }

    fn take_records(&mut self, batches: &[FetchedBatch]) -> Result<Vec<Record>, RecordError> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        for batch in batches {
            if bytes > MAX_STEP_BYTES || self.unread.is_empty() {
                break;
            }
            let mut own = records(&batch.bytes)?;
            let memory = |record| size_of::<Record>() + size_of_record(record);
            bytes += own.iter().map(memory).sum::<usize>();
            own.retain(|record| !batch.header.is_control() && self.unread.contains(&record.offset));
            if self.order == Order::Newest {
                own.reverse();
            }
            taken.extend(own);
            self.continue_after(batch.header.base_offset..batch.end());
        }
        Ok(taken)
    }

    /// The last batches of `unread`, newest first. Kafka reads only forward, so the window shrinks until one fetch
    /// reaches its end.
    async fn fetch_last(
        &mut self,
        leader: &Admin,
        topic: &str,
    ) -> Result<Vec<FetchedBatch>, CallError> {
        loop {
            let start = self.unread.start.max(self.unread.end - self.window);
            let mut batches = self.fetch(leader, topic, start).await?;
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
            self.window = self.window.saturating_mul(2);
            return Ok(batches);
        }
    }

    /// At least one batch. Each one ends after `offset`.
    async fn fetch(
        &self,
        leader: &Admin,
        topic: &str,
        offset: i64,
    ) -> Result<Vec<FetchedBatch>, CallError> {
        let addr = leader.addr();
        let refused = |code| CallError::Broker {
            addr,
            code,
            message: None,
        };
        let partition = self.partition;
        let request = fetch_request(topic, &[Position { partition, offset }], FETCH);
        let topics = leader.call(request).await?.responses;
        let fetched = topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .ok_or_else(|| ClientError::malformed(addr, "the partition is missing"))?;
        ErrorCode::check(fetched.error_code).map_err(refused)?;
        let mut batches: Vec<FetchedBatch> = split(fetched.records.clone().unwrap_or_default())
            .and_then(|batches| batches.into_iter().map(FetchedBatch::parse).collect())
            .map_err(|error| ClientError::malformed(addr, error))?;
        batches.retain(|batch| batch.end() > offset);
        if batches.is_empty() {
            // A new leader may not know the high watermark yet.
            return Err(refused(ErrorCode::LEADER_NOT_AVAILABLE));
        }
        Ok(batches)
    }
}
