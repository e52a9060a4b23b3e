//! Decodes each frame, calls the handler of its API, and encodes the response.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use chronik_client::tls::{Stream, Transport};
use chronik_protocol::api::supported_api;
use chronik_protocol::frame::{self, FrameError, Request, RequestHead};
use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::messages::{ApiKey, ProduceRequest, RequestKind, ResponseKind};
use tokio::net::TcpStream;

use super::append_order::AppendOrder;
use super::authentication;
use super::connection::{CloseReason, FrameHandler, Pipelining, Reply};
use super::handlers::produce::{self, PendingProduce};
use super::handlers::{
    HandlerContext, acls, alter_configs, alter_partition_reassignments, api_versions,
    create_partitions, create_topics, delete_records, delete_topics, describe_client_quotas,
    describe_cluster, describe_configs, describe_log_dirs, describe_producers, describe_quorum,
    describe_topic_partitions, elect_leaders, fetch, find_coordinator, incremental_alter_configs,
    init_producer_id, list_config_resources, list_offsets, list_partition_reassignments, metadata,
    offset_for_leader_epoch, scram_credentials, telemetry, transactional_offsets,
    write_txn_markers,
};
use super::limits::MemoryPermit;
use super::response_queue::EncodedResponse;
use crate::consumer_groups::GroupCoordinators;

/// A request that closes a fetch session is far smaller.
const MAX_PREVIEW_BYTES: usize = 64 << 10;

pub(super) struct Dispatcher {
    transport: Transport,
    context: Arc<HandlerContext>,
    groups: GroupCoordinators,
}

impl Dispatcher {
    /// Creates the dispatcher that routes each Kafka request to its handler. `context` is the node state that the
    /// handlers share, and `groups` serves the consumer group requests.
    pub(super) fn new(context: HandlerContext, groups: GroupCoordinators) -> Self {
        let context = Arc::new(context);
        Self {
            transport: Transport::of(&context.cluster.spec().security),
            context,
            groups,
        }
    }
}

impl FrameHandler for Dispatcher {
    fn admit<'a>(
        &'a self,
        socket: &'a mut TcpStream,
    ) -> BoxFuture<'a, Result<Stream<'a>, CloseReason>> {
        Box::pin(async {
            let mut stream =
                self.transport
                    .accept(socket)
                    .await
                    .map_err(|error| match error.kind() {
                        std::io::ErrorKind::InvalidData => {
                            CloseReason::Rejected(format!("the TLS handshake failed: {error}"))
                        }
                        _ => error.into(),
                    })?;
            authentication::authenticate(&mut stream, &self.context.cluster).await?;
            Ok(stream)
        })
    }

    fn is_request(&self, [key, low, version, rest]: [u8; 4]) -> bool {
        let key = i16::from_be_bytes([key, low]);
        let version = i16::from_be_bytes([version, rest]);
        supported_api(key).is_some_and(|api| (api.min..=api.max).contains(&version))
    }

    fn pipelining(&self, frame: &[u8]) -> Pipelining {
        match frame::peek(frame) {
            // The coordinator may have to confirm a transactional batch before it is appended.
            // Later batches wait, because they have to stay in order.
            Ok(head)
                if head.api_key == ApiKey::Produce as i16 && !frame::is_transactional(frame) =>
            {
                Pipelining::Pipelined
            }
            _ => Pipelining::Exclusive,
        }
    }

    fn preview(&self, frame: &[u8]) {
        let is_fetch = frame::peek(frame).is_ok_and(|head| head.api_key == ApiKey::Fetch as i16);
        if is_fetch
            && frame.len() <= MAX_PREVIEW_BYTES
            && let Ok(request) = frame::decode_request(Bytes::copy_from_slice(frame))
            && let RequestKind::Fetch(fetch) = request.body
        {
            let sessions = self
                .context
                .fetch_sessions
                .lock()
                .expect("no holder panics");
            sessions.cancel_poll_if_closing(&fetch);
        }
    }

    fn start(
        &self,
        client: SocketAddr,
        frame: Bytes,
        order: &mut AppendOrder,
    ) -> Result<BoxFuture<'static, Reply>, CloseReason> {
        let task = RequestTask {
            context: Arc::clone(&self.context),
            groups: self.groups.clone(),
            client,
            since: Instant::now(),
        };
        self.context.stats.bytes_in.add(frame.len() as u64);
        match frame::decode_request(frame) {
            Ok(request) => Ok(task.begin(request, order)),
            Err(FrameError::UnsupportedVersion(head)) if is_api_versions(head) => {
                Ok(async move { task.unsupported_version(head) }.boxed())
            }
            Err(error) => Err(CloseReason::Rejected(describe(&error))),
        }
    }
}

fn is_api_versions(head: RequestHead) -> bool {
    head.api_key == ApiKey::ApiVersions as i16
}

/// The error with its cause, for the log.
fn describe(error: &FrameError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

struct RequestTask {
    context: Arc<HandlerContext>,
    groups: GroupCoordinators,
    client: SocketAddr,
    since: Instant,
}

impl RequestTask {
    fn begin(self, request: Request, order: &mut AppendOrder) -> BoxFuture<'static, Reply> {
        let Request {
            head,
            client_id,
            body,
        } = request;
        match body {
            RequestKind::Produce(body) => self.produce(head, client_id.as_deref(), body, order),
            RequestKind::Fetch(mut body) => async move {
                let limit = self.context.cluster.spec().settings.fetch_max_bytes();
                body.max_bytes = body.max_bytes.min(limit as i32);
                let (response, memory) = fetch::handle(&self.context, head.api_version, body).await;
                self.respond(head, ResponseKind::Fetch(response), memory)
            }
            .boxed(),
            body => async move {
                let client_id = client_id.unwrap_or_default();
                match self.handle(head.api_version, &client_id, body).await {
                    Some(response) => self.respond(head, response, None),
                    None => Reply::Close(format!("api key {} has no handler", head.api_key)),
                }
            }
            .boxed(),
        }
    }

    /// Enqueues the appends before it returns the future, unless the request has to wait: for its transaction
    /// coordinator, for the decompression of its batches, or for an earlier request.
    fn produce(
        self,
        head: RequestHead,
        client_id: Option<&str>,
        body: ProduceRequest,
        order: &mut AppendOrder,
    ) -> BoxFuture<'static, Reply> {
        let version = head.api_version;
        let needs_codec = produce::needs_codec(&self.context, &body);
        if body.transactional_id.is_none() && !needs_codec && order.is_idle() {
            let checked = produce::validate(&self.context, version, body);
            let started = produce::start(&self.context, client_id, checked, HashMap::new());
            return self.finish_produce(head, started).boxed();
        }
        let client_id = client_id.map(str::to_owned);
        let turn = order.next_turn();
        async move {
            let cx = &self.context;
            let turn = turn.await;
            let checked = if needs_codec {
                produce::validate_in_thread(cx, version, body).await
            } else {
                produce::validate(cx, version, body)
            };
            let guards = produce::verify_transaction(cx, version, &checked.request).await;
            let started = produce::start(cx, client_id.as_deref(), checked, guards);
            drop(turn);
            self.finish_produce(head, started).await
        }
        .boxed()
    }

    async fn finish_produce(self, head: RequestHead, started: PendingProduce) -> Reply {
        match started.finish(&self.context).await {
            Ok(Some(response)) => self.respond(head, ResponseKind::Produce(response), None),
            Ok(None) => {
                self.done(head);
                Reply::Nothing
            }
            Err(error) => Reply::Close(format!("an append with acks=0 failed: {error}")),
        }
    }

    /// Returns `None` for an API that is listed as served but has no handler, which is a bug.
    async fn handle(
        &self,
        version: i16,
        client_id: &str,
        request: RequestKind,
    ) -> Option<ResponseKind> {
        let cx = &self.context;
        let coordinators = (&self.groups, &cx.transactions);
        Some(match request {
            RequestKind::ApiVersions(it) => api_versions::handle(version, &it).into(),
            RequestKind::Metadata(it) => metadata::handle(cx, version, &it).await.into(),
            RequestKind::ListOffsets(it) => list_offsets::handle(cx, version, &it).await.into(),
            RequestKind::InitProducerId(it) => {
                init_producer_id::handle(cx, version, &it).await.into()
            }
            RequestKind::FindCoordinator(it) => find_coordinator::handle(coordinators, version, it)
                .await
                .into(),
            RequestKind::OffsetForLeaderEpoch(it) => {
                offset_for_leader_epoch::handle(cx, &it).await.into()
            }
            RequestKind::WriteTxnMarkers(it) => {
                write_txn_markers::handle(&cx.cluster, &it).await.into()
            }
            RequestKind::DescribeProducers(it) => describe_producers::handle(cx, &it).into(),
            RequestKind::AddOffsetsToTxn(it) => {
                transactional_offsets::add(coordinators, version, &it)
                    .await
                    .into()
            }
            RequestKind::TxnOffsetCommit(it) => {
                transactional_offsets::commit(coordinators, version, it)
                    .await
                    .into()
            }
            RequestKind::AddPartitionsToTxn(_)
            | RequestKind::EndTxn(_)
            | RequestKind::DescribeTransactions(_)
            | RequestKind::ListTransactions(_) => cx.transactions.handle(version, request).await?,
            RequestKind::JoinGroup(_)
            | RequestKind::SyncGroup(_)
            | RequestKind::ConsumerGroupHeartbeat(_)
            | RequestKind::ConsumerGroupDescribe(_)
            | RequestKind::Heartbeat(_)
            | RequestKind::LeaveGroup(_)
            | RequestKind::OffsetCommit(_)
            | RequestKind::OffsetFetch(_)
            | RequestKind::OffsetDelete(_)
            | RequestKind::DescribeGroups(_)
            | RequestKind::ListGroups(_)
            | RequestKind::DeleteGroups(_) => {
                let client = (client_id, self.client.ip());
                self.groups.handle(version, client, request).await?
            }
            _ => administer(cx, version, request).await?,
        })
    }

    /// Response to ApiVersions at an unsupported version (KIP-511).
    fn unsupported_version(&self, head: RequestHead) -> Reply {
        let head = RequestHead {
            api_version: 0,
            ..head
        };
        let response = api_versions::unsupported_version();
        self.respond(head, ResponseKind::ApiVersions(response), None)
    }

    fn respond(
        &self,
        head: RequestHead,
        response: ResponseKind,
        memory: Option<MemoryPermit>,
    ) -> Reply {
        match frame::encode_response_parts(&head, response) {
            Ok(parts) => {
                let response = EncodedResponse::new(parts, memory);
                self.done(head);
                self.context
                    .stats
                    .bytes_out
                    .add(response.unsent_bytes() as u64);
                Reply::Response(response)
            }
            Err(error) => {
                let why = describe(&error);
                tracing::error!(
                    api = head.api_key,
                    version = head.api_version,
                    why,
                    "cannot encode a response"
                );
                Reply::Close(why)
            }
        }
    }

    fn done(&self, head: RequestHead) {
        if let Some(api) = self.context.stats.api(head.api_key) {
            api.record(self.since.elapsed());
        }
    }
}
/// Handles the requests of admin clients. `None` for any other request.
async fn administer(
    cx: &HandlerContext,
    version: i16,
    request: RequestKind,
) -> Option<ResponseKind> {
    Some(match request {
        RequestKind::CreateTopics(it) => create_topics::handle(cx, version, &it).await.into(),
        RequestKind::DeleteTopics(it) => delete_topics::handle(cx, version, &it).await.into(),
        RequestKind::DeleteRecords(it) => delete_records::handle(cx, &it).await.into(),
        RequestKind::ElectLeaders(it) => elect_leaders::handle(cx, &it).await.into(),
        RequestKind::DescribeConfigs(it) => describe_configs::handle(cx, version, &it).await.into(),
        RequestKind::AlterConfigs(it) => alter_configs::handle(cx, &it).await.into(),
        RequestKind::IncrementalAlterConfigs(it) => {
            incremental_alter_configs::handle(cx, &it).await.into()
        }
        RequestKind::CreatePartitions(it) => create_partitions::handle(cx, &it).await.into(),
        RequestKind::ListConfigResources(it) => {
            list_config_resources::handle(cx, version, &it).await.into()
        }
        RequestKind::DescribeCluster(it) => describe_cluster::handle(cx, &it).into(),
        RequestKind::DescribeTopicPartitions(it) => {
            describe_topic_partitions::handle(cx, &it).await.into()
        }
        RequestKind::DescribeLogDirs(it) => describe_log_dirs::handle(cx, &it).await.into(),
        RequestKind::DescribeQuorum(it) => describe_quorum::handle(cx, version, &it).await.into(),
        RequestKind::AlterPartitionReassignments(it) => {
            alter_partition_reassignments::handle(cx, version, &it)
                .await
                .into()
        }
        RequestKind::ListPartitionReassignments(it) => {
            list_partition_reassignments::handle(cx, &it).await.into()
        }
        RequestKind::DescribeUserScramCredentials(it) => {
            scram_credentials::describe(&cx.cluster, &it).await.into()
        }
        RequestKind::AlterUserScramCredentials(it) => {
            scram_credentials::alter(&cx.cluster, &it).await.into()
        }
        RequestKind::SaslHandshake(_) | RequestKind::SaslAuthenticate(_) => {
            authentication::out_of_turn(&request)
        }
        RequestKind::DescribeAcls(_) => acls::describe().into(),
        RequestKind::CreateAcls(request) => acls::create(&request).into(),
        RequestKind::DeleteAcls(request) => acls::delete(&request).into(),
        RequestKind::DescribeClientQuotas(_) => describe_client_quotas::handle().into(),
        RequestKind::GetTelemetrySubscriptions(it) => telemetry::subscriptions(&it).into(),
        RequestKind::PushTelemetry(it) => telemetry::push(&it).into(),
        _ => return None,
    })
}
