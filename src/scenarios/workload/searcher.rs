//! Searches on one node: for the newest records during the load, and for all records at the end.
//!
//! Any node searches the whole cluster. The key of each record is its [`ValueId`], so a hit
//! identifies the record without its value.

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
/// How long [`Searcher::read_newest`] repeats a search that is not complete.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(12);
/// The client waits this much longer than the time limit of a search, because the node then still reads the hits.
const RESPONSE_MARGIN: Duration = Duration::from_millis(400);
/// Timeout of one request when all records are read. It is longer than a node's own limit, because a repeated search
/// would have to begin again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of offsets in one request.
const PAGE: usize = 5_000;
/// Pause before a search that was not complete is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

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
    hits: Hits,
    timed_out: bool,
}

#[derive(Debug, thiserror::Error)]
enum SearchError {
    #[error(transparent)]
    NoResponse(#[from] http::HttpError),
    #[error("{code}: {body:.200}")]
    Rejected { code: u16, body: String },
    #[error("invalid search response: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("the search timed out")]
    TimedOut,
    #[error("the search counts {total} matches, but returns {hits}")]
    WrongTotal { total: usize, hits: usize },
}

#[derive(Debug, Deserialize)]
struct Hits {
    total: Total,
    hits: Vec<Hit>,
}

#[derive(Debug, Deserialize)]
struct Total {
    value: usize,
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
        let mut first_offsets: Vec<_> = self
            .topic
            .all_partitions()
            .map(|partition| (partition, 0))
            .collect();
        loop {
            for (partition, first_offset) in &mut first_offsets {
                ticks.tick().await;
                if let Some(read) = self.sample(*partition, *first_offset, SAMPLE_TIMEOUT).await {
                    // The next search starts at the last hit, so that it does not read the whole partition again.
                    let hits = read.hits.values.iter().flat_map(|run| run.pairs());
                    *first_offset = hits.last().map_or(*first_offset, |(offset, _)| offset);
                    self.recorder.record(Event::Search(read));
                }
            }
        }
    }

    /// Queries this searcher's node for the newest records of each partition of its topic, and adds the hits to the
    /// history. Repeats each search until it is complete, but gives up silently after [`COMPLETION_TIMEOUT`].
    pub(crate) async fn read_newest(&self) {
        let deadline = Instant::now() + COMPLETION_TIMEOUT;
        let read = async |partition| {
            while Instant::now() < deadline {
                if let Some(read) = self.sample(partition, 0, NEWEST_RECORD_TIMEOUT).await {
                    let is_complete = read.unread.is_none();
                    self.recorder.record(Event::Search(read));
                    if is_complete {
                        return;
                    }
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        join_all(self.topic.all_partitions().map(read)).await;
    }

    /// Searches for the newest records of a partition, from `first_offset` on. `None` after an error. The history
    /// leaves errors out, because the final search covers every record.
    async fn sample(
        &self,
        partition: TopicPartition,
        first_offset: i64,
        within: Duration,
    ) -> Option<SearchRead> {
        let sent = self.recorder.now();
        let query = format!(
            "_partition:{}+AND+_offset:%3E%3D{first_offset}",
            partition.1
        );
        let page = format!(
            "sort=_offset:desc&size={NEWEST}&timeout={}ms",
            within.as_millis()
        );
        let response = self
            .ask(&query, &page, within + RESPONSE_MARGIN)
            .await
            .ok()?;
        Some(SearchRead {
            node: self.node,
            partition,
            sent,
            answered: self.recorder.now(),
            goal: None,
            unread: response
                .timed_out
                .then(|| SearchError::TimedOut.to_string()),
            hits: records(partition, response.hits.hits),
        })
    }

    /// Reads a partition's records below offset `end_offset` through the search API, page by page. Retries a
    /// page that fails or times out until `deadline`, then returns the hits so far with the reason for stopping.
    pub async fn read(
        &self,
        partition: TopicPartition,
        end_offset: i64,
        deadline: Instant,
    ) -> SearchRead {
        let sent = self.recorder.now();
        let mut hits = Vec::new();
        let mut unread = None;
        for from in (0..end_offset).step_by(PAGE) {
            match self.page(partition, from, deadline).await {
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

    /// Searches for [`PAGE`] offsets from `start` on. A response that calls itself complete is final, even if it lacks
    /// records.
    async fn page(
        &self,
        partition: TopicPartition,
        start: i64,
        deadline: Instant,
    ) -> Result<Vec<Hit>, SearchError> {
        let last = start + PAGE as i64 - 1;
        let query = format!(
            "_partition:{}+AND+_offset:%5B{start}+TO+{last}%5D",
            partition.1
        );
        let page = format!("sort=_offset:asc&size={PAGE}");
        loop {
            let error = match self.ask(&query, &page, ANSWER_TIMEOUT).await {
                Ok(response) if response.timed_out => SearchError::TimedOut,
                Ok(SearchResponse { hits, .. }) if hits.total.value != hits.hits.len() => {
                    return Err(SearchError::WrongTotal {
                        total: hits.total.value,
                        hits: hits.hits.len(),
                    });
                }
                Ok(response) => return Ok(response.hits.hits),
                Err(error) => error,
            };
            if Instant::now() > deadline {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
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
