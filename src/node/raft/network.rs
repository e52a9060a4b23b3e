//! Sends openraft's messages to peers, with one network object per group and peer.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, MemberId, NodeId};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::network::v2::RaftNetworkV2;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, RaftNetworkFactory};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::codec;
use super::types::{LogId, RPC_TIMEOUT, Snapshot, TypeConfig, Vote};
use crate::link::{Channel, LinkError, Links, PeerMethod};
use crate::storage::GroupLog;

/// Limit for the unanswered append requests of one group to one follower.
const PIPELINE: usize = 64;
/// How long the leader delays an append request that carries only a new commit index. Such a
/// request costs as much as one with a record. With few CPU cores, it would delay the next record.
const COMMIT_LINGER: Duration = Duration::from_millis(10);
/// Timeout for the transfer and installation of a snapshot. It begins again as long as the follower
/// copies compacted segments.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(1);

/// The followers to which an append request has failed. They may lack the commit index.
pub type FailedAppends = Arc<Mutex<BTreeSet<NodeId>>>;

#[derive(Clone)]
pub struct PeerNetworkFactory {
    pub links: Links,
    pub group: GroupId,
    /// The last index of the group's log on this node.
    pub log_end: watch::Receiver<u64>,
    pub log: GroupLog,
    pub failed_appends: FailedAppends,
}

impl RaftNetworkFactory<TypeConfig> for PeerNetworkFactory {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> PeerNetwork {
        PeerNetwork {
            links: self.links.clone(),
            group: self.group,
            target: MemberId(target),
            log_end: self.log_end.clone(),
            log: self.log.clone(),
            failed_appends: Arc::clone(&self.failed_appends),
        }
    }
}

#[derive(Clone)]
pub struct PeerNetwork {
    links: Links,
    group: GroupId,
    target: MemberId,
    log_end: watch::Receiver<u64>,
    log: GroupLog,
    failed_appends: FailedAppends,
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
    async fn call<T: DeserializeOwned>(&self, method: PeerMethod, payload: Bytes) -> Response<T> {
        self.call_on(Channel::Control, method, payload, RPC_TIMEOUT)
            .await
    }

    async fn call_on<T: DeserializeOwned>(
        &self,
        channel: Channel,
        method: PeerMethod,
        payload: Bytes,
        timeout: Duration,
    ) -> Response<T> {
        let response = self
            .links
            .call(
                self.target.node(),
                channel,
                method,
                self.group,
                payload,
                timeout,
            )
            .await
            .map_err(|error| rpc_error(&error))?;
        codec::decode(response).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }
}

/// The last entry of the follower's log after it has accepted this request.
fn last_log_id(request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    let last = request.entries.last().map(|entry| entry.log_id);
    last.or(request.prev_log_id)
}

/// Delays requests so that a new commit index is sent together with the next entries instead of
/// alone. The next request is taken when the log has unsent entries or after [`COMMIT_LINGER`].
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
        let sent = last_log_id(&request).map_or(0, |last| last.index());
        Some((request, (log_end, requests, Some(sent))))
    })
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Response<AppendResult<TypeConfig>> {
        let payload = codec::encode_append(self.target, &request);
        let mut append = PendingAppend(Some(&*self));
        let response: codec::AppendResponse = self.call(PeerMethod::Append, payload).await?;
        append.0.take();
        Ok(response.into())
    }

    /// Sends the requests in order without waiting for responses, and returns the responses in
    /// order. In a partition, a request without entries waits briefly for new entries ([`paced`]).
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Response<BoxStream<'s, Response<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let network = self.clone();
        // A change of metadata waits until every node has applied it.
        let requests = if self.group.is_metadata() {
            input.left_stream()
        } else {
            paced(self.log_end.clone(), input).right_stream()
        };
        let responses = requests
            .map(move |request| {
                let mut network = network.clone();
                let option = option.clone();
                async move { network.append_entries(request, option).await }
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
        let (channel, method) = (Channel::Bulk, PeerMethod::Snapshot);
        let stalled = async {
            tokio::time::sleep(SNAPSHOT_TIMEOUT).await;
            while self.log.is_being_copied() {
                tokio::time::sleep(SNAPSHOT_TIMEOUT).await;
            }
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            response = self.call_on(channel, method, payload, Duration::MAX) => Ok(response?),
            () = stalled => Err(rpc_error(&LinkError::Timeout(self.target.node())).into()),
        }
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
