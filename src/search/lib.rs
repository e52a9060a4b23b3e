//! Full-text search over committed records, without those of aborted transactions.
//!
//! This crate may use `node`, `registry` and the crates below them. The command line passes [`start`] to the node.
//!
//! Search is not on the write path. The index is derived from the log: it can be deleted at any
//! time and is then rebuilt. Only the leader of a partition indexes and searches the partition, so
//! each record is found once.
//!
//! ```text
//!  HTTP ─▶ Elasticsearch API ─▶ query ─┬▶ Search::find  (partitions that this node leads)
//!                                      └▶ peer link ─▶ Search::find  (partitions of other leaders)
//!  best hits of all partitions ─▶ Search::fetch  (reads the records from the log)
//! ```
//!
//! The modules `request` and `results` have the types that nodes exchange. These types do not
//! depend on the HTTP API.

mod collect;
mod elasticsearch;
mod fan_out;
mod fetch;
mod highlight;
mod index;
mod indexer;
mod order;
mod pool;
mod query;
mod request;
mod results;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_model::{GroupId, TopicId};
use chronik_node::{
    Cluster, Partition, PeerError, SearchLag, SearchService, ServingRole, StatusSources, TopicImage,
};
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use self::collect::{SearchScope, TruncateAt, conclude, merge_results, search_splits};
use self::elasticsearch::SearchApi;
use self::index::{PartitionIndex, date};
use self::pool::{SearchPool, acquire};
use self::request::{
    Cost, DocumentsRequest, Field, Highlight, Operator, Order, Query, Scalar, SearchQuery,
    SortCriterion, SortKey, SourceInclusion, bound_value,
};
use self::results::{Document, FieldType, FieldTypes, IndexStats, PartitionHits, SearchError};

/// The directory of the search indexes, inside the data directory.
const HOME: &str = "search";
/// Number of threads that run small searches ([`Cost::Light`]).
const LIGHT_TASKS: usize = 2;
/// Maximum small searches in memory at the same time, from the query to the response.
const LIGHT_SEARCHES: usize = 8;
/// Maximum searches with aggregations or large pages ([`Cost::Heavy`]) that run or are in memory at
/// the same time. One thread runs all of them, because the allocator keeps as much memory per
/// thread as its largest task needed.
const HEAVY_SEARCHES: usize = 1;
/// Maximum requests with aggregations, from this node and its peers, that search this node's
/// partitions at the same time.
const AGGREGATIONS: usize = 1;
/// Maximum time for indexing the latest records before a search.
const CATCH_UP: Duration = Duration::from_millis(500);
/// Maximum time that a fetch waits for a search thread.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The search service of a node. Clones share the same state.
#[derive(Clone)]
struct Search {
    cluster: Cluster,
    indexes: Arc<Mutex<Indexes>>,
    light: Arc<SearchPool>,
    heavy: Arc<SearchPool>,
    aggregating: Arc<Semaphore>,
}

type Indexes = HashMap<GroupId, Arc<PartitionIndex>>;

struct LedPartition {
    partition: Arc<Partition>,
    index: Arc<PartitionIndex>,
    /// Records below this offset are committed and can be searched.
    below: i64,
}

/// Creates the search service of a node, and starts its indexing thread.
pub fn start(cluster: &Cluster) -> Arc<dyn SearchService> {
    let search = Search {
        cluster: cluster.clone(),
        indexes: Arc::default(),
        light: Arc::new(SearchPool::new(LIGHT_SEARCHES, LIGHT_TASKS)),
        heavy: Arc::new(SearchPool::new(HEAVY_SEARCHES, HEAVY_SEARCHES)),
        aggregating: Arc::new(Semaphore::new(AGGREGATIONS)),
    };
    cluster.tasks().spawn(indexer::run(search.clone()));
    Arc::new(search)
}

impl SearchService for Search {
    fn router(&self, status: StatusSources) -> axum::Router {
        elasticsearch::router(SearchApi::new(self.clone(), status))
    }

    fn handle_peer_request(&self, payload: Bytes) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        Box::pin(self.clone().respond_to_peer(payload))
    }

    fn lags(&self) -> Vec<SearchLag> {
        let groups: Vec<GroupId> = self.indexes().keys().copied().collect();
        let lag = |group: GroupId| {
            let led = self.led(group).ok()?;
            Some(SearchLag {
                topic: led.partition.topic().to_owned(),
                partition: group.partition,
                records: led.index.stats(led.below).lag,
            })
        };
        groups.into_iter().filter_map(lag).collect()
    }
}

impl Search {
    fn pool(&self, cost: Cost) -> &SearchPool {
        match cost {
            Cost::Light => &self.light,
            Cost::Heavy => &self.heavy,
        }
    }

    /// Searches a partition that this node leads. Fails if the search is not finished at `until`.
    /// First indexes committed records that are missing in the index, as far as time allows.
    async fn find(
        &self,
        group: GroupId,
        query: SearchQuery,
        until: Instant,
    ) -> Result<PartitionHits, SearchError> {
        let LedPartition { index, below, .. } = self.led(group)?;
        let catch_up = until.min(Instant::now() + CATCH_UP);
        let guard = tokio::time::timeout_at(catch_up.into(), index.lock()).await;
        let pool = self.pool(query.cost());
        let work = move || {
            if let Ok(mut guard) = guard {
                index.catch_up(&mut guard, below, catch_up);
            }
            let search = || find_in(&index, &query, below, until);
            let found = catch_unwind(AssertUnwindSafe(search)).unwrap_or_else(|_| {
                let what = "it is damaged; the files on disk will be checked";
                Err(SearchError::Unreadable(what.to_owned()))
            });
            if let Err(SearchError::Unreadable(_)) = found {
                index.request_integrity_check();
            }
            found
        };
        pool.run(until, work).await
    }

    /// Indexes committed records that are missing in the index, as far as time allows. Does nothing
    /// if this node does not lead the partition.
    async fn catch_up(&self, group: GroupId, until: Instant) {
        let Ok(LedPartition { index, below, .. }) = self.led(group) else {
            return;
        };
        let until = until.min(Instant::now() + CATCH_UP);
        let Ok(mut guard) = tokio::time::timeout_at(until.into(), index.lock()).await else {
            return;
        };
        let work = move || {
            index.catch_up(&mut guard, below, until);
            Ok(())
        };
        if let Err(error) = self.light.run(until, work).await {
            tracing::debug!(%group, %error, "cannot index the latest records before counting");
        }
    }

    /// Reads records in the order of `wanted`, without those that no longer exist. Returns about 1
    /// MiB at most, so the caller may have to send another request for the last records.
    async fn fetch(
        &self,
        group: GroupId,
        wanted: DocumentsRequest,
    ) -> Result<Vec<Document>, SearchError> {
        let led = self.led(group)?;
        let aborted = led.partition.aborted_transactions();
        let work = move || fetch::fetch(led.partition.raft().log(), &aborted, led.below, &wanted);
        self.light.run(Instant::now() + FETCH_TIMEOUT, work).await
    }

    /// The types of the fields in a partition; empty if this node does not lead it.
    fn mapping(&self, group: GroupId) -> FieldTypes {
        let led = self.led(group);
        led.map(|led| led.index.mapping()).unwrap_or_default()
    }

    /// The indexing progress of a partition that this node leads.
    fn stats(&self, group: GroupId) -> Result<IndexStats, SearchError> {
        let led = self.led(group).map_err(|_| SearchError::NotLeader)?;
        Ok(led.index.stats(led.below))
    }

    fn indexes(&self) -> MutexGuard<'_, Indexes> {
        self.indexes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a partition if this node leads it and reaches a majority. Without a majority, other
    /// nodes may have committed newer records, and a result without them would look complete.
    fn led(&self, group: GroupId) -> Result<LedPartition, SearchError> {
        let number = i32::try_from(group.partition).map_err(|_| SearchError::NotLeader)?;
        let partition = self.cluster.partition_by_id(group.topic, number);
        let partition = partition.map_err(|_| SearchError::NotLeader)?;
        let image = self.cluster.image();
        let topic = image.topic_by_id(group.topic);
        if !topic.is_some_and(|topic| is_searchable(&self.cluster, topic)) {
            return Err(SearchError::NotSearchable);
        }
        let below = committed(&partition).ok_or(SearchError::NotLeader)?;
        if self.cluster.leadership(group).leader != Some(self.cluster.spec().node) {
            return Err(SearchError::NotLeader);
        }
        let index = self.index_of(&mut self.indexes(), &partition);
        Ok(LedPartition {
            partition,
            index,
            below,
        })
    }

    fn searchable_topics(&self) -> HashSet<TopicId> {
        let image = self.cluster.image();
        let topics = image.topics.values();
        let searchable = topics.filter(|topic| is_searchable(&self.cluster, topic));
        searchable.map(|topic| topic.id).collect()
    }

    fn index_of(&self, indexes: &mut Indexes, partition: &Partition) -> Arc<PartitionIndex> {
        let group = partition.group();
        if indexes
            .get(&group)
            .is_some_and(|index| !index.belongs_to(partition.raft().log()))
        {
            indexes.remove(&group);
        }
        let index = indexes.entry(group).or_insert_with(|| {
            let home = self.cluster.spec().data_dir.join(HOME);
            let home = home.join(group.topic.to_string());
            let home = home.join(group.partition.to_string());
            let log = partition.raft().log().clone();
            let aborted = partition.aborted_transactions();
            Arc::new(PartitionIndex::new(group, log, aborted, home))
        });
        Arc::clone(index)
    }

    /// Returns the partitions that this node leads, with their indexes. If this node follows a
    /// partition, only the part of the index on disk is kept, because the node may become the
    /// leader again. The indexes of partitions without a replica on this node are closed.
    fn reconcile_indexes(&self) -> Vec<(Arc<Partition>, Arc<PartitionIndex>)> {
        let topics = self.searchable_topics();
        // This runs for each new leader, so it must not visit all replicas without need.
        if topics.is_empty() {
            self.indexes().clear();
            return Vec::new();
        }
        let hosted = self.cluster.local_replicas().into_iter();
        let hosted: BTreeMap<GroupId, Arc<Partition>> = hosted
            .filter(|partition| topics.contains(&partition.group().topic))
            .map(|partition| (partition.group(), partition))
            .collect();
        let mut indexes = self.indexes();
        indexes.retain(|group, _| hosted.contains_key(group));
        let mut led = Vec::new();
        for (group, partition) in hosted {
            if committed(&partition).is_some() {
                let index = self.index_of(&mut indexes, &partition);
                led.push((partition, index));
            } else if let Some(index) = indexes.get(&group) {
                index.drop_in_memory();
                index.set_failure(None);
            }
        }
        led
    }
}

/// The offset up to which a partition can be searched; `None` if this node does not lead it.
fn committed(partition: &Partition) -> Option<i64> {
    match partition.serving_role() {
        ServingRole::Leader { .. } => {
            let offsets = partition.offsets();
            Some(chronik_node::searchable_end_offset(
                offsets.last_stable,
                offsets.log_end,
            ))
        }
        ServingRole::Follower { .. } => None,
    }
}

fn find_in(
    index: &PartitionIndex,
    query: &SearchQuery,
    below: i64,
    until: Instant,
) -> Result<PartitionHits, SearchError> {
    let scope = SearchScope {
        splits: &index.splits(),
        partition: index.group().partition,
        log_start: index.log_start(),
    };
    Ok(PartitionHits {
        indexed_to: index.first_unindexed_offset(below),
        high_watermark: below,
        ..search_splits(&scope, query, until)?
    })
}

fn is_searchable(cluster: &Cluster, topic: &TopicImage) -> bool {
    let image = cluster.image();
    let spec = cluster.spec();
    let configs = image.topic_configs(topic, (spec.node, &spec.settings));
    !topic.is_internal() && configs.is_searchable()
}
