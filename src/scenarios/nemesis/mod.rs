//! Requests the faults of a scenario, and writes their start, proof and end to its history. "Nemesis" is
//! Jepsen's name for this.
//!
//! The supervisor injects and proves the faults. A cluster without one needs `--fault-commands`, unless it is
//! simulated.

mod begun_fault;
mod commands;
mod simulated_cluster;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use begun_fault::BegunFault;
use chronik_model::NodeId;
use chronik_model::defaults::PROGRESS_TIMEOUT;
use chronik_supervisor::wait::{poll_until, unmet};
use chronik_supervisor::{
    ClusterDir, ClusterHandle, ControlError, ControlErrorCode, DiskFault, Fault, LinkFault,
    ProcessFault, Selector,
};
pub use commands::FaultCommands;
pub(crate) use commands::RemoteNodes;
pub use simulated_cluster::SimulatedCluster;

use super::error::ScenarioError;
use super::history::{FaultBegan, FaultEnded, FaultKind, FaultNumber, FaultProven, Micros};
use super::workload::RunContext;
use crate::history::Event;

/// Time limit for a probe over a link that should work, on a busy machine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait until a node has a new process, on a busy machine.
const SPAWN_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub enum Injector {
    Supervisor(ClusterHandle),
    Commands(RemoteNodes),
    Simulation(Arc<dyn SimulatedCluster>),
}

/// Each method that injects a fault returns when it is proven, and fails if the cluster cannot have that
/// fault or it has no effect.
#[derive(Debug)]
pub struct Nemesis {
    injector: Injector,
    context: RunContext,
    max_fault_duration: Option<Duration>,
    active: BTreeMap<FaultNumber, BegunFault>,
}

impl Nemesis {
    /// Creates the fault injector of a scenario run. If `max_fault_duration` is set, the supervisor ends every fault
    /// after at most that time, so that a killed scenario leaves no fault active.
    pub fn new(
        injector: Injector,
        context: &RunContext,
        max_fault_duration: Option<Duration>,
    ) -> Self {
        Self {
            injector,
            context: context.clone(),
            max_fault_duration,
            active: BTreeMap::new(),
        }
    }

    /// Returns the handle for controlling the cluster through its supervisor process. Fails for an external cluster,
    /// which has no supervisor.
    pub fn handle(&self) -> Result<&ClusterHandle, ScenarioError> {
        match &self.injector {
            Injector::Supervisor(handle) => Ok(handle),
            Injector::Commands(_) | Injector::Simulation(_) => Err(ScenarioError::Unsupported(
                "this fault needs a cluster of chronik-dev".into(),
            )),
        }
    }

    /// The directory with the files of the nodes. Fails for an external cluster.
    pub(crate) fn dir(&self) -> Result<&ClusterDir, ScenarioError> {
        match &self.injector {
            Injector::Simulation(cluster) => Ok(cluster.dir()),
            _ => Ok(self.handle()?.dir()),
        }
    }

    /// Injects a fault of any kind and returns the number that identifies it. Fails if the cluster has no supervisor,
    /// or the supervisor cannot inject the fault.
    ///
    /// Does not wait for a leader election afterward, because other active faults may delay one for seconds.
    pub async fn inject(&mut self, fault: Fault) -> Result<FaultNumber, ScenarioError> {
        let number = match &fault {
            Fault::Process(node, fault) => self.begin((*fault).into(), &[*node], Vec::new()),
            Fault::Disk(node, fault) => self.begin((*fault).into(), &[*node], Vec::new()),
            Fault::Link(slow @ LinkFault::Slow { .. }) => {
                self.begin(FaultKind::Slow, &[], self.edges(slow))
            }
            Fault::Link(cut) => self.begin(FaultKind::Cut, &[], self.edges(cut)),
            Fault::Client(_) | Fault::Application(_) => {
                self.begin(FaultKind::Client, &[], Vec::new())
            }
        };
        self.active
            .entry(number)
            .and_modify(|active| active.fault = Some(fault.clone()));
        if let Some(proof) = self.send(number, &fault).await? {
            self.proven(number, proof);
        }
        if let Fault::Process(node, fault) = fault {
            self.note_exits(fault, &[node]);
        }
        Ok(number)
    }

    /// Returns the proof of the fault, if it has one already.
    async fn send(
        &mut self,
        number: FaultNumber,
        fault: &Fault,
    ) -> Result<Option<String>, ScenarioError> {
        if let Injector::Simulation(cluster) = &self.injector {
            return Ok(Some(cluster.inject(std::slice::from_ref(fault)).await?));
        }
        let injected = self
            .handle()?
            .inject(fault.clone(), self.max_fault_duration)
            .await?;
        self.active
            .entry(number)
            .and_modify(|active| active.id = Some(injected.id));
        Ok(injected.proof)
    }

    /// Sends SIGKILL to all `nodes` at once, and returns the number that identifies this fault. If a killed node was
    /// the controller, waits for a new leader. Fails if the nodes cannot be killed.
    pub async fn kill(&mut self, nodes: &[NodeId]) -> Result<FaultNumber, ScenarioError> {
        self.signal(ProcessFault::Kill, nodes).await
    }

    /// Sends SIGTERM to all `nodes` at the same moment, and returns the number that identifies this fault. If one of
    /// them is the controller, waits for a new leader. Fails if a node is already down, or its stop cannot be
    /// confirmed.
    pub async fn stop(&mut self, nodes: &[NodeId]) -> Result<FaultNumber, ScenarioError> {
        self.signal(ProcessFault::Stop, nodes).await
    }

    /// Pauses all `nodes` at once with SIGSTOP, and returns the id of this fault. If they include the controller
    /// and a majority keeps running, waits for a new leader. Fails if a node cannot be paused, for example because it
    /// is not running.
    pub async fn pause(&mut self, nodes: &[NodeId]) -> Result<FaultNumber, ScenarioError> {
        self.signal(ProcessFault::Pause, nodes).await
    }

    async fn signal(
        &mut self,
        fault: ProcessFault,
        nodes: &[NodeId],
    ) -> Result<FaultNumber, ScenarioError> {
        if let Injector::Commands(remote) = &self.injector {
            let remote = remote.clone();
            let connections = remote.connect(nodes).await?;
            let number = self.begin(fault.into(), nodes, Vec::new());
            self.proven(number, remote.inject(fault.into(), &connections).await?);
            return Ok(number);
        }
        let number = self.begin(fault.into(), nodes, Vec::new());
        let proof = if let Injector::Simulation(cluster) = &self.injector {
            let faults: Vec<_> = nodes
                .iter()
                .map(|node| Fault::Process(*node, fault))
                .collect();
            cluster.inject(&faults).await?
        } else {
            self.signal_through_supervisor(fault, nodes).await?
        };
        self.proven(number, proof);
        self.note_exits(fault, nodes);
        Ok(number)
    }

    /// Returns the proof.
    async fn signal_through_supervisor(
        &self,
        fault: ProcessFault,
        nodes: &[NodeId],
    ) -> Result<String, ScenarioError> {
        let acted = self
            .handle()?
            .apply_action(
                fault.action(),
                Selector::Nodes(nodes.to_vec()),
                self.max_fault_duration,
            )
            .await?;
        let proofs: Vec<String> = acted
            .faults
            .into_iter()
            .filter_map(|fault| fault.proof)
            .collect();
        if proofs.len() < nodes.len() {
            let error = ControlError::new(
                ControlErrorCode::NotReady,
                format!("cannot {} all nodes", fault.action()),
            );
            return Err(acted
                .warnings
                .into_iter()
                .fold(error, ControlError::with_detail)
                .into());
        }
        Ok(proofs.join("; "))
    }

    /// Not for a node on another machine, which may be back already, and lead again.
    fn note_exits(&self, fault: ProcessFault, nodes: &[NodeId]) {
        for node in nodes.iter().filter(|_| fault != ProcessFault::Pause) {
            self.context.leaders.record_exit(*node);
        }
    }

    /// Cuts the network links between the two `sides`, and returns the number that identifies this fault. Fails if one
    /// of those links does not work before the cut, or the supervisor cannot inject the fault.
    pub async fn partition(&mut self, sides: [&[NodeId]; 2]) -> Result<FaultNumber, ScenarioError> {
        let partition =
            LinkFault::Partition(sides.map(|side| side.iter().copied().collect()).to_vec());
        self.links_answer(&self.edges(&partition), "links carry bytes before the cut")
            .await?;
        self.inject(Fault::Link(partition)).await
    }

    /// Delays all traffic between two nodes, in each direction, and returns the number that identifies this fault.
    /// Fails if the cluster has no supervisor, or the supervisor cannot inject the fault.
    pub(crate) async fn slow_link(
        &mut self,
        a: NodeId,
        b: NodeId,
        delay: Duration,
    ) -> Result<FaultNumber, ScenarioError> {
        self.inject(Fault::Link(LinkFault::slow(a, b, delay))).await
    }

    /// Simulates a power loss on nodes that were already killed: at their next start, they drop or damage random
    /// unsynced writes. `seed` determines which ones. Fails if the cluster has no supervisor, or the supervisor cannot
    /// inject the fault.
    ///
    /// Restart the nodes, then pass the returned number to [`Self::end`], which verifies that the fault took effect.
    pub(crate) async fn cut_power(
        &mut self,
        nodes: &[NodeId],
        seed: u64,
    ) -> Result<FaultNumber, ScenarioError> {
        let number = self.begin(FaultKind::PowerLoss, nodes, Vec::new());
        for node in nodes {
            let seed = seed.wrapping_add(node.0);
            self.send(number, &Fault::Disk(*node, DiskFault::PowerLoss { seed }))
                .await?;
        }
        Ok(number)
    }

    /// Waits until a fault that targets a fixed number of client requests has affected that many. Then records the
    /// fault as confirmed and ended. Fails if the wait takes longer than `timeout`.
    pub(crate) async fn wait_until_exhausted(
        &mut self,
        number: FaultNumber,
        timeout: Duration,
    ) -> Result<(), ScenarioError> {
        let handle = self.handle()?;
        let id = self.active.get(&number).and_then(|active| active.id);
        let used = poll_until("the fault hits its requests", timeout, async || {
            let activity = handle.activity().await?;
            id.filter(|id| activity.used_faults.contains(id))
                .ok_or_else(|| unmet!("the relays still wait for requests"))
        });
        used.await?;
        self.proven(
            number,
            String::from("the relays have applied it to all of its requests"),
        );
        self.record_end(number, self.context.recorder.now());
        Ok(())
    }

    /// Ends a fault. Fails if the affected nodes or links do not work again in time.
    pub async fn end(&mut self, number: FaultNumber) -> Result<(), ScenarioError> {
        let Some(active) = self.active.get(&number).cloned() else {
            return Ok(());
        };
        let at = self.context.recorder.now();
        self.revert(&active).await?;
        self.record_end(number, at);
        let mut healed = active.began.edges;
        healed.retain(|edge| !self.active.values().any(|other| other.touches(*edge)));
        self.links_answer(&healed, "healed links carry bytes").await
    }

    /// Ends an injected fault without waiting until the affected nodes or links work again. Fails if a killed or
    /// stopped node cannot be restarted.
    pub(crate) async fn end_without_waiting(
        &mut self,
        number: FaultNumber,
    ) -> Result<(), ScenarioError> {
        let Some(active) = self.active.get(&number).cloned() else {
            return Ok(());
        };
        let at = self.context.recorder.now();
        let starts = matches!(active.began.kind, FaultKind::Kill | FaultKind::Stop);
        tokio::select! {
            biased;
            reverted = self.revert(&active) => reverted?,
            running = self.running(&active.began.nodes), if starts => running?,
        }
        self.record_end(number, at);
        Ok(())
    }

    /// Ends all active faults. Returns one message for each fault that cannot be ended.
    pub(crate) async fn heal_all(&mut self) -> Vec<String> {
        let mut failures = Vec::new();
        for number in self.active.keys().copied().collect::<Vec<_>>() {
            failures.extend(self.end(number).await.err().map(|error| error.to_string()));
        }
        failures
    }

    async fn revert(&self, active: &BegunFault) -> Result<(), ScenarioError> {
        let FaultBegan {
            fault, kind, nodes, ..
        } = &active.began;
        if *kind == FaultKind::PowerLoss {
            let dir = self.dir()?;
            if !nodes.iter().any(|node| dir.is_power_loss_pending(*node)) {
                let proof = "every node has applied the cut to its files";
                self.proven(*fault, proof.to_owned());
            }
            return Ok(());
        }
        match &self.injector {
            Injector::Commands(remote) => remote.undo(*kind, nodes).await,
            Injector::Supervisor(handle) => Ok(active.revert_through(handle).await?),
            Injector::Simulation(cluster) => Ok(active.revert_in(&**cluster).await?),
        }
    }

    fn edges(&self, fault: &LinkFault) -> Vec<(NodeId, NodeId)> {
        fault.edges(&self.context.brokers.keys().copied().collect::<Vec<_>>())
    }

    fn begin(
        &mut self,
        kind: FaultKind,
        nodes: &[NodeId],
        edges: Vec<(NodeId, NodeId)>,
    ) -> FaultNumber {
        let recorder = &self.context.recorder;
        let fault = recorder.next_fault();
        let began = FaultBegan {
            at: recorder.now(),
            fault,
            kind,
            nodes: nodes.to_vec(),
            edges,
        };
        recorder.record(Event::FaultBegan(began.clone()));
        self.active.insert(
            fault,
            BegunFault {
                began,
                fault: None,
                id: None,
            },
        );
        fault
    }

    fn proven(&self, fault: FaultNumber, proof: String) {
        let recorder = &self.context.recorder;
        let at = recorder.now();
        recorder.record(Event::FaultProven(FaultProven { at, fault, proof }));
    }

    fn record_end(&mut self, fault: FaultNumber, at: Micros) {
        self.active.remove(&fault);
        self.context
            .recorder
            .record(Event::FaultEnded(FaultEnded { at, fault }));
    }

    async fn running(&self, nodes: &[NodeId]) -> Result<(), ScenarioError> {
        // A simulated process starts in the first step of `revert`.
        if matches!(self.injector, Injector::Simulation(_)) {
            return Ok(());
        }
        let handle = self.handle()?;
        poll_until("killed nodes start", SPAWN_TIMEOUT, async || {
            let status = handle.quick_status().await?;
            nodes
                .iter()
                .find(|node| status.nodes[node.position()].pid.is_none())
                .map_or(Ok(()), |node| Err(unmet!("{node} is not running")))
        })
        .await
        .map_err(ScenarioError::from)
    }

    async fn links_answer(
        &self,
        edges: &[(NodeId, NodeId)],
        what: &str,
    ) -> Result<(), ScenarioError> {
        // A simulated link has no relay that could fail.
        if matches!(self.injector, Injector::Simulation(_)) {
            return Ok(());
        }
        for (from, to) in edges {
            let handle = self.handle()?;
            let timeout = self.context.recorder.extend_timeout(ANSWER_TIMEOUT);
            poll_until(what, PROGRESS_TIMEOUT, async || {
                let answered = handle.probe_link(*from, *to, timeout).await;
                answered.map_err(|why| unmet!("{from} to {to}: {why}"))
            })
            .await?;
        }
        Ok(())
    }
}

impl From<ProcessFault> for FaultKind {
    fn from(fault: ProcessFault) -> Self {
        match fault {
            ProcessFault::Kill => Self::Kill,
            ProcessFault::Stop => Self::Stop,
            ProcessFault::Pause => Self::Pause,
        }
    }
}

impl From<DiskFault> for FaultKind {
    fn from(fault: DiskFault) -> Self {
        match fault {
            DiskFault::Full => Self::DiskFull,
            DiskFault::Slow(_) => Self::DiskSlow,
            DiskFault::Loss => Self::DiskLoss,
            DiskFault::Damage { .. } => Self::DiskDamage,
            DiskFault::PowerLoss { .. } => Self::PowerLoss,
        }
    }
}
