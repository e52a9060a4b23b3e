//! A model of a Kafka client. Its requests meet the injected faults, and are recorded as the relays would record them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chronik_client::json_record::InputRecord;
use chronik_protocol::records::Record;
use chronik_supervisor::traffic::{
    BatchResult, CommittedOffset, FetchedRange, Incident, IncidentKind, Partition, SentBatch,
    digest,
};
use chronik_supervisor::{ClientEffect, Fault, FaultApi, HealScope};
use kafka_protocol::ResponseError;
use tokio::sync::watch;
use tokio::time::sleep;

use super::cluster::{ClusterState, GROUP, ModelCluster, leader_of};
use super::group::MemberState;
use crate::outcome::BatchState;

const LATENCY: Duration = Duration::from_millis(1);

/// The next offset of each assigned partition.
pub(super) type Positions = BTreeMap<Partition, i64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The broker has not executed the request.
    Refused(FaultApi),
    LostResponse(FaultApi),
    StoreUnreachable,
    StoreError,
    /// The partition has no leader, or the group has removed the member.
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
        let fails = |effect: &ClientEffect| matches!(effect, ClientEffect::Fail(filter, _) if filter.api == api);
        if hit(&mut self.cluster.lock(), partition, fails) {
            return Err(Failure::Refused(api));
        }
        let response = execute(&mut self.cluster.lock())?;
        *self.unanswered.lock().unwrap() = Some(Unanswered::Executed(api));
        self.cluster.lock().activity.steps.insert(api);
        self.wait_while_hit(partition, |effect| {
            *effect == ClientEffect::HoldResponses(api)
        })
        .await;
        let loses = |effect: &ClientEffect| matches!(effect, ClientEffect::LoseResponse(filter) if filter.api == api);
        if hit(&mut self.cluster.lock(), partition, loses) {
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
            .until(|state| (!hit(state, partition, &holds)).then_some(()))
            .await;
    }

    /// Returns the assigned partitions. Updates `member`, which is `None` before the first join.
    pub(super) async fn join(&self, member: &mut Option<u64>) -> Result<Vec<Partition>, Failure> {
        self.cluster.lock().traffic.clients[0]
            .groups
            .insert(GROUP.into());
        let join = |state: &mut ClusterState| Ok(*member.insert(state.group.join(*member)));
        let id = self.call(FaultApi::JoinGroup, None, join).await?;
        let assigned = self.cluster.until(|state| match state.group.state_of(id) {
            MemberState::Stable => state.group.assignment(id).map(Ok),
            MemberState::MustRejoin | MemberState::Removed => Some(Err(Failure::Other)),
        });
        let assigned = assigned.await?;
        note(&mut self.cluster.lock(), IncidentKind::Rebalance);
        Ok(assigned)
    }

    pub(super) async fn heartbeat(&self, member: u64) -> MemberState {
        self.run_if_not_frozen().await;
        let mut state = self.cluster.lock();
        state.traffic.clients[0].last_active = Some(state.now());
        state.group.state_of(member)
    }

    /// Returns all records from `positions` on, also aborted ones. A partition without a leader has none.
    pub(super) async fn fetch(&self, positions: &Positions) -> Result<Vec<Fetched>, Failure> {
        let fetch = |state: &mut ClusterState| {
            let mut fetched = Vec::new();
            for (partition, offset) in positions {
                if has_leader(state, partition) {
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
            if !has_leader(state, to) {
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
pub(super) fn check_member(state: &mut ClusterState, member: u64) -> Result<(), Failure> {
    if state.group.state_of(member) == MemberState::Removed {
        note(
            state,
            IncidentKind::Error(ResponseError::UnknownMemberId.code()),
        );
        return Err(Failure::Other);
    }
    Ok(())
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

fn note(state: &mut ClusterState, kind: IncidentKind) {
    let at = state.now();
    state.traffic.incidents.push(Incident {
        client: 0,
        at,
        kind,
    });
}

fn has_leader(state: &ClusterState, partition: &Partition) -> bool {
    let is_kill =
        |fault: &Fault| matches!(fault, Fault::Process(node, _) if *node == leader_of(partition));
    !state.faults.iter().any(|(_, fault)| is_kill(fault))
}

/// Whether a fault with a selected effect hits a request now. A fault for a single request ends with that.
fn hit(
    state: &mut ClusterState,
    partition: Option<&Partition>,
    is_selected: impl Fn(&ClientEffect) -> bool,
) -> bool {
    let is_at_node = |nodes: &Vec<_>| partition.is_some_and(|to| nodes.contains(&leader_of(to)));
    let found = state.faults.iter().find_map(|(id, fault)| match fault {
        Fault::Client(fault)
            if is_selected(&fault.effect) && fault.nodes.as_ref().is_none_or(is_at_node) =>
        {
            Some((*id, fault.clone()))
        }
        _ => None,
    });
    let Some((id, fault)) = found else {
        return false;
    };
    let is_single = matches!(
        fault.effect,
        ClientEffect::Fail(..) | ClientEffect::LoseResponse(_)
    );
    state.activity.last_hit = Some(id);
    state.begin_fault(id, Fault::Client(fault));
    if is_single {
        state.activity.used_faults.push(id);
        state.end_faults(HealScope::One(id));
    }
    true
}
