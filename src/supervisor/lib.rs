//! Supervises a cluster: starts, watches and stops its node processes, and owns its ports, links
//! and directory.
//!
//! This crate may use `registry` and the crates below it, but not `node`.
//!
//! One actor handles all events in one loop, and each node process has its own task. Only
//! `process/` starts, signals and reaps processes. The supervisor depends only on a node's
//! spec file, its reports, its exit code and the requests that any client can send.
//! It prints nothing and reads no environment variables. Its errors name the
//! problem; `cli/output/advice.rs` writes the advice.
//!
//! ```text
//!  up (foreground) ──▶ supervise() ─┐                 ┌─▶ node-1 (stdin, stdout: reports)
//!  up -d, run ──▶ launch() ──▶ supervise() ──▶ actor ─┼─▶ node-2
//!  kill, status, ... ──▶ ClusterHandle ── socket ──▲  └─▶ node-3
//! ```

mod actor;
mod api;
mod control;
mod engine;
mod handle;
mod probe;
mod process;
mod relay;
mod run;
mod startup;
mod state_dir;
#[cfg(test)]
mod tests;
pub mod wait;

pub use actor::{ApplyProject, SetupFailure, SupervisorExit};
pub use api::{
    ActionResult, ActiveFault, AwaitedNodes, BadSelector, ClientEffect, ClientFault, ClusterEvent,
    ClusterName, ClusterState, ClusterStatus, CompletedPhase, ControlError, ControlErrorCode,
    DataLocation, DependencyFault, DiskFault, ErrorPlace, Fault, FaultApi, FaultId, Features,
    FileClass, HealScope, InjectedError, InjectedFault, KafkaError, LastErrors, LaunchRequest,
    LinkFault, NodeAction, NodePartitionStats, NodeState, NodeView, Panic, Problem, ProcessExit,
    ProcessFault, ProjectDocument, ReachedLimit, Reaction, RecentRefusal, RequestFeature,
    RequestFilter, Role, RoleHolder, RoleMove, Selector, ServiceFault, SetupStatus, Situation,
    StartPhase, escape, is_error, last_line, traffic,
};
pub use control::roles::{Selection, select};
pub use engine::installation;
pub use handle::cluster_handle::{ClusterEvents, ClusterHandle, FaultGuard};
pub use handle::launcher::{
    StopOutcome, SupervisorProcess, launch, launcher_gone, read_request, write_events,
};
pub use handle::repair::{LossPermission, ReplicaReports, StuckGroup, set_data_aside};
pub use handle::stored_cluster::{load_spec, wipe};
pub use process::init::run_as_init;
pub use process::spawn::{ExitWatcher, Spawner, exec_engine, run_shell_command};
pub use process::termination_signals::{TerminationSignals, reset_inherited_signals};
pub use process::user_command::{
    GRACE_PERIOD, ProcessGroup, StdoutTarget, UserCommand, has_terminal, shell_output, signal_tree,
};
pub use relay::runtime::RelayRuntime;
pub use run::{SupervisorSetup, supervise};
pub use startup::dry_run::{DryRun, dry_run};
pub use startup::error::{PortConflict, StartError};
pub use startup::prepare::check_option_conflicts;
pub use state_dir::disk_faults::has_all_kinds;
pub use state_dir::forwarder_dir::ForwarderDir;
pub use state_dir::log_rotation::older_log;
pub use state_dir::panic_log::PanicLog;
pub use state_dir::project_state::{ProjectState, SeedState};
pub use state_dir::user_dirs::{UserDirs, ensure_private};
pub use state_dir::{
    ClusterDir, ClusterEntry, DirectoryError, find, list, lock_abandoned, remove_abandoned,
};
