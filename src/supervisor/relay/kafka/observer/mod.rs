//! Turns the requests and responses of one connection into the events of the traffic.

mod request;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_model::NodeId;
use chronik_protocol::records::{BatchHeader, Batches};
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestKind, TopicName};

use super::denials::Sender;
use super::error_response::Rejection;
use super::recorder::SharedRecorder;
use crate::api::traffic::{Client, FetchedRange, IncidentKind, Partition, Success};
use crate::{FaultApi, FaultId, RequestFeature};

/// The isolation level `read_committed` in a fetch.
const READ_COMMITTED: i8 = 1;

/// The offset at which a connection fetches each partition. In a fetch session, a request names only
/// the offsets that have changed.
pub(super) type FetchPositions = HashMap<Partition, i64>;

pub(super) struct ConnectionObserver {
    recorder: SharedRecorder,
    client_id: String,
    client: usize,
    connection: u64,
    /// When the last request arrived, in microseconds of the recording.
    last_frame_us: AtomicU64,
}

/// A request without a response yet. If it is dropped, its batches are recorded as not acked.
pub(super) struct ObservedRequest<'a> {
    observer: &'a ConnectionObserver,
    /// `None` once it is recorded.
    body: Option<RequestKind>,
    sent: Duration,
    idle_since: Duration,
}

fn partition(topic: &TopicName, index: i32) -> Partition {
    Partition {
        topic: topic.as_str().into(),
        index,
    }
}

fn batches(records: Option<&Bytes>) -> impl Iterator<Item = (BatchHeader, Bytes)> {
    Batches::new(records.cloned().unwrap_or_default())
        .flatten()
        .filter_map(|batch| Some((BatchHeader::parse(&batch).ok()?, batch)))
}

impl ConnectionObserver {
    /// Creates the observer of a new connection from the Kafka client `client_id`, and registers the connection with
    /// `recorder`.
    pub(super) fn new(recorder: SharedRecorder, client_id: String) -> Self {
        let (client, connection) = recorder.lock().record_connection(&client_id);
        Self {
            recorder,
            client_id,
            client,
            connection,
            last_frame_us: AtomicU64::new(0),
        }
    }

    pub(super) fn connection(&self) -> u64 {
        self.connection
    }

    pub(super) fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Returns whether `name` is the client id of this connection, or a consumer group that the client belongs to.
    pub(super) fn matches_name(&self, name: &str) -> bool {
        self.client_id == name
            || self.with_client(|client| client.groups.contains(name)) == Some(true)
    }

    fn with_client<T>(&self, access: impl FnOnce(&mut Client) -> T) -> Option<T> {
        self.recorder.lock().client(self.client).map(access)
    }

    /// Records a client request that passes through the relay. When the response arrives, call
    /// [`ObservedRequest::record_response`] on the returned value.
    pub(super) fn record_request(&self, body: RequestKind) -> ObservedRequest<'_> {
        let sent = self.recorder.lock().now();
        let fencing_id = match &body {
            RequestKind::JoinGroup(join) => join.group_instance_id.as_ref(),
            RequestKind::ConsumerGroupHeartbeat(join) if join.member_epoch == 0 => {
                join.instance_id.as_ref()
            }
            RequestKind::InitProducerId(init) => init.transactional_id.as_deref(),
            _ => None,
        };
        let fencing_id = fencing_id.filter(|id| !id.is_empty());
        if let Some(id) = fencing_id {
            let step = match body {
                RequestKind::InitProducerId(_) => FaultApi::InitProducerId,
                _ => FaultApi::JoinGroup,
            };
            self.recorder.lock().note_fencing_id(step, id);
        }
        if let RequestKind::Metadata(metadata) = &body {
            for name in metadata
                .topics
                .iter()
                .flatten()
                .flat_map(|topic| &topic.name)
            {
                self.recorder.lock().note_requested_topic(name);
            }
        }
        match &body {
            RequestKind::Fetch(fetch) => self.note_positions(fetch),
            RequestKind::InitProducerId(init) if fencing_id.is_some() => {
                let timeout_ms = u64::try_from(init.transaction_timeout_ms).ok();
                let longest = &mut self.recorder.lock().activity.transaction_timeout;
                *longest = timeout_ms.map(Duration::from_millis).max(*longest);
            }
            RequestKind::JoinGroup(join) => self.note_rebalance_timeout(join.rebalance_timeout_ms),
            RequestKind::ConsumerGroupHeartbeat(heartbeat) => {
                self.note_rebalance_timeout(heartbeat.rebalance_timeout_ms);
            }
            RequestKind::EndTxn(end) => {
                self.recorder.lock().activity.transactional_id =
                    Some(end.transactional_id.to_string());
            }
            _ => {}
        }
        self.update_client(&body, sent);
        ObservedRequest {
            observer: self,
            body: Some(body),
            idle_since: Duration::from_micros(self.last_frame_us.load(Ordering::Relaxed)),
            sent,
        }
    }

    /// Notes what a request reveals about its client.
    fn update_client(&self, body: &RequestKind, sent: Duration) {
        self.with_client(|client| match body {
            RequestKind::ApiVersions(it) if !it.client_software_name.is_empty() => {
                client.software = Some(format!(
                    "{} {}",
                    it.client_software_name, it.client_software_version
                ));
            }
            RequestKind::Fetch(fetch) => {
                client.last_active = Some(sent);
                client.reads_committed = fetch.isolation_level == READ_COMMITTED;
            }
            RequestKind::JoinGroup(join) => {
                client.groups.insert(join.group_id.to_string());
                client.assignor = join.protocols.first().map(|first| first.name.to_string());
            }
            RequestKind::ConsumerGroupHeartbeat(heartbeat) => {
                client.groups.insert(heartbeat.group_id.to_string());
            }
            // A consumer with assigned partitions commits without joining.
            RequestKind::OffsetCommit(commit) if client.last_active.is_some() => {
                client.groups.insert(commit.group_id.to_string());
            }
            _ => {}
        });
    }

    /// A request that does not state the timeout has -1.
    fn note_rebalance_timeout(&self, timeout_ms: i32) {
        let timeout = u64::try_from(timeout_ms).ok().map(Duration::from_millis);
        let shortest = &mut self.recorder.lock().activity.rebalance_timeout;
        *shortest = timeout.into_iter().chain(*shortest).min();
    }

    fn note_positions(&self, fetch: &FetchRequest) {
        let mut recorder = self.recorder.lock();
        for topic in &fetch.topics {
            for asked in &topic.partitions {
                recorder.record_position(
                    self.client,
                    partition(&topic.topic, asked.partition),
                    asked.fetch_offset,
                );
            }
        }
    }

    /// Notes that a request with these features has succeeded at `node`.
    pub(super) fn note_success(&self, api: FaultApi, features: &[RequestFeature], node: NodeId) {
        let mut recorder = self.recorder.lock();
        let at = recorder.now();
        if recorder.traffic().is_manual(self.client) {
            return;
        }
        recorder.activity.steps.insert(api);
        recorder
            .activity
            .features
            .extend(features.iter().map(|feature| (api, *feature)));
        if let Some(client) = recorder.client(self.client) {
            client.last_success.insert(api, Success { at, node });
        }
    }

    /// Whether the node has denied this client's last request of this kind, for the same topics and group.
    pub(super) fn expects_denial(&self, request: &RequestKind) -> bool {
        self.recorder
            .lock()
            .denials
            .expects_denial(self.client, request)
    }

    /// Notes that `fault` has kept the request, or a part of it, from the node.
    pub(super) fn note_rejection(
        &self,
        fault: FaultId,
        request: &RequestKind,
        rejection: &Rejection,
    ) {
        let forwarded = match rejection {
            Rejection::Whole(_) => None,
            Rejection::Part(_, rest) => Some(&**rest),
        };
        let denials = &mut self.recorder.lock().denials;
        denials.note_injected_error(self.sender(), fault, request, forwarded);
    }

    fn sender(&self) -> Sender {
        Sender {
            client: self.client,
            connection: self.connection,
        }
    }

    /// Notes that a request has arrived, whether it was decoded or not.
    pub(super) fn note_frame(&self) {
        let now = self.recorder.lock().now();
        self.last_frame_us
            .store(now.as_micros() as u64, Ordering::Relaxed);
    }

    /// Adds to the traffic recording that the client has just closed this connection.
    pub(super) fn record_client_close(&self) {
        let mut recorder = self.recorder.lock();
        let now = recorder.now();
        recorder.resumptions.note_close(self.connection);
        recorder.record(0, |traffic| {
            traffic.closed.insert(self.connection, now);
        });
    }

    fn note_incident(&self, kind: IncidentKind) {
        self.recorder.lock().note_incident(self.client, kind);
    }

    fn fetched(
        &self,
        request: &FetchRequest,
        response: &FetchResponse,
        positions: &mut FetchPositions,
    ) {
        for topic in &request.topics {
            for it in &topic.partitions {
                let partition = partition(&topic.topic, it.partition);
                let offset = it.fetch_offset;
                if positions.insert(partition.clone(), offset).is_none() {
                    self.note_fetch(partition, offset..offset, 0);
                }
            }
        }
        for topic in &response.responses {
            for it in &topic.partitions {
                let partition = partition(&topic.topic, it.partition_index);
                let mut from = positions.get(&partition).copied();
                let mut to = 0;
                let mut records = 0;
                for (header, _) in batches(it.records.as_ref()) {
                    to = header.last_offset().saturating_add(1);
                    let wanted = to.saturating_sub(*from.get_or_insert(header.base_offset));
                    if !header.is_control() {
                        records += wanted.min(header.count.into()).max(0) as u64;
                    }
                }
                if let Some(from) = from.filter(|from| (0..to).contains(from)) {
                    self.note_fetch(partition, from..to, records);
                }
            }
        }
    }

    fn note_fetch(&self, partition: Partition, offsets: std::ops::Range<i64>, records: u64) {
        let mut recorder = self.recorder.lock();
        let at = recorder.now();
        recorder.record_fetch(FetchedRange {
            client: self.client,
            connection: self.connection,
            partition,
            offsets,
            records,
            at,
        });
    }
}

impl Drop for ConnectionObserver {
    fn drop(&mut self) {
        let mut recorder = self.recorder.lock();
        recorder.denials.note_disconnect(self.connection);
        recorder.disconnect();
    }
}
