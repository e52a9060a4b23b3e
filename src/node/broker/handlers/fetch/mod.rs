//! Fetch (1): returns whole record batches below the high watermark, with a long poll.
//!
//! ```text
//! read every partition ─▶ enough, an error, or timeout? ─ yes ─▶ respond
//!          ▲                       │ no
//!          └── an offset or a role changed ◀── wait
//! ```
//! Followers also serve consumers (KIP-392).

mod plan;
mod respond;
mod sessions;

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{TopicId, defaults};
use futures::future::OptionFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::plan::{
    FetchBudget, FetchPartitionData, advance_past, diverging_epoch, is_complete, is_from_consumer,
    record_bytes, response_limit,
};
pub(crate) use self::sessions::FetchSessions;
use self::sessions::{NO_SESSION, SessionEpoch};
use super::checks::check_epoch;
use super::{HandlerContext, bugs};
use crate::broker::limits::MemoryPermit;
use crate::partition::{Isolation, Offsets, Partition, ServingRole};
use crate::planted_bugs;

/// The first version whose clients may read from followers (KIP-392).
const FOLLOWERS: i16 = 11;
/// The first version that identifies topics by id (KIP-516).
const IDS: i16 = 13;
/// The bytes of records that a response may have, however scarce memory is.
const REDUCED_RESPONSE_BYTES: usize = 64 << 10;
/// How long a fetch may wait for memory. A longer `max_wait_ms` of the client replaces this limit.
/// If no memory is free by then, the response is empty.
const MEMORY_WAIT: Duration = Duration::from_secs(1);

type PartitionResult = Result<FetchPartitionData, ResponseError>;
/// The replica on this node, or the error for the client.
type Replica = Result<Arc<Partition>, ResponseError>;

/// A request that names all of its partitions, also those that an earlier request of its session has named.
pub(crate) struct CompleteFetch {
    pub request: FetchRequest,
    session: Option<SessionEpoch>,
}

/// Checks a Fetch request, and opens or continues its session (KIP-227). Fails with the response for an invalid request.
pub(crate) fn begin(
    cx: &HandlerContext,
    version: i16,
    mut request: FetchRequest,
) -> Result<CompleteFetch, Box<FetchResponse>> {
    let session = if !is_from_consumer(version, &request) {
        Err(ResponseError::ClusterAuthorizationFailed)
    } else if (request.session_id, request.session_epoch) == (0, NO_SESSION) {
        Ok(None)
    } else {
        let mut sessions = cx.fetch_sessions.lock().expect("no holder panics");
        sessions.begin(version, &mut request, Instant::now())
    };
    match session {
        Ok(session) => Ok(CompleteFetch { request, session }),
        Err(error) => Err(respond::error_response(version, &request, error).into()),
    }
}

impl CompleteFetch {
    /// Returns the records of the requested partitions, or error codes.
    ///
    /// The returned permit reserves memory for the response; keep it until the response is sent. It is `None` if nothing
    /// was reserved.
    pub(crate) async fn read(
        &self,
        cx: &HandlerContext,
        version: i16,
    ) -> (FetchResponse, Option<MemoryPermit>) {
        let closing = self.session.map(|session| {
            let sessions = cx.fetch_sessions.lock().expect("no holder panics");
            sessions.close_token(session.id)
        });
        fetch(cx, version, &self.request, &closing.unwrap_or_default()).await
    }

    /// For an incremental fetch, leaves only the partitions in `response` that have changed.
    pub(crate) fn finish(
        self,
        cx: &HandlerContext,
        version: i16,
        mut response: FetchResponse,
    ) -> FetchResponse {
        let finished = self.session.map_or(Ok(()), |session| {
            let mut sessions = cx.fetch_sessions.lock().expect("no holder panics");
            sessions.finish(session, &mut response)
        });
        match finished {
            Ok(()) => response,
            Err(error) => respond::error_response(version, &self.request, error),
        }
    }
}

/// Reads the requested partitions. If there is too little to read, waits for more records, up to
/// the client's timeout.
async fn fetch(
    cx: &HandlerContext,
    version: i16,
    request: &FetchRequest,
    closing: &CancellationToken,
) -> (FetchResponse, Option<MemoryPermit>) {
    let fetch = Fetch {
        closing,
        cx,
        version,
        request,
        until: Instant::now() + wait_of(request),
    };
    let Some((results, memory)) = fetch.poll().await else {
        return (FetchResponse::default(), None);
    };
    let hint = |topic: &FetchTopic, index| fetch.leader_hint(topic, index);
    cx.stats.fetched_bytes.add(record_bytes(&results) as u64);
    let response = respond::respond(version, request, results, hint);
    (response, Some(memory))
}

fn wait_of(request: &FetchRequest) -> Duration {
    let millis = u64::try_from(request.max_wait_ms).unwrap_or(0);
    Duration::from_millis(millis).min(defaults::CONNECTION_IDLE)
}

struct Fetch<'a> {
    cx: &'a HandlerContext,
    version: i16,
    request: &'a FetchRequest,
    until: Instant,
    /// Cancelled when the client closes its fetch session.
    closing: &'a CancellationToken,
}

/// Watches one replica. Created before the replica is read, so that no change is missed.
struct ReplicaWatch {
    offsets: watch::Receiver<Offsets>,
    appending: watch::Receiver<Option<i32>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitResult {
    /// An offset or a role has changed: read again.
    Changed,
    /// Timeout, closed replica or session, or shutdown: read once more, then respond.
    Last,
}

impl Fetch<'_> {
    /// One result per partition, in the order of the request. `None` if no memory was free in time.
    async fn poll(&self) -> Option<(Vec<PartitionResult>, MemoryPermit)> {
        // Most fetches find records at once, so the first read does without watches. If it finds
        // too little, the loop creates them and reads again, so that it misses no change.
        let read = self.read(&self.replicas()).await?;
        if self.until <= Instant::now() || is_complete(self.request, &read.0) {
            return Some(read);
        }
        drop(read);
        let mut rest = Cow::Borrowed(self.request);
        while Instant::now() < self.until {
            let replicas = self.replicas();
            let watches = watches(&replicas);
            let request = &*rest;
            let read = Fetch { request, ..*self }.read(&replicas).await?;
            match (is_complete(request, &read.0), &rest) {
                (true, Cow::Borrowed(_)) => return Some(read),
                (true, Cow::Owned(_)) => break,
                // Otherwise each append would make each waiting fetch read all its records again.
                (false, _) if record_bytes(&read.0) > 0 => advance_past(rest.to_mut(), &read.0),
                (false, _) => {}
            }
            // A waiting fetch holds neither records nor memory.
            drop(read);
            let largest = || self.wait_for_memory(response_limit(self.request));
            let _kept = OptionFuture::from(planted_bugs::waits_with_memory().then(largest)).await;
            if self.wait(watches).await == WaitResult::Last {
                break;
            }
        }
        self.read(&self.replicas()).await
    }

    fn replicas(&self) -> Vec<Replica> {
        self.request
            .topics
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(move |requested| (topic, requested))
            })
            .map(|(topic, requested)| self.replica(topic, requested))
            .collect()
    }

    fn replica(&self, topic: &FetchTopic, requested: &FetchPartition) -> Replica {
        let cluster = &self.cx.cluster;
        match self.version {
            IDS.. if topic.topic_id.is_nil() => Err(ResponseError::UnknownTopicId),
            IDS.. => cluster.partition_by_id(TopicId(topic.topic_id), requested.partition),
            _ => cluster.partition(&topic.topic, requested.partition),
        }
    }

    async fn read(&self, replicas: &[Replica]) -> Option<(Vec<PartitionResult>, MemoryPermit)> {
        let (limit, mut memory) = self.reserve_memory(self.wanted_bytes(replicas)).await?;
        loop {
            let results = self.read_up_to(limit, replicas).await;
            let bytes = record_bytes(&results);
            if let Some(memory) = self.cx.outgoing.resize(memory, bytes) {
                return Some((results, memory));
            }
            // The first batch is sent whole, even if it exceeds the limit. It is read again after the wait.
            drop(results);
            memory = self.wait_for_memory(bytes).await?;
        }
    }

    async fn read_up_to(&self, limit: usize, replicas: &[Replica]) -> Vec<PartitionResult> {
        let mut budget = FetchBudget::new(limit);
        let mut results = Vec::with_capacity(replicas.len());
        for (replica, requested) in replicas.iter().zip(self.partitions()) {
            results.push(match replica {
                Ok(replica) => self.read_one(replica, requested, &mut budget).await,
                Err(error) => Err(*error),
            });
        }
        results
    }

    fn partitions(&self) -> impl Iterator<Item = &FetchPartition> {
        self.request
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
    }

    /// The most bytes that the client wants of the partitions that have records for it.
    fn wanted_bytes(&self, replicas: &[Replica]) -> usize {
        let wanted = replicas
            .iter()
            .zip(self.partitions())
            .filter_map(|(replica, requested)| {
                let has_records = requested.fetch_offset < replica.as_ref().ok()?.offsets().log_end;
                usize::try_from(requested.partition_max_bytes)
                    .ok()
                    .filter(|_| has_records)
            });
        let bytes = wanted.fold(0, usize::saturating_add);
        bytes.min(response_limit(self.request))
    }

    /// Reserves `wanted` bytes, or fewer if memory is scarce. Returns their number.
    async fn reserve_memory(&self, wanted: usize) -> Option<(usize, MemoryPermit)> {
        let outgoing = &self.cx.outgoing;
        let limit = wanted.min(outgoing.max_response_bytes().max(REDUCED_RESPONSE_BYTES));
        if let Some(memory) = outgoing.try_reserve(limit) {
            return Some((limit, memory));
        }
        let limit = limit.min(REDUCED_RESPONSE_BYTES);
        Some((limit, self.wait_for_memory(limit).await?))
    }

    async fn wait_for_memory(&self, bytes: usize) -> Option<MemoryPermit> {
        let memory = self.cx.outgoing.clone().reserve(bytes);
        let until = self.until.max(Instant::now() + MEMORY_WAIT);
        timeout_at(until, memory).await.ok()
    }

    async fn read_one(
        &self,
        replica: &Partition,
        requested: &FetchPartition,
        budget: &mut FetchBudget,
    ) -> PartitionResult {
        let serving = replica.serving_role();
        check_epoch(serving, requested.current_leader_epoch)?;
        if matches!(serving, ServingRole::Follower { .. }) && self.version < FOLLOWERS {
            return Err(ResponseError::NotLeaderOrFollower);
        }
        if bugs::rejects_offset(serving, requested.partition_max_bytes) {
            return Err(ResponseError::OffsetOutOfRange);
        }
        let end_of_epoch = || replica.epoch_end(requested.last_fetched_epoch);
        if let Some(diverging) = diverging_epoch(requested, end_of_epoch).transpose() {
            // The client may know a later leader than this replica does.
            replica.confirm_leader().await?;
            return Ok(FetchPartitionData {
                diverging: Some(diverging?),
                ..FetchPartitionData::new(Bytes::new(), replica.offsets())
            });
        }
        // Read the log start before the records, and the high watermark after them. Retention and
        // commits may raise both meanwhile, and the records must lie between the two.
        let log_start = replica.offsets().log_start;
        let from = requested.fetch_offset;
        let isolation = Isolation::from_level(self.request.isolation_level);
        let records = match budget.limit(requested.partition_max_bytes) {
            Some(limit) if !bugs::withholds_records(serving, self.request.min_bytes) => {
                let batches = replica.read_isolated(from, limit, isolation).await?;
                bugs::corrupt_fetch(batches, isolation)
            }
            _ => Bytes::new(),
        };
        let records = budget.accept(records, requested.partition_max_bytes);
        let offsets = Offsets {
            log_start,
            ..replica.offsets()
        };
        let is_leader = matches!(serving, ServingRole::Leader { .. });
        let is_at_end = records.is_empty() && from >= offsets.readable_end(isolation);
        if is_leader && is_at_end && !replica.accepts_appends() {
            // This leader reaches no majority, so another node may lead by now. The error makes the
            // client refresh its metadata.
            return Err(ResponseError::NotLeaderOrFollower);
        }
        let data = FetchPartitionData::new(records, offsets);
        match isolation {
            Isolation::ReadUncommitted => Ok(data),
            Isolation::ReadCommitted => data.with_aborted_transactions(
                from,
                |end| replica.aborted_transactions().between(from, end),
                || replica.offsets().log_start,
            ),
        }
    }

    async fn wait(&self, mut watches: Vec<ReplicaWatch>) -> WaitResult {
        let mut changes = FuturesUnordered::new();
        for watch in &mut watches {
            let offsets = &mut watch.offsets;
            let appending = &mut watch.appending;
            changes.push(async move {
                tokio::select! {
                    moved = offsets.changed() => moved.is_ok(),
                    moved = appending.changed() => moved.is_ok(),
                }
            });
        }
        let mut stopped = pin!(self.cx.shutdown.cancelled());
        let mut closing = pin!(self.closing.cancelled());
        let change = std::future::poll_fn(|cx| {
            if stopped.as_mut().poll(cx).is_ready() || closing.as_mut().poll(cx).is_ready() {
                return Poll::Ready(WaitResult::Last);
            }
            match changes.poll_next_unpin(cx) {
                Poll::Ready(Some(true)) => Poll::Ready(WaitResult::Changed),
                Poll::Ready(Some(false)) => Poll::Ready(WaitResult::Last),
                // Without a replica to watch, only the timeout or a shutdown ends the wait.
                Poll::Ready(None) | Poll::Pending => Poll::Pending,
            }
        });
        timeout_at(self.until, change)
            .await
            .unwrap_or(WaitResult::Last)
    }

    fn leader_hint(&self, topic: &FetchTopic, index: i32) -> Option<super::view::LeaderHint> {
        if self.version < IDS {
            return self.cx.leader_hint(&topic.topic, index);
        }
        let image = self.cx.cluster.image();
        let name = &image.topic_by_id(TopicId(topic.topic_id))?.name;
        self.cx.leader_hint(name, index)
    }
}

fn watches(replicas: &[Replica]) -> Vec<ReplicaWatch> {
    replicas
        .iter()
        .filter_map(|replica| replica.as_ref().ok())
        .map(|replica| {
            let mut watch = ReplicaWatch {
                offsets: replica.watch_offsets(),
                appending: replica.watch_appending(),
            };
            watch.offsets.mark_unchanged();
            watch.appending.mark_unchanged();
            watch
        })
        .collect()
}

#[cfg(test)]
mod tests;
