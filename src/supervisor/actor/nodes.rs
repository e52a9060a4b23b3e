//! Starts nodes, and handles their reports, probe results and exits.

use std::path::PathBuf;

use chronik_client::BrokerProfile;
use chronik_model::{Capability, ClusterSpec, Engine, NodeId, NodeReport, NodeSpec, Peer};
use chronik_ports::BindError;
use tokio::sync::mpsc;

use super::{Event, Supervisor};
use crate::api::{
    ClusterEvent, ControlError, ControlErrorCode, Fault, NodeState, Problem, ProcessExit,
    ProcessFault,
};
use crate::engine::launch::NodeTemplates;
use crate::engine::poll::NodePoller;
use crate::probe;
use crate::process::event::NodeEvent;
use crate::process::task::{self, MAX_COMMANDS};
use crate::state_dir::DirectoryError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum SpawnError {
    /// The node's directory, spec file or log cannot be written.
    #[error("cannot prepare {node}")]
    Files {
        node: NodeId,
        source: DirectoryError,
    },
    /// Another engine's reserved port can be taken while its node is down.
    #[error("cannot start {node}, because another process listens on its port {port}")]
    PortTaken { node: NodeId, port: u16 },
    #[error("cannot start {0} while a disk fault changes its files; try again")]
    DiskBusy(NodeId),
    /// The relay for clients cannot listen.
    #[error("cannot start the relay of {node}")]
    Relay { node: NodeId, source: BindError },
    /// The system could not create the process.
    #[error("cannot run {} for {node}", program.display())]
    Spawn {
        node: NodeId,
        program: PathBuf,
        source: std::io::Error,
    },
}

impl SpawnError {
    /// Converts this to the error that a command returns when it cannot start a node of a running cluster.
    pub(crate) fn to_control_error(&self, cluster: &ClusterSpec) -> ControlError {
        let error = ControlError::from_error(ControlErrorCode::Precondition, self);
        match self {
            // An ephemeral cluster would lose its data in a restart.
            Self::Spawn { source, .. }
                if source.kind() == std::io::ErrorKind::NotFound && !cluster.ephemeral =>
            {
                error.with_problem(&cluster.name, Problem::MissingProgram)
            }
            _ => error,
        }
    }
}

impl Supervisor {
    /// Writes the configuration file of each node, then spawns all nodes. Stops the cluster if either step fails.
    pub(crate) fn start_all(&mut self) {
        let ids: Vec<NodeId> = self.spec.node_ids().collect();
        for id in &ids {
            // No fault outlasts its supervisor. If the quota stays, the node reports its full disk.
            drop(self.claimed.dir().heal_disk(*id));
        }
        let written = ids.iter().try_for_each(|id| self.write_spec(*id));
        let started = written.and_then(|()| ids.iter().try_for_each(|id| self.spawn(*id)));
        if let Err(error) = started {
            self.on_spawn_failure(&error);
        }
    }

    /// Starts a node that has no process. Fails if a disk fault is changing its files, its port is taken, or
    /// it cannot be spawned.
    pub(crate) fn start(&mut self, node: NodeId) -> Result<(), SpawnError> {
        if self.is_disk_busy(node) {
            return Err(SpawnError::DiskBusy(node));
        }
        // Until the new process fails to bind the port, the other one would pass for it.
        let port = self.spec.ports.ports_of(node).kafka;
        if !self.spec.engine.has(Capability::ReservedPorts) && probe::is_listening(port) {
            return Err(SpawnError::PortTaken { node, port });
        }
        self.write_spec(node)?;
        self.spawn(node)
    }

    fn write_spec(&self, node: NodeId) -> Result<(), SpawnError> {
        let spec = &self.spec;
        let dir = self.claimed.dir();
        let written = match &spec.engine {
            Engine::Own => dir.write_node_spec(node, &self.node_spec(node)),
            Engine::External(engine) => {
                let templates = NodeTemplates {
                    engine,
                    spec,
                    dir,
                    node,
                };
                let write = |(name, text): (&str, String)| dir.write_node_file(node, name, &text);
                dir.write_node_spec(node, &templates.command())
                    .and_then(|()| templates.files().try_for_each(write))
            }
        };
        written.map_err(|source| SpawnError::Files { node, source })
    }

    fn spawn(&mut self, node: NodeId) -> Result<(), SpawnError> {
        let dir = self.claimed.dir();
        let log = dir
            .open_node_log(node)
            .map_err(|source| SpawnError::Files { node, source })?;
        let log_from = log.metadata().map_or(0, |found| found.len());
        let process = match self.spec.engine {
            Engine::Own => self.spawner.spawn_node(&dir.node_spec_path(node), log),
            Engine::External(_) => self.spawner.spawn_engine(&dir.node_spec_path(node), log),
        };
        let process = process.map_err(|source| SpawnError::Spawn {
            node,
            program: self.spawner.program().to_owned(),
            source,
        })?;
        self.clients
            .listen(node, self.spec.ports.ports_of(node).kafka)
            .map_err(|source| SpawnError::Relay { node, source })?;
        let pid = process
            .pid()
            .expect("a process that was just spawned is not reaped");
        let (commands, queue) = mpsc::channel(MAX_COMMANDS);
        let entry = &mut self.nodes[node.position()];
        entry.on_start(pid, commands, log_from);
        let task = task::run(entry.process_id(), process, queue, self.events.clone());
        self.tasks.spawn(task);
        if let Engine::External(engine) = &self.spec.engine {
            let poller = NodePoller {
                profile: BrokerProfile::of(&self.spec),
                engine: engine.clone(),
                process: entry.process_id(),
                ports: entry.ports,
                nodes: self.spec.node_count(),
                status: self.status.subscribe(),
            };
            entry.spawn_probe(poller.run(self.events.clone()));
        }
        self.remove_process_fault(node);
        self.emit(ClusterEvent::NodeSpawned { node, pid });
        Ok(())
    }

    /// The content of a node's spec file. It is created at each start, because the addresses of the
    /// relays change.
    fn node_spec(&self, node: NodeId) -> NodeSpec {
        let peer = |id: NodeId| {
            let ports = self.spec.ports.ports_of(id);
            let relays = self.relays.as_ref();
            let relay = relays.and_then(|relays| relays.dial_address(node, id));
            Peer {
                id,
                dial: relay.unwrap_or_else(|| ([127, 0, 0, 1], ports.raft).into()),
                kafka_port: self.spec.port_in_metadata(id),
            }
        };
        let peers = self.spec.node_ids().filter(|peer| *peer != node);
        NodeSpec {
            cluster_name: self.spec.name.clone(),
            cluster_id: self.spec.id,
            secret: self.spec.secret.clone(),
            node,
            parent_pid: Some(std::process::id()),
            ports: self.spec.ports.ports_of(node),
            all_ports: self.spec.ports.nodes.clone(),
            client_ports: self
                .spec
                .node_ids()
                .map(|node| self.spec.advertised_port(node))
                .collect(),
            advertised_port: Some(self.spec.port_in_metadata(node)),
            peers: peers.map(peer).collect(),
            data_dir: self.claimed.dir().node_data(node),
            settings: self.spec.node_settings(),
            security: self.spec.security.clone(),
            awaited_setup: self.project.as_ref().map(|project| project.setup_id),
        }
    }

    /// Updates a node's state after an event of its process or probes, and emits the resulting cluster events.
    pub(crate) fn on_node_event(&mut self, id: NodeId, event: NodeEvent) {
        let node = &mut self.nodes[id.position()];
        let was_ready = node.observed.ready;
        match event {
            NodeEvent::Report(NodeReport::Notice { text }) => self.notice(format!("{id}: {text}")),
            NodeEvent::Report(NodeReport::LimitReached { limit }) => self.on_limit(Some(id), limit),
            NodeEvent::Report(NodeReport::Refused { refusal }) => self.on_refusal(refusal),
            NodeEvent::Report(report) => self.on_report(id, report),
            // A paused or stopping node fails its polls, as expected.
            NodeEvent::Polled(state) => {
                node.observed.update_from_poll(id, state);
                if !node.state().can_answer() {
                    return;
                }
            }
            NodeEvent::InvalidLine => {
                self.notice(format!(
                    "{id} printed a line on stdout that is not a report"
                ));
            }
            NodeEvent::Paused => {
                if node.state().can_answer() {
                    node.set_paused(true);
                    self.extend_short_pause(id);
                    self.emit(ClusterEvent::NodePaused { node: id });
                    self.require_only_majority();
                }
            }
            NodeEvent::Resumed => {
                if node.state() == NodeState::Paused {
                    node.set_paused(false);
                    self.remove_process_fault(id);
                    self.emit(ClusterEvent::NodeResumed { node: id });
                }
            }
            NodeEvent::CommandFailed(reason) => {
                // Keep the fault of a node that will be started again later (`kill --for`).
                self.remove_faults(|active| match active.fault {
                    Fault::Process(node, fault) if node == id => {
                        active.ends_at.is_none() || fault == ProcessFault::Pause
                    }
                    _ => false,
                });
                self.notice(format!("{id}: {reason}"));
            }
            NodeEvent::Brokers(brokers) => node.observed.brokers = Some(brokers),
            NodeEvent::Healthy => node.observed.healthy = true,
            NodeEvent::ProbeFailed(reason) => node.observed.probe = Some(reason),
            NodeEvent::Exited(exit) => self.on_exit(id, exit),
        }
        if self.nodes[id.position()].observed.ready != was_ready {
            self.emit_readiness(id);
        }
    }

    fn on_report(&mut self, id: NodeId, report: NodeReport) {
        let brokers = self.required_brokers();
        let node = &mut self.nodes[id.position()];
        let was_ready = node.observed.ready;
        let serves = report == NodeReport::Serving;
        node.observed.apply_report(report);
        let becomes_ready = node.observed.ready && !was_ready;
        let process = node.process_id();
        let ports = node.ports;
        let events = self.events.clone();
        if serves {
            let broker = BrokerProfile::for_setup(&self.spec).on_loopback(ports.kafka);
            node.spawn_probe(probe::wait_for_brokers(process, broker, brokers, events));
        } else if becomes_ready && !node.observed.healthy {
            node.spawn_probe(probe::poll_until_ready(process, ports, events));
        }
    }

    fn emit_readiness(&self, id: NodeId) {
        let node = &self.nodes[id.position()];
        // Emit nothing here while the cluster starts: `emit_waits` then reports which nodes are
        // ready, and what the others wait for.
        if self.start.is_some() || node.state() == NodeState::Stopping {
            return;
        }
        let reason = node.observed.not_ready.clone().unwrap_or_default();
        self.emit(if node.observed.ready {
            ClusterEvent::NodeReady { node: id }
        } else {
            ClusterEvent::NodeNotReady { node: id, reason }
        });
    }

    fn on_exit(&mut self, node: NodeId, exit: ProcessExit) {
        self.clients.close(node);
        let unasked = self.nodes[node.position()].on_exit(exit);
        self.emit(ClusterEvent::NodeExited {
            node,
            exit,
            unasked,
        });
        if self.stopping.is_some() {
            self.emit_stop_progress();
        } else if unasked && self.start.is_some() {
            self.abort_on_exit(node, exit);
        } else {
            self.require_only_majority();
        }
    }

    /// Spawns a task that notifies the event loop whenever the faults of clients change, or a limit of the supervisor
    /// refuses something.
    pub(crate) fn watch_faults_and_limits(&mut self) {
        let mut faults = self.clients.watch();
        let mut limits = chronik_ports::LimitReports::subscribe();
        let events = self.events.clone();
        self.tasks.spawn(async move {
            loop {
                let event = tokio::select! {
                    Ok(()) = faults.changed() => Event::ClientFaultsChanged,
                    limit = limits.next() => Event::LimitReached(limit),
                };
                if events.send(event).await.is_err() {
                    return;
                }
            }
        });
    }
}
