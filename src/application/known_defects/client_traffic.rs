//! Queries on the recorded traffic of one client, shared by the signatures.

use std::time::Duration;

use chronik_supervisor::traffic::{
    BatchResult, Client, IncidentKind, Partition, SentBatch, Traffic,
};
use chronik_supervisor::{Fault, FaultApi, ProcessFault, ServiceFault};
use kafka_protocol::ResponseError;

use crate::Recording;
use crate::checks::FirstBatchBySequence;
use crate::fault::KAFKA_OUTAGE;
use crate::finding::{Finding, FindingKind};

/// A client may wait for up to 10 s before it connects again. After this time, it has given up.
pub(super) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The recording, as far as it concerns one client.
pub(super) struct ClientTraffic<'a> {
    pub recording: &'a Recording,
    pub findings: &'a [Finding],
    pub index: usize,
}

/// A response with an error.
#[derive(Clone, Copy)]
pub(super) struct ErrorResponse {
    pub at: Duration,
    pub code: i16,
}

impl<'a> ClientTraffic<'a> {
    pub(super) fn traffic(&self) -> &'a Traffic {
        &self.recording.traffic
    }

    pub(super) fn client(&self) -> &'a Client {
        &self.traffic().clients[self.index]
    }

    pub(super) fn batches(&self) -> impl DoubleEndedIterator<Item = &'a SentBatch> {
        self.traffic()
            .batches
            .iter()
            .filter(|batch| batch.client == self.index)
    }

    pub(super) fn refusals(&self, api: FaultApi) -> impl DoubleEndedIterator<Item = ErrorResponse> {
        let incidents = self.traffic().incidents.iter();
        incidents.filter_map(move |incident| match incident.kind {
            IncidentKind::Error(refused, code)
                if refused == api && incident.client == self.index =>
            {
                Some(ErrorResponse {
                    at: incident.at,
                    code,
                })
            }
            _ => None,
        })
    }

    /// The times at which the client has joined a new generation of its group.
    pub(super) fn rebalances(&self) -> impl Iterator<Item = Duration> {
        self.traffic()
            .incidents
            .iter()
            .filter(|incident| {
                incident.client == self.index && incident.kind == IncidentKind::Rebalance
            })
            .map(|incident| incident.at)
    }

    /// Returns zero if the client had not fetched the partition by then.
    pub(super) fn last_fetch_before(&self, partition: &Partition, time: Duration) -> Duration {
        self.traffic()
            .fetches
            .iter()
            .rfind(|fetch| {
                fetch.client == self.index && fetch.partition == *partition && fetch.at < time
            })
            .map_or(Duration::ZERO, |fetch| fetch.at)
    }

    /// Whether the client has gone on fetching since `time`, but has left out a partition that it fetched before and that has
    /// new records.
    pub(super) fn has_left_out_partition_since(&self, time: Duration) -> bool {
        let fetches = &self.traffic().fetches;
        let is_left_out = |partition: &Partition, log_end: i64| {
            let last = fetches.iter().rfind(|fetch| fetch.partition == *partition);
            last.is_some_and(|last| {
                last.client == self.index && last.at < time && last.offsets.end < log_end
            })
        };
        fetches
            .iter()
            .any(|fetch| fetch.client == self.index && fetch.at > time)
            && self
                .recording
                .topics
                .logs
                .iter()
                .any(|(partition, log)| is_left_out(partition, log.end))
    }

    pub(super) fn has_succeeded_since(&self, api: FaultApi, time: Duration) -> bool {
        self.client()
            .last_success
            .get(&api)
            .is_some_and(|success| success.at > time)
    }

    /// Whether such a request has had a result that the library passes on to the service: a success, or an error that
    /// the library does not retry. A stall after that may be the service's own.
    pub(super) fn has_result_since(&self, api: FaultApi, time: Duration) -> bool {
        self.has_succeeded_since(api, time) || self.has_final_error_since(api, time)
    }

    pub(super) fn has_final_error_since(&self, api: FaultApi, time: Duration) -> bool {
        let is_final =
            |code| ResponseError::try_from_code(code).is_some_and(|error| !error.is_retriable());
        self.refusals(api)
            .any(|refusal| refusal.at > time && is_final(refusal.code))
    }

    /// The times at which an instance of the service has ended in one of these ways.
    pub(super) fn ends(&self, ways: &'a [ServiceFault]) -> impl Iterator<Item = Duration> {
        self.traffic()
            .faults
            .iter()
            .filter(|period| matches!(period.fault, Fault::Application(way) if ways.contains(&way)))
            .map(|period| period.began)
    }

    /// Whether inputs are waiting, `silence` has passed after `since`, and no instance has ended in that time.
    pub(super) fn is_stalled(&self, since: Duration, silence: Duration) -> bool {
        const STALLS: [FindingKind; 3] = [
            FindingKind::Pending,
            FindingKind::StuckGroup,
            FindingKind::StoppedConsumer,
        ];
        let mut ends = self.ends(&[ServiceFault::Kill, ServiceFault::Stop, ServiceFault::Exit]);
        self.findings
            .iter()
            .any(|finding| STALLS.contains(&finding.kind))
            && self.traffic().now >= since + silence
            && ends.all(|end| end < since)
    }

    /// Looks at the node that last served this kind of request. Returns when that node was killed or stopped, if the client
    /// has stalled since. During a graceful stop, a node may still serve some requests.
    fn stall_after_node_exit(&self, api: FaultApi) -> Option<Duration> {
        let success = self.client().last_success.get(&api)?;
        let exits =
            [ProcessFault::Kill, ProcessFault::Stop].map(|how| Fault::Process(success.node, how));
        let exit = self.traffic().faults.iter().find(|period| {
            exits.contains(&period.fault) && period.ended.is_none_or(|ended| ended > success.at)
        })?;
        let silence = exit.began.saturating_sub(success.at) + KAFKA_OUTAGE + RECONNECT_TIMEOUT;
        self.is_stalled(success.at, silence).then_some(exit.began)
    }

    pub(super) fn stall_after_coordinator_exit(&self) -> Option<Duration> {
        self.stall_after_node_exit(FaultApi::EndTxn)
            .or_else(|| self.stall_after_node_exit(FaultApi::TxnOffsetCommit))
    }

    /// The batches with the sequence number of an earlier batch that had other records.
    pub(super) fn reused_sequences(&self) -> impl Iterator<Item = &'a SentBatch> {
        let first_batches = FirstBatchBySequence::new(self.batches());
        self.batches()
            .filter(move |batch| first_batches.is_reuse(batch))
    }
}

pub(super) fn error_of(batch: &SentBatch) -> Option<ResponseError> {
    match batch.result {
        BatchResult::Unacked { error, .. } => ResponseError::try_from_code(error?),
        BatchResult::Acked { .. } => None,
    }
}
