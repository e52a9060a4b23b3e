//! Turns the requests and responses of one connection into the events of the traffic.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::records::{BatchHeader, Batches, Records};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DeleteRecordsResponse, EndTxnRequest, FetchRequest, FetchResponse, ProduceRequest, RequestKind,
    ResponseKind, TopicName,
};

use super::denials::Sender;
use super::recorder::SharedRecorder;
use super::result_codes::{ResultCode, api_of, result_codes};
use super::rewrite::Rejection;
use crate::api::traffic::{
    BatchResult, Client, CommittedOffset, FetchedRange, IncidentKind, OffsetChange, Partition,
    ProducerEpoch, SentBatch, TransactionEnd, digest,
};
use crate::{FaultApi, FaultId};

/// Errors that are a normal part of joining a group.
const ROUTINE: [ResponseError; 2] = [
    ResponseError::RebalanceInProgress,
    ResponseError::MemberIdRequired,
];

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

fn result_of<'a>(results: &'a [ResultCode<'a>], of: &Partition) -> Option<&'a ResultCode<'a>> {
    results
        .iter()
        .find(|result| result.index == of.index && result.topic == &*of.topic)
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
        if let Some(id) = fencing_id.filter(|id| !id.is_empty()) {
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
        self.with_client(|client| match &body {
            RequestKind::ApiVersions(it) if !it.client_software_name.is_empty() => {
                client.software = Some(format!(
                    "{} {}",
                    it.client_software_name, it.client_software_version
                ));
            }
            RequestKind::Fetch(_) => client.last_active = Some(sent),
            RequestKind::JoinGroup(join) => {
                client.groups.insert(join.group_id.to_string());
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
        ObservedRequest {
            observer: self,
            body: Some(body),
            idle_since: Duration::from_micros(self.last_frame_us.load(Ordering::Relaxed)),
            sent,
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

impl ObservedRequest<'_> {
    /// Notes what the ACLs have denied. `response` must be the node's own, without injected errors.
    pub(super) fn note_denials(&self, response: &ResponseKind) {
        let Some(request) = &self.body else { return };
        let results = result_codes(response);
        let denials = &mut self.observer.recorder.lock().denials;
        denials.note_results(self.observer.sender(), request, &results);
    }

    /// Adds the broker's `response` to the recording of client traffic. This covers errors, produced and fetched
    /// records, and committed offsets.
    ///
    /// `positions` remembers the connection's fetch offsets, because requests in a fetch session (KIP-227) omit
    /// unchanged ones.
    pub(super) fn record_response(
        mut self,
        response: &ResponseKind,
        positions: &mut FetchPositions,
    ) {
        let results = result_codes(response);
        let error = results
            .iter()
            .map(|result| result.code)
            .find(|code| *code != 0);
        if let Some(code) =
            error.filter(|code| ROUTINE.iter().all(|routine| routine.code() != *code))
        {
            self.observer.note_incident(IncidentKind::Error(code));
            let request = api_of(response).map(|api| format!("{api:?}"));
            self.observer
                .with_client(|client| client.last_refused = request);
        }
        match (self.body.take(), response) {
            (Some(RequestKind::Produce(request)), _) => self.produced(&request, &results),
            (Some(RequestKind::Fetch(request)), ResponseKind::Fetch(response)) => {
                self.observer.fetched(&request, response, positions);
            }
            (Some(RequestKind::EndTxn(request)), _) => self.ended_transaction(&request, &results),
            (Some(RequestKind::JoinGroup(_)), _) if error.is_none() => {
                self.observer.note_incident(IncidentKind::Rebalance);
            }
            (Some(RequestKind::Heartbeat(_)), _) if error.is_none() => self.note_heartbeat(),
            (_, ResponseKind::ConsumerGroupHeartbeat(response))
                if error.is_none() && response.member_epoch > 0 =>
            {
                self.note_heartbeat();
                self.observer.recorder.lock().activity.heartbeat_interval = Some(
                    Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into()),
                );
                if response.assignment.is_some() {
                    self.observer.note_incident(IncidentKind::Rebalance);
                }
            }
            (_, ResponseKind::DeleteTopics(response)) => {
                let deleted = response.responses.iter().filter(|topic| {
                    [0, ResponseError::RequestTimedOut.code()].contains(&topic.error_code)
                });
                for name in deleted.filter_map(|topic| topic.name.as_ref()) {
                    self.observer.recorder.lock().record_deletion(name);
                }
            }
            (_, ResponseKind::DeleteRecords(response)) => self.deleted_records(response),
            (Some(request), _) => self.committed(&request, &results),
            (None, _) => {}
        }
    }

    fn produced(&self, request: &ProduceRequest, results: &[ResultCode<'_>]) {
        for topic in &request.topic_data {
            for data in &topic.partition_data {
                let partition = partition(&topic.name, data.index);
                for (header, bytes) in batches(data.records.as_ref()) {
                    let result = match result_of(results, &partition) {
                        Some(it) if it.code == 0 => BatchResult::Acked { offset: it.offset },
                        other => {
                            let records = Records::of(&bytes).into_iter().flatten().flatten();
                            BatchResult::Unacked {
                                error: other.map(|result| result.code),
                                digests: records.map(|record| digest(&record)).collect(),
                            }
                        }
                    };
                    self.note_batch(partition.clone(), (header, request.acks), &bytes, result);
                }
            }
        }
    }

    fn ended_transaction(&self, request: &EndTxnRequest, results: &[ResultCode<'_>]) {
        let end = TransactionEnd {
            producer: ProducerEpoch {
                id: request.producer_id.0,
                epoch: request.producer_epoch,
            },
            is_commit: request.committed,
            is_late: false,
            is_acked: results.iter().any(|result| result.code == 0),
            connection: self.observer.connection,
            idle_since: self.idle_since,
            sent: self.sent,
        };
        self.observer
            .recorder
            .lock()
            .record(0, |traffic| traffic.transaction_ends.push(end));
    }

    fn deleted_records(&self, response: &DeleteRecordsResponse) {
        let mut recorder = self.observer.recorder.lock();
        for topic in &response.topics {
            for result in topic
                .partitions
                .iter()
                .filter(|result| result.error_code == 0)
            {
                recorder.record_offset_change(OffsetChange {
                    group: None,
                    partition: partition(&topic.name, result.partition_index),
                    offset: result.low_watermark,
                    at: self.sent,
                });
            }
        }
    }

    fn note_heartbeat(&self) {
        self.observer
            .with_client(|client| client.last_active = client.last_active.max(Some(self.sent)));
    }

    fn note_batch(
        &self,
        partition: Partition,
        (header, acks): (BatchHeader, i16),
        bytes: &Bytes,
        result: BatchResult,
    ) {
        let first = Records::of(bytes).into_iter().flatten().flatten().next();
        let mut recorder = self.observer.recorder.lock();
        let batch = SentBatch {
            client: self.observer.client,
            connection: self.observer.connection,
            crc: header.crc,
            timestamp_ms: header.base_timestamp,
            records: header.count.max(0) as u32,
            acks,
            idempotent: header.is_idempotent(),
            transactional: header.is_transactional(),
            producer: header.is_idempotent().then_some(ProducerEpoch {
                id: header.producer_id,
                epoch: header.producer_epoch,
            }),
            sequence: header.base_sequence,
            first_digest: first
                .as_ref()
                .map(digest)
                .filter(|_| !recorder.was_deleted_since(&partition.topic, self.sent)),
            partition,
            sent: self.sent,
            ended: recorder.now(),
            result,
        };
        let is_written = batch.acked_offset().is_some() || acks == 0;
        if is_written && !recorder.traffic().is_page(batch.client) {
            recorder.count_records(&batch.partition, batch.records.into());
        }
        recorder.record(size_of_val(batch.unacked_hashes()), |traffic| {
            traffic.batches.push(batch);
        });
    }

    fn committed(&self, request: &RequestKind, results: &[ResultCode<'_>]) {
        // The two requests have the same fields, but no common type.
        macro_rules! offsets {
            ($request:expr) => {
                Vec::from_iter($request.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|commit| {
                        (
                            partition(&topic.name, commit.partition_index),
                            commit.committed_offset,
                        )
                    })
                }))
            };
        }
        let (group, offsets, transactional) = match request {
            RequestKind::OffsetCommit(it) => (&it.group_id, offsets!(it), false),
            RequestKind::TxnOffsetCommit(it) => (&it.group_id, offsets!(it), true),
            _ => return,
        };
        for (partition, offset) in offsets {
            if offset >= 0 && result_of(results, &partition).is_some_and(|result| result.code == 0)
            {
                let commit = CommittedOffset {
                    client: self.observer.client,
                    group: group.as_str().into(),
                    partition,
                    offset,
                    transactional,
                    at: self.sent,
                };
                self.observer.recorder.lock().record_commit(commit);
            }
        }
    }
}

impl Drop for ObservedRequest<'_> {
    fn drop(&mut self) {
        if let Some(RequestKind::EndTxn(request)) = &self.body {
            self.ended_transaction(request, &[]);
        }
        if let Some(RequestKind::DeleteTopics(request)) = &self.body {
            // Without a response, the topics may be deleted all the same.
            let named = request.topics.iter().flat_map(|topic| &topic.name);
            for name in named.chain(&request.topic_names) {
                self.observer.recorder.lock().record_deletion(name);
            }
        }
        if let Some(RequestKind::Produce(request)) = &self.body {
            self.produced(request, &[]);
            if request.acks != 0 {
                self.observer.note_incident(IncidentKind::NoResponse);
            }
        }
    }
}
