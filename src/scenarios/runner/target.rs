//! The cluster that a scenario runs on: a fresh one, a running chronik-dev cluster, or any other
//! Kafka cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::admin::Admin;
use chronik_client::http::HttpServer;
use chronik_client::profiles::BrokerProfile;
use chronik_client::{BrokerAddress, bootstrap};
use chronik_model::defaults::ADAPTED_ROUND_TRIPS;
use chronik_model::{Capability, ClusterSpec, NodeId, SyncMode};
use chronik_supervisor::{
    ClusterEvent, ClusterEvents, ClusterHandle, ClusterName, ControlError, ControlErrorCode,
    FaultGuard, LaunchRequest, Spawner, SupervisorProcess, find, launch, load_spec,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::RunPlan;
use crate::error::ScenarioError;
use crate::history::{Event, Expectation, Milestone, NodeChange, NodeEvent};
use crate::metrics::FORMED;
use crate::workload::{Brokers, ProcessRole, Recorder, brokers, protocol_check};
use crate::{FaultCommands, SimulatedCluster};

/// Time limit for a running cluster to respond when the scenario connects to it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub enum Target {
    /// A fresh cluster of this many nodes, removed at the end.
    Fresh(u16),
    /// A running chronik-dev cluster; all faults are healed at the end.
    Named(ClusterName),
    /// Any Kafka-compatible cluster, and the commands that inject faults into it.
    Foreign(Vec<BrokerAddress>, Option<Arc<FaultCommands>>),
}

impl Target {
    /// Returns whether the cluster under test runs under this tool's supervisor, which controls the node processes and
    /// the network links between them.
    pub(crate) fn is_supervised(&self) -> bool {
        !matches!(self, Self::Foreign(..))
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Fresh(1) => f.write_str("a temporary cluster of its own with one node"),
            Self::Fresh(nodes) => write!(f, "a temporary cluster of its own with {nodes} nodes"),
            Self::Named(name) => write!(f, "cluster {name}"),
            Self::Foreign(addrs, _) => {
                let addrs: Vec<String> = addrs.iter().map(ToString::to_string).collect();
                f.write_str(&addrs.join(","))
            }
        }
    }
}

#[derive(Debug)]
pub struct TargetCluster {
    pub brokers: Brokers,
    /// HTTP addresses of the nodes. Empty for [`Target::Foreign`] and for other engines.
    pub metrics: BTreeMap<NodeId, SocketAddr>,
    /// Search addresses of the nodes; empty if search is off.
    pub search: BTreeMap<NodeId, HttpServer>,
    pub handle: Option<ClusterHandle>,
    launched: Option<SupervisorProcess>,
    /// Only for [`Target::Named`]: if this process is killed, the supervisor reverts all faults.
    guard: Option<FaultGuard>,
    events: JoinSet<()>,
}

/// Returns the node ids of the cluster that `plan` targets, without starting that cluster. Fails if the plan names a
/// cluster that does not exist, or lists bootstrap brokers of which none responds.
pub(super) async fn nodes(plan: &RunPlan) -> Result<Vec<NodeId>, ScenarioError> {
    match &plan.target {
        Target::Fresh(nodes) => Ok((1..=u64::from(*nodes)).map(NodeId).collect()),
        Target::Named(name) => Ok(load_spec(&plan.user_dirs, name)?.node_ids().collect()),
        Target::Foreign(addrs, _) => {
            let (_, view) = bootstrap::connect_any(addrs, ANSWER_TIMEOUT).await?;
            Ok(view.brokers.iter().map(|broker| broker.id).collect())
        }
    }
}

impl RunPlan {
    /// A directory on the disk to which the nodes sync. `None` if their syncs are simulated, or their disk is unknown.
    pub fn synced_directory(&self) -> Option<PathBuf> {
        let directory = match &self.target {
            Target::Fresh(_) => self.user_dirs.temp.clone(),
            Target::Named(name) => find(&self.user_dirs, name)?.path().to_owned(),
            Target::Foreign(..) => return None,
        };
        (self.sync_mode() != Some(SyncMode::Simulated)).then_some(directory)
    }

    /// `None` unless the nodes are known to be our own.
    pub(super) fn sync_mode(&self) -> Option<SyncMode> {
        let mut settings = self.settings.clone();
        match &self.target {
            Target::Fresh(_) => settings.add_temporary_defaults(&self.engine),
            Target::Named(name) => settings = load_spec(&self.user_dirs, name).ok()?.settings,
            Target::Foreign(..) => return None,
        }
        self.engine.is_built_in().then(|| settings.sync_mode())
    }

    /// Measures the existing cluster that the scenario will run on, and updates this plan with its node count and the
    /// round trip time to its brokers. Does nothing if the scenario starts its own cluster. Fails if the cluster is
    /// unreachable, a node is not running, or a network link is cut.
    pub async fn measure_target(&mut self) -> Result<(), ScenarioError> {
        let brokers: Vec<BrokerAddress> = match &self.target {
            Target::Fresh(_) => return Ok(()),
            Target::Named(name) => {
                let handle = ClusterHandle::connect(&self.user_dirs, name).await?;
                let status = handle.quick_status().await?;
                status.require_all_running()?;
                handle.require_links(&status).await?;
                let spec = load_spec(&self.user_dirs, name)?;
                let profile = BrokerProfile::of(&spec);
                spec.node_ids()
                    .map(|node| profile.on_loopback(spec.advertised_port(node)))
                    .collect()
            }
            Target::Foreign(addrs, _) => {
                let (_, view) = bootstrap::connect_any(addrs, ANSWER_TIMEOUT).await?;
                view.brokers
                    .into_iter()
                    .filter_map(|broker| broker.addr)
                    .collect()
            }
        };
        self.nodes = Some(brokers.len());
        let times = futures::future::join_all(brokers.iter().map(round_trip)).await;
        let slowest = times
            .into_iter()
            .flatten()
            .max()
            .filter(|time| time >= ADAPTED_ROUND_TRIPS.start());
        self.round_trip = slowest.unwrap_or_default().min(*ADAPTED_ROUND_TRIPS.end());
        Ok(())
    }
}

/// The shortest of three round trips. `None` if the broker does not answer.
async fn round_trip(addr: &BrokerAddress) -> Option<Duration> {
    let admin = Admin::connect(addr, ANSWER_TIMEOUT).await.ok()?;
    let mut shortest = Duration::MAX;
    for _ in 0..3 {
        let sent = Instant::now();
        admin.metadata(Some(&[])).await.ok()?;
        shortest = shortest.min(sent.elapsed());
    }
    Some(shortest)
}

impl TargetCluster {
    /// Starts the cluster that `plan` describes, or connects to it if `plan` names an existing one. From then on, node
    /// events go to `recorder`. Fails if the cluster is unreachable or does not become ready.
    pub async fn open(plan: &RunPlan, recorder: &Recorder) -> Result<Self, ScenarioError> {
        match &plan.target {
            Target::Fresh(_) if let Some(cluster) = &plan.simulation => {
                Self::simulated(&**cluster, plan, recorder).await
            }
            Target::Fresh(nodes) => Self::fresh(plan, *nodes, recorder).await,
            Target::Named(name) => {
                let handle = ClusterHandle::connect(&plan.user_dirs, name).await?;
                let handle = handle.pinned().await?;
                let status = handle.wait_ready(ANSWER_TIMEOUT).await?;
                for node in &status.nodes {
                    note(recorder, node.id, NodeChange::Ready);
                }
                let spec = load_spec(&plan.user_dirs, name)?;
                let guard = handle.fault_guard().await?;
                let cluster = Self::ours(&spec, handle, None, recorder).await?;
                Ok(Self {
                    guard: Some(guard),
                    ..cluster
                })
            }
            Target::Foreign(addrs, _) => Self::foreign(addrs, recorder).await,
        }
    }

    async fn fresh(plan: &RunPlan, nodes: u16, recorder: &Recorder) -> Result<Self, ScenarioError> {
        let name = ClusterName::unique("scenario");
        let request = LaunchRequest {
            nodes: Some(nodes),
            ports: plan.ports,
            client_links: plan.client_links,
            timeout: plan.engine.ready_timeout(),
            settings: plan.settings.clone(),
            features: plan.features.clone(),
            engine: Some(plan.engine.clone()),
            ..LaunchRequest::ephemeral(name.clone())
        };
        let log = plan
            .user_dirs
            .open_supervisor_log(&name)
            .map_err(|error| ControlError::unusable_directory(&error))?;
        let refused = |error: std::io::Error| {
            ControlError::from_error(ControlErrorCode::Precondition, &error)
        };
        let spawner = Spawner::for_current_exe().map_err(refused)?;
        let mut launched = launch(&spawner, &request, log, &plan.user_dirs)
            .await
            .map_err(refused)?;
        launched.wait_ready(|event| record(recorder, event)).await?;
        record_formation(recorder);
        let handle = ClusterHandle::connect(&plan.user_dirs, &name).await?;
        let spec = load_spec(&plan.user_dirs, &name)?;
        Self::ours(&spec, handle, Some(launched), recorder).await
    }

    async fn simulated(
        cluster: &dyn SimulatedCluster,
        plan: &RunPlan,
        recorder: &Recorder,
    ) -> Result<Self, ScenarioError> {
        let mut settings = plan.settings.clone();
        settings.add_temporary_defaults(&plan.engine);
        let specs = cluster.start(settings, recorder)?;
        cluster.wait_until_ready(&specs[0].node_ids()).await?;
        record_formation(recorder);
        let mut profile = BrokerProfile::of_node(&specs[0].security, &specs[0].settings);
        profile.observer = Some(protocol_check(recorder));
        let kafka = specs
            .iter()
            .map(|spec| (spec.node, profile.on_loopback(spec.ports.kafka)));
        let metrics = specs
            .iter()
            .filter_map(|spec| Some((spec.node, local(spec.ports.metrics?))));
        Ok(Self {
            metrics: metrics.collect(),
            ..Self::unsupervised(brokers(kafka))
        })
    }

    async fn ours(
        spec: &ClusterSpec,
        handle: ClusterHandle,
        launched: Option<SupervisorProcess>,
        recorder: &Recorder,
    ) -> Result<Self, ScenarioError> {
        // A cluster that this process has started cannot lose its ports to another one.
        let mut profile = match launched {
            Some(_) => BrokerProfile::of(spec),
            None => handle.broker_profile(spec),
        };
        profile.observer = Some(protocol_check(recorder));
        let status = handle.quick_status().await?;
        recorder.add_process(status.supervisor_pid, ProcessRole::Harness);
        for pid in status.nodes.iter().filter_map(|node| node.pid) {
            recorder.add_process(pid, ProcessRole::Node);
        }
        let mut events = JoinSet::new();
        events.spawn(listen(handle.subscribe().await?, recorder.clone()));
        let plans = || spec.node_ids().zip(&spec.ports.nodes);
        // Like other clients, those of a scenario use the client links, and get their faults.
        let kafka = spec
            .node_ids()
            .map(|node| (node, profile.on_loopback(spec.advertised_port(node))));
        let with = |capability| plans().filter(move |_| spec.engine.has(capability));
        let metrics = with(Capability::Metrics)
            .filter_map(|(node, ports)| Some((node, local(ports.metrics?))));
        let search = with(Capability::Search).filter_map(|(node, ports)| {
            Some((node, HttpServer::of_cluster(ports.search?, &spec.security)))
        });
        Ok(Self {
            brokers: brokers(kafka),
            metrics: metrics.collect(),
            search: search.collect(),
            handle: Some(handle),
            launched,
            guard: None,
            events,
        })
    }

    async fn foreign(addrs: &[BrokerAddress], recorder: &Recorder) -> Result<Self, ScenarioError> {
        let (admin, view) = bootstrap::connect_any(addrs, ANSWER_TIMEOUT).await?;
        let mut profile = admin.broker().profile().clone();
        profile.observer = Some(protocol_check(recorder));
        let known = view
            .brokers
            .into_iter()
            .filter_map(|broker| Some((broker.id, profile.at(broker.addr?.socket))));
        Ok(Self::unsupervised(brokers(known)))
    }

    fn unsupervised(brokers: Brokers) -> Self {
        Self {
            brokers,
            metrics: BTreeMap::new(),
            search: BTreeMap::new(),
            handle: None,
            launched: None,
            guard: None,
            events: JoinSet::new(),
        }
    }

    /// Records each panic since the cluster was started as a broken expectation. A panic that has ended only one
    /// request leaves no other trace in the history, because clients retry.
    pub(super) fn record_panics(&self, recorder: &Recorder) {
        for panic in self.handle.iter().flat_map(|handle| handle.panics().read()) {
            let why = format!("at {}, {panic}", panic.time);
            let broken =
                Expectation::broken(recorder.now(), "no process of the cluster panics", why);
            recorder.record(broken.into());
        }
    }

    /// Stops recording node events.
    pub(crate) async fn stop_events(&mut self) {
        self.events.shutdown().await;
    }

    /// Stops and removes a cluster that was started for the scenario; leaves any other cluster running. Fails
    /// if the supervisor does not respond or exit.
    pub async fn close(self) -> Result<(), ControlError> {
        if let Some(guard) = self.guard {
            guard.keep_faults().await?;
        }
        match self.launched {
            Some(launched) => launched.stop().await,
            None => Ok(()),
        }
    }
}

async fn listen(mut events: ClusterEvents, recorder: Recorder) {
    while let Some(event) = events.next().await {
        record(&recorder, &event);
    }
}

fn record(recorder: &Recorder, event: &ClusterEvent) {
    match event {
        ClusterEvent::NodeSpawned { node, pid } => {
            recorder.add_process(*pid, ProcessRole::Node);
            note(recorder, *node, NodeChange::Spawned { pid: *pid });
        }
        ClusterEvent::NodeReady { node } => note(recorder, *node, NodeChange::Ready),
        ClusterEvent::NodeExited {
            node,
            exit,
            unasked,
        } => {
            let exited = NodeChange::Exited {
                status: exit.to_string(),
                expected: !unasked,
            };
            note(recorder, *node, exited);
        }
        _ => {}
    }
}

fn record_formation(recorder: &Recorder) {
    recorder.record(Event::Milestone(Milestone {
        at: recorder.now(),
        what: FORMED.to_owned(),
        node: None,
    }));
}

fn note(recorder: &Recorder, node: NodeId, change: NodeChange) {
    let at = recorder.now();
    recorder.record(Event::Node(NodeEvent { at, node, change }));
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}
