//! A model of a Kafka client. Its requests meet the injected faults, and are recorded as the relays would record them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chronik_client::json_record::InputRecord;
use chronik_protocol::records::Record;
use chronik_supervisor::traffic::{
    BatchResult, CommittedOffset, FetchedRange, Incident, IncidentKind, Partition, ProducerEpoch,
    SentBatch, Success, TransactionEnd, digest,
};
use chronik_supervisor::{ClientEffect, Fault, FaultApi, HealScope, InjectedError, KafkaError};
use kafka_protocol::ResponseError;
use tokio::sync::watch;
use tokio::time::sleep;

use super::cluster::{ClusterState, GROUP, GROUP_COORDINATOR, ModelCluster, leader_of};
use super::group::MemberState;
use crate::outcome::BatchState;

const LATENCY: Duration = Duration::from_millis(1);

const AFTER_JOIN: [FaultApi; 4] = [
    FaultApi::SyncGroup,
    FaultApi::OffsetFetch,
    FaultApi::ListOffsets,
    FaultApi::OffsetForLeaderEpoch,
];

/// The next offset of each assigned partition.
pub(super) type Positions = BTreeMap<Partition, i64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The request got an injected error with this code.
    Refused(FaultApi, i16),
    /// The coordinator has refused a commit, because the group has removed the member.
    RefusedCommit,
    LostResponse(FaultApi),
    StoreUnreachable,
    StoreError,
    /// The partition has no leader, or the group has removed the member at another request.
    Other,
}

/// How far a request has come that has no response yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unanswered {
    Sent(FaultApi),
    Executed(FaultApi),
}

pub(super) struct ModelClient {
    pub cluster: ModelCluster,
    connection: u64,
    is_frozen: watch::Receiver<bool>,
    /// It outlives the client, so that the next instance knows where a kill has hit.
    unanswered: Arc<Mutex<Option<Unanswered>>>,
}

impl ModelClient {
    pub(super) fn connect(
        cluster: ModelCluster,
        is_frozen: watch::Receiver<bool>,
        unanswered: Arc<Mutex<Option<Unanswered>>>,
    ) -> Self {
        let mut state = cluster.lock();
        state.activity.connections += 1;
        state.activity.open_connections += 1;
        let connection = state.activity.connections;
        drop(state);
        Self {
            cluster,
            connection,
            is_frozen,
            unanswered,
        }
    }

    /// Waits while the process has a SIGSTOP.
    pub(super) async fn run_if_not_frozen(&self) {
        let mut is_frozen = self.is_frozen.clone();
        drop(is_frozen.wait_for(|frozen| !frozen).await);
    }

    /// Sends a request, for a partition if it is a Produce. `execute` is its effect on the cluster.
    pub(super) async fn call<T>(
        &self,
        api: FaultApi,
        partition: Option<&Partition>,
        execute: impl FnOnce(&mut ClusterState) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.run_if_not_frozen().await;
        let result = self.exchange(api, partition, execute).await;
        *self.unanswered.lock().unwrap() = None;
        self.run_if_not_frozen().await;
        result
    }

    async fn exchange<T>(
        &self,
        api: FaultApi,
        partition: Option<&Partition>,
        execute: impl FnOnce(&mut ClusterState) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        *self.unanswered.lock().unwrap() = Some(Unanswered::Sent(api));
        sleep(LATENCY).await;
        self.wait_while_hit(partition, |effect| match effect {
            ClientEffect::HoldWrites(topic) => partition.is_some_and(|to| *to.topic == **topic),
            other => *other == ClientEffect::HoldRequests(api),
        })
        .await;
        let error = injected_error(&mut self.cluster.lock(), api, partition);
        if let Some(error) = error.filter(|error| !error.is_executed) {
            return Err(refuse(&mut self.cluster.lock(), api, error.code));
        }
        let response = execute(&mut self.cluster.lock())?;
        if let Some(error) = error {
            return Err(refuse(&mut self.cluster.lock(), api, error.code));
        }
        *self.unanswered.lock().unwrap() = Some(Unanswered::Executed(api));
        note_success(&mut self.cluster.lock(), api);
        self.wait_while_hit(partition, |effect| {
            *effect == ClientEffect::HoldResponses(api)
        })
        .await;
        let loses = |effect: &ClientEffect| matches!(effect, ClientEffect::LoseResponse(filter) if filter.api == api);
        if hit(&mut self.cluster.lock(), partition, loses).is_some() {
            return Err(Failure::LostResponse(api));
        }
        Ok(response)
    }

    async fn wait_while_hit(
        &self,
        partition: Option<&Partition>,
        holds: impl Fn(&ClientEffect) -> bool,
    ) {
        self.cluster
            .until(|state| hit(state, partition, &holds).is_none().then_some(()))
            .await;
    }

    /// Sends requests that have no effect in the model.
    pub(super) async fn call_each(&self, apis: &[FaultApi]) -> Result<(), Failure> {
        for api in apis {
            self.call(*api, None, |_| Ok(())).await?;
        }
        Ok(())
    }

    /// Returns the assigned partitions. Updates `member`, which is `None` before the first join.
    pub(super) async fn join(&self, member: &mut Option<u64>) -> Result<Vec<Partition>, Failure> {
        self.cluster.lock().traffic.clients[0]
            .groups
            .insert(GROUP.into());
        self.call_each(&[FaultApi::Metadata, FaultApi::FindCoordinator])
            .await?;
        let join = |state: &mut ClusterState| Ok(*member.insert(state.group.join(*member)));
        let id = self.call(FaultApi::JoinGroup, None, join).await?;
        let assigned = self.cluster.until(|state| match state.group.state_of(id) {
            MemberState::Stable => state.group.assignment(id).map(Ok),
            MemberState::MustRejoin | MemberState::Removed => Some(Err(Failure::Other)),
        });
        let assigned = assigned.await?;
        note(&mut self.cluster.lock(), IncidentKind::Rebalance);
        self.call_each(&AFTER_JOIN).await?;
        Ok(assigned)
    }

    /// The model sends the heartbeats of both group protocols. They take no time.
    pub(super) async fn heartbeat(&self, member: u64) -> Result<MemberState, Failure> {
        self.run_if_not_frozen().await;
        let mut state = self.cluster.lock();
        state.traffic.clients[0].last_active = Some(state.now());
        for api in [FaultApi::Heartbeat, FaultApi::ConsumerGroupHeartbeat] {
            if let Some(error) = injected_error(&mut state, api, None) {
                return Err(refuse(&mut state, api, error.code));
            }
            note_success(&mut state, api);
        }
        check_member(&mut state, member, FaultApi::Heartbeat)?;
        Ok(state.group.state_of(member))
    }

    /// Returns all records from `positions` on, also aborted ones. A partition without a leader has none.
    pub(super) async fn fetch(&self, positions: &Positions) -> Result<Vec<Fetched>, Failure> {
        let fetch = |state: &mut ClusterState| {
            let mut fetched = Vec::new();
            for (partition, offset) in positions {
                if state.leader(partition).is_some() {
                    fetched.extend(self.read(state, partition, *offset));
                }
            }
            Ok(fetched)
        };
        self.call(FaultApi::Fetch, None, fetch).await
    }

    fn read(&self, state: &mut ClusterState, partition: &Partition, offset: i64) -> Vec<Fetched> {
        let log = &state.logs[partition];
        let fetched: Vec<_> = (offset.max(log.start)..log.summary.end)
            .map(|offset| Fetched {
                partition: partition.clone(),
                record: log.records[offset as usize].clone(),
                is_aborted: log.summary.batches[offset as usize].state == BatchState::Aborted,
            })
            .collect();
        if let Some(first) = fetched.first() {
            let range = FetchedRange {
                client: 0,
                connection: self.connection,
                partition: partition.clone(),
                offsets: first.record.offset..log.summary.end,
                records: fetched.len() as u64,
                at: state.now(),
            };
            state.activity.records += range.records;
            state.activity.fetched += range.records;
            state.traffic.fetches.push(range);
        }
        let newest = state
            .activity
            .newest_readers
            .entry(partition.topic.clone())
            .or_default();
        *newest = self.connection.max(*newest);
        fetched
    }

    /// Writes copies of records. In a transaction, `add_to_transaction` gets the offset of each, even without an ack.
    pub(super) async fn produce(
        &self,
        to: &Partition,
        records: &[&Record],
        add_to_transaction: Option<&(dyn Fn(i64) + Sync)>,
    ) -> Result<(), Failure> {
        let sent = self.cluster.lock().now();
        let append = |state: &mut ClusterState| {
            if state.leader(to).is_none() {
                return Err(Failure::Other);
            }
            let base = state.logs[to].summary.end;
            for record in records {
                let copy = InputRecord {
                    key: record.key.clone(),
                    value: record.value.clone(),
                    ..InputRecord::default()
                };
                match add_to_transaction {
                    Some(add) => add(state.append(to, &copy, BatchState::Open)),
                    None => drop(state.append(to, &copy, BatchState::Committed)),
                }
            }
            Ok(base)
        };
        let base = self.call(FaultApi::Produce, Some(to), append).await?;
        let mut state = self.cluster.lock();
        let batch = SentBatch {
            client: 0,
            connection: self.connection,
            partition: to.clone(),
            crc: base as u32,
            timestamp_ms: 0,
            records: records.len() as u32,
            acks: -1,
            idempotent: add_to_transaction.is_some(),
            transactional: add_to_transaction.is_some(),
            producer: None,
            sequence: -1,
            first_digest: Some(digest(records[0])),
            sent,
            ended: state.now(),
            result: BatchResult::Acked { offset: base },
        };
        state.activity.records += u64::from(batch.records);
        state.traffic.batches.push(batch);
        Ok(())
    }
}

impl Drop for ModelClient {
    fn drop(&mut self) {
        let mut state = self.cluster.lock();
        let now = state.now();
        state.activity.open_connections -= 1;
        state.traffic.closed.insert(self.connection, now);
    }
}

pub(super) struct Fetched {
    pub partition: Partition,
    pub record: Record,
    pub is_aborted: bool,
}

/// Fails as a coordinator does if the group has removed the member.
pub(super) fn check_member(
    state: &mut ClusterState,
    member: u64,
    api: FaultApi,
) -> Result<(), Failure> {
    if state.group.state_of(member) != MemberState::Removed {
        return Ok(());
    }
    refuse(state, api, ResponseError::UnknownMemberId.code());
    Err(match api {
        FaultApi::OffsetCommit | FaultApi::TxnOffsetCommit => Failure::RefusedCommit,
        _ => Failure::Other,
    })
}

fn refuse(state: &mut ClusterState, api: FaultApi, code: i16) -> Failure {
    *state.activity.errors.entry(api).or_default() += 1;
    note(state, IncidentKind::Error(api, code));
    Failure::Refused(api, code)
}

/// The requests of the model have each feature that an error needs.
fn note_success(state: &mut ClusterState, api: FaultApi) {
    let success = Success {
        at: state.now(),
        node: GROUP_COORDINATOR,
    };
    state.traffic.clients[0].last_success.insert(api, success);
    if state.activity.steps.insert(api) {
        let features = KafkaError::all_of(api).filter_map(|error| Some((api, error.only?)));
        state.activity.features.extend(features);
    }
}

fn injected_error(
    state: &mut ClusterState,
    api: FaultApi,
    partition: Option<&Partition>,
) -> Option<InjectedError> {
    let fails = |effect: &ClientEffect| matches!(effect, ClientEffect::Fail(filter, _) if filter.api == api);
    match hit(state, partition, fails)? {
        ClientEffect::Fail(_, error) => Some(error),
        _ => None,
    }
}

/// `api` is the request that has brought the offsets.
pub(super) fn store_offsets(state: &mut ClusterState, positions: &Positions, api: FaultApi) {
    for (partition, offset) in positions {
        if state.group.offsets.insert(partition.clone(), *offset) != Some(*offset) {
            state.activity.commits += 1;
            state.traffic.commits.push(CommittedOffset {
                client: 0,
                group: GROUP.into(),
                partition: partition.clone(),
                offset: *offset,
                transactional: api == FaultApi::TxnOffsetCommit,
                at: state.now(),
            });
        }
    }
}

/// Records the commit of a transaction of the instance with this number.
pub(super) fn note_transaction_end(state: &mut ClusterState, instance: u32) {
    state.activity.transactional_id = Some(instance.to_string());
    let now = state.now();
    state.traffic.transaction_ends.push(TransactionEnd {
        producer: ProducerEpoch {
            id: instance.into(),
            epoch: 0,
        },
        is_commit: true,
        is_acked: true,
        is_late: false,
        connection: 0,
        idle_since: now,
        sent: now,
    });
}

fn note(state: &mut ClusterState, kind: IncidentKind) {
    let at = state.now();
    state.traffic.incidents.push(Incident {
        client: 0,
        at,
        kind,
    });
}

/// The selected effect that hits a request now, if any. The model ends a fault with a count after its first request.
fn hit(
    state: &mut ClusterState,
    partition: Option<&Partition>,
    is_selected: impl Fn(&ClientEffect) -> bool,
) -> Option<ClientEffect> {
    let is_at_node = |nodes: &Vec<_>| partition.is_some_and(|to| nodes.contains(&leader_of(to)));
    let is_waiting = |effect: &ClientEffect| {
        let earlier = effect.filter().and_then(|filter| filter.after);
        state.faults.iter().any(|(id, _)| Some(*id) == earlier)
    };
    let found = state.faults.iter().find_map(|(id, fault)| match fault {
        Fault::Client(fault)
            if is_selected(&fault.effect)
                && !is_waiting(&fault.effect)
                && fault.nodes.as_ref().is_none_or(is_at_node) =>
        {
            Some((*id, fault.clone()))
        }
        _ => None,
    });
    let (id, fault) = found?;
    let effect = fault.effect.clone();
    state.activity.last_hit = Some(id);
    state.begin_fault(id, Fault::Client(fault));
    if effect.filter().is_some_and(|filter| filter.count.is_some()) {
        state.activity.used_faults.push(id);
        state.end_faults(HealScope::One(id));
    }
    Some(effect)
}
