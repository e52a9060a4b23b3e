//! Searches on one node: for the newest records during the load, and for all records at the end.
//!
//! Any node searches the whole cluster. The key of each record is its [`ValueId`], so a hit
//! identifies the record without its value.

use std::ops::Range;
use std::time::Duration;

use chronik_client::http;
use chronik_model::NodeId;
use futures::future::join_all;
use serde::Deserialize;
use tokio::time::Instant;

use super::LoadTopic;
use super::recorder::Recorder;
use crate::history::{
    Event, Records, SearchRead, TopicPartition, UnexpectedKind, UnexpectedRecord, ValueId,
};

/// Time between two background searches for the newest records on a node.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// Maximum number of records that a search for the newest records returns.
const NEWEST: usize = 50;
/// Time limit of a background search for the newest records.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(200);
/// Time limit of a search for the newest records in [`Searcher::read_newest`]. It is longer than in
/// the background, because the scenario waits for the result.
const NEWEST_RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a scenario waits until a node has indexed its newest records.
const INDEXING_TIMEOUT: Duration = Duration::from_secs(12);
/// The client waits for a response this much longer than the time limit of the search. A node may
/// wait for unreachable nodes until that limit, and only then respond without them.
const WAITS_FOR_OTHERS: Duration = Duration::from_millis(400);
/// Timeout of one request when all records are read.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of offsets in one request.
const PAGE: usize = 5_000;
/// Pause before a page is requested again because some of its records were not found yet.
const AGAIN: Duration = Duration::from_millis(50);
/// The HTTP status of a node that reaches no leader of any partition.
const SERVICE_UNAVAILABLE: u16 = 503;

#[derive(Debug, Clone)]
pub struct Searcher {
    pub recorder: Recorder,
    pub node: NodeId,
    /// The node's search address.
    pub server: http::HttpServer,
    pub topic: LoadTopic,
}

#[derive(Debug, Deserialize)]
struct SearchResponse {
    #[serde(rename = "_shards")]
    shards: Shards,
    hits: Hits,
    timed_out: bool,
    #[serde(rename = "_chronik", default)]
    index: IndexProgress,
}

#[derive(Debug, Default, Deserialize)]
struct IndexProgress {
    /// The number of records that the node has yet to index.
    lag: u64,
}

#[derive(Debug, thiserror::Error)]
enum SearchError {
    #[error(transparent)]
    NoResponse(#[from] http::HttpError),
    #[error("{code}: {body:.200}")]
    Rejected { code: u16, body: String },
    #[error("invalid search response: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("{} of {} shards failed", .0.failed, .0.total)]
    Partial(Shards),
}

#[derive(Debug, Deserialize)]
struct Shards {
    total: u64,
    failed: u64,
}

#[derive(Debug, Deserialize)]
struct Hits {
    hits: Vec<Hit>,
}

#[derive(Debug, Deserialize)]
struct Hit {
    #[serde(rename = "_partition")]
    partition: u32,
    #[serde(rename = "_offset")]
    offset: i64,
    #[serde(rename = "_key")]
    key: Option<String>,
}

impl Searcher {
    /// Periodically queries the search API for the newest records of each partition in turn, and records the hits in
    /// the run's history. Failed searches are ignored. Runs until the task is aborted.
    pub async fn run(self) {
        let mut ticks = tokio::time::interval(SAMPLE_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        for partition in self
            .topic
            .all_partitions()
            .collect::<Vec<_>>()
            .into_iter()
            .cycle()
        {
            ticks.tick().await;
            self.sample(partition, SAMPLE_TIMEOUT).await;
        }
    }

    /// Queries this searcher's node for the newest records of each partition of its topic, and adds the hits to the
    /// history.
    ///
    /// Repeats each search until the node has indexed all records. Gives up silently after [`INDEXING_TIMEOUT`], or if
    /// the node reports that search is unavailable (HTTP 503).
    pub async fn read_newest(&self) {
        let deadline = Instant::now() + INDEXING_TIMEOUT;
        let read = async |partition| {
            while self.sample(partition, NEWEST_RECORD_TIMEOUT).await && Instant::now() < deadline {
                tokio::time::sleep(AGAIN).await;
            }
        };
        join_all(self.topic.all_partitions().map(read)).await;
    }

    /// Searches for the newest records of a partition, and returns whether the node may have newer
    /// ones. Errors are not recorded, because every record is searched for at the end.
    async fn sample(&self, partition: TopicPartition, within: Duration) -> bool {
        let sent = self.recorder.now();
        let query = format!("_partition:{}", partition.1);
        let page = format!(
            "sort=_offset:desc&size={NEWEST}&timeout={}ms",
            within.as_millis()
        );
        let response = match self.ask(&query, &page, within + WAITS_FOR_OTHERS).await {
            Ok(response) => response,
            Err(SearchError::Rejected { code, .. }) => return code != SERVICE_UNAVAILABLE,
            Err(_) => return true,
        };
        self.recorder.record(Event::Search(SearchRead {
            node: self.node,
            partition,
            sent,
            answered: self.recorder.now(),
            goal: None,
            unread: None,
            hits: records(partition, response.hits.hits),
        }));
        response.timed_out || response.index.lag > 0
    }

    /// Reads a partition's records below offset `end_offset` through the search API, page by page. Retries an
    /// incomplete page until `deadline`, then returns the hits so far with the reason for stopping.
    pub async fn read(
        &self,
        partition: TopicPartition,
        end_offset: i64,
        deadline: Instant,
    ) -> SearchRead {
        let sent = self.recorder.now();
        let (mut hits, mut unread) = (Vec::new(), None);
        for from in (0..end_offset).step_by(PAGE) {
            match self.page(partition, from..end_offset, deadline).await {
                Ok(found) => hits.extend(found),
                Err(why) => {
                    unread = Some(why.to_string());
                    break;
                }
            }
        }
        SearchRead {
            node: self.node,
            partition,
            sent,
            answered: self.recorder.now(),
            goal: Some(end_offset),
            unread,
            hits: records(partition, hits),
        }
    }

    /// Searches for the first [`PAGE`] offsets of a range.
    async fn page(
        &self,
        partition: TopicPartition,
        Range { start, end }: Range<i64>,
        deadline: Instant,
    ) -> Result<Vec<Hit>, SearchError> {
        let (number, last) = (partition.1, start + PAGE as i64 - 1);
        let query = format!("_partition:{number}+AND+_offset:%5B{start}+TO+{last}%5D");
        // Ask for one hit more than there are offsets, to detect records that are found twice.
        let page = format!("sort=_offset:asc&size={}", PAGE + 1);
        let expected = PAGE.min((end - start) as usize);
        loop {
            let answer = self.ask(&query, &page, ANSWER_TIMEOUT).await;
            let found = answer.and_then(|SearchResponse { shards, hits, .. }| match shards {
                Shards { failed: 0, .. } => Ok(hits.hits),
                _ => Err(SearchError::Partial(shards)),
            });
            let complete = found.as_ref().is_ok_and(|hits| hits.len() >= expected);
            if complete || Instant::now() > deadline {
                return found;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    async fn ask(
        &self,
        query: &str,
        page: &str,
        within: Duration,
    ) -> Result<SearchResponse, SearchError> {
        let topic = &self.topic.name;
        let path = format!("/{topic}/_search?q={query}&{page}&_source=false");
        let (code, body) = http::get(self.server.clone(), &path, within).await?;
        if code != 200 {
            let body = String::from_utf8_lossy(&body).into_owned();
            return Err(SearchError::Rejected { code, body });
        }
        Ok(serde_json::from_slice(&body)?)
    }
}

/// The hits as records in the order of their offsets. A hit from another partition, or whose key is
/// not a [`ValueId`], becomes an unexpected record.
fn records(partition: TopicPartition, mut hits: Vec<Hit>) -> Records {
    hits.sort_by_key(|hit| hit.offset);
    let mut records = Records::default();
    for hit in hits {
        let named = hit.key.as_deref().and_then(ValueId::parse);
        match named {
            Some(value) if hit.partition == partition.1 => records.push(hit.offset, value),
            _ => records.unexpected.push(UnexpectedRecord {
                offset: hit.offset,
                kind: UnexpectedKind::Foreign,
                hash: u64::from(hit.partition),
            }),
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hit(partition: u32, offset: i64, key: Option<&str>) -> Hit {
        Hit {
            partition,
            offset,
            key: key.map(ToOwned::to_owned),
        }
    }

    #[test]
    fn search_hits_are_converted_to_records_sorted_by_offset() {
        let found = vec![
            hit(0, 5, Some("v1.3")),
            hit(0, 4, Some("v1.2")),
            hit(0, 5, Some("v1.3")),
        ];
        let records = records(TopicPartition(0, 0), found);
        let pairs: Vec<_> = records.values.iter().flat_map(|run| run.pairs()).collect();
        let value = |sequence| ValueId::of(1, sequence);
        assert_eq!(pairs, [(4, value(2)), (5, value(3)), (5, value(3))]);
    }

    #[test]
    fn a_search_hit_with_an_invalid_value_or_the_wrong_partition_is_recorded_as_unexpected() {
        let found = vec![
            hit(0, 1, None),
            hit(0, 2, Some("x")),
            hit(1, 3, Some("v0.1")),
        ];
        let records = records(TopicPartition(0, 0), found);
        assert_eq!((records.values.len(), records.unexpected.len()), (0, 3));
    }
}
