//! Sends openraft's messages to peers, with one network object per group and peer.

use std::collections::BTreeSet;
use std::future::Future;
use std::future::ready;
use std::iter::successors;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, MemberId, NodeId};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, RaftNetworkFactory};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::codec;
use super::types::{RPC_TIMEOUT, Snapshot, TypeConfig, Vote};
use crate::link::{AppendKind, Channel, LinkError, Links, PeerMethod, RequestBody};
use crate::storage::GroupLog;

/// Limit for the unanswered append requests of one group to one follower.
const PIPELINE: usize = 64;
/// How long after new entries the leader delays an append request that carries only a new commit index. Such a request
/// costs as much as one with a record. With few CPU cores, it would delay the next record.
const COMMIT_LINGER: Duration = Duration::from_millis(10);
/// Timeout for the transfer and installation of a snapshot. It begins again as long as the follower
/// copies compacted segments.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(1);

/// The pause after a failed append request. It doubles with each further failure, up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// The pause while the follower's node is down. Its return ends the pause. Retries for thousands of groups would take all
/// CPU time.
const BACKOFF_WHILE_DOWN: Duration = Duration::from_mins(1);

/// The followers to which an append request has failed. They may lack the commit index.
pub(super) type FailedAppends = Arc<Mutex<BTreeSet<NodeId>>>;

#[derive(Clone)]
pub(super) struct PeerNetworkFactory {
    pub links: Links,
    pub group: GroupId,
    /// The last index of the group's log on this node.
    pub log_end: watch::Receiver<u64>,
    pub log: GroupLog,
    pub failed_appends: FailedAppends,
}

impl RaftNetworkFactory<TypeConfig> for PeerNetworkFactory {
    type Network = PeerNetwork;

    fn new_client(&mut self, target: u64, _node: &EmptyNode) -> impl Future<Output = PeerNetwork> {
        ready(PeerNetwork {
            links: self.links.clone(),
            group: self.group,
            target: MemberId(target),
            log_end: self.log_end.clone(),
            log: self.log.clone(),
            failed_appends: Arc::clone(&self.failed_appends),
            backoff_while_down: BACKOFF_WHILE_DOWN,
            kind: AppendKind::Replication,
        })
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &EmptyNode) -> PeerNetwork {
        PeerNetwork {
            kind: AppendKind::Heartbeat,
            ..self.new_client(target, node).await
        }
    }

    /// openraft cannot end the backoff of a snapshot when the follower returns, so that one stays short.
    async fn new_snapshot_client(&mut self, target: u64, node: &EmptyNode) -> PeerNetwork {
        PeerNetwork {
            backoff_while_down: MAX_BACKOFF,
            ..self.new_client(target, node).await
        }
    }
}

#[derive(Clone)]
pub(super) struct PeerNetwork {
    links: Links,
    group: GroupId,
    target: MemberId,
    log_end: watch::Receiver<u64>,
    log: GroupLog,
    failed_appends: FailedAppends,
    backoff_while_down: Duration,
    kind: AppendKind,
}

/// Adds the follower to [`FailedAppends`] when it is dropped, unless it was emptied. So a request also counts
/// as failed if openraft gives it up.
struct PendingAppend<'a>(Option<&'a PeerNetwork>);

impl Drop for PendingAppend<'_> {
    fn drop(&mut self) {
        if let Some(network) = self.0 {
            let mut failed = network.failed_appends.lock().expect("no holder panics");
            failed.insert(network.target.node());
        }
    }
}

type Response<T> = Result<T, RPCError<TypeConfig>>;

impl PeerNetwork {
    /// Sends a request on the control channel.
    async fn call<T: DeserializeOwned>(
        &self,
        method: PeerMethod,
        body: impl Into<RequestBody>,
    ) -> Response<T> {
        self.call_on(Channel::Control, method, body.into(), RPC_TIMEOUT)
            .await
    }

    async fn call_on<T: DeserializeOwned>(
        &self,
        channel: Channel,
        method: PeerMethod,
        body: RequestBody,
        timeout: Duration,
    ) -> Response<T> {
        let response = self
            .links
            .call(
                self.target.node(),
                channel,
                method,
                self.group,
                body,
                timeout,
            )
            .await
            .map_err(|error| rpc_error(&error))?;
        codec::decode(response).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }
}

/// Delays requests so that a new commit index is sent together with the next entries instead of
/// alone. After a request with entries, the next one is taken when the log has unsent entries or after
/// [`COMMIT_LINGER`].
///
/// No delay follows a request without entries: openraft reads the stream of a heartbeat to its end, so every read index
/// would wait.
fn paced<S>(
    log_end: watch::Receiver<u64>,
    requests: S,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let start = (log_end, requests, None);
    stream::unfold(start, move |(mut log_end, mut requests, sent)| async move {
        if let Some(sent) = sent {
            let more = log_end.wait_for(|end| *end > sent);
            // If no new entry arrives in time, the next request is sent anyway.
            let _ = tokio::time::timeout(COMMIT_LINGER, more).await;
        }
        let request = requests.next().await?;
        let sent = request.entries.last().map(|entry| entry.log_id.index());
        Some((request, (log_end, requests, sent)))
    })
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Response<AppendResult<TypeConfig>> {
        let body = codec::encode_append(self.target, &request);
        let mut append = PendingAppend(Some(&*self));
        let response: codec::AppendResponse = self.call(PeerMethod::Append, body).await?;
        append.0.take();
        Ok(response.into())
    }

    /// Sends the requests in order without waiting for responses, and returns the responses in
    /// order. In a partition, a new commit index may wait briefly for new entries ([`paced`]), and each request waits for a
    /// slot ([`Links::append_slot`]).
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Response<BoxStream<'s, Response<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let network: &Self = self;
        // Requests of the metadata group are neither paced nor limited, because a change of metadata waits for every node.
        let requests = if self.group.is_metadata() {
            input.map(|request| (request, None)).left_stream()
        } else {
            // The requests of a group wait for their slots one after the other, and so keep their order.
            paced(self.log_end.clone(), input)
                .then(move |request| async move {
                    let follower = network.target.node();
                    let slot = network.links.append_slot(follower, network.kind).await;
                    (request, slot)
                })
                .right_stream()
        };
        let responses = requests
            .map(move |(request, slot)| {
                let mut network = network.clone();
                let option = option.clone();
                async move {
                    let _slot = slot;
                    network.append_entries(request, option).await
                }
            })
            .buffered(PIPELINE);
        let responses: BoxStream<'s, _> = Box::pin(responses);
        Box::pin(async move { Ok(responses) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Response<VoteResponse<TypeConfig>> {
        self.call(PeerMethod::Vote, codec::encode_for(self.target, &request))
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let payload =
            codec::encode_snapshot(self.target, &vote, &snapshot.meta, &snapshot.snapshot);
        let stalled = async {
            tokio::time::sleep(SNAPSHOT_TIMEOUT).await;
            while self.log.is_being_copied() {
                tokio::time::sleep(SNAPSHOT_TIMEOUT).await;
            }
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            response = self.call_on(Channel::Bulk, PeerMethod::Snapshot, payload.into(), Duration::MAX) => Ok(response?),
            () = stalled => Err(rpc_error(&LinkError::Timeout(self.target.node())).into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let peers = self.links.peers();
        let node = self.target.node();
        let while_down = self.backoff_while_down;
        let doubling = successors(Some(FIRST_BACKOFF), |pause| {
            Some(MAX_BACKOFF.min(2 * *pause))
        });
        Some(Backoff::new(doubling.map(move |pause| {
            let is_connected = peers
                .borrow()
                .peers
                .get(&node)
                .is_some_and(|peer| peer.linked && peer.alive);
            if is_connected { pause } else { while_down }
        })))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Response<TransferLeaderResponse<TypeConfig>> {
        self.call(
            PeerMethod::Transfer,
            codec::encode_for(self.target, &request),
        )
        .await
        .map(Ok)
    }
}

/// openraft backs off from a peer after `Unreachable`. After `Network` it may retry at once.
fn rpc_error(error: &LinkError) -> RPCError<TypeConfig> {
    match error {
        LinkError::Down(_) | LinkError::Broken(_) => RPCError::Unreachable(Unreachable::new(error)),
        LinkError::Timeout(_) | LinkError::Refused(..) => {
            RPCError::Network(NetworkError::new(error))
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::{SyncMode, TopicId};
    use futures::FutureExt;
    use tokio::task::unconstrained;

    use super::*;
    use crate::link::tests::links_without_peers;
    use crate::raft::types::{Entry, raft_entry};
    use crate::storage::{LogEntry, LogKind, LogPosition, Payload, Storage, StorageOptions};

    fn request(entries: Vec<Entry>) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new(1, 1),
            prev_log_id: None,
            entries,
            leader_commit: None,
        }
    }

    /// Whether a stream of one request waits after it.
    fn waits_after(entries: Vec<Entry>) -> bool {
        let log_end = watch::Sender::new(0);
        let requests = paced(log_end.subscribe(), stream::iter([request(entries)]));
        requests.count().now_or_never().is_none()
    }

    /// Whether `network` sends an append request without a wait. Its follower is down, so a request that is sent fails at
    /// once.
    async fn sends_at_once(mut network: PeerNetwork) -> bool {
        let requests = stream::iter([request(Vec::new())]);
        let responses = network.stream_append(requests, RPCOption::new(RPC_TIMEOUT));
        let mut responses = responses.await.unwrap();
        unconstrained(responses.next()).now_or_never().is_some()
    }

    #[tokio::test]
    async fn only_the_replication_of_partitions_waits_for_a_follower_without_free_slots() {
        let links = links_without_peers();
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions {
            sync: SyncMode::Simulated,
            wal_bytes: 64 << 10,
            segment_bytes: 4096,
            voter_check: None,
        };
        let (storage, _) = Storage::open(directory.path(), options).unwrap();
        let factory = |group| PeerNetworkFactory {
            links: links.clone(),
            group,
            log_end: watch::channel(0).1,
            log: storage.open_log(group, LogKind::Opaque).unwrap(),
            failed_appends: FailedAppends::default(),
        };
        let mut partition = factory(GroupId::partition(TopicId::random(), 0));
        let mut metadata = factory(GroupId::METADATA);
        let node = &EmptyNode {};
        let free_slot =
            || unconstrained(links.append_slot(NodeId(2), AppendKind::Replication)).now_or_never();
        let mut slots: Vec<_> = std::iter::from_fn(free_slot).collect();

        assert!(!sends_at_once(partition.new_client(2, node).await).await);
        assert!(sends_at_once(partition.new_client(3, node).await).await);
        assert!(sends_at_once(partition.new_heartbeat_client(2, node).await).await);
        assert!(sends_at_once(metadata.new_client(2, node).await).await);

        slots.pop();
        assert!(sends_at_once(partition.new_client(2, node).await).await);
        assert!(free_slot().is_some(), "a failed request frees its slot");
    }

    #[tokio::test]
    async fn a_delay_follows_a_request_with_entries_but_not_a_heartbeat() {
        let entry = raft_entry(LogEntry {
            at: LogPosition { term: 1, index: 0 },
            payload: Payload::Blank,
        });
        assert!(waits_after(vec![entry.unwrap()]));
        assert!(!waits_after(Vec::new()));
    }
}
