//! Sends a request to the leaders of all partitions and collects their responses.
//!
//! A leader gets one request for all of its partitions. If a partition has no known leader, or its
//! leader changes before it has answered, the request is sent once more, to the new leader.
//! Partitions that do not answer in time are reported as missing. The results of the other
//! partitions are still returned.

mod message;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_model::{GroupId, NodeId};
use chronik_node::{Channel, LinkError, PeerError, PeerMethod, TopicImage, decode, encode};
use futures::future::join_all;
use futures::{StreamExt, stream};

pub use self::message::ShardRequest;
use self::message::{NodeRequest, ShardResponse, ShardResponses};
use super::{
    Document, DocumentsRequest, FieldTypes, IndexStats, PartitionHits, Search, SearchError,
    SearchQuery,
};

/// Maximum time to wait for new leaders before the second attempt.
const LEADER_WAIT: Duration = Duration::from_millis(500);
/// Maximum size of the documents of one result page.
const PAGE_BYTES: usize = 16 << 20;
/// Number of partitions from which documents are fetched at the same time.
const FETCHES: usize = 4;
/// Responses up to this size are decoded on the async thread, larger responses on a search thread.
const SMALL: usize = 16 << 10;
/// Maximum time that a response waits for a search thread that encodes it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// One partition; Elasticsearch calls it a shard.
#[derive(Debug, Clone)]
pub struct Shard {
    pub topic: Arc<TopicImage>,
    pub partition: u32,
}

/// Why a partition did not contribute to a result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardFailure {
    #[error("this node knows no reachable leader of the partition")]
    NoLeader,
    /// The request could not be sent, or there was no response.
    #[error("the leader {0} did not answer: {1}")]
    Unreached(NodeId, String),
    #[error("{1}")]
    Refused(NodeId, SearchError),
}

impl ShardFailure {
    /// The node that got the request; `None` if no leader was known.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Self::NoLeader => None,
            Self::Unreached(node, _) | Self::Refused(node, _) => Some(*node),
        }
    }

    /// Whether a retry with another leader may succeed.
    fn is_retriable(&self) -> bool {
        !matches!(self, Self::Refused(_, error) if *error != SearchError::NotLeader)
    }
}

/// The results of all shards, in the order of the request.
pub type ShardResults<T> = Vec<Result<T, ShardFailure>>;

#[derive(Default)]
pub struct FetchedDocuments {
    /// Documents by the shard's position in the request, and by offset.
    pub documents: BTreeMap<(usize, i64), Document>,
    pub missing: Vec<(usize, ShardFailure)>,
}

/// Sends search requests to partitions on any node.
impl Search {
    /// Runs `query` on the leader of each shard (partition), and returns the hits or the failure of each shard. A shard
    /// fails if its leader is unknown, unreachable or returns an error.
    pub async fn find_in_shards(
        &self,
        shards: &[Shard],
        query: &SearchQuery,
        deadline: Instant,
    ) -> ShardResults<PartitionHits> {
        let request = ShardRequest::Find(query.clone());
        let responses = self.request(shards, request, deadline).await;
        only(responses, |response| match response {
            ShardResponse::Found(found) => Some(found),
            _ => None,
        })
    }

    /// Requests the field types of each shard (partition) from its leader. A shard fails if its leader is unknown,
    /// returns an error, or does not respond by `deadline`.
    pub async fn mappings(&self, shards: &[Shard], deadline: Instant) -> ShardResults<FieldTypes> {
        let responses = self
            .request(shards, ShardRequest::FieldTypes, deadline)
            .await;
        only(responses, |response| match response {
            ShardResponse::FieldTypes(mapping) => Some(mapping),
            _ => None,
        })
    }

    /// Requests the search index statistics of each shard (partition) from its leader. A shard's result is an error if
    /// its leader is unknown, returns an error, or does not respond by `deadline`.
    ///
    /// Pass [`ShardRequest::Stats`] to describe the index as it is, or [`ShardRequest::FreshStats`] to index the latest
    /// records first.
    pub async fn index_stats(
        &self,
        shards: &[Shard],
        request: ShardRequest,
        deadline: Instant,
    ) -> ShardResults<IndexStats> {
        let responses = self.request(shards, request, deadline).await;
        only(responses, |response| match response {
            ShardResponse::Stats(stats) => Some(stats),
            _ => None,
        })
    }

    /// Fetches the documents for one page of search hits. `shards` lists the searched partitions, and `requests` maps
    /// an index in that list to the documents to fetch there. The result also lists the partitions that failed or
    /// missed the `deadline`.
    ///
    /// Fails with `TooMuch` if the documents together exceed [`PAGE_BYTES`], or a partition's documents do not fit into
    /// one response.
    pub async fn fetch_page(
        &self,
        shards: &[Shard],
        requests: BTreeMap<usize, DocumentsRequest>,
        deadline: Instant,
    ) -> Result<FetchedDocuments, SearchError> {
        let mut fetched = FetchedDocuments::default();
        let fetch = |(index, requests): (usize, DocumentsRequest)| async move {
            let documents = self.documents(&shards[index], requests, deadline).await;
            (index, documents)
        };
        let mut all = stream::iter(requests).map(fetch).buffer_unordered(FETCHES);
        let mut bytes = 0;
        while let Some((index, documents)) = all.next().await {
            match documents {
                Err(ShardFailure::Refused(_, error @ SearchError::TooMuch(_))) => {
                    return Err(error);
                }
                Err(failure) => fetched.missing.push((index, failure)),
                Ok(documents) => {
                    add_to_page(&mut bytes, &documents)?;
                    let documents = documents.into_iter();
                    let documents = documents.map(|document| ((index, document.offset), document));
                    fetched.documents.extend(documents);
                }
            }
        }
        Ok(fetched)
    }

    /// Fetches the documents of one shard. The size of a response is limited, so this may send
    /// several requests.
    async fn documents(
        &self,
        shard: &Shard,
        mut wanted: DocumentsRequest,
        until: Instant,
    ) -> Result<Vec<Document>, ShardFailure> {
        let mut all = Vec::new();
        let mut bytes = 0;
        while !wanted.offsets.is_empty() {
            let request = ShardRequest::Fetch(wanted.clone());
            let response = self
                .request(std::slice::from_ref(shard), request, until)
                .await;
            let mut documents = only(response, |response| match response {
                ShardResponse::Documents(documents) => Some(documents),
                _ => None,
            });
            let more = documents.pop().unwrap_or(Err(ShardFailure::NoLeader))?;
            let Some(last) = more.last() else {
                break;
            };
            let this_node = self.cluster.spec().node;
            add_to_page(&mut bytes, &more)
                .map_err(|error| ShardFailure::Refused(this_node, error))?;
            let mut offsets = wanted.offsets.iter();
            let fetched = offsets.position(|offset| *offset == last.offset);
            let fetched = fetched.unwrap_or(wanted.offsets.len() - 1);
            wanted.offsets.drain(..=fetched);
            all.extend(more);
        }
        Ok(all)
    }

    /// Sends a request to each shard's leader, and retries once with the next leader.
    async fn request(
        &self,
        shards: &[Shard],
        request: ShardRequest,
        until: Instant,
    ) -> ShardResults<ShardResponse> {
        let groups = shards
            .iter()
            .map(|shard| shard.topic.group(shard.partition));
        let mut groups: Vec<(usize, GroupId)> = groups.enumerate().collect();
        let mut results = Vec::new();
        results.resize_with(shards.len(), || Err(ShardFailure::NoLeader));
        self.send(&groups, &request, until, &mut results).await;
        groups.retain(|(index, _)| {
            let result = &results[*index];
            result.as_ref().is_err_and(ShardFailure::is_retriable)
        });
        if !groups.is_empty() && Instant::now() < until {
            let have_leaders = || {
                groups
                    .iter()
                    .all(|(_, group)| self.leader(*group).is_some())
            };
            let wait = until.min(Instant::now() + LEADER_WAIT);
            // A timeout is no error here: `send` then reports the shards that still have no leader.
            drop(tokio::time::timeout_at(wait.into(), self.wait_for(have_leaders)).await);
            self.send(&groups, &request, until, &mut results).await;
        }
        results
    }

    /// Waits until `condition` is true or this node shuts down. Checks it again whenever a leader or the state of a
    /// peer changes.
    pub async fn wait_for(&self, condition: impl Fn() -> bool) {
        let mut leaders = self.cluster.watch_leaders();
        let mut peers = self.cluster.links().peers();
        while !condition() {
            let changed = tokio::select! {
                changed = leaders.changed() => changed,
                changed = peers.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.cluster.leadership(group).leader
    }

    /// Sends a request to the current leaders of some partitions. Stores their responses in
    /// `results`, which has one entry for each shard of the search.
    async fn send(
        &self,
        groups: &[(usize, GroupId)],
        request: &ShardRequest,
        until: Instant,
        results: &mut [Result<ShardResponse, ShardFailure>],
    ) {
        let mut by_leader: BTreeMap<NodeId, (Vec<usize>, Vec<GroupId>)> = BTreeMap::new();
        for (index, group) in groups {
            results[*index] = Err(ShardFailure::NoLeader);
            if let Some(leader) = self.leader(*group) {
                let (indexes, groups) = by_leader.entry(leader).or_default();
                indexes.push(*index);
                groups.push(*group);
            }
        }
        let all = results.len();
        let calls = by_leader
            .into_iter()
            .map(|(leader, (indexes, groups))| async move {
                let request = NodeRequest {
                    is_complete: groups.len() == all,
                    groups,
                    request: request.clone(),
                    within: until.saturating_duration_since(Instant::now()),
                };
                (indexes, self.send_to(leader, &request).await)
            });
        for (indexes, responses) in join_all(calls).await {
            for (index, response) in indexes.into_iter().zip(responses) {
                results[index] = response;
            }
        }
    }

    async fn send_to(&self, node: NodeId, request: &NodeRequest) -> ShardResults<ShardResponse> {
        let is_deposed = || {
            let mut groups = request.groups.iter();
            groups.all(|group| self.leader(*group) != Some(node))
        };
        let responses = if node == self.cluster.spec().node {
            Ok(request.run(self).await.responses)
        } else {
            tokio::select! {
                responses = self.call(node, request) => responses.map_err(|error| error.to_string()),
                () = self.wait_for(is_deposed) => Err(String::from("it lost its leadership")),
            }
        };
        let unreached = match responses {
            Ok(responses) if responses.len() == request.groups.len() => {
                let refused = |error| ShardFailure::Refused(node, error);
                let responses = responses.into_iter();
                return responses
                    .map(|response| response.map_err(refused))
                    .collect();
            }
            Ok(_) => String::from("its response has the wrong length"),
            Err(reason) => reason,
        };
        let unreached = ShardFailure::Unreached(node, unreached);
        let groups = request.groups.iter();
        groups.map(|_| Err(unreached.clone())).collect()
    }

    async fn call(&self, node: NodeId, request: &NodeRequest) -> Result<ShardResponses, LinkError> {
        let response = self.cluster.links().call(
            node,
            Channel::Bulk,
            PeerMethod::Search,
            GroupId::METADATA,
            encode(request),
            request.within,
        );
        let response = response.await?;
        let decoded = if response.len() <= SMALL {
            decode(&response)
        } else {
            let until = Instant::now() + request.within;
            let decoded = self.light.run(until, move || Ok(decode(&response))).await;
            decoded.map_err(PeerError::failed).flatten()
        };
        decoded.map_err(|error| LinkError::Refused(node, error))
    }
}

/// Unpacks responses of the expected kind. A response of another kind is an error of the peer and
/// counts as [`ShardFailure::NoLeader`].
fn only<T>(
    responses: ShardResults<ShardResponse>,
    unpack: impl Fn(ShardResponse) -> Option<T>,
) -> ShardResults<T> {
    let responses = responses.into_iter();
    responses
        .map(|response| unpack(response?).ok_or(ShardFailure::NoLeader))
        .collect()
}

/// Adds the size of documents to the size of their page (`bytes`). Returns an error if the page
/// becomes too large.
fn add_to_page(bytes: &mut usize, documents: &[Document]) -> Result<(), SearchError> {
    *bytes += documents
        .iter()
        .map(Document::estimated_bytes)
        .sum::<usize>();
    if *bytes <= PAGE_BYTES {
        return Ok(());
    }
    Err(SearchError::TooMuch(format!(
        "the documents of this page are larger than {} MiB: request a smaller [size] or less of \
         [_source]",
        PAGE_BYTES >> 20
    )))
}

impl Search {
    /// Handles a search request from another node: decodes `payload`, searches the requested local partitions, and
    /// returns the encoded results. Fails if `payload` is malformed, or the results cannot be encoded within
    /// [`WRITE_TIMEOUT`].
    pub async fn respond_to_peer(self, payload: Bytes) -> Result<Bytes, PeerError> {
        let request: NodeRequest = decode(&payload)?;
        let response = request.run(&self).await;
        response
            .into_bytes(&self, Instant::now() + WRITE_TIMEOUT)
            .await
    }
}
