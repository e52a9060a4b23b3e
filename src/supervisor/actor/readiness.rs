//! Checks after each batch of events which start phases the cluster has completed, until it is
//! READY or a deadline has passed.

use std::time::Duration;

use chronik_model::engine::LeaderSource;
use chronik_model::{NodeId, show_duration};
use tokio::sync::watch;
use tokio::time::Instant;

use super::node_entry::NodeEntry;
use super::nodes::SpawnError;
use super::{Supervisor, SupervisorExit};
use crate::api::{
    ClusterEvent, CompletedPhase, ControlError, ControlErrorCode, LaunchRequest, Problem,
    ProcessExit, StartPhase,
};
use crate::startup::conditions::{Progress, StartConditions, StartKind};
use crate::state_dir::ClusterDir;

/// The start of the cluster, until READY is reported.
#[derive(Debug)]
pub(super) struct ClusterStart {
    conditions: StartConditions,
    /// Tells the running probes how many brokers `conditions` requires.
    required_brokers: watch::Sender<usize>,
    deadline: Instant,
    timeout: Duration,
    /// Since when a running node has reported that it lost log entries and cannot get them from any
    /// other node. `None` if there is no such node.
    stuck_since: Option<Instant>,
}

/// The start fails if a node reports for this long that it lost log entries and cannot get them
/// from any other node. If disks were lost, more time does not help.
const STUCK_FOR: Duration = Duration::from_secs(5);

impl ClusterStart {
    /// Begins to track the startup of a cluster with `node_count` nodes. The timeout in `request` counts from
    /// `started_at`. `dir` shows whether this is the cluster's first start.
    pub(super) fn new(
        request: &LaunchRequest,
        node_count: usize,
        dir: &ClusterDir,
        started_at: Instant,
    ) -> Self {
        let start_kind = if dir.was_ever_ready() {
            StartKind::Again
        } else {
            StartKind::First
        };
        let conditions = StartConditions::new(node_count, request.wait, start_kind);
        Self {
            conditions,
            required_brokers: watch::Sender::new(conditions.required_brokers()),
            deadline: started_at + request.timeout,
            timeout: request.timeout,
            stuck_since: None,
        }
    }

    /// Returns the time at which the supervisor gives up on starting the cluster: normally the end of the startup
    /// timeout.
    ///
    /// A long wait is pointless once a node reports lost log entries that no other node can supply. The deadline is
    /// then at most [`STUCK_FOR`] after the first such report.
    fn deadline(&self) -> Instant {
        let stuck = self.stuck_since.map(|since| since + STUCK_FOR);
        stuck.map_or(self.deadline, |stuck| stuck.min(self.deadline))
    }

    pub(super) fn extend_deadline(&mut self, by: Duration) {
        self.deadline += by;
    }

    /// How many nodes must be ready before the cluster is; at least one.
    pub(super) fn awaited_nodes(&self) -> usize {
        self.conditions.required_brokers()
    }
}

impl Supervisor {
    /// Records how long the startup phase `name` took, and emits a cluster event for its completion.
    pub(crate) fn complete_phase(&mut self, name: StartPhase) {
        let earlier: f64 = self.phases.iter().map(|phase| phase.ms).sum();
        let elapsed = self.began.elapsed().as_secs_f64() * 1e3;
        let phase = CompletedPhase {
            name,
            ms: (elapsed - earlier).max(0.0),
        };
        self.phases.push(phase);
        self.emit(ClusterEvent::PhasePassed { phase });
    }

    /// Returns how many brokers a node must list in its Metadata response to count as ready. During startup, this is
    /// the number of nodes that the user chose to wait for, such as all or a majority. Afterward it is 1, because other
    /// nodes may be down.
    pub(crate) fn required_brokers(&self) -> watch::Receiver<usize> {
        match &self.start {
            Some(start) => start.required_brokers.subscribe(),
            None => watch::Sender::new(1).subscribe(),
        }
    }

    /// When the start fails. `None` after the start, and during the setup of the project: large seeds take long, and each
    /// request of the setup has its own timeout.
    pub(super) fn start_deadline(&self) -> Option<Instant> {
        let start = self.start.as_ref().filter(|_| !self.is_setup_running())?;
        Some(start.deadline())
    }

    /// Call this when the user has stopped or paused a node. If the cluster is starting, it no longer waits for all nodes.
    pub(crate) fn require_only_majority(&mut self) {
        if let Some(start) = &mut self.start {
            start.conditions.accept_majority();
            start
                .required_brokers
                .send_replace(start.conditions.required_brokers());
        }
    }

    /// Checks how far the cluster's startup has come, and reports any change. Reports the cluster as ready once all
    /// startup phases are complete.
    pub(crate) fn update_readiness(&mut self) {
        self.update_leader();
        let is_set_up = self.is_set_up();
        let Some(start) = &mut self.start else {
            return;
        };
        start.conditions.awaits_setup = !is_set_up;
        let running = || self.nodes.iter().filter(|node| node.state().can_answer());
        let stuck = running().any(|node| node.observed.lost_entries);
        let since = start.stuck_since.unwrap_or_else(Instant::now);
        start.stuck_since = stuck.then_some(since);
        let observed = running().map(|node| (node.id, &node.observed)).collect();
        let progress = start.conditions.progress(&observed);
        self.emit_waits(&progress);
        for phase in StartPhase::ALL {
            let complete = progress.pending.is_none_or(|pending| phase < pending);
            let applies = phase != StartPhase::Setup || self.project.is_some() && is_set_up;
            if complete && applies && self.phases.iter().all(|earlier| earlier.name != phase) {
                self.complete_phase(phase);
            }
        }
        if progress.pending.is_none() {
            self.become_ready();
        }
    }

    fn emit_waits(&mut self, progress: &Progress) {
        for position in 0..self.nodes.len() {
            let node = &mut self.nodes[position];
            let id = node.id;
            let wait = progress.waits.get(&id).cloned();
            let on = wait.as_ref().map(|(_, on)| on.clone());
            if node.waits_for != on {
                node.waits_for = on;
                self.emit(match wait {
                    Some((phase, on)) => ClusterEvent::NodeWaits {
                        node: id,
                        phase,
                        on,
                    },
                    None => ClusterEvent::NodeReady { node: id },
                });
            }
        }
    }

    fn become_ready(&mut self) {
        let start = self.start.take();
        self.took = Some(self.began.elapsed());
        for node in &mut self.nodes {
            node.waits_for = None;
        }
        if start.is_some_and(|start| start.conditions.requires_nodes())
            && let Err(error) = self.claimed.dir().set_formed()
        {
            self.notice(error.to_string());
        }
        let status = Box::new(self.status());
        self.emit(ClusterEvent::Ready { status });
    }

    /// Updates the controller: the one with the highest term that a running node reports, or
    /// without terms the one that they agree on.
    fn update_leader(&mut self) {
        let can_answer = |node: &NodeEntry| node.state().can_answer();
        let reported: Vec<_> = self
            .nodes
            .iter()
            .filter(|node| can_answer(node))
            .filter_map(|node| node.observed.leader)
            .collect();
        let newest = match self.spec.engine.file().map(|file| &file.ready.leader) {
            Some(LeaderSource::Metadata) => agreed(&reported, self.nodes.len()),
            // Without terms, neither of two nodes that report themselves is known to be the newer leader.
            Some(LeaderSource::Http { .. }) if reported.len() > 1 => None,
            _ => reported.into_iter().max_by_key(|(_, term)| *term),
        };
        let leader = newest.filter(|(leader, _)| can_answer(&self.nodes[leader.position()]));
        if leader != self.leader {
            self.leader = leader;
            let term = newest.map_or(0, |(_, term)| term);
            let leader = leader.map(|(leader, _)| leader);
            self.emit(ClusterEvent::LeaderChanged { leader, term });
        }
    }

    /// Stops the cluster because its startup has timed out. The reported error lists what each node was still waiting
    /// for.
    pub(crate) fn fail_by_timeout(&mut self) {
        let Some(start) = self.start.take() else {
            return;
        };
        let stuck = start.stuck_since.is_some();
        let within = show_duration(if stuck { STUCK_FOR } else { start.timeout });
        let waiting: Vec<&NodeEntry> = self
            .nodes
            .iter()
            .filter(|node| node.waits_for.is_some())
            .collect();
        let who = match waiting.as_slice() {
            [only] => only.id.to_string(),
            several => format!("{} nodes", several.len()),
        };
        let message = format!("{who} did not become ready within {within}");
        let mut error = ControlError::new(ControlErrorCode::NotReady, message);
        for node in &waiting {
            let on = node.waits_for.as_deref().unwrap_or_default();
            error = error.with_detail(format!("last status: {} waits for {on}", node.id));
        }
        let first = waiting.first();
        if let Some(first) = first {
            error = first.last_errors().add_to(error);
        }
        let first = first.map(|node| node.id);
        let problem = if stuck {
            Problem::LostEntries(first)
        } else {
            Problem::StartTimeout(first)
        };
        self.fail(error, problem);
    }

    /// Stops a cluster whose start has failed. Of an ephemeral cluster, the logs stay.
    fn fail(&mut self, error: ControlError, problem: Problem) {
        let dir = self.claimed.dir();
        let problem = if self.spec.ephemeral && dir.keep_logs().is_ok() {
            Problem::LogsKept(dir.path().to_owned())
        } else {
            problem
        };
        self.stop_all(SupervisorExit::Failed(
            error.with_problem(&self.spec.name, problem),
        ));
    }

    /// Aborts the cluster's startup because node `id` has exited. The reported error includes the node's exit status
    /// and its last logged errors.
    pub(crate) fn abort_on_exit(&mut self, id: NodeId, exit: ProcessExit) {
        let node = &self.nodes[id.position()];
        let message = format!("{id} exited while starting: {exit}");
        let mut error = ControlError::new(ControlErrorCode::NodeDied, message);
        if let Some(on) = &node.waits_for {
            error = error.with_detail(format!("last status: waiting for {on}"));
        }
        let error = node.last_errors().add_to(error);
        let details = serde_json::json!({ "node": id.0, "exit": exit });
        self.fail(error.with_details(details), Problem::StartFailed(id));
    }

    /// Stops the cluster as failed, because a node could not be spawned.
    pub(crate) fn on_spawn_failure(&mut self, error: &SpawnError) {
        let error = ControlError::from_error(ControlErrorCode::Precondition, error);
        self.stop_all(SupervisorExit::Failed(error));
    }
}

/// The leader that a majority of the nodes reports, if no node reports another one.
fn agreed(reported: &[(NodeId, u64)], nodes: usize) -> Option<(NodeId, u64)> {
    let first = reported.first().filter(|_| reported.len() * 2 > nodes)?;
    reported
        .iter()
        .all(|other| other == first)
        .then_some(*first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_supervisor_reports_no_raft_leader_while_the_nodes_disagree() {
        let [one, two] = [1, 2].map(|id| (NodeId(id), 0));
        assert_eq!(agreed(&[one, one], 3), Some(one));
        assert_eq!(agreed(&[one, one, two], 3), None);
        assert_eq!(agreed(&[two], 3), None);
    }
}
