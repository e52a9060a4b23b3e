//! Decodes each frame, applies the ACLs, calls the handler of its API, and encodes the response.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use chronik_client::tls::{Stream, Transport};
use chronik_model::Refusal;
use chronik_platform::host::HashMap;
use chronik_platform::host::net::TcpStream;
use chronik_protocol::api::supported_api;
use chronik_protocol::frame::{self, FrameError, Request, RequestHead};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::messages::{
    ApiKey, FetchRequest, ProduceRequest, ProduceResponse, RequestKind, ResponseKind,
};
use tokio::time::Instant;

use super::append_order::AppendOrder;
use super::authentication;
use super::authorization::{Amendment, Authorize, Decision, Requester, needs_acls};
use super::connection::{CloseReason, FrameHandler, Pipelining, Reply};
use super::handlers::produce::{self, PendingProduce};
use super::handlers::{
    HandlerContext, acls, alter_configs, alter_partition_reassignments, api_versions,
    create_partitions, create_topics, delete_records, delete_topics, describe_cluster,
    describe_configs, describe_log_dirs, describe_producers, describe_quorum,
    describe_topic_partitions, elect_leaders, fetch, find_coordinator, incremental_alter_configs,
    init_producer_id, list_config_resources, list_offsets, list_partition_reassignments, metadata,
    missing_features, offset_for_leader_epoch, scram_credentials, telemetry, transactional_offsets,
    write_txn_markers,
};
use super::limits::MemoryPermit;
use super::response_queue::EncodedResponse;
use super::session::Session;
use super::setup_gate::SetupGate;
use crate::consumer_groups::{GroupClient, GroupCoordinators};

/// A request that closes a fetch session is far smaller.
const MAX_PREVIEW_BYTES: usize = 64 << 10;
const DENIED_WITHOUT_ACKS: &str = "an append with acks=0 was denied";
/// The reason for closing a connection. All clients then try another broker, whatever they have asked for.
const UNCONFIRMED_ACLS_REASON: &str =
    "the ACLs of this node may be out of date, because it reaches no controller";
const ISOLATED_REASON: &str =
    "this node reaches no majority, so another one may know newer leaders";

pub(super) struct Dispatcher {
    gate: SetupGate,
    transport: Transport,
    context: Arc<HandlerContext>,
    groups: GroupCoordinators,
}

impl Dispatcher {
    /// Creates the dispatcher that routes each Kafka request to its handler. `context` is the node state that the
    /// handlers share, and `groups` serves the consumer group requests.
    pub(super) fn new(context: HandlerContext, groups: GroupCoordinators, gate: SetupGate) -> Self {
        let context = Arc::new(context);
        let security = &context.cluster.spec().security;
        Self {
            gate,
            transport: Transport::of(security, &security.options.main),
            context,
            groups,
        }
    }
}

impl FrameHandler for Dispatcher {
    fn admit<'a>(
        &'a self,
        socket: &'a mut TcpStream,
        client: SocketAddr,
    ) -> BoxFuture<'a, Result<(Stream<'a>, Session), CloseReason>> {
        Box::pin(async move {
            self.gate.pass(socket).await?;
            authentication::admit(socket, client, &self.transport, &self.context).await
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
        session: &Arc<Session>,
        frame: Bytes,
        order: &mut AppendOrder,
    ) -> Result<BoxFuture<'static, Reply>, CloseReason> {
        let task = RequestTask {
            context: Arc::clone(&self.context),
            groups: self.groups.clone(),
            session: Arc::clone(session),
            requester: Requester::of(session, &self.context),
            since: Instant::now(),
        };
        self.context.stats.bytes_in.add(frame.len() as u64);
        match frame::decode_request(frame.clone()) {
            Ok(request) => Ok(task.begin(request, order)),
            Err(FrameError::UnsupportedVersion(head)) if is_api_versions(head) => {
                Ok(async move { task.unsupported_version(head) }.boxed())
            }
            Err(error) => {
                if let Some(feature) = missing_features::of_frame(&error) {
                    self.context.refusals.report(Refusal::Unsupported(feature));
                }
                let response = frame::refuse_old_version(&frame)
                    .filter(|_| matches!(error, FrameError::UnsupportedVersion(_)))
                    .ok_or_else(|| CloseReason::Rejected(describe(&error)))?;
                Ok(ready(Reply::Response(EncodedResponse::new(vec![response], None))).boxed())
            }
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
    session: Arc<Session>,
    /// `None` if no ACLs apply to the client.
    requester: Option<Requester>,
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
            RequestKind::Fetch(body) => self.fetch(head, body).boxed(),
            body if self
                .session
                .must_ask_elsewhere(&body, &self.context.cluster) =>
            {
                ready(Reply::Close(ISOLATED_REASON.to_owned())).boxed()
            }
            body => self
                .serve(head, client_id.unwrap_or_default(), body)
                .boxed(),
        }
    }

    /// Waits until this node's ACLs are current, and applies them. `None` if they cannot be confirmed.
    async fn authorize<R: Authorize>(
        &self,
        head: RequestHead,
        request: &mut R,
    ) -> Option<Decision<R::Response>> {
        if self.requester.is_none() || !needs_acls(head.api_key) {
            return Some(Decision::allow());
        }
        let is_current = self.context.acl_lease.renew().await;
        is_current.then(|| self.apply_acls(head, request))
    }

    fn apply_acls<R: Authorize>(
        &self,
        head: RequestHead,
        request: &mut R,
    ) -> Decision<R::Response> {
        self.requester
            .as_ref()
            .map_or_else(Decision::allow, |requester| {
                request.authorize(&requester.check(&self.context, head.api_version))
            })
    }

    async fn serve(self, head: RequestHead, client_id: String, mut request: RequestKind) -> Reply {
        let amendment = match self.authorize(head, &mut request).await {
            Some(Decision::Allow(amendment)) => amendment,
            Some(Decision::Refuse(response)) => return self.respond(head, response, None),
            None => return Reply::Close(UNCONFIRMED_ACLS_REASON.to_owned()),
        };
        match Box::pin(self.handle(head.api_version, &client_id, request)).await {
            Some(response) => self.respond(head, amendment.apply(response), None),
            None => Reply::Close(format!("api key {} has no handler", head.api_key)),
        }
    }

    /// The ACLs also apply to the partitions that only the fetch session names.
    async fn fetch(self, head: RequestHead, mut request: FetchRequest) -> Reply {
        let cx = &self.context;
        let version = head.api_version;
        let limit = cx.cluster.spec().settings.fetch_max_bytes();
        request.max_bytes = request.max_bytes.min(limit as i32);
        let mut fetch = match fetch::begin(cx, version, request) {
            Ok(fetch) => fetch,
            Err(response) => return self.respond(head, (*response).into(), None),
        };
        let (response, memory) = match self.authorize(head, &mut fetch.request).await {
            Some(Decision::Allow(amendment)) => {
                let (response, memory) = fetch.read(cx, version).await;
                (amendment.apply(response), memory)
            }
            Some(Decision::Refuse(response)) => (response, None),
            None => return Reply::Close(UNCONFIRMED_ACLS_REASON.to_owned()),
        };
        self.respond(head, fetch.finish(cx, version, response).into(), memory)
    }

    /// Enqueues the appends before it returns the future, unless the request has to wait: for its transaction
    /// coordinator, for the decompression of its batches, for current ACLs, or for an earlier request.
    fn produce(
        self,
        head: RequestHead,
        client_id: Option<&str>,
        mut body: ProduceRequest,
        order: &mut AppendOrder,
    ) -> BoxFuture<'static, Reply> {
        let version = head.api_version;
        let needs_codec = produce::needs_codec(&self.context, &body);
        let has_current_acls = self.requester.is_none() || self.context.acl_lease.is_valid();
        if body.transactional_id.is_none() && !needs_codec && has_current_acls && order.is_idle() {
            let amendment = match self.apply_acls(head, &mut body) {
                Decision::Allow(amendment) => amendment,
                Decision::Refuse(response) => {
                    return ready(self.refuse_produce(head, &body, response)).boxed();
                }
            };
            let checked = produce::validate(&self.context, version, body);
            let started = produce::start(&self.context, client_id, checked, HashMap::default());
            return self.finish_produce(head, started, amendment).boxed();
        }
        let client_id = client_id.map(str::to_owned);
        let turn = order.next_turn();
        async move {
            let cx = &self.context;
            let turn = turn.await;
            let amendment = match self.authorize(head, &mut body).await {
                Some(Decision::Allow(amendment)) => amendment,
                Some(Decision::Refuse(response)) => {
                    return self.refuse_produce(head, &body, response);
                }
                None => return Reply::Close(UNCONFIRMED_ACLS_REASON.to_owned()),
            };
            let checked = if needs_codec {
                produce::validate_in_thread(cx, version, body).await
            } else {
                produce::validate(cx, version, body)
            };
            let guards = produce::verify_transaction(cx, version, &checked.request).await;
            let started = produce::start(cx, client_id.as_deref(), checked, guards);
            drop(turn);
            self.finish_produce(head, started, amendment).await
        }
        .boxed()
    }

    fn refuse_produce(
        &self,
        head: RequestHead,
        request: &ProduceRequest,
        response: ProduceResponse,
    ) -> Reply {
        match request.acks {
            0 => Reply::Close(DENIED_WITHOUT_ACKS.to_owned()),
            _ => self.respond(head, response.into(), None),
        }
    }

    async fn finish_produce(
        self,
        head: RequestHead,
        started: PendingProduce,
        amendment: Amendment<ProduceResponse>,
    ) -> Reply {
        match started.finish(&self.context).await {
            Ok(Some(response)) => self.respond(head, amendment.apply(response).into(), None),
            Ok(None) if amendment.is_empty() => {
                self.done(head);
                Reply::Nothing
            }
            Ok(None) => Reply::Close(DENIED_WITHOUT_ACKS.to_owned()),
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
            RequestKind::SaslHandshake(it) => authentication::late_handshake(cx, &it).into(),
            RequestKind::SaslAuthenticate(it) => {
                authentication::late_token(cx, &self.session, &it.auth_bytes)
                    .await
                    .into()
            }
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
                let client = GroupClient {
                    id: client_id,
                    host: self.session.client_address.ip(),
                    acl_client: self.requester.as_ref().map(|requester| &requester.client),
                };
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
        RequestKind::DescribeAcls(it) => acls::describe(&cx.cluster, it).await.into(),
        RequestKind::CreateAcls(it) => acls::create(&cx.cluster, &it).await.into(),
        RequestKind::DeleteAcls(it) => acls::delete(&cx.cluster, &it).await.into(),
        RequestKind::DescribeClientQuotas(_) => missing_features::describe_quotas().into(),
        RequestKind::AlterClientQuotas(it) => missing_features::alter_quotas(cx, &it).into(),
        RequestKind::ShareGroupHeartbeat(_) => missing_features::share_group_heartbeat(cx).into(),
        RequestKind::GetTelemetrySubscriptions(it) => telemetry::subscriptions(&it).into(),
        RequestKind::PushTelemetry(it) => telemetry::push(&it).into(),
        _ => return None,
    })
}
