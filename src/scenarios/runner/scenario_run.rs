//! The steps that scenarios are made of: load, faults, phases and the waits between them.
//!
//! Most steps wait for a condition until a deadline. If the cluster misses the deadline, the step
//! returns [`ScenarioError::TimedOut`], which the runner records as a failed expectation.

use std::time::Duration;

use chronik_client::admin::{self, ClusterView};
use chronik_model::NodeId;
use chronik_supervisor::wait::{Unmet, poll_until_sync, unmet};
use tokio::task::JoinSet;

use super::RunPlan;
use super::expectations::ActiveException;
use super::load_control::{LoadControl, MAX_DIVISOR};
use super::target::{Target, TargetCluster};
use crate::error::ScenarioError;
use crate::history::{
    Event, FaultNumber, Healed, History, LEAST_ACKS, LogEnd, Micros, Milestone, Phase, PhaseMark,
    TopicPartition,
};
use crate::nemesis::{Injector, Nemesis, RemoteNodes};
use crate::workload::{LoadTopic, Replica, RunContext, Workload, abort, start_metadata_observers};

/// If the cluster was running before the scenario, its supervisor ends each fault after this time,
/// in case the scenario is killed. This is longer than any fault of a scenario.
const MAX_FAULT_DURATION: Duration = Duration::from_mins(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a majority of every partition's voters can reach each other during a phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Majority {
    /// A PASS needs acked records from the phase.
    Kept,
    /// The phase may have no acked record.
    Lost,
}

/// A running scenario and its cluster.
///
/// Each method that waits for the cluster or reads from it fails with [`ScenarioError::TimedOut`] at its
/// deadline, or with the error of a request or fault that it does not retry.
#[derive(Debug)]
pub struct ScenarioRun {
    pub plan: RunPlan,
    pub context: RunContext,
    pub cluster: TargetCluster,
    /// Injects and reverts faults. `None` for [`Target::Foreign`] without fault commands.
    pub nemesis: Option<Nemesis>,
    /// The topics created so far.
    pub topics: Vec<LoadTopic>,
    /// The names of all topics of this run start with this prefix, which no other run uses.
    pub prefix: String,
    pub workloads: Vec<Workload>,
    /// Topics under continuous load. [`ScenarioRun::wait_for_acks`] waits for acks from each of their
    /// partitions.
    pub loaded: Vec<LoadTopic>,
    pub observers: JoinSet<()>,
    /// Clients that search in the background.
    pub searchers: JoinSet<()>,
    /// The exception for the clients that an open transaction holds up.
    pub blocked: Option<ActiveException>,
    load_control: JoinSet<()>,
}

impl ScenarioRun {
    /// Creates the state for one run of a scenario, and starts background tasks that monitor the cluster and its
    /// load. The names of the run's topics start with `topic_prefix`.
    pub fn new(
        plan: &RunPlan,
        topic_prefix: String,
        context: RunContext,
        cluster: TargetCluster,
    ) -> Self {
        let handle = cluster.handle.clone();
        // A cluster that was started for the scenario is removed at the end, so its faults need no
        // time limit.
        let lasting = matches!(plan.target, Target::Named(_)).then_some(MAX_FAULT_DURATION);
        let injector = match &plan.target {
            Target::Foreign(_, Some(commands)) => Some(Injector::Commands(RemoteNodes::new(
                commands.clone(),
                context.brokers.clone(),
                &plan.engine,
            ))),
            _ => handle
                .map(Injector::Supervisor)
                .or(plan.simulation.clone().map(Injector::Simulation)),
        };
        Self {
            plan: plan.clone(),
            nemesis: injector.map(|injector| Nemesis::new(injector, &context, lasting)),
            observers: start_metadata_observers(&context),
            searchers: JoinSet::new(),
            load_control: JoinSet::from_iter(
                [LoadControl::new(plan).run(context.recorder.clone())],
            ),
            context,
            cluster,
            topics: Vec::new(),
            prefix: topic_prefix,
            workloads: Vec::new(),
            loaded: Vec::new(),
            blocked: None,
        }
    }

    /// The time within which the cluster must make progress whenever a quorum can communicate.
    pub(crate) fn progress_timeout(&self) -> Duration {
        self.plan.engine.max_stall() + 2 * self.plan.latency_allowance()
    }

    /// Returns the timeout for the scenario's own requests, as opposed to those of the producers and consumers that
    /// generate load.
    pub fn timeout(&self) -> Duration {
        self.context.recorder.extend_timeout(ANSWER_TIMEOUT)
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.context.brokers.keys().copied().collect()
    }

    /// The nodes except those in `excluded_nodes`.
    pub(crate) fn nodes_except(&self, excluded_nodes: &[NodeId]) -> Vec<NodeId> {
        let mut nodes = self.nodes();
        nodes.retain(|node| !excluded_nodes.contains(node));
        nodes
    }

    /// Picks a node that has a replica of `partition`, excluding the nodes in `leaders`. The scenario's random seed
    /// determines the choice. Fails if all replicas are excluded.
    pub(crate) fn pick_follower(
        &self,
        partition: TopicPartition,
        leaders: &[NodeId],
    ) -> Result<NodeId, ScenarioError> {
        let followers: Vec<NodeId> = self.context.recorder.with_history(|history| {
            history
                .replicas_of(partition)
                .iter()
                .copied()
                .filter(|node| !leaders.contains(node))
                .collect()
        });
        let none = || ScenarioError::Unsupported(String::from("every replica leads a partition"));
        let chosen = self.plan.seed as usize % followers.len().max(1);
        followers.get(chosen).copied().ok_or_else(none)
    }

    /// The largest possible minority of the nodes that includes `node`.
    pub(crate) fn minority_with(&self, node: NodeId) -> Vec<NodeId> {
        let mut nodes = self.nodes();
        nodes.sort_by_key(|other| *other != node);
        nodes.truncate(nodes.len().div_ceil(2) - 1);
        nodes
    }

    /// Picks the largest possible minority of the cluster's nodes, such as 2 of 5, and prefers nodes that lead a
    /// partition. `leaders` lists the leader of each partition.
    pub(crate) fn pick_minority(&self, leaders: &[NodeId]) -> Vec<NodeId> {
        let mut nodes = self.nodes();
        nodes.sort_by_key(|node| (!leaders.contains(node), leaders.first() == Some(node)));
        nodes.truncate(nodes.len().div_ceil(2) - 1);
        nodes
    }

    /// Makes producers that are started after this call send record values of at least `size` bytes.
    pub(crate) fn enlarge_records(&mut self, size: usize) {
        self.plan.size = self.plan.size.max(size);
    }

    /// Time since the start of the scenario.
    pub fn now(&self) -> Micros {
        self.context.recorder.now()
    }

    /// Appends an event to the run's history.
    pub fn record(&self, event: Event) {
        self.context.recorder.record(event);
    }

    /// Shows the current step in the progress display.
    pub fn step(&self, step: &str) {
        self.context.recorder.set_step(step);
    }

    /// Returns the `Nemesis`, which injects faults. Fails if this cluster does not support
    /// faults.
    pub fn nemesis(&mut self) -> Result<&mut Nemesis, ScenarioError> {
        let none = || {
            ScenarioError::Unsupported(String::from("faults cannot be injected into this cluster"))
        };
        self.nemesis.as_mut().ok_or_else(none)
    }

    /// Asks every node for its current metadata. Fails if a node does not respond.
    pub async fn fetch_metadata(&self) -> Result<Vec<(NodeId, ClusterView)>, Unmet> {
        self.views_of(None).await
    }

    /// Asks every node for the metadata of `topics`, or of all topics if it is `None`. Fails if a node does not
    /// respond.
    pub(crate) async fn views_of(
        &self,
        topics: Option<&[&str]>,
    ) -> Result<Vec<(NodeId, ClusterView)>, Unmet> {
        let views = self.context.brokers.iter().map(async |(node, addr)| {
            let mut view = admin::metadata(addr, topics, self.timeout())
                .await
                .map_err(|error| unmet!("{node}: {error}"))?;
            // The ISR is a set, so nodes may list it in any order.
            for partition in view
                .topics
                .iter_mut()
                .flat_map(|topic| &mut topic.partitions)
            {
                partition.isr.sort_unstable();
            }
            Ok::<_, Unmet>((*node, view))
        });
        futures::future::try_join_all(views).await
    }

    /// Records that the scenario begins to inject faults. Call it again if `majority` changes.
    pub(crate) fn enter_fault_phase(&self, majority: Majority) {
        self.enter_phase(Phase::During, majority);
    }

    fn enter_phase(&self, phase: Phase, majority: Majority) {
        let at = self.now();
        self.record(Event::Phase(PhaseMark {
            at,
            phase,
            quorum: majority == Majority::Kept,
        }));
    }

    /// Begins the scenario's initial, fault-free phase, and waits until records are acked and consumed. If the wait
    /// times out, records a scenario failure but returns `Ok`, so that the later phases still run.
    pub(crate) async fn begin_initial_phase(&self) -> Result<(), ScenarioError> {
        self.enter_phase(Phase::Before, Majority::Kept);
        self.expect_in_time(self.wait_for_acks("load before the fault").await)?;
        self.expect_in_time(self.wait_until_load_is_carried().await)
    }

    /// Ends a scenario by checking that the cluster works again. Call it after all faults are healed.
    ///
    /// Starts new clients, waits until new records are acked, and then records the replicas' final contents for the
    /// checker. Fails if one of these steps times out.
    pub async fn finish(&mut self) -> Result<(), ScenarioError> {
        self.record_all_healed();
        self.enter_phase(Phase::After, Majority::Kept);
        self.add_new_clients().await?;
        self.wait_for_acks("load after healing").await?;
        self.run_final_checks().await
    }

    /// Records that all faults are healed. The checker only compares replicas and metadata that
    /// were read after this.
    pub(crate) fn record_all_healed(&self) {
        let at = self.now();
        self.record(Event::Healed(Healed { at }));
    }

    /// Lets the workload run until at least [`RunPlan::messages`] more records are acked, and the consumers have begun
    /// to read them. With N partitions under load, each must ack at least 1/(2N) of that number, so that a stalled
    /// partition is noticed.
    ///
    /// Fails if the acks time out.
    pub(crate) async fn wait_for_acks(&self, progress_text: &str) -> Result<(), ScenarioError> {
        self.step(progress_text);
        let wanted = self.plan.messages.max(LEAST_ACKS + LEAST_ACKS / 10);
        let since = self.now();
        let partitions: Vec<_> = self
            .loaded
            .iter()
            .flat_map(LoadTopic::all_partitions)
            .collect();
        let share = wanted / partitions.len().max(1) as u64;
        let each = share / 2;
        // The load may be reduced during the wait, and then the records become due later.
        let within = self
            .loaded
            .iter()
            .map(|topic| 2 * u32::from(MAX_DIVISOR) * self.time_to_send(topic, share))
            .fold(self.progress_timeout(), Duration::max);
        poll_until_sync("records are acked", within, || {
            let acked: Vec<u64> = partitions
                .iter()
                .map(|partition| self.acked(*partition, since))
                .collect();
            let all = acked.iter().sum::<u64>();
            if all >= wanted && acked.iter().all(|acked| *acked >= each) {
                return Ok(());
            }
            Err(unmet!(
                "{all} of {wanted} records acked, by partition {acked:?}"
            ))
        })
        .await?;
        self.wait_for_consumers(since).await
    }

    fn acked(&self, partition: TopicPartition, since: Micros) -> u64 {
        self.context.recorder.with_history(|history| {
            history
                .attempts
                .iter()
                .rev()
                .take_while(|attempt| attempt.answered >= since)
                .filter(|one| one.partition == partition && one.is_acked())
                .map(|attempt| u64::from(attempt.values.1))
                .sum()
        })
    }

    /// The offset after the last acked record of a partition, or 0 if there is none.
    pub(crate) fn acked_end(&self, partition: TopicPartition) -> i64 {
        self.context.recorder.acked_end(partition)
    }

    /// Waits until the scenario's producers have received acks for `record_count` records in total. Fails on a timeout,
    /// which is [`Self::progress_timeout`] plus the time in which one partition of `topic` would get them.
    pub(crate) async fn wait_for_ack_count(
        &self,
        topic: &LoadTopic,
        record_count: u64,
    ) -> Result<(), ScenarioError> {
        let within = self.progress_timeout() + self.time_to_send(topic, record_count);
        poll_until_sync("every record is acked", within, || {
            match self.context.recorder.acked_count() {
                acked if acked >= record_count => Ok(()),
                acked => Err(unmet!("{acked} of {record_count} records are acked")),
            }
        })
        .await
        .map_err(ScenarioError::from)
    }

    /// Waits until a node's metadata names a leader of the partition, and returns the leader. Fails if that
    /// takes longer than [`Self::progress_timeout`].
    pub(crate) async fn wait_for_leader(
        &self,
        partition: TopicPartition,
    ) -> Result<NodeId, ScenarioError> {
        poll_until_sync("a partition has a leader", self.progress_timeout(), || {
            let leader = self.context.leaders.leader_of(partition);
            leader.ok_or_else(|| unmet!("no node reports one"))
        })
        .await
        .map_err(ScenarioError::from)
    }

    /// Waits until every partition of `topic` has a leader that is not in `old_leaders`. Fails after the timeout
    /// [`Self::progress_timeout`].
    ///
    /// A cluster that chronik-dev does not supervise may quickly move leadership back to a node in `old_leaders`. There
    /// it is enough that the partition had a new leader at some time since the last fault.
    pub(crate) async fn await_new_leaders(
        &self,
        topic: &LoadTopic,
        old_leaders: &[NodeId],
    ) -> Result<(), ScenarioError> {
        self.step("waiting for new leaders");
        poll_until_sync("new leaders are elected", self.progress_timeout(), || {
            for partition in topic.all_partitions() {
                let has_changed =
                    |history: &History| had_new_leader(history, partition, old_leaders);
                match self.context.leaders.leader_of(partition) {
                    Some(leader) if !old_leaders.contains(&leader) => {}
                    _ if !self.plan.target.is_supervised()
                        && self.context.recorder.with_history(has_changed) => {}
                    Some(leader) => {
                        return Err(unmet!("partition {} is still led by {leader}", partition.1));
                    }
                    None => {
                        return Err(unmet!(
                            "no node reports a new leader of partition {}",
                            partition.1
                        ));
                    }
                }
            }
            Ok(())
        })
        .await
        .map_err(ScenarioError::from)
    }

    /// Ends a fault and waits until the affected nodes or links work again. Fails if the cluster does not
    /// support faults, or the fault cannot be reverted.
    pub async fn end_fault(&mut self, fault: FaultNumber) -> Result<(), ScenarioError> {
        self.step("ending the fault");
        self.nemesis()?.end(fault).await
    }

    /// Asks `node` for the high watermark of its replica of `partition`. `topic` is the name of the partition's topic.
    /// Fails if the node returns an error or does not respond.
    pub async fn high_watermark(
        &self,
        node: NodeId,
        topic: &str,
        partition: TopicPartition,
    ) -> Result<LogEnd, Unmet> {
        let replica = Replica {
            context: &self.context,
            node,
            topic,
            partition,
        };
        let start = self.log_start(node, topic, partition.1).await?;
        replica.log_end(start).await
    }

    /// Records in the run's history that the event `name`, such as [`REJOINED`], happened now. `node` is the node that
    /// it concerns, if any. Timing metrics use these events as their end points.
    pub(crate) fn record_milestone(&self, name: &str, node: Option<NodeId>) {
        self.record(Event::Milestone(Milestone {
            at: self.now(),
            what: name.to_owned(),
            node,
        }));
    }

    /// Waits until `duration` has passed since `started_at`, which is measured from the start of the scenario. Fails
    /// only on a timeout, which is longer than `duration`.
    pub(crate) async fn wait_until_elapsed(
        &self,
        started_at: Micros,
        duration: Duration,
    ) -> Result<(), ScenarioError> {
        poll_until_sync(
            "time passes",
            duration + self.progress_timeout(),
            || match self.now().since(started_at) {
                passed if passed >= duration => Ok(()),
                passed => Err(unmet!("{} ms have passed", passed.as_millis())),
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Stops the scenario's test clients and the tasks that monitor the cluster, so that they add no more events to the
    /// history.
    pub(crate) async fn stop_recording(&mut self) {
        abort(&mut self.observers).await;
        abort(&mut self.searchers).await;
        for workload in self.workloads.drain(..) {
            workload.end().await;
        }
        self.blocked = None;
        self.cluster.stop_events().await;
        abort(&mut self.load_control).await;
    }
}

/// Whether a node outside `old` has led a partition in an epoch that began after the last fault.
fn had_new_leader(history: &History, partition: TopicPartition, old: &[NodeId]) -> bool {
    let fault = history
        .faults
        .last()
        .map_or(Micros::MAX, |fault| fault.began.at);
    let epoch = history
        .metadata_of(partition)
        .filter(|(response, _)| response.at < fault)
        .map(|(_, seen)| seen.epoch)
        .max();
    let mut all = history.metadata_of(partition);
    all.any(|(_, seen)| {
        Some(seen.epoch) > epoch && seen.leader.is_some_and(|leader| !old.contains(&leader))
    })
}
