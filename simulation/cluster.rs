//! The simulated nodes, and the faults that a scenario requests for them.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chronik_model::defaults::{READY_TIMEOUT, STOP_GRACE};
use chronik_model::security::{Secret, Security};
use chronik_model::{ClusterId, NodeId, NodePorts, NodeSpec, Peer, Settings, SyncMode};
use chronik_platform::host;
use chronik_platform::host::simulator::LinkState;
use chronik_scenarios::SimulatedCluster;
use chronik_scenarios::workload::Recorder;
use chronik_supervisor::wait::{poll_until_sync, unmet};
use chronik_supervisor::{
    ClusterDir, ControlError, ControlErrorCode, DiskFault, Fault, LinkFault, ProcessFault,
};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use rand::RngExt;
use tokio::time::sleep;

use crate::node::{Node, machine_of};
use crate::variant::Machines;

const OBSERVE_EVERY: Duration = Duration::from_millis(1);
/// The time between two jumps of a wall clock, in ms.
const CLOCK_JUMP_PAUSE: std::ops::Range<u64> = 100..2000;

#[derive(Debug)]
pub(crate) struct Cluster {
    dir: ClusterDir,
    machines: Machines,
    state: Mutex<ClusterState>,
}

#[derive(Debug, Default)]
struct ClusterState {
    nodes: Vec<Node>,
    link_faults: Vec<LinkFault>,
    /// The nodes that lose their unsynced writes at their next start.
    without_power: BTreeSet<NodeId>,
}

impl Cluster {
    pub(crate) fn new(dir: ClusterDir, machines: Machines) -> Self {
        Self {
            dir,
            machines,
            state: Mutex::default(),
        }
    }

    /// Observes the nodes, and lets their clocks jump. Never returns.
    pub(crate) async fn run(&self) {
        let observe = async {
            loop {
                self.state().nodes.iter_mut().for_each(Node::observe);
                sleep(OBSERVE_EVERY).await;
            }
        };
        tokio::join!(observe, self.shift_clocks());
    }

    /// Repeatedly sets the wall clock of a random node back, and then corrects it. No clock is ever ahead: retention would
    /// rightly delete records early, and the checker would count them as lost.
    async fn shift_clocks(&self) {
        let random_pause = || {
            sleep(Duration::from_millis(
                host::rng().random_range(CLOCK_JUMP_PAUSE),
            ))
        };
        while !self.machines.max_clock_lag.is_zero() {
            random_pause().await;
            let node = NodeId(host::rng().random_range(1..=self.machines.count).into());
            let lag = self.machines.max_clock_lag.mul_f64(host::random());
            tracing::info!(
                "the wall clock of {node} jumps back by {} ms",
                lag.as_millis()
            );
            machine_of(node).set_clock_error(-(lag.as_millis() as i64));
            random_pause().await;
            tracing::info!("the wall clock of {node} jumps to the true time");
            machine_of(node).set_clock_error(0);
        }
    }

    fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().expect("a panic ends the simulation")
    }

    fn node_ids(&self) -> Vec<NodeId> {
        (1..=self.machines.count.into()).map(NodeId).collect()
    }

    fn spec(&self, node: NodeId, cluster_id: ClusterId, settings: &Settings) -> NodeSpec {
        let peer = |id| Peer {
            id,
            dial: ([127, 0, 0, 1], ports_of(id).raft).into(),
            kafka_port: ports_of(id).kafka,
        };
        let all_ports: Vec<_> = self.node_ids().into_iter().map(ports_of).collect();
        NodeSpec {
            cluster_name: "simulation".to_owned(),
            cluster_id,
            secret: cluster_id.to_string(),
            node,
            parent_pid: None,
            ports: ports_of(node),
            client_ports: all_ports.iter().map(|ports| ports.kafka).collect(),
            all_ports,
            advertised_port: None,
            peers: self
                .node_ids()
                .into_iter()
                .filter(|id| *id != node)
                .map(peer)
                .collect(),
            data_dir: self.dir.node_data(node),
            settings: settings.clone(),
            security: Security {
                has_authorizer: settings.has_authorizer(),
                token: Secret("token".to_owned()),
                ..Security::default()
            },
            awaited_setup: None,
        }
    }

    fn start_node(&self, node: NodeId) -> io::Result<()> {
        if !self.dir.node_data(node).exists() {
            std::fs::create_dir_all(self.dir.node_data(node))?;
            self.dir.enable_sync_tracking(node)?;
            self.heal_disk(node)?;
        }
        let mut state = self.state();
        if state.without_power.remove(&node) {
            self.dir.break_disk(
                node,
                DiskFault::PowerLoss {
                    seed: host::random(),
                },
            )?;
        }
        state.nodes[node.position()].start()
    }

    fn heal_disk(&self, node: NodeId) -> io::Result<()> {
        self.dir.heal_disk(node)?;
        self.dir
            .break_disk(node, DiskFault::Slow(self.machines.sync_time))
            .map(drop)
    }

    /// Returns what a disk fault has done to the files.
    fn begin(&self, fault: &Fault) -> Result<Option<String>, ControlError> {
        tracing::info!("the fault begins: {fault}");
        match fault {
            Fault::Process(node, signal) => self.signal(*node, *signal)?,
            Fault::Link(LinkFault::Reset { .. }) | Fault::Client(_) | Fault::Application(_) => {
                let why = format!("the simulation lacks this fault: {fault}");
                return Err(ControlError::new(ControlErrorCode::Usage, why));
            }
            Fault::Link(fault) => {
                self.state().link_faults.push(fault.clone());
                self.update_links();
            }
            Fault::Disk(node, fault) => {
                if matches!(fault, DiskFault::Loss | DiskFault::PowerLoss { .. }) {
                    self.state().without_power.remove(node);
                }
                let broken = self.dir.break_disk(*node, *fault);
                return broken.map_err(|error| ControlError::from_disk_error(*node, &error));
            }
        }
        Ok(None)
    }

    fn signal(&self, id: NodeId, signal: ProcessFault) -> Result<(), ControlError> {
        let mut state = self.state();
        let node = &mut state.nodes[id.position()];
        if !node.is_running() {
            return Err(exited(id));
        }
        match signal {
            ProcessFault::Pause => node.machine().pause(),
            ProcessFault::Stop => node.send_sigterm(),
            ProcessFault::Kill => {
                node.kill();
                let acks_unsynced_writes = node.spec.settings.sync_mode() == SyncMode::Os;
                if host::rng().random_bool(self.machines.power_loss_chance) && !acks_unsynced_writes
                {
                    tracing::info!("{id} will also lose the writes that it has not synced");
                    state.without_power.insert(id);
                }
            }
        }
        Ok(())
    }

    /// Kills a node that has got SIGTERM and does not exit in time, as the supervisor does.
    async fn wait_for_exit(&self, node: NodeId) {
        let exit = poll_until_sync("the node exits", STOP_GRACE, || {
            let is_running = self.state().nodes[node.position()].is_running();
            (!is_running).ok_or_else(|| unmet!("it runs"))
        });
        if exit.await.is_err() {
            self.state().nodes[node.position()].kill();
        }
    }

    fn update_links(&self) {
        let nodes = self.node_ids();
        let state = self.state();
        for (from, to) in nodes
            .iter()
            .flat_map(|from| nodes.iter().map(|to| (*from, *to)))
        {
            let mut link = LinkState::default();
            let affects_link = |fault: &&LinkFault| fault.edges(&nodes).contains(&(from, to));
            for fault in state.link_faults.iter().filter(affects_link) {
                match fault {
                    LinkFault::Slow { delay, .. } => link.delay = link.delay.max(*delay),
                    _ => link.is_cut = true,
                }
            }
            machine_of(from).set_link_to(machine_of(to), link);
        }
    }

    async fn wait_for_node(&self, id: NodeId) -> Result<(), ControlError> {
        let ready = poll_until_sync("the node is ready", READY_TIMEOUT, || {
            let node = &self.state().nodes[id.position()];
            match node.why_not_ready() {
                _ if !node.is_running() => Ok(Err(exited(id))),
                Some(awaited) => Err(unmet!("{id} waits for {awaited}")),
                None => Ok(Ok(())),
            }
        });
        ready
            .await
            .map_err(|error| ControlError::from_error(ControlErrorCode::NotReady, &error))?
    }
}

impl SimulatedCluster for Cluster {
    fn start(
        &self,
        settings: Settings,
        recorder: &Recorder,
    ) -> Result<Vec<NodeSpec>, ControlError> {
        let cluster_id = ClusterId(host::random_uuid());
        for node in self.node_ids() {
            let spec = self.spec(node, cluster_id, &settings);
            self.state().nodes.push(Node::new(spec, recorder));
            self.start_node(node)
                .map_err(|error| ControlError::from_disk_error(node, &error))?;
        }
        Ok(self
            .state()
            .nodes
            .iter()
            .map(|node| node.spec.clone())
            .collect())
    }

    fn wait_until_ready<'a>(
        &'a self,
        nodes: &'a [NodeId],
    ) -> LocalBoxFuture<'a, Result<(), ControlError>> {
        async move {
            for node in nodes {
                self.wait_for_node(*node).await?;
            }
            Ok(())
        }
        .boxed_local()
    }

    fn inject<'a>(
        &'a self,
        faults: &'a [Fault],
    ) -> LocalBoxFuture<'a, Result<String, ControlError>> {
        async move {
            let mut proofs = Vec::new();
            for fault in faults {
                proofs.push(
                    self.begin(fault)?
                        .unwrap_or_else(|| format!("simulated: {fault}")),
                );
            }
            for fault in faults {
                if let Fault::Process(node, ProcessFault::Stop) = fault {
                    self.wait_for_exit(*node).await;
                }
            }
            Ok(proofs.join("; "))
        }
        .boxed_local()
    }

    fn revert(&self, fault: &Fault) -> Result<(), ControlError> {
        tracing::info!("the fault ends: {fault}");
        let (node, reverted) = match fault {
            Fault::Process(node, ProcessFault::Pause) => {
                machine_of(*node).resume();
                return Ok(());
            }
            Fault::Link(fault) => {
                let position = self
                    .state()
                    .link_faults
                    .iter()
                    .position(|active| active == fault);
                self.state()
                    .link_faults
                    .remove(position.expect("the fault has begun"));
                self.update_links();
                return Ok(());
            }
            Fault::Process(node, _) if !machine_of(*node).is_running() => {
                (node, self.start_node(*node))
            }
            Fault::Disk(node, DiskFault::Full | DiskFault::Slow(_)) => {
                (node, self.heal_disk(*node))
            }
            _ => return Ok(()),
        };
        reverted.map_err(|error| ControlError::from_disk_error(*node, &error))
    }

    fn dir(&self) -> &ClusterDir {
        &self.dir
    }
}

fn ports_of(node: NodeId) -> NodePorts {
    let number = node.0 as u16;
    NodePorts {
        kafka: 9090 + number,
        raft: 9190 + number,
        metrics: Some(9290 + number),
        ..NodePorts::default()
    }
}

fn exited(node: NodeId) -> ControlError {
    ControlError::new(ControlErrorCode::NodeDied, format!("{node} has exited"))
}
