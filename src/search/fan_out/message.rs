//! Search requests and responses between nodes, and how they are encoded.
//!
//! The format is MessagePack. It needs no schema and, unlike JSON, allows map keys that are not
//! strings, which aggregation buckets need. Fields are encoded by position and not by name, which
//! makes a response with many buckets five times smaller.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_model::GroupId;
use chronik_node::{PeerError, encode};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;

use crate::order::keep_top_hits;
use crate::request::FEW;
use crate::{
    Document, DocumentsRequest, FieldTypes, IndexStats, PartitionHits, Search, SearchError,
    SearchQuery, TruncateAt, acquire, merge_results,
};

/// Maximum bytes of one response. A larger response would block the connection and the thread that
/// sends it.
const MAX_BYTES: usize = 4 << 20;

/// Responses in the order of the requested partitions.
pub type ShardResponses = Vec<Result<ShardResponse, SearchError>>;

pub struct NodeResponse {
    pub responses: ShardResponses,
    /// Limits how many responses with aggregations are in memory. Released when the response is
    /// dropped.
    _permit: Option<OwnedSemaphorePermit>,
}

/// One request about several partitions, sent to their leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeRequest {
    pub groups: Vec<GroupId>,
    pub request: ShardRequest,
    /// How long the sender waits for the response.
    pub within: Duration,
    /// Whether the receiver leads all partitions of the search. It can then truncate aggregations
    /// to their final size.
    pub is_complete: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ShardRequest {
    Find(SearchQuery),
    Fetch(DocumentsRequest),
    /// The types of the fields, after indexing the latest records.
    FieldTypes,
    Stats,
    /// Like [`ShardRequest::Stats`], after indexing the latest records as far as time allows.
    FreshStats,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ShardResponse {
    Found(PartitionHits),
    Documents(Vec<Document>),
    FieldTypes(FieldTypes),
    Stats(IndexStats),
}

impl NodeRequest {
    /// Runs this search request on the local indexes. The response has a result or an error for each requested
    /// partition.
    pub async fn run(&self, search: &Search) -> NodeResponse {
        let until = Instant::now() + self.within;
        let mut permit = None;
        let responses = match &self.request {
            ShardRequest::Find(query) => self.find(search, query, until, &mut permit).await,
            _ => Ok(self.run_each(search, until).await),
        };
        let refused = |error: SearchError| self.groups.iter().map(|_| Err(error.clone())).collect();
        NodeResponse {
            responses: responses.unwrap_or_else(refused),
            _permit: permit,
        }
    }

    async fn run_each(&self, search: &Search, until: Instant) -> ShardResponses {
        let groups = self.groups.iter();
        join_all(groups.map(|group| self.run_one(search, *group, until))).await
    }

    /// Searches the partitions. Queries with aggregations run one at a time, because each may need
    /// much memory.
    async fn find(
        &self,
        search: &Search,
        query: &SearchQuery,
        until: Instant,
        permit: &mut Option<OwnedSemaphorePermit>,
    ) -> Result<ShardResponses, SearchError> {
        let responses = match &query.aggregations {
            None => self.run_each(search, until).await,
            Some(requested) => {
                *permit = Some(acquire(&search.aggregating, until).await?);
                self.aggregate(search, requested, until).await?
            }
        };
        trimmed(search, responses, query, until).await
    }

    /// Searches one partition after the other and merges their aggregations. The first successful
    /// response contains the merged aggregations, the other responses contain none.
    async fn aggregate(
        &self,
        search: &Search,
        requested: &Value,
        until: Instant,
    ) -> Result<ShardResponses, SearchError> {
        let merge = |parts: Vec<_>, at| {
            let requested = requested.clone();
            let merge = move || merge_results(parts, &requested, at);
            search.heavy.run(until, merge)
        };
        let mut responses = ShardResponses::new();
        let mut all = None;
        for group in &self.groups {
            let mut response = self.run_one(search, *group, until).await;
            if let Ok(ShardResponse::Found(found)) = &mut response {
                all = match (all, found.aggregations.take()) {
                    (Some(all), Some(more)) => {
                        merge(vec![all, more], TruncateAt::MemoryLimit).await?
                    }
                    (all, more) => all.or(more),
                };
            }
            responses.push(response);
        }
        let at = if self.is_complete && responses.iter().all(Result::is_ok) {
            TruncateAt::Size
        } else {
            TruncateAt::ShardSize
        };
        all = merge(all.into_iter().collect(), at).await?;
        let first = responses.iter_mut().flatten().next();
        if let Some(ShardResponse::Found(first)) = first {
            first.aggregations = all;
        }
        Ok(responses)
    }

    async fn run_one(
        &self,
        search: &Search,
        group: GroupId,
        until: Instant,
    ) -> Result<ShardResponse, SearchError> {
        if let ShardRequest::FieldTypes | ShardRequest::FreshStats = self.request {
            search.catch_up(group, until).await;
        }
        match &self.request {
            ShardRequest::Find(query) => {
                let found = search.find(group, query.clone(), until).await;
                found.map(ShardResponse::Found)
            }
            ShardRequest::Fetch(wanted) => {
                let fetched = search.fetch(group, wanted.clone());
                let fetched = tokio::time::timeout_at(until.into(), fetched).await;
                let fetched = fetched.unwrap_or(Err(SearchError::TimedOut));
                fetched.map(ShardResponse::Documents)
            }
            ShardRequest::FieldTypes => Ok(ShardResponse::FieldTypes(search.mapping(group))),
            ShardRequest::Stats | ShardRequest::FreshStats => {
                search.stats(group).map(ShardResponse::Stats)
            }
        }
    }
}

/// Removes the hits that are not among the best `query.top` hits of all partitions of this node.
async fn trimmed(
    search: &Search,
    mut responses: ShardResponses,
    query: &SearchQuery,
    until: Instant,
) -> Result<ShardResponses, SearchError> {
    let hits = found(&mut responses).map(|found| found.hits.len());
    if hits.sum::<usize>() <= query.top {
        return Ok(responses);
    }
    let query = query.clone();
    let trim = move || {
        keep_top_hits(found(&mut responses).collect(), &query);
        Ok(responses)
    };
    search.light.run(until, trim).await
}

fn found(
    responses: &mut [Result<ShardResponse, SearchError>],
) -> impl Iterator<Item = &mut PartitionHits> {
    let responses = responses.iter_mut().flatten();
    responses.filter_map(|response| match response {
        ShardResponse::Found(found) => Some(found),
        _ => None,
    })
}

impl NodeResponse {
    /// Encodes this search response for the requesting node. A response over 4 MiB would block the connection, so it is
    /// replaced by an error response.
    ///
    /// Large responses are encoded on a thread pool of `search`. Fails if no thread is free by `deadline`.
    pub async fn into_bytes(self, search: &Search, deadline: Instant) -> Result<Bytes, PeerError> {
        let mut responses = self.responses.iter().flatten();
        let is_small = responses.all(|response| match response {
            ShardResponse::Found(found) => found.aggregations.is_none() && found.hits.len() <= FEW,
            ShardResponse::Documents(documents) => documents.len() <= 1,
            ShardResponse::FieldTypes(_) | ShardResponse::Stats(_) => true,
        });
        if is_small {
            return Ok(encode(&self.responses));
        }
        let encoded = search.light.run(deadline, move || Ok(self.limited()));
        encoded.await.map_err(PeerError::failed)
    }

    fn limited(self) -> Bytes {
        let mut buffer = LimitedBuffer(Vec::new());
        if rmp_serde::encode::write(&mut buffer, &self.responses).is_ok() {
            return Bytes::from(buffer.0);
        }
        let what = format!(
            "the response of a node is larger than {} MiB: request a smaller [size]",
            MAX_BYTES >> 20
        );
        let too_large = SearchError::TooMuch(what);
        let responses = self.responses.into_iter();
        let refused = responses.map(|response| response.and(Err(too_large.clone())));
        encode(&refused.collect::<ShardResponses>())
    }
}

struct LimitedBuffer(Vec<u8>);

impl io::Write for LimitedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::TopicId;
    use chronik_node::decode;
    use proptest::prelude::*;
    use tantivy::aggregation::intermediate_agg_result::IntermediateAggregationResults;

    use super::*;
    use crate::results::{Hit, SerializedAggregations};
    use crate::{FieldType, Query, Scalar, SortCriterion, SortKey};

    fn ask() -> NodeRequest {
        NodeRequest {
            groups: vec![GroupId::partition(TopicId::random(), 3)],
            request: ShardRequest::Find(SearchQuery {
                query: Query::All,
                top: 10,
                sort: vec![SortCriterion {
                    key: SortKey::Place,
                    order: crate::Order::Desc,
                    may_be_unmapped: false,
                }],
                count_to: u64::MAX,
                aggregations: Some(serde_json::json!({ "a": { "max": { "field": "x" } } })),
            }),
            within: Duration::from_millis(1500),
            is_complete: false,
        }
    }

    #[test]
    fn a_search_request_between_nodes_survives_encoding_and_decoding() {
        let sent = ask();
        let got: NodeRequest = decode(&encode(&sent)).unwrap();
        assert_eq!(got.groups, sent.groups);
        assert_eq!(got.within, sent.within);
        let (ShardRequest::Find(got), ShardRequest::Find(sent)) = (got.request, sent.request)
        else {
            panic!("another question");
        };
        assert_eq!(got, sent);
    }

    #[test]
    fn search_responses_between_nodes_round_trip_through_their_encoding() {
        let hit = Hit {
            offset: 7,
            score: Some(1.5),
            sort: vec![None, Some(Scalar::Text(String::from("x")))],
        };
        let found = PartitionHits {
            total: 1,
            hits: vec![hit.clone()],
            aggregations: Some(
                SerializedAggregations::encode(&IntermediateAggregationResults::default()).unwrap(),
            ),
            kinds: FieldTypes::from([(String::from("at"), FieldType::Date)]),
            unmapped: vec![0],
            indexed_to: 8,
            high_watermark: 9,
        };
        let sent: ShardResponses = vec![
            Ok(ShardResponse::Found(found)),
            Err(SearchError::Invalid(String::from("why"))),
        ];
        let got: ShardResponses = decode(&encode(&sent)).unwrap();
        let packed = |part: &Result<ShardResponse, SearchError>| match part {
            Ok(ShardResponse::Found(found)) => found.aggregations.clone(),
            _ => None,
        };
        assert!(packed(&got[0]).is_some_and(|part| part.decode().is_ok()));
        assert_eq!(packed(&got[0]), packed(&sent[0]));
        assert!(matches!(&got[0], Ok(ShardResponse::Found(found)) if found.hits == [hit]));
        assert!(matches!(&got[1], Err(SearchError::Invalid(why)) if why == "why"));
    }

    #[test]
    fn a_node_returns_an_error_instead_of_search_hits_that_exceed_4_mib() {
        let sort = vec![Some(Scalar::Text("x".repeat(1 << 20)))];
        let hit = |offset| Hit {
            offset,
            score: None,
            sort: sort.clone(),
        };
        let found = PartitionHits {
            total: 5,
            hits: (0..5).map(hit).collect(),
            ..PartitionHits::default()
        };
        let response = NodeResponse {
            responses: vec![Ok(ShardResponse::Found(found)), Err(SearchError::NotLeader)],
            _permit: None,
        };
        let got: ShardResponses = decode(&response.limited()).unwrap();
        assert!(matches!(&got[0], Err(SearchError::TooMuch(why)) if why.contains("4 MiB")));
        assert!(matches!(&got[1], Err(SearchError::NotLeader)));
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_as_a_search_message_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            // The result does not matter: decoding must not panic.
            drop(decode::<NodeRequest>(&bytes));
            drop(decode::<ShardResponses>(&bytes));
        }
    }
}
