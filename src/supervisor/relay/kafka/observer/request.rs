//! Records the result of one request.

use bytes::Bytes;
use chronik_protocol::records::{BatchHeader, Records};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DeleteGroupsResponse, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    EndTxnRequest, ListOffsetsResponse, OffsetFetchRequest, ProduceRequest, RequestKind,
    ResponseKind,
};
use std::time::Duration;

use super::{FetchPositions, ObservedRequest, batches, partition};
use crate::FaultApi;
use crate::api::traffic::{
    BatchResult, CommittedOffset, IncidentKind, Partition, ProducerEpoch, RecordDeletion,
    SentBatch, TransactionEnd, digest,
};
use crate::relay::kafka::deleted_topics::DeletionResult;
use crate::relay::kafka::result_codes::{ResultCode, first_error, result_codes};
use crate::relay::kafka::resumptions::offsets_in;

/// Errors that are a normal part of joining a group, or of beginning a transaction.
const ROUTINE: [ResponseError; 4] = [
    ResponseError::RebalanceInProgress,
    ResponseError::MemberIdRequired,
    ResponseError::UnstableOffsetCommit,
    ResponseError::ConcurrentTransactions,
];

fn result_of<'a>(results: &'a [ResultCode<'a>], of: &Partition) -> Option<&'a ResultCode<'a>> {
    results
        .iter()
        .find(|result| result.index == of.index && result.topic == &*of.topic)
}

/// The groups whose offsets a request asks for.
fn groups_in(request: &OffsetFetchRequest) -> Vec<&str> {
    let groups = request.groups.iter().map(|group| &group.group_id);
    groups
        .chain([&request.group_id])
        .map(|id| id.as_str())
        .collect()
}

impl ObservedRequest<'_> {
    pub(crate) fn request(&self) -> &RequestKind {
        self.body
            .as_ref()
            .expect("only the methods that consume `self` take the request")
    }

    /// Notes what the ACLs have denied, and which offsets a group has. `response` must be the node's own, without injected
    /// errors.
    pub(crate) fn note_true_response(&self, response: &ResponseKind) {
        let Some(request) = &self.body else { return };
        let results = result_codes(response);
        let mut recorder = self.observer.recorder.lock();
        recorder
            .denials
            .note_results(self.observer.sender(), request, &results);
        if let (RequestKind::OffsetFetch(request), ResponseKind::OffsetFetch(response)) =
            (request, response)
        {
            let offsets = match first_error(results.iter().map(|result| result.code)) {
                0 => offsets_in(request, response),
                _ => recorder.last_commits(&groups_in(request)),
            };
            recorder.note_requested_offsets(self.observer.client, offsets);
        }
    }

    /// Adds the broker's `response` to the recording of client traffic. This covers errors, produced and fetched
    /// records, and committed offsets.
    ///
    /// `positions` remembers the connection's fetch offsets, because requests in a fetch session (KIP-227) omit
    /// unchanged ones.
    pub(crate) fn record_response(
        mut self,
        response: &ResponseKind,
        positions: &mut FetchPositions,
    ) {
        let results = result_codes(response);
        let code = first_error(results.iter().map(|result| result.code));
        let is_success = code == 0;
        if let Some(api) = self
            .body
            .as_ref()
            .and_then(FaultApi::of)
            .filter(|_| !is_success)
        {
            self.note_error(api, code);
        }
        match (self.body.take(), response) {
            (Some(RequestKind::Produce(request)), _) => self.produced(&request, &results),
            (Some(RequestKind::Fetch(request)), ResponseKind::Fetch(response)) => {
                self.observer.fetched(&request, response, positions);
            }
            (Some(RequestKind::EndTxn(request)), _) => self.ended_transaction(&request, &results),
            (Some(RequestKind::JoinGroup(_)), _) if is_success => {
                self.observer.note_incident(IncidentKind::Rebalance);
            }
            (Some(RequestKind::Heartbeat(_)), _) if is_success => self.note_heartbeat(),
            (_, ResponseKind::ConsumerGroupHeartbeat(response))
                if is_success && response.member_epoch > 0 =>
            {
                self.note_heartbeat();
                self.observer.recorder.lock().activity.heartbeat_interval = Some(
                    Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into()),
                );
                if response.assignment.is_some() {
                    self.observer.note_incident(IncidentKind::Rebalance);
                }
            }
            (Some(RequestKind::DeleteTopics(request)), ResponseKind::DeleteTopics(response)) => {
                self.deleted_topics(&request, response);
            }
            (_, ResponseKind::ListOffsets(response)) => self.listed_offsets(response),
            (_, ResponseKind::DeleteRecords(response)) => self.deleted_records(response),
            (_, ResponseKind::DeleteGroups(response)) => self.deleted_groups(response),
            (Some(request), _) => self.committed(&request, &results),
            (None, _) => {}
        }
    }

    fn deleted_topics(&self, request: &DeleteTopicsRequest, response: &DeleteTopicsResponse) {
        for topic in &response.responses {
            let result = match ResponseError::try_from_code(topic.error_code) {
                None => DeletionResult::Confirmed,
                // A request without a timeout does not wait for the deletion, and may always get this error.
                Some(ResponseError::RequestTimedOut) if request.timeout_ms <= 0 => {
                    DeletionResult::Confirmed
                }
                Some(ResponseError::RequestTimedOut) => DeletionResult::Unknown,
                Some(_) => continue,
            };
            if let Some(name) = &topic.name {
                self.observer.recorder.lock().record_deletion(name, result);
            }
        }
    }

    fn note_error(&self, api: FaultApi, code: i16) {
        let client = self.observer.client;
        let mut recorder = self.observer.recorder.lock();
        *recorder.activity.errors.entry(api).or_default() += 1;
        if api == FaultApi::OffsetFetch {
            recorder
                .resumptions
                .note_failure(client, self.observer.connection);
        }
        if code == ResponseError::UnstableOffsetCommit.code() {
            recorder.note_unstable_offsets();
        }
        if ROUTINE.iter().all(|routine| routine.code() != code) {
            recorder.note_incident(client, IncidentKind::Error(api, code));
        }
    }

    fn listed_offsets(&self, response: &ListOffsetsResponse) {
        let resumptions = &mut self.observer.recorder.lock().resumptions;
        for topic in &response.topics {
            for listed in topic
                .partitions
                .iter()
                .filter(|listed| listed.error_code == 0)
            {
                let partition = partition(&topic.name, listed.partition_index);
                resumptions.note_listed(self.observer.client, partition, listed.offset);
            }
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
                let deletion = RecordDeletion {
                    partition: partition(&topic.name, result.partition_index),
                    log_start_offset: result.low_watermark,
                    at: self.sent,
                };
                recorder.record(0, |traffic| traffic.deleted_records.push(deletion));
            }
        }
    }

    fn deleted_groups(&self, response: &DeleteGroupsResponse) {
        let mut recorder = self.observer.recorder.lock();
        for result in &response.results {
            if result.error_code == 0 {
                recorder.forget_commits(&result.group_id);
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
        if is_written && !recorder.traffic().is_manual(batch.client) {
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
            let named = request.topics.iter().flat_map(|topic| &topic.name);
            for name in named.chain(&request.topic_names) {
                self.observer
                    .recorder
                    .lock()
                    .record_deletion(name, DeletionResult::Unknown);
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
