//! Applies the project when the cluster starts, when `up` asks for it, and when the cluster has lost its metadata.
//!
//! Our own nodes make clients wait until their metadata shows a complete setup, and report that they wait. So the supervisor
//! need not know why the metadata lacks the setup, and the restart of a node that has its metadata causes none.

mod schedule;
mod task;

use chronik_model::setup::SetupId;
use futures::future::LocalBoxFuture;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::schedule::{NodeCounts, SetupReason, SetupSchedule};
use self::task::SetupTask;
use super::node_entry::NodeEntry;
use super::readiness::ClusterStart;
use super::{Event, Supervisor, SupervisorExit};
use crate::api::{ClusterName, ControlError, ProjectDocument, SetupStatus};

/// Adds what a running cluster lacks of a project, and returns warnings for the user. The future runs on a thread of its
/// own, so it may block.
pub type ApplyProject = fn(ClusterName, ProjectDocument) -> LocalBoxFuture<'static, SetupResult>;

pub(crate) type SetupResult = Result<Vec<String>, SetupFailure>;

#[derive(Debug)]
pub struct SetupFailure {
    pub error: ControlError,
    /// Whether the cause is the state of the cluster, such as a missing majority. The supervisor then tries again.
    pub is_temporary: bool,
}

/// The project of a cluster, and the state of its setup.
pub(super) struct ClusterProject {
    document: ProjectDocument,
    pub setup_id: SetupId,
    pub status: SetupStatus,
    pub schedule: SetupSchedule,
    /// Cancels the setup that is running.
    running: Option<CancellationToken>,
}

impl ClusterProject {
    fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The setup still sends its [`Event::SetupEnded`].
    pub(super) fn cancel_setup(&self) {
        if let Some(running) = &self.running {
            running.cancel();
        }
    }
}

impl Supervisor {
    /// Is false while the clients of the Schema Registry must wait for the setup.
    pub(crate) fn watch_registry_gate(&self) -> watch::Receiver<bool> {
        self.registry_gate.subscribe()
    }

    /// Whether the project is applied. Always true without a project.
    pub(super) fn is_set_up(&self) -> bool {
        self.project
            .as_ref()
            .is_none_or(|project| project.status.is_complete())
    }

    pub(super) fn is_setup_running(&self) -> bool {
        self.project
            .as_ref()
            .is_some_and(ClusterProject::is_running)
    }

    /// Makes `document` the project of the cluster, and applies it as soon as enough nodes can serve the setup. If no node
    /// has a process, this is a start of the cluster, and clients wait for the setup.
    pub(super) fn request_setup(&mut self, document: ProjectDocument) {
        let is_start = !self.nodes.iter().any(NodeEntry::has_process);
        let project = self.project.get_or_insert_with(|| ClusterProject {
            document: document.clone(),
            setup_id: SetupId::random(),
            status: SetupStatus::Pending,
            schedule: SetupSchedule::default(),
            running: None,
        });
        project.document = document;
        project.status = SetupStatus::Pending;
        project.schedule.request();
        if is_start {
            project.cancel_setup();
            project.setup_id = SetupId::random();
            self.registry_gate
                .send_replace(!self.spec.engine.is_built_in());
        }
    }

    /// Replaces the project by one that a command has applied itself.
    pub(super) fn remember_project(&mut self, document: ProjectDocument) {
        let Some(project) = &mut self.project else {
            return;
        };
        project.document = document;
        if !project.is_running() && !project.schedule.is_requested() {
            project.schedule.cancel_retry();
            project.status = SetupStatus::Complete {
                warnings: Vec::new(),
            };
        }
    }

    /// Begins a setup if one is due, and enough nodes can serve it.
    pub(super) fn begin_setup_if_due(&mut self) {
        let nodes = self.count_nodes();
        let Some(project) = &mut self.project else {
            return;
        };
        if project.is_running() || self.stopping.is_some() {
            return;
        }
        let Some(reason) = project.schedule.take_if_due(nodes, Instant::now()) else {
            return;
        };
        // The status keeps the last result until a setup that no command waits for has one.
        if reason == SetupReason::Requested {
            project.status = SetupStatus::Running;
        }
        let task = SetupTask {
            spec: self.spec.clone(),
            id: project.setup_id,
            document: project.document.clone(),
            apply: self.apply_project,
            reason,
            status: self.status.subscribe(),
        };
        let cancel = project.running.insert(CancellationToken::new()).clone();
        let events = self.events.clone();
        self.tasks.spawn_blocking(move || {
            let result = Handle::current().block_on(cancel.run_until_cancelled(task.run()));
            // This fails only if the event loop has ended.
            drop(events.blocking_send(Event::SetupEnded(result.flatten())));
        });
    }

    fn count_nodes(&self) -> NodeCounts {
        let running = || {
            self.nodes
                .iter()
                .filter(|node| node.state().can_answer())
                .map(|node| &node.observed)
        };
        let majority = self.nodes.len() / 2 + 1;
        let awaited = self.start.as_ref().map_or(0, ClusterStart::awaited_nodes);
        NodeCounts {
            running: running().count(),
            joined: running()
                .filter(|node| node.ready || node.awaits_setup)
                .count(),
            awaiting_setup: running().filter(|node| node.awaits_setup).count(),
            required: majority.max(awaited),
        }
    }

    /// Records the result of a setup, which is `None` if it was canceled or was not needed. A failure ends a start that a command waits for.
    pub(super) fn on_setup_ended(&mut self, result: Option<SetupResult>) {
        let project = self.project.as_mut().expect("a setup has a project");
        project.running = None;
        let took = project.schedule.end(Instant::now());
        if let Some(start) = &mut self.start {
            start.extend_deadline(took);
        }
        // If a command has requested another setup meanwhile, only the result of that one counts.
        let Some(result) = result.filter(|_| !project.schedule.is_requested()) else {
            return;
        };
        match result {
            Ok(warnings) => {
                project.status = SetupStatus::Complete { warnings };
                self.registry_gate.send_replace(true);
            }
            Err(failure) if self.start.is_some() => {
                self.stop_all(SupervisorExit::Failed(failure.error));
            }
            Err(SetupFailure {
                error,
                is_temporary,
            }) => {
                if is_temporary {
                    project.schedule.plan_retry();
                }
                let text = format!("cannot apply chronik.toml: {}", error.message);
                let is_new = !matches!(project.status, SetupStatus::Failed { .. });
                project.status = SetupStatus::Failed {
                    error: Box::new(error),
                };
                if is_new {
                    self.notice(text);
                }
            }
        }
    }
}
