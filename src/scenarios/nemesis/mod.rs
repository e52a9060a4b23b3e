//! Injects faults into a cluster, proves that they are active, and reverts them. "Nemesis" is
//! Jepsen's name for this.
//!
//! The history gets an event when a fault begins, when it is proven and when it ends. Faults are
//! injected through the supervisor, which owns the processes and the links. Proofs come from the
//! operating system and from probes.

mod commands;
mod disk;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;

use super::error::{ScenarioError, until};
use super::history::{Event, FaultBegan, FaultEnded, FaultId, FaultKind, FaultProven, Micros};
use super::workload::{Leaders, Recorder, RunContext};
use crate::model::NodeId;
use crate::platform::ProcessInfo;
use crate::supervisor::{
    ClusterHandle, ClusterStatus, Fault, NodeAction, NodeState, NodeView, Selector,
};

pub use commands::{FaultCommands, RemoteNodes};
pub use disk::{FileClass, has_all_classes};

/// A probe without an answer in this time proves that the link is blocked; working links answer in
/// a few ms.
const PROBE_TIMEOUT: Duration = Duration::from_millis(60);
/// Time limit for a probe over a link that should work, on a busy machine.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Longest wait for the proof of a fault, on a busy machine. Normally a signal takes effect within
/// microseconds.
const PROOF_WITHIN: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub enum Injector {
    Supervisor(ClusterHandle),
    Commands(RemoteNodes),
}

#[derive(Debug)]
pub struct Nemesis {
    injector: Injector,
    recorder: Recorder,
    leaders: Leaders,
    lasting: Option<Duration>,
    active: BTreeMap<FaultId, ActiveFault>,
}

#[derive(Debug, Clone)]
struct ActiveFault {
    began: FaultBegan,
    /// The request with which the supervisor broke the links; `None` for other kinds of faults.
    links: Option<Fault>,
}

impl ActiveFault {
    /// Whether a probe from one node to another may get no answer because of this fault.
    fn touches(&self, (from, to): (NodeId, NodeId)) -> bool {
        let FaultBegan { nodes, edges, .. } = &self.began;
        match self.began.kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Pause => {
                nodes.contains(&from) || nodes.contains(&to)
            }
            // Check both directions, because the answer to a probe travels back.
            _ => edges.contains(&(from, to)) || edges.contains(&(to, from)),
        }
    }
}

/// When the injection of a signal ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitFor {
    Proof,
    /// If the signal hits the metadata leader, also until another node leads.
    NewLeader,
}

impl Nemesis {
    /// With `lasting`, the supervisor ends every fault after that time at the latest, so that a
    /// killed scenario leaves none behind.
    pub fn new(injector: Injector, context: &RunContext, lasting: Option<Duration>) -> Self {
        Self {
            injector,
            recorder: context.recorder.clone(),
            leaders: context.leaders.clone(),
            lasting,
            active: BTreeMap::new(),
        }
    }

    pub fn handle(&self) -> Result<&ClusterHandle, ScenarioError> {
        match &self.injector {
            Injector::Supervisor(handle) => Ok(handle),
            Injector::Commands(_) => Err(ScenarioError::Unsupported(
                "this fault needs a cluster of chronik-dev".into(),
            )),
        }
    }

    /// Sends SIGKILL. The fault is proven when the processes are gone.
    pub async fn kill(&mut self, nodes: &[NodeId]) -> Result<FaultId, ScenarioError> {
        self.signal(FaultKind::Kill, nodes, WaitFor::NewLeader)
            .await
    }

    /// Sends SIGTERM. The fault is proven when the processes are gone.
    pub async fn stop(&mut self, nodes: &[NodeId]) -> Result<FaultId, ScenarioError> {
        self.signal(FaultKind::Stop, nodes, WaitFor::NewLeader)
            .await
    }

    /// Sends SIGSTOP. The fault is proven when the processes are in state T (stopped).
    pub async fn pause(&mut self, nodes: &[NodeId]) -> Result<FaultId, ScenarioError> {
        self.signal(FaultKind::Pause, nodes, WaitFor::NewLeader)
            .await
    }

    /// Kills or pauses a node without waiting for a new leader, which other faults may prevent for seconds.
    pub async fn begin_early(
        &mut self,
        kind: FaultKind,
        node: NodeId,
    ) -> Result<FaultId, ScenarioError> {
        self.signal(kind, &[node], WaitFor::Proof).await
    }

    /// Kills, stops or pauses nodes, and proves it.
    async fn signal(
        &mut self,
        kind: FaultKind,
        nodes: &[NodeId],
        wait_for: WaitFor,
    ) -> Result<FaultId, ScenarioError> {
        if let Injector::Commands(remote) = &self.injector {
            let remote = remote.clone();
            let connections = remote.connect(nodes).await?;
            let fault = self.begin(kind, nodes);
            self.proven(fault, remote.inject(kind, &connections).await?);
            return Ok(fault);
        }
        let before = self.handle()?.nodes().await?;
        let fault = self.begin(kind, nodes);
        let action = match kind {
            FaultKind::Pause => NodeAction::Pause,
            FaultKind::Stop => NodeAction::Stop,
            _ => NodeAction::Kill,
        };
        let proof = if kind == FaultKind::Pause {
            paused
        } else {
            gone
        };
        let mut proven = pin!(self.prove(fault, nodes, &before, proof));
        tokio::select! {
            acted = self.act(action, nodes) => {
                acted?;
                proven.await?;
            }
            result = &mut proven, if wait_for == WaitFor::Proof => result?,
        }
        // Not for a node on another machine, which may be back already, and lead again.
        if kind != FaultKind::Pause {
            for node in nodes {
                self.leaders.exited(*node);
            }
        }
        Ok(fault)
    }

    /// Partitions the cluster into two sides. The fault is proven when probes of all links between
    /// the sides get no answer.
    pub async fn partition(&mut self, sides: [&[NodeId]; 2]) -> Result<FaultId, ScenarioError> {
        let groups = sides.map(|side| side.iter().copied().collect::<BTreeSet<_>>());
        let partition = Fault::Partition(groups.to_vec());
        let edges = edges(sides);
        self.links_answer(&edges, "links carry bytes before the cut")
            .await?;
        self.break_links(FaultKind::Cut, partition, edges).await
    }

    /// Drops all traffic from one node to another. The fault is proven when a probe in that
    /// direction gets no answer.
    pub async fn cut(&mut self, from: NodeId, to: NodeId) -> Result<FaultId, ScenarioError> {
        let cut = Fault::Cut { from, to };
        self.break_links(FaultKind::Cut, cut, vec![(from, to)])
            .await
    }

    /// Delays all traffic between two nodes. The fault is proven when probes get no answer within
    /// [`PROBE_TIMEOUT`]. Probe and answer are both delayed, so `delay` must be more than half of
    /// that time.
    pub async fn slow(
        &mut self,
        a: NodeId,
        b: NodeId,
        delay: Duration,
    ) -> Result<FaultId, ScenarioError> {
        let slow = Fault::Slow { a, b, delay };
        self.break_links(FaultKind::Slow, slow, vec![(a, b), (b, a)])
            .await
    }

    async fn break_links(
        &mut self,
        kind: FaultKind,
        links: Fault,
        edges: Vec<(NodeId, NodeId)>,
    ) -> Result<FaultId, ScenarioError> {
        let fault = self.begin_on(kind, &[], edges.clone(), Some(links.clone()));
        self.handle()?.break_links(links, self.lasting).await?;
        let proof = until("every broken link is blocked", PROOF_WITHIN, async || {
            self.links_blocked(&edges).await
        });
        self.proven(fault, proof.await?);
        Ok(fault)
    }

    /// Ends a fault, and waits until the affected nodes or links work again.
    pub async fn end(&mut self, fault: FaultId) -> Result<(), ScenarioError> {
        let Some(active) = self.active.get(&fault).cloned() else {
            return Ok(());
        };
        let at = self.recorder.now();
        self.revert(&active.began).await?;
        self.ended(fault, at);
        Ok(())
    }

    /// Ends all active faults. Returns one message for each fault that cannot be ended.
    pub async fn heal_all(&mut self) -> Vec<String> {
        let mut failures = Vec::new();
        for (fault, active) in self.active.clone() {
            let at = self.recorder.now();
            match self.revert(&active.began).await {
                Ok(()) => self.ended(fault, at),
                Err(error) => failures.push(error.to_string()),
            }
        }
        failures
    }

    async fn revert(&self, began: &FaultBegan) -> Result<(), ScenarioError> {
        if let Injector::Commands(remote) = &self.injector {
            return remote.undo(began.kind, &began.nodes).await;
        }
        match began.kind {
            FaultKind::Kill | FaultKind::Stop => self.act(NodeAction::Start, &began.nodes).await,
            FaultKind::Pause => self.act(NodeAction::Resume, &began.nodes).await,
            FaultKind::Cut | FaultKind::Slow => {
                self.heal_but(began.fault).await?;
                let mut whole = began.edges.clone();
                whole.retain(|edge| !self.others(began.fault).any(|other| other.touches(*edge)));
                self.links_answer(&whole, "healed links carry bytes").await
            }
            // There is nothing to revert, because the node repairs its files itself.
            FaultKind::DiskLoss | FaultKind::DiskDamage => Ok(()),
            FaultKind::PowerLoss => {
                self.prove_cut(began);
                Ok(())
            }
            FaultKind::DiskFull => self.remove_quotas(&began.nodes),
        }
    }

    /// Heals all links, because the supervisor cannot heal single ones, then injects the other link
    /// faults again.
    async fn heal_but(&self, healed: FaultId) -> Result<(), ScenarioError> {
        self.handle()?.heal().await?;
        for links in self.others(healed).filter_map(|other| other.links.clone()) {
            self.handle()?.break_links(links, self.lasting).await?;
        }
        Ok(())
    }

    fn others(&self, but: FaultId) -> impl Iterator<Item = &ActiveFault> {
        let faults = self.active.values();
        faults.filter(move |active| active.began.fault != but)
    }

    fn begin(&mut self, kind: FaultKind, nodes: &[NodeId]) -> FaultId {
        self.begin_on(kind, nodes, Vec::new(), None)
    }

    fn begin_on(
        &mut self,
        kind: FaultKind,
        nodes: &[NodeId],
        edges: Vec<(NodeId, NodeId)>,
        links: Option<Fault>,
    ) -> FaultId {
        let fault = self.recorder.next_fault();
        let began = FaultBegan {
            at: self.recorder.now(),
            fault,
            kind,
            nodes: nodes.to_vec(),
            edges,
        };
        self.recorder.record(Event::FaultBegan(began.clone()));
        self.active.insert(fault, ActiveFault { began, links });
        fault
    }

    async fn prove(
        &self,
        fault: FaultId,
        nodes: &[NodeId],
        before: &ClusterStatus,
        proof: fn(u32, &NodeView) -> Result<String, String>,
    ) -> Result<(), ScenarioError> {
        let handle = self.handle()?;
        let proof = until("the fault is proven", PROOF_WITHIN, async || {
            let now = handle.nodes().await;
            let now = now.map_err(|error| error.to_string())?;
            let mut proofs = Vec::new();
            for node in nodes {
                let was = view(before, *node)?;
                let pid = was.pid.ok_or_else(|| format!("{node} was not running"))?;
                proofs.push(proof(pid, view(&now, *node)?)?);
            }
            Ok(proofs.join("; "))
        });
        self.proven(fault, proof.await?);
        Ok(())
    }

    pub fn proven(&self, fault: FaultId, proof: String) {
        let at = self.recorder.now();
        self.recorder
            .record(Event::FaultProven(FaultProven { at, fault, proof }));
    }

    fn ended(&mut self, fault: FaultId, at: Micros) {
        self.active.remove(&fault);
        self.recorder
            .record(Event::FaultEnded(FaultEnded { at, fault }));
    }

    /// Ends a fault without waiting until the affected nodes or links work again.
    pub async fn end_early(&mut self, fault: FaultId) -> Result<(), ScenarioError> {
        let Some(ActiveFault { began, .. }) = self.active.get(&fault).cloned() else {
            return Ok(());
        };
        let at = self.recorder.now();
        match began.kind {
            FaultKind::Kill | FaultKind::Stop => tokio::select! {
                started = self.act(NodeAction::Start, &began.nodes) => started?,
                running = self.running(&began.nodes) => running?,
            },
            FaultKind::Cut | FaultKind::Slow => self.heal_but(fault).await?,
            _ => self.revert(&began).await?,
        }
        self.ended(fault, at);
        Ok(())
    }

    async fn running(&self, nodes: &[NodeId]) -> Result<(), ScenarioError> {
        let handle = self.handle()?;
        until("killed nodes start", PROOF_WITHIN, async || {
            let status = handle.nodes().await;
            let status = status.map_err(|error| error.to_string())?;
            for node in nodes {
                let pid = view(&status, *node)?.pid;
                pid.ok_or_else(|| format!("{node} is not running"))?;
            }
            Ok(())
        })
        .await
    }

    async fn act(&self, action: NodeAction, nodes: &[NodeId]) -> Result<(), ScenarioError> {
        let reverts = matches!(action, NodeAction::Start | NodeAction::Resume);
        let lasting = self.lasting.filter(|_| !reverts);
        let select = Selector::Nodes(nodes.to_vec());
        self.handle()?.act(action, select, lasting).await?;
        Ok(())
    }

    async fn links_answer(
        &self,
        edges: &[(NodeId, NodeId)],
        what: &str,
    ) -> Result<(), ScenarioError> {
        let handle = self.handle()?;
        until(what, ANSWER_WITHIN, async || {
            for (from, to) in edges {
                let answered = handle.probe_link(*from, *to, ANSWER_WITHIN).await;
                answered.map_err(|why| format!("{from} to {to}: {why}"))?;
            }
            Ok(())
        })
        .await
    }

    /// Probes all links at the same time. Fails if any probe is answered.
    async fn links_blocked(&self, edges: &[(NodeId, NodeId)]) -> Result<String, String> {
        let handle = self.handle().map_err(|error| error.to_string())?;
        let probes = edges.iter().map(async |(from, to)| {
            match handle.probe_link(*from, *to, PROBE_TIMEOUT).await {
                Ok(()) => Err(format!("a probe from {from} to {to} was answered")),
                Err(how) => Ok(format!("probe {from}..{to}: {how}")),
            }
        });
        let shown = futures::future::try_join_all(probes).await?;
        Ok(shown.join("; "))
    }
}

fn view(status: &ClusterStatus, node: NodeId) -> Result<&NodeView, String> {
    let found = status.nodes.iter().find(|view| view.id == node);
    found.ok_or_else(|| format!("{node} is not part of the cluster"))
}

/// Every link between two sides, in both directions.
fn edges(sides: [&[NodeId]; 2]) -> Vec<(NodeId, NodeId)> {
    let pairs = sides[0]
        .iter()
        .flat_map(|one| sides[1].iter().map(|other| (*one, *other)));
    pairs
        .flat_map(|(one, other)| [(one, other), (other, one)])
        .collect()
}

/// Proves that a process is gone, and says how its node exited.
pub fn gone(pid: u32, now: &NodeView) -> Result<String, String> {
    if now.pid == Some(pid) {
        return Err(format!("{} still has the process {pid}", now.name));
    }
    // Signal 0 only checks whether the process exists.
    match kill(Pid::from_raw(pid.cast_signed()), None) {
        Err(Errno::ESRCH) => {}
        _ => return Err(format!("process {pid} still exists")),
    }
    let exit = now.exit.as_deref().unwrap_or("running again");
    Ok(format!("{}'s process {pid} is gone: {exit}", now.name))
}

/// Proves that a process is stopped.
pub fn paused(pid: u32, now: &NodeView) -> Result<String, String> {
    // Until the supervisor knows of the pause, it ignores a request to resume.
    if now.state != NodeState::Paused {
        return Err(format!("{} does not count as paused yet", now.name));
    }
    match ProcessInfo::of(pid) {
        Some(process) if process.is_stopped => {
            Ok(format!("{}'s process {pid} is in state T", now.name))
        }
        Some(_) => Err(format!("{}'s process {pid} is not in state T", now.name)),
        None => Err(format!("cannot read the state of process {pid}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_cuts_every_way_between_its_sides() {
        let [one, two, three] = [1, 2, 3].map(NodeId);
        assert_eq!(
            edges([&[one], &[two, three]]),
            [(one, two), (two, one), (one, three), (three, one)]
        );
    }
}
