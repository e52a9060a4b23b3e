//! Stops a cluster: asks all nodes to stop at once, waits, and kills those that are still running.

use chronik_model::NodeId;
use nix::sys::signal::Signal;
use tokio::time::Instant;

use super::node_entry::NodeEntry;
use super::{Supervisor, SupervisorExit};
use crate::api::{ClusterEvent, ControlError, ControlErrorCode, Fault};
use crate::process::task::ProcessCommand;

impl Supervisor {
    /// Tells all nodes to stop, without waiting for them to exit. `reason` says why the cluster is stopping. Does
    /// nothing if it is already stopping.
    pub(crate) fn stop_all(&mut self, reason: SupervisorExit) {
        if self.stopping.is_some() {
            return;
        }
        self.start = None;
        if let Some(project) = &self.project {
            project.cancel_setup();
        }
        self.stopping = Some(match reason {
            SupervisorExit::Failed(_) => reason,
            _ if self.took.is_some() => reason,
            _ => {
                let message = "stopped before the cluster was ready";
                SupervisorExit::Failed(ControlError::new(ControlErrorCode::Interrupted, message))
            }
        });
        let how = match self.spec.engine.file() {
            // The data is removed anyway, and a graceful stop takes seconds for a JVM or for many partitions.
            _ if self.spec.ephemeral => ProcessCommand::Signal(Signal::SIGKILL),
            None => ProcessCommand::CloseStdin,
            Some(file) => ProcessCommand::Signal(file.stop.signal),
        };
        let kill_at = Instant::now() + self.spec.engine.down_grace();
        self.remove_faults(|active| matches!(active.fault, Fault::Process(..)));
        for node in &mut self.nodes {
            node.stop(how, kill_at);
        }
        self.emit_stop_progress();
    }

    /// Kills all nodes and makes the supervisor exit with an error. Call this when the cluster's directory is no longer
    /// found at its path. The nodes must not stop gracefully, because they would write files to that path, which a new
    /// cluster may use by now.
    pub(crate) fn fail_without_directory(&mut self) {
        let message = format!(
            "cluster {} has stopped, because its directory or the link to it was removed",
            self.spec.name
        );
        let error = ControlError::new(ControlErrorCode::Precondition, message);
        let error = error.with_detail(format!(
            "directory: {}",
            self.claimed.dir().path().display()
        ));
        self.stop_all(SupervisorExit::Failed(error));
        self.nodes.iter_mut().for_each(NodeEntry::kill);
    }

    /// The first Ctrl-C stops the nodes gracefully, the second one kills them.
    pub(crate) fn on_interrupt(&mut self) {
        match &mut self.stopping {
            None => return self.stop_all(SupervisorExit::Interrupted),
            Some(SupervisorExit::Failed(_)) => {}
            Some(exit) => *exit = SupervisorExit::Killed,
        }
        self.nodes.iter_mut().for_each(NodeEntry::kill);
    }

    /// Reports which nodes a stopping cluster still waits for.
    pub(crate) fn emit_stop_progress(&self) {
        let running = self.running();
        self.emit(ClusterEvent::Stopping { running });
    }

    fn running(&self) -> Vec<NodeId> {
        self.nodes
            .iter()
            .filter(|node| node.has_process())
            .map(|node| node.id)
            .collect()
    }

    /// Returns the reason for the supervisor to exit, once the cluster was stopped, and neither a node nor a setup is running. `None` until
    /// then.
    pub(crate) fn exit_reason(&self) -> Option<SupervisorExit> {
        let exit = self.stopping.as_ref()?;
        (self.running().is_empty() && !self.is_setup_running()).then(|| exit.clone())
    }

    /// The earliest time at which [`Self::on_deadline`] has something to do. `None` if nothing is scheduled.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let kills = self.nodes.iter().filter_map(NodeEntry::kill_at);
        let faults = self.faults.iter().filter_map(|active| active.ends_at);
        let setup = self
            .project
            .as_ref()
            .filter(|_| self.stopping.is_none())
            .and_then(|project| project.schedule.next_begin());
        kills
            .chain(faults)
            .chain(self.start_deadline())
            .chain(setup)
            .min()
    }

    /// Handles the supervisor's expired timers. Kills nodes that did not stop within their grace period, reverts faults
    /// whose duration is over, and fails a cluster startup that has timed out.
    pub(crate) fn on_deadline(&mut self) {
        let now = Instant::now();
        for node in &mut self.nodes {
            if node.kill_at().is_some_and(|at| at <= now) {
                node.kill();
            }
        }
        self.expire_faults(now);
        if self
            .start_deadline()
            .is_some_and(|deadline| deadline <= now)
        {
            self.fail_by_timeout();
        }
    }
}
