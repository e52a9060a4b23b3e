//! The supervisor's entry for a node: its process, reports, probe results and deadlines.

use std::path::PathBuf;

use chronik_model::{NodeId, NodePorts, ReplicaRole};
use nix::sys::signal::Signal;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::api::{LastErrors, NodeState, NodeView, ProcessExit};
use crate::process::event::NodeProcessId;
use crate::process::task::ProcessCommand;
use crate::startup::conditions::ObservedState;

#[derive(Debug)]
pub(super) struct NodeEntry {
    pub id: NodeId,
    pub ports: NodePorts,
    data_dir: PathBuf,
    log: PathBuf,
    /// Where the output of the latest process begins in the node's log, in bytes.
    log_from: u64,
    /// How many processes the node has had.
    starts: u32,
    process: Option<RunningProcess>,
    /// How the latest process exited.
    exit: Option<ProcessExit>,
    /// Whether the latest process exited unexpectedly.
    died: bool,
    /// Reports and probe results of the latest process.
    pub observed: ObservedState,

    /// What the node waits for, as reported in the last `ClusterEvent::NodeWaits`.
    pub waits_for: Option<String>,
}

#[derive(Debug)]
struct RunningProcess {
    pid: u32,
    commands: mpsc::Sender<ProcessCommand>,
    paused: bool,
    /// Whether the process was asked to stop, or killed.
    stopping: bool,
    /// A process that was asked to stop is killed at this time if it is still running.
    kill_at: Option<Instant>,
    /// Running probes. They are aborted when the process exits.
    probes: JoinSet<()>,
}

impl NodeEntry {
    /// Creates the supervisor's state for a node that has not been started yet.
    pub(super) fn new(id: NodeId, ports: NodePorts, data_dir: PathBuf, log_path: PathBuf) -> Self {
        Self {
            id,
            ports,
            data_dir,
            log: log_path,
            log_from: 0,
            starts: 0,
            process: None,
            exit: None,
            died: false,
            observed: ObservedState::default(),

            waits_for: None,
        }
    }

    /// Records that a new process was started for this node. `commands` is the channel to the async task that manages
    /// the process. `log_offset` is the byte offset in the node's log file at which the new output begins.
    pub(super) fn on_start(
        &mut self,
        pid: u32,
        commands: mpsc::Sender<ProcessCommand>,
        log_offset: u64,
    ) {
        assert!(self.process.is_none(), "one process at a time: {self:?}");
        self.process = Some(RunningProcess {
            pid,
            commands,
            paused: false,
            stopping: false,
            kill_at: None,
            probes: JoinSet::new(),
        });
        self.log_from = log_offset;
        self.starts += 1;
        self.observed = ObservedState::default();

        self.waits_for = None;
    }

    /// Records the exit of the process. Returns whether it was unexpected.
    pub(super) fn on_exit(&mut self, exit: ProcessExit) -> bool {
        let process = self.process.take().expect("only a process can exit");
        self.exit = Some(exit);
        self.died = !process.stopping;
        self.died
    }

    /// Returns the supervisor's id for the node's latest process. It consists of the node id and the number of times
    /// that the node was started.
    pub(super) fn process_id(&self) -> NodeProcessId {
        NodeProcessId {
            node: self.id,
            number: self.starts,
        }
    }

    pub(super) fn state(&self) -> NodeState {
        match &self.process {
            None if self.exit.is_none() => NodeState::Idle,
            None => NodeState::Exited,
            Some(process) if process.stopping => NodeState::Stopping,
            Some(process) if process.paused => NodeState::Paused,
            Some(_) if self.observed.has_been_ready => NodeState::Ready,
            Some(_) => NodeState::Starting,
        }
    }

    /// Whether there is a process, running or paused.
    pub(super) fn has_process(&self) -> bool {
        self.process.is_some()
    }

    /// When a stopping process gets SIGKILL; `None` if no kill is scheduled.
    pub(super) fn kill_at(&self) -> Option<Instant> {
        self.process.as_ref()?.kill_at
    }

    /// Spawns `probe`, a task that polls the node's state. The task is aborted when the node's process exits. Does
    /// nothing if the node has no process.
    pub(super) fn spawn_probe(&mut self, probe: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &mut self.process {
            process.probes.spawn(probe);
        }
    }

    /// Sends a command to the task of the process.
    ///
    /// Errors are ignored. If the queue is full, the task is still busy with earlier commands. If
    /// it is closed, the process has exited, and the exit event follows.
    fn send(&self, command: ProcessCommand) {
        if let Some(process) = &self.process {
            let _ = process.commands.try_send(command);
        }
    }

    /// Queues a signal for the node's process, if it has one.
    pub(super) fn signal(&self, signal: Signal) {
        self.send(ProcessCommand::Signal(signal));
    }

    /// Asks the node's process to stop, and resumes it first if it is paused. `command` says whether to send a signal
    /// or to close the process's stdin. If the process is still running at `kill_at`, it is killed.
    pub(super) fn stop(&mut self, command: ProcessCommand, kill_at: Instant) {
        if self.state() == NodeState::Paused {
            self.signal(Signal::SIGCONT);
        }
        self.send(command);
        self.expect_exit(Some(kill_at));
    }

    /// Sends SIGKILL to the node's process, without waiting for it to exit. The exit will not count as a crash.
    pub(super) fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.expect_exit(None);
    }

    /// Marks the next exit of this node's process as requested, so that it does not count as a crash. If `kill_at` is
    /// set, the process is killed if it still runs at that time.
    fn expect_exit(&mut self, kill_at: Option<Instant>) {
        if let Some(process) = &mut self.process {
            process.stopping = true;
            process.kill_at = kill_at;
        }
    }

    /// Records whether the process is stopped by SIGSTOP.
    pub(super) fn set_paused(&mut self, paused: bool) {
        if let Some(process) = &mut self.process {
            process.paused = paused;
        }
    }

    /// The node as `status` shows it. `leader` is the controller, if known, and determines the node's role.
    pub(super) fn view(&self, leader: Option<NodeId>) -> NodeView {
        let state = self.state();
        let leader = leader.filter(|_| state.can_answer());
        let observed = self.has_process().then_some(&self.observed);
        NodeView {
            id: self.id,
            name: self.id.to_string(),
            state,
            pid: self.process.as_ref().map(|process| process.pid),
            role: leader.map(|leader| match leader {
                leader if leader == self.id => ReplicaRole::Leader,
                _ => ReplicaRole::Follower,
            }),
            restarts: self.starts.saturating_sub(1),
            ports: self.ports,
            data_dir: self.data_dir.display().to_string(),
            log: self.log.display().to_string(),
            waiting_for: self.waiting_for(),
            exit: self
                .exit
                .filter(|_| !self.has_process())
                .map(|exit| exit.to_string()),
            died: self.died && !self.has_process(),
            term: observed.and_then(|observed| Some(observed.leader?.1)),
            applied: observed.and_then(|observed| observed.applied),
            load: None,
            has_lost_entries: observed.is_some_and(|observed| observed.lost_entries),
            connected_peers: observed
                .map_or_default(|observed| observed.linked.iter().copied().collect()),
            last_errors: self.last_errors(),
        }
    }

    /// Returns what is needed to explain a failure of the node's latest process: its fatal error, if any, and the
    /// location of its log output.
    pub(super) fn last_errors(&self) -> LastErrors {
        LastErrors {
            fatal: self.observed.fatal.clone(),
            log: self.log.clone(),
            log_from: self.log_from,
        }
    }

    fn waiting_for(&self) -> Option<String> {
        if !self.state().can_answer() || self.observed.ready {
            return None;
        }
        Some(
            self.waits_for
                .as_ref()
                .or(self.observed.not_ready.as_ref())
                .map_or_else(|| String::from("its first report"), Clone::clone),
        )
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeReport;

    use super::*;

    fn running(pid: u32) -> NodeEntry {
        let ports = NodePorts {
            kafka: 1,
            raft: 2,
            metrics: Some(3),
            search: None,
            ..NodePorts::default()
        };
        let mut node = NodeEntry::new(NodeId(1), ports, "data".into(), "log".into());
        assert_eq!(node.state(), NodeState::Idle);
        node.on_start(pid, mpsc::channel(1).0, 0);
        node
    }

    #[test]
    fn a_resumed_node_returns_to_the_state_from_before_the_pause() {
        let mut node = running(7);
        for state in [NodeState::Starting, NodeState::Ready] {
            assert_eq!(node.state(), state);
            node.set_paused(true);
            assert_eq!(node.state(), NodeState::Paused);
            node.set_paused(false);
            assert_eq!(node.state(), state);
            node.observed.apply_report(NodeReport::Ready);
        }
    }

    #[test]
    fn the_supervisor_marks_an_unrequested_node_exit_as_a_crash() {
        let mut node = running(7);
        node.kill();
        assert!(!node.on_exit(ProcessExit::Code(0)));
        node.on_start(8, mpsc::channel(1).0, 0);
        assert!(node.on_exit(ProcessExit::Signal(9)));
        let view = node.view(None);
        assert_eq!((view.state, view.died), (NodeState::Exited, true));
        node.on_start(9, mpsc::channel(1).0, 0);
        assert_eq!(node.view(None).pid, Some(9));
    }

    #[test]
    #[should_panic(expected = "one process at a time")]
    fn recording_a_second_process_for_a_running_node_panics() {
        running(7).on_start(8, mpsc::channel(1).0, 0);
    }
}
