//! Commands for the supervisor. Its event loop starts them but does not wait for their effect.

use chronik_model::NodeId;
use nix::sys::signal::Signal;
use tokio::time::Instant;

use super::node_entry::NodeEntry;
use super::{Supervisor, SupervisorExit};
use crate::api::{ClusterEvent, Command, ControlError, ControlErrorCode, NodeAction, NodeState};
use crate::process::event::NodeEvent;
use crate::process::task::ProcessCommand;

impl Supervisor {
    /// Carries out a control command, such as killing a node, ending a fault or stopping the cluster. Returns without
    /// waiting for processes to start or exit. Fails if a node cannot be started or a fault cannot be ended. While the
    /// cluster is stopping, every command that does not stop it fails.
    pub(crate) fn execute(&mut self, command: Command) -> Result<(), ControlError> {
        if !matches!(command, Command::Down | Command::Discard) {
            self.require_running()?;
        }
        match command {
            Command::Act(action, nodes) => nodes
                .into_iter()
                .try_for_each(|node| self.apply_action(action, node)),
            Command::End(id) => self.end_fault(id),
            Command::StartAll(project) => {
                if let Some(project) = project {
                    self.request_setup(project);
                }
                self.spec.node_ids().try_for_each(|node| {
                    self.resume(node);
                    self.apply_action(NodeAction::Start, node)
                })
            }
            Command::RememberProject(project) => {
                self.remember_project(project);
                Ok(())
            }
            Command::Down => {
                self.stop_all(SupervisorExit::Asked);
                Ok(())
            }
            Command::Discard => {
                self.stop_all(SupervisorExit::Asked);
                self.nodes.iter_mut().for_each(NodeEntry::kill);
                Ok(())
            }
        }
    }

    /// Fails if the cluster is stopping.
    pub(crate) fn require_running(&self) -> Result<(), ControlError> {
        match self.stopping {
            None => Ok(()),
            Some(_) => Err(ControlError::new(
                ControlErrorCode::NotRunning,
                "the cluster is stopping",
            )),
        }
    }

    /// Kills, stops, starts, pauses or resumes the process of node `id`. Does nothing if the node is already
    /// in the requested state. Fails if the node cannot be started.
    ///
    /// Panics on [`NodeAction::Restart`], which the caller must split into a stop and a start.
    pub(crate) fn apply_action(
        &mut self,
        action: NodeAction,
        id: NodeId,
    ) -> Result<(), ControlError> {
        let node = &mut self.nodes[id.position()];
        match action {
            NodeAction::Kill => node.kill(),
            NodeAction::Stop => {
                let engine = &self.spec.engine;
                let signal = engine
                    .file()
                    .map_or(Signal::SIGTERM, |file| file.stop.signal);
                node.stop(
                    ProcessCommand::Signal(signal),
                    Instant::now() + engine.stop_grace(),
                );
                self.emit(ClusterEvent::NodeStopping { node: id });
            }
            NodeAction::Pause => node.signal(Signal::SIGSTOP),
            NodeAction::Resume => self.resume(id),
            NodeAction::Start if node.has_process() => {}
            NodeAction::Start => self
                .start(id)
                .map_err(|error| error.to_control_error(&self.spec))?,
            NodeAction::Restart => unreachable!("a restart arrives as a stop and a start"),
        }
        Ok(())
    }

    /// Sends SIGCONT if the node is paused, and does nothing otherwise.
    pub(crate) fn resume(&mut self, id: NodeId) {
        let node = &self.nodes[id.position()];
        if node.state() == NodeState::Paused {
            node.signal(Signal::SIGCONT);
            self.on_node_event(id, NodeEvent::Resumed);
        }
    }
}
