//! The supervisor's event loop: every change of a cluster is an [`Event`], and events are handled
//! one at a time.
//!
//! The loop runs as the root future of the runtime, on the main thread, because the kernel kills
//! the nodes when the thread that spawned them ends. The loop never waits for a single node:
//! processes, probes, signals and commands are tasks that send events. After each batch of events
//! it publishes the cluster's status in a `watch`, so that other tasks can wait for a change.

mod actions;
pub(crate) mod context;
mod faults;
mod node_entry;
mod nodes;
mod readiness;
mod setup;
mod stopping;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_model::{ClientListener, ClusterSpec, Limit, NodeId, Refusal, defaults};
use chronik_ports::PortLease;
use node_entry::NodeEntry;
use readiness::ClusterStart;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::context::ControlContext;
pub use self::setup::{ApplyProject, SetupFailure};
use self::setup::{ClusterProject, SetupResult};
use super::api::{
    ActiveFault, ClusterEvent, ClusterState, ClusterStatus, Command, CompletedPhase, ControlError,
    Fault, FaultId, LaunchRequest, NodeView, ReachedLimit, RecentRefusal, StartPhase,
};
use super::process::event::{NodeEvent, NodeProcessId, ProcessEvent};
use super::process::spawn::Spawner;
use super::relay::kafka::ClientRelays;
use super::relay::peers::Relays;
use super::startup::changed_settings::changed_settings;
use super::startup::prepare::PreparedCluster;
use super::state_dir::{ClaimedDir, DirectoryError};

/// Capacity of the event queue.
const MAX_EVENTS: usize = 1024;

#[derive(Debug)]
pub(crate) enum Event {
    /// An event of a node's process.
    Node(NodeProcessId, NodeEvent),
    /// A command from the control socket.
    Command {
        command: Command,
        answer: oneshot::Sender<Result<(), ControlError>>,
    },
    Inject {
        faults: Vec<Fault>,
        lasting: Option<Duration>,
        answer: oneshot::Sender<Result<Vec<ActiveFault>, ControlError>>,
    },
    /// A client fault may have hit its last request.
    ClientFaultsChanged,
    /// The setup of the project has ended. `None` if it was canceled, or was not needed.
    SetupEnded(Option<SetupResult>),
    /// A limit of the supervisor has refused something.
    LimitReached(Limit),
    /// Ctrl-C or a similar signal.
    Interrupt,
    /// The process that launched this supervisor has exited without sending `detach`.
    LauncherGone,
    /// The cluster's directory, its spec or the link to it was removed.
    DirectoryRemoved,
}

impl From<ProcessEvent> for Event {
    fn from(ProcessEvent(process, event): ProcessEvent) -> Self {
        Self::Node(process, event)
    }
}

/// Why the supervisor exits. If the cluster never became ready, this is always [`Self::Failed`].
#[derive(Debug, Clone, PartialEq)]
pub enum SupervisorExit {
    /// The nodes were stopped by `down`, or because the launching process had exited.
    Asked,
    /// The nodes were stopped by Ctrl-C.
    Interrupted,
    /// The nodes were already stopping, and Ctrl-C killed those that were still running.
    Killed,
    /// The cluster did not become ready or lost its directory, and every node was stopped.
    Failed(ControlError),
}

pub(crate) struct Supervisor {
    spec: ClusterSpec,
    /// See [`ClusterStatus::settings`].
    changed_settings: Vec<String>,
    claimed: ClaimedDir,
    _lease: PortLease,
    relays: Option<Relays>,
    clients: ClientRelays,
    spawner: Spawner,
    nodes: Vec<NodeEntry>,
    /// `None` if the cluster runs without a project.
    project: Option<ClusterProject>,
    apply_project: ApplyProject,
    registry_gate: watch::Sender<bool>,
    /// The oldest first.
    faults: Vec<ActiveFault>,
    last_fault: FaultId,
    limits: Vec<ReachedLimit>,
    refusals: Vec<RecentRefusal>,
    /// `None` once the cluster is ready or is stopping.
    start: Option<ClusterStart>,
    /// The result of the supervisor. Set once the cluster is stopping.
    stopping: Option<SupervisorExit>,
    began: Instant,
    phases: Vec<CompletedPhase>,
    /// Time from the start until the cluster was ready. `None` if it has not been ready yet.
    took: Option<Duration>,
    /// The controller and its term.
    leader: Option<(NodeId, u64)>,
    tasks: JoinSet<()>,
    events: mpsc::Sender<Event>,
    inbox: mpsc::Receiver<Event>,
    cluster_events: broadcast::Sender<ClusterEvent>,
    status: watch::Sender<Arc<ClusterStatus>>,
}

impl Supervisor {
    /// Creates a supervisor whose nodes are not started yet. The startup timeout counts from `started_at`.
    ///
    /// `relays` carry the traffic between nodes, and `client_relays` the traffic between Kafka clients and nodes. `relays`
    /// is `None` if the nodes connect directly.
    pub(crate) fn new(
        prepared: PreparedCluster,
        (relays, client_relays): (Option<Relays>, ClientRelays),
        (spawner, apply_project): (Spawner, ApplyProject),
        (request, started_at): (&LaunchRequest, Instant),
        cluster_events: broadcast::Sender<ClusterEvent>,
    ) -> Self {
        let spec = prepared.spec;
        let dir = prepared.claimed.dir();
        let entry = |id| {
            NodeEntry::new(
                id,
                spec.ports.ports_of(id),
                dir.node_data(id),
                dir.node_log(id),
            )
        };
        let (events, inbox) = mpsc::channel(MAX_EVENTS);
        let is_chosen = prepared.claimed.is_elsewhere() && !spec.ephemeral;
        let mut supervisor = Self {
            changed_settings: changed_settings(&spec, is_chosen.then(|| dir.path())),
            nodes: spec.node_ids().map(entry).collect(),
            project: None,
            apply_project,
            registry_gate: watch::Sender::new(true),
            start: Some(ClusterStart::new(
                request,
                spec.node_count(),
                dir,
                started_at,
            )),
            stopping: None,
            faults: Vec::new(),
            last_fault: FaultId(0),
            limits: Vec::new(),
            refusals: Vec::new(),
            began: started_at,
            phases: Vec::new(),
            took: None,
            leader: None,
            tasks: JoinSet::new(),
            claimed: prepared.claimed,
            _lease: prepared.lease,
            spec,
            relays,
            clients: client_relays,
            spawner,
            events,
            inbox,
            cluster_events,
            status: watch::Sender::default(),
        };
        if let Some(project) = &request.project {
            supervisor.request_setup(project.clone());
        }
        supervisor
    }

    /// Returns the channels and settings that the control socket needs to serve requests for this supervisor.
    pub(crate) fn context(&self) -> ControlContext {
        ControlContext {
            profile: BrokerProfile::of(&self.spec),
            engine: self.spec.engine.clone(),
            program: self.spawner.program().to_owned(),
            election_delay: self.spec.settings.election_delay(),
            traffic: self.client_links().map(ClientRelays::recorder),
            dir: self.claimed.dir().clone(),
            probes: self
                .relays
                .iter()
                .flat_map(|relays| relays.probes(&self.spec.engine))
                .collect(),
            events: self.events.clone(),
            status: self.status.subscribe(),
            cluster_events: self.cluster_events.clone(),
        }
    }

    /// Starts the nodes and runs until the cluster has stopped. Returns why it stopped, and an error if the
    /// directory of an ephemeral cluster could not be removed.
    pub(crate) async fn run(mut self) -> (SupervisorExit, Result<(), DirectoryError>) {
        self.watch_faults_and_limits();
        self.complete_phase(StartPhase::Prepared);
        self.start_all();
        loop {
            self.update_readiness();
            self.begin_setup_if_due();
            self.publish();
            if let Some(exit) = self.exit_reason() {
                // Remove the directory while the ports are still leased. They are released when
                // `self` is dropped.
                let removed = if self.spec.ephemeral {
                    self.claimed.wipe()
                } else {
                    Ok(())
                };
                return (exit, removed);
            }
            let deadline = self.next_deadline();
            tokio::select! {
                Some(event) = self.inbox.recv() => self.handle(event),
                () = until(deadline) => self.on_deadline(),
            }
            // Handle all waiting events before the next status is published.
            while let Ok(event) = self.inbox.try_recv() {
                self.handle(event);
            }
            while self.tasks.try_join_next().is_some() {}
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Node(process_id, event) => {
                // Late events of an earlier process are ignored.
                if self.nodes[process_id.node.position()].process_id() == process_id {
                    self.on_node_event(process_id.node, event);
                }
            }
            Event::Command { command, answer } => {
                let done = self.execute(command);
                // The client may read the status next, and it must show the effect of the command.
                self.publish();
                // The client may have disconnected. The command takes effect anyway.
                drop(answer.send(done));
            }
            Event::Inject {
                faults,
                lasting,
                answer,
            } => {
                let injected = self.inject(faults, lasting);
                self.publish();
                drop(answer.send(injected));
            }
            Event::ClientFaultsChanged => self.remove_used_faults(),
            Event::SetupEnded(result) => self.on_setup_ended(result),
            Event::LimitReached(limit) => self.on_limit(None, limit),
            Event::Interrupt => self.on_interrupt(),
            Event::LauncherGone => self.stop_all(SupervisorExit::Asked),
            Event::DirectoryRemoved => self.fail_without_directory(),
        }
    }

    /// `node` is `None` for a limit of the supervisor.
    fn on_limit(&mut self, node: Option<NodeId>, limit: Limit) {
        let now = Instant::now();
        let reached = ReachedLimit {
            node,
            limit,
            shown_until: Some(now + defaults::LIMIT_SHOWN_FOR),
        };
        self.limits.retain(|known| known.shown_until > Some(now));
        let known = self
            .limits
            .iter_mut()
            .find(|known| known.node == node && known.limit == limit);
        if let Some(known) = known {
            *known = reached;
        } else {
            self.notice(format!("{reached}; {}", limit.remedy()));
            self.limits.push(reached);
        }
    }

    /// A temporary cluster keeps its refusals to the end, because `run` lists them then.
    fn on_refusal(&mut self, refusal: Refusal) {
        self.clients.recorder().lock().record_refusal(&refusal);
        let now = Instant::now();
        let shown_until = (!self.spec.ephemeral).then(|| now + defaults::LIMIT_SHOWN_FOR);
        self.refusals.retain(|known| known.is_shown(now));
        if let Some(known) = self
            .refusals
            .iter_mut()
            .find(|known| known.refusal == refusal)
        {
            known.shown_until = shown_until;
        } else if self.refusals.len() < defaults::MAX_SHOWN_REFUSALS {
            self.emit(ClusterEvent::Refused {
                refusal: refusal.clone(),
            });
            self.refusals.push(RecentRefusal {
                refusal,
                shown_until,
            });
        }
    }

    /// The relays for clients, if all clients pass through them, not only those in containers.
    fn client_links(&self) -> Option<&ClientRelays> {
        self.spec.client_links.as_ref().map(|_| &self.clients)
    }

    fn emit(&self, event: ClusterEvent) {
        // This fails only if there are no listeners.
        drop(self.cluster_events.send(event));
    }

    fn notice(&self, text: String) {
        self.emit(ClusterEvent::Notice { text });
    }

    fn publish(&self) {
        let status = self.status();
        let ready = status.nodes.iter().filter(|node| node.is_ready());
        self.clients
            .set_ready_ports(ready.map(|node| node.ports.kafka).collect());
        self.status.send_replace(Arc::new(status));
    }

    fn status(&self) -> ClusterStatus {
        let leader = self.leader.map(|(leader, _)| leader);
        let nodes: Vec<NodeView> = self.nodes.iter().map(|node| node.view(leader)).collect();
        let is_own = self.spec.engine.is_built_in();
        let mut status = ClusterStatus {
            cluster: self.spec.name.clone(),
            state: self.state(&nodes),
            cluster_id: self.spec.id,
            engine: self.spec.engine.file().map(|file| file.name.clone()),
            engine_version: self
                .spec
                .engine
                .version()
                .filter(|_| !is_own)
                .map(String::from),
            storage_sync: is_own.then(|| self.spec.settings.sync_mode().name().into()),
            settings: self.shown_settings(),
            leader: leader.map(|leader| leader.to_string()),
            term: self.leader.map(|(_, term)| term),
            took_ms: self.took.map(|took| took.as_secs_f64() * 1e3),
            phases: self.phases.clone(),
            setup: self.project.as_ref().map(|project| project.status.clone()),
            bootstrap: self.spec.bootstrap(),
            page_port: self.spec.ports.page,
            container_bootstrap: self.spec.containers.first().map(ClientListener::bootstrap),
            nodes,
            faults: self.faults.clone(),
            leaderless_partitions: Vec::new(),
            retries: Vec::new(),
            limits: self.limits.clone(),
            refusals: self.refusals.clone(),
            losses: Vec::new(),
            panics: Vec::new(),
            direct: self.spec.direct,
            ephemeral: self.spec.ephemeral,
            supervisor_pid: std::process::id(),
            directory: self.claimed.dir().path().display().to_string(),
        };
        status.update_remaining_times(Instant::now());
        status
    }

    /// See [`ClusterStatus::settings`].
    fn shown_settings(&self) -> Vec<String> {
        let dynamic: BTreeSet<String> = self
            .nodes
            .iter()
            .filter(|node| node.state().can_answer())
            .flat_map(|node| &node.observed.dynamic_configs)
            .map(|(name, value)| format!("{name}={value} (set by a client)"))
            .collect();
        self.changed_settings
            .iter()
            .cloned()
            .chain(dynamic)
            .collect()
    }

    fn state(&self, nodes: &[NodeView]) -> ClusterState {
        if self.stopping.is_some() {
            ClusterState::Stopping
        } else if self.start.is_some() {
            ClusterState::Starting
        } else if nodes.iter().all(NodeView::is_ready) && self.is_set_up() {
            ClusterState::Ready
        } else {
            ClusterState::Degraded
        }
    }
}

/// Sleeps until the deadline, or for ever if there is none.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
