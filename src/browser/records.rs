//! `GET /_ui/records`: a page of records. A request scans for a limited time, and returns the offsets that remain.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use chronik_client::admin::{ClusterAdmin, OffsetRanges, OffsetSpec};
use chronik_client::scan::{PartitionScan, ScanOrder};
use chronik_model::TopicId;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::time::timeout;

use super::rows::{Row, RowFilter};
use super::{BrowseError, Browser, READ_TIMEOUT, Result, partition_count};

/// The most rows in a response.
const MAX_ROWS: usize = 100;
/// A request begins no fetch after this time, or after it has found this many bytes.
const MAX_SCAN_TIME: Duration = Duration::from_secs(1);
const MAX_FOUND_BYTES: usize = 32 << 20;

#[derive(Deserialize)]
pub(super) struct RecordsQuery {
    topic: String,
    partition: Option<u32>,
    #[serde(default)]
    filter: String,
    #[serde(default)]
    order: ScanOrder,
    /// The lowest offset of each partition.
    #[serde(default)]
    offset: i64,
    /// Each partition begins with its first record at or after this Unix time in ms.
    time: Option<i64>,
    /// Replaces `offset` and `time` for some partitions, as in `0:17,2:40`.
    #[serde(default, deserialize_with = "offset_list")]
    from: BTreeMap<u32, i64>,
    /// The ends of the partitions. If it has any, the others are not read.
    #[serde(default, deserialize_with = "offset_list")]
    before: BTreeMap<u32, i64>,
}

fn offset_list<'a, D: Deserializer<'a>>(
    input: D,
) -> std::result::Result<BTreeMap<u32, i64>, D::Error> {
    let parse = |pair: &str| {
        let (partition, offset) = pair.split_once(':')?;
        partition.parse().ok().zip(offset.parse().ok())
    };
    let list = String::deserialize(input)?;
    let offsets: Option<_> = list.split_terminator(',').map(parse).collect();
    offsets.ok_or_else(|| D::Error::custom("expected PARTITION:OFFSET,..."))
}

#[derive(Default, Serialize)]
pub(super) struct RecordsPage {
    /// Changes if the topic is deleted and created again.
    id: Option<TopicId>,
    records: Vec<Row>,
    /// The offsets that the query selects.
    ranges: OffsetRanges,
    /// The part of `ranges` that this response does not cover.
    remaining: OffsetRanges,
    /// The partitions whose leader does not answer.
    offline: Vec<u32>,
    /// Whether records may not be decoded, because the Schema Registry did not answer.
    lacks_schemas: bool,
}

pub(super) async fn read(
    browser: Browser,
    Query(query): Query<RecordsQuery>,
) -> Result<Json<RecordsPage>> {
    let workers = browser.workers.clone();
    workers.run(|| read_page(browser, query)).await?.map(Json)
}

async fn read_page(browser: Browser, query: RecordsQuery) -> Result<RecordsPage> {
    let reader = PageReader {
        filter: RowFilter::new(&query.filter, browser.registry.clone())?,
        admin: browser.connect().await?,
        query,
    };
    timeout(READ_TIMEOUT, reader.read()).await?
}

struct PageReader {
    admin: ClusterAdmin,
    query: RecordsQuery,
    filter: RowFilter,
}

impl PageReader {
    async fn read(mut self) -> Result<RecordsPage> {
        let mut page = RecordsPage::default();
        let mut scans = Vec::new();
        let partitions = self.partitions()?;
        for partition in partitions.clone() {
            match self.selected_range(partition).await {
                Ok(range) => {
                    page.ranges.insert(partition, range.clone());
                    let mut scan = PartitionScan::new(&self.query.topic, partition, range);
                    scan.order = self.query.order;
                    scans.push(RowScan {
                        scan,
                        rows: VecDeque::new(),
                        reached: None,
                    });
                }
                Err(error) if page.offline.len() + 1 == partitions.len() => return Err(error),
                Err(_) => page.offline.push(partition),
            }
        }
        page.records = self.merge(&mut scans).await?;
        page.remaining = scans
            .iter()
            .map(|rows| (rows.scan.partition, rows.remaining()))
            .collect();
        page.id = self.admin.topic(&self.query.topic)?.id;
        page.lacks_schemas = self.filter.lacks_schemas;
        Ok(page)
    }

    fn partitions(&self) -> Result<Range<u32>> {
        let count = partition_count(&self.admin, &self.query.topic)?;
        match self.query.partition {
            None => Ok(0..count),
            Some(only) if only < count => Ok(only..only + 1),
            Some(unknown) => Err(BrowseError::NoPartition(unknown)),
        }
    }

    async fn selected_range(&self, partition: u32) -> Result<Range<i64>> {
        let Self { admin, query, .. } = self;
        let log = admin.offset_range(&query.topic, partition).await?;
        let start = match (query.from.get(&partition), query.time) {
            (Some(offset), _) => *offset,
            (None, None) => query.offset,
            (None, Some(time)) => {
                let spec = OffsetSpec::Time(time.max(0));
                let found = admin.offset(&query.topic, partition, spec).await?;
                if found < 0 { log.end } else { found }
            }
        };
        let end = match query.before.get(&partition) {
            Some(offset) => log.end.min(*offset),
            None if query.before.is_empty() => log.end,
            None => log.start,
        };
        let start = start.max(log.start);
        Ok(start..end.max(start))
    }

    /// The first matches of all partitions. At a limit of the scan, it returns those that it has found so far.
    async fn merge(&mut self, scans: &mut [RowScan]) -> Result<Vec<Row>> {
        let began = Instant::now();
        let mut rows = Vec::new();
        let mut found_bytes = 0;
        let mut may_fetch = true;
        while rows.len() < MAX_ROWS {
            let next = scans
                .iter_mut()
                .filter(|scan| !scan.remaining().is_empty() && (may_fetch || !scan.rows.is_empty()))
                .min_by_key(|scan| scan.rank());
            let Some(scan) = next else { break };
            if let Some(row) = scan.rows.pop_front() {
                rows.push(row);
                continue;
            }
            scan.step(&self.admin, &mut self.filter).await?;
            found_bytes += scan.rows.iter().map(|row| row.shown_bytes).sum::<usize>();
            may_fetch = began.elapsed() < MAX_SCAN_TIME && found_bytes < MAX_FOUND_BYTES;
        }
        Ok(rows)
    }
}

/// The scan of one partition, with its matches that are not in the response yet.
struct RowScan {
    scan: PartitionScan,
    rows: VecDeque<Row>,
    /// The timestamp of the record that was read last.
    reached: Option<i64>,
}

impl RowScan {
    /// The offsets with which the next request continues.
    fn remaining(&self) -> Range<i64> {
        let unread = &self.scan.unread;
        match (self.rows.front(), self.scan.order) {
            (None, _) => unread.clone(),
            (Some(row), ScanOrder::Newest) => unread.start..row.offset + 1,
            (Some(row), ScanOrder::Oldest) => row.offset..unread.end,
        }
    }

    /// The scan with the lowest rank continues. This merges the partitions by timestamp.
    fn rank(&self) -> Option<i64> {
        let timestamp = self
            .rows
            .front()
            .map(|row| row.timestamp)
            .or(self.reached)?;
        Some(match self.scan.order {
            ScanOrder::Newest => timestamp.saturating_neg(),
            ScanOrder::Oldest => timestamp,
        })
    }

    /// Reads at least one more offset, and adds the matches to `rows`. Fails if the leader does not answer.
    async fn step(&mut self, admin: &ClusterAdmin, filter: &mut RowFilter) -> Result<()> {
        let records = self.scan.step(admin).await?;
        filter.load_schemas(&records).await;
        for record in &records {
            self.reached = Some(record.timestamp);
            self.rows.extend(filter.row(self.scan.partition, record));
            if self.rows.len() == MAX_ROWS {
                self.scan.continue_after(record.offset..record.offset + 1);
                break;
            }
        }
        Ok(())
    }
}
