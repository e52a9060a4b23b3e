//! Injects the faults of `run --faults` in turn, while the application runs.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_model::Capability;
use chronik_model::defaults::{BETWEEN_FAULTS, LONG_OUTAGE};
use chronik_supervisor::{
    ClientEffect, ClientFault, ControlError, DiskFault, Fault, FaultApi, FaultId, HealScope,
    KafkaError, LinkFault, NodeAction, Problem, Role, Selector, select,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{CommandRun, RequestedFault, add_injections};
use crate::fault::{KAFKA_OUTAGE, RunFault, lost_response};
use crate::topics::TopicReader;

/// How long a killed leader stays down after the election.
const DOWN: Duration = Duration::from_secs(1);
/// How long the other faults last after the election.
const BROKEN: Duration = Duration::from_secs(3);
/// How long the application works before its first kill. The time doubles with each kill, so that a
/// command that begins anew each time comes to its end.
const FIRST_LIFE: Duration = Duration::from_secs(1);
/// How long a fault waits for its request: longer than the default of `auto.commit.interval.ms`.
const REQUEST_WINDOW: Duration = Duration::from_secs(6);
const POLL_EVERY: Duration = Duration::from_millis(10);

pub(super) struct FaultDriver<'a> {
    pub run: &'a CommandRun<'a>,
    /// Cancelled when the command has ended, or was asked to.
    pub ended: &'a CancellationToken,
    /// Asks the caller to kill the command and to start it again.
    pub kill_application: &'a Notify,
}

impl FaultDriver<'_> {
    /// Injects the faults repeatedly until the user's command has ended, then heals all faults. Fails if a fault cannot
    /// be injected or healed.
    pub(super) async fn drive(&self) -> Result<Vec<RequestedFault>, ControlError> {
        let injected = self.repeat().await;
        if injected.is_ok() {
            // The command may inject faults itself.
            self.ended.cancelled().await;
        }
        let healed = self.run.handle.heal(HealScope::All).await;
        injected.and_then(|faults| healed.map(|_| faults))
    }

    async fn repeat(&self) -> Result<Vec<RequestedFault>, ControlError> {
        // The fault of a request takes no time, so it comes first and without a pause. Even a short run has it then.
        let takes_time = |fault: &RunFault| !fault.is_of_request();
        let mut order = self.run.faults.to_vec();
        order.sort_by_key(takes_time);
        let mut requested: Vec<_> = order.iter().copied().map(RequestedFault::new).collect();
        let mut random = StdRng::seed_from_u64(self.run.seed);
        let mut life = FIRST_LIFE;
        let mut records = 0;
        for (count, fault) in order.iter().cycle().enumerate() {
            let Some(leader) = self.leader_in_use(records).await? else {
                break;
            };
            let ids = match fault {
                RunFault::AppKill => {
                    if self.hold(life).await {
                        self.kill_application.notify_one();
                    }
                    life *= 2;
                    Vec::new()
                }
                RunFault::Retry(step) => self.fail_request(*step, count / order.len()).await?,
                RunFault::Chaos => self.inject(self.random_fault(&mut random), leader).await?,
                other => self.inject(*other, leader).await?,
            };
            add_injections(&mut requested, *fault, &ids);
            self.run.handle.heal(HealScope::All).await?;
            if takes_time(fault) || order.last() == Some(fault) {
                self.hold(BETWEEN_FAULTS).await;
            }
            records = self.run.handle.activity().await?.records;
        }
        Ok(requested)
    }

    fn random_fault(&self, random: &mut StdRng) -> RunFault {
        let mut choices = vec![
            RunFault::LeaderKill,
            RunFault::LeaderPause,
            RunFault::RollingRestart,
            RunFault::LostResponse(FaultApi::Produce),
        ];
        if self.run.spec.engine.has(Capability::Storage) {
            choices.push(RunFault::DiskFull);
        }
        if !self.run.spec.direct {
            choices.push(RunFault::NetworkPartition);
        }
        *choices.choose(random).expect("the list is not empty")
    }

    /// Waits until clients have used more than `records` records, and returns the leader of the latest
    /// one. `None` if the command ends first.
    async fn leader_in_use(&self, records: u64) -> Result<Option<Selector>, ControlError> {
        while self.hold(POLL_EVERY).await {
            let activity = self.run.handle.activity().await?;
            if let Some(used) = activity.partition.filter(|_| activity.records > records) {
                let leader = Selector::Role(Role::PartitionLeader {
                    topic: used.topic.to_string(),
                    partition: used.index as u32,
                });
                return Ok(Some(leader));
            }
        }
        Ok(None)
    }

    /// Injects a fault, lets it last, and returns the ids that it has in the recording. The application may delete the
    /// topic of `leader` at any moment; the fault then hits the controller.
    async fn inject(
        &self,
        fault: RunFault,
        leader: Selector,
    ) -> Result<Vec<FaultId>, ControlError> {
        match self.inject_at(fault, leader).await {
            Ok(None) => {}
            Err(error) if is_leaderless(&error) => {}
            done => return done.map(Option::unwrap_or_default),
        }
        let ids = self
            .inject_at(fault, Selector::Role(Role::Controller))
            .await?;
        Ok(ids.unwrap_or_default())
    }

    /// `None` if no node reports the leader.
    async fn inject_at(
        &self,
        fault: RunFault,
        leader: Selector,
    ) -> Result<Option<Vec<FaultId>>, ControlError> {
        let status = self.run.handle.quick_status().await?;
        let selection = select(&leader, &status, &BrokerProfile::of(self.run.spec), |_| {
            true
        })
        .await;
        let Some(node) = selection
            .ok()
            .and_then(|selection| selection.nodes.first().copied())
        else {
            return Ok(None);
        };
        let ids = match fault {
            RunFault::LeaderKill => self.fail_leader(NodeAction::Kill, leader, DOWN).await,
            RunFault::LeaderPause => self.fail_leader(NodeAction::Pause, leader, BROKEN).await,
            RunFault::LongOutage => {
                self.act(NodeAction::Kill, Selector::Majority, LONG_OUTAGE)
                    .await
            }
            RunFault::RollingRestart => self.restart_each_node().await,
            RunFault::DiskFull => {
                self.inject_for(Fault::Disk(node, DiskFault::Full), BROKEN)
                    .await
            }
            RunFault::NetworkPartition => {
                let isolated = vec![BTreeSet::from([node])];
                let fault = Fault::Link(LinkFault::partition(isolated, self.run.spec.node_ids()));
                self.inject_for(fault, self.election_time() + BROKEN).await
            }
            // It hits many requests, because only some pairs of transactions show a difference.
            RunFault::LateEndTxn => {
                self.inject_for(
                    Fault::Client(ClientFault::deliver_end_txn_late(None)),
                    REQUEST_WINDOW,
                )
                .await
            }
            RunFault::LostResponse(step) => {
                let output = self.output_topic().await;
                self.hit_request(lost_response(step, output.as_deref()))
                    .await
            }
            RunFault::Chaos | RunFault::AppKill | RunFault::Retry(_) => {
                unreachable!("{fault} is not a fault of the cluster")
            }
        };
        ids.map(Some)
    }

    /// A partition with one replica has no election to wait for. Its outage must still last as long as a failover.
    async fn fail_leader(
        &self,
        action: NodeAction,
        leader: Selector,
        then_hold: Duration,
    ) -> Result<Vec<FaultId>, ControlError> {
        let spec = self.run.spec;
        let failover = if spec.engine.has(Capability::OwnSettings) {
            spec.settings.election_delay()
        } else {
            KAFKA_OUTAGE
        };
        let began = Instant::now();
        let ids = self.act(action, leader, then_hold).await?;
        self.hold((failover + then_hold).saturating_sub(began.elapsed()))
            .await;
        Ok(ids)
    }

    async fn act(
        &self,
        action: NodeAction,
        nodes: Selector,
        then_hold: Duration,
    ) -> Result<Vec<FaultId>, ControlError> {
        let result = self.run.handle.apply_action(action, nodes, None).await?;
        self.hold(then_hold).await;
        Ok(result.faults.iter().map(|fault| fault.id).collect())
    }

    async fn restart_each_node(&self) -> Result<Vec<FaultId>, ControlError> {
        let mut ids = Vec::new();
        let nodes = self.run.spec.node_ids();
        for node in nodes.take_while(|_| !self.ended.is_cancelled()) {
            let node = Selector::Nodes(vec![node]);
            ids.extend(self.act(NodeAction::Restart, node, DOWN).await?);
        }
        Ok(ids)
    }

    async fn inject_for(&self, fault: Fault, time: Duration) -> Result<Vec<FaultId>, ControlError> {
        let id = self.run.handle.inject(fault, None).await?.id;
        self.hold(time).await;
        Ok(vec![id])
    }

    /// Gives one request an error that its client repeats by itself. Each `turn` takes the next such error of the table.
    async fn fail_request(
        &self,
        step: FaultApi,
        turn: usize,
    ) -> Result<Vec<FaultId>, ControlError> {
        let activity = self.run.handle.activity().await?;
        let errors: Vec<_> = KafkaError::all_of(step)
            .filter(|error| {
                error.is_retriable() && (error.only.is_none() || activity.could_get(*error))
            })
            .collect();
        let output = self
            .output_topic()
            .await
            .filter(|_| step == FaultApi::Produce);
        self.hit_request(errors[turn % errors.len()].effect(output.as_deref(), Some(1)))
            .await
    }

    /// Returns when the fault has hit its request, or has expired.
    async fn hit_request(&self, effect: ClientEffect) -> Result<Vec<FaultId>, ControlError> {
        let fault = Fault::Client(ClientFault::for_all(effect));
        let id = self
            .run
            .handle
            .inject(fault, Some(REQUEST_WINDOW))
            .await?
            .id;
        while self.hold(10 * POLL_EVERY).await {
            let faults = self.run.handle.quick_status().await?.faults;
            if faults.iter().all(|active| active.id != id) {
                break;
            }
        }
        Ok(vec![id])
    }

    /// The topic of a rule's output, so that a client that feeds the input absorbs no fault.
    async fn output_topic(&self) -> Option<String> {
        let side = self.run.rules.first()?.outputs.first()?;
        let view = TopicReader::new(self.run.spec, self.run.handle)
            .fetch_metadata()
            .await
            .ok()?;
        side.topic(|name| view.topic(name).is_some())
            .map(str::to_owned)
    }

    /// Half of another engine's limit is enough for its usual failover.
    fn election_time(&self) -> Duration {
        let file = self.run.spec.engine.file();
        file.map_or(self.run.spec.settings.election_delay(), |file| {
            file.limits.outage / 2
        })
    }

    /// Lets time pass. Returns false as soon as the command has ended.
    async fn hold(&self, time: Duration) -> bool {
        timeout(time, self.ended.cancelled()).await.is_err()
    }
}

fn is_leaderless(error: &ControlError) -> bool {
    matches!(
        error.problem.as_deref(),
        Some((_, Problem::NoPartitionLeader(_)))
    )
}
