//! Supervises a cluster: starts, watches and stops its node processes, and owns its ports, links
//! and directory.
//!
//! One actor handles all events in one loop, and each node process has its own task. Only
//! `process/` starts, signals and reaps processes. The supervisor depends only on a node's
//! spec file, its reports, its exit code and the requests that any client can send. So this module
//! never imports `node`. It prints nothing and reads no environment variables. Its errors name the
//! problem; `cli/advice.rs` writes the advice.
//!
//! ```text
//!  up (foreground) ──▶ supervise() ─┐                 ┌─▶ node-1 (stdin, stdout: reports)
//!  up -d, run ──▶ launch() ──▶ supervise() ──▶ actor ─┼─▶ node-2
//!  kill, status, ... ──▶ ClusterHandle ── socket ──▲  └─▶ node-3
//! ```

mod actor;
mod clients;
mod control;
mod engine;
mod error;
mod event;
mod network;
mod process;
mod run;
mod startup;
mod state_dir;
mod status;
#[cfg(test)]
mod tests;

pub use actor::SupervisorExit;
pub use clients::fault::{ClientEffect, ClientFault, FaultApi, RequestFilter};
pub use clients::traffic;
pub use control::client::{ClusterEvents, ClusterHandle, FaultGuard, locate, wipe};
pub use control::election::leader_for;
pub use control::repair::{StuckGroup, accept_loss, set_data_aside, stuck_groups};
pub use control::{ActionResult, NodeAction, selector::Selector};
pub use engine::register_profiles;
pub use error::{ControlError, ControlErrorCode, Problem};
pub use event::{ClusterEvent, StartPhase};
pub use network::Fault;
pub use process::init::run_as_init;
pub use process::launcher::{
    StopOutcome, SupervisorProcess, launch, launcher_gone, read_request, write_events,
};
pub use process::log_tail::{escape, is_error, last_line};
pub use process::spawn::{ExitWatcher, Spawner, exec_engine, shell_command};
pub use process::termination_signals::{TerminationSignals, reset_inherited_signals};
pub use process::user_command::{ProcessGroup, StdoutTarget, UserCommand, has_terminal};
pub use process::{exit::LastErrors, exit::ProcessExit};
pub use run::supervise;
pub use startup::error::{PortConflict, StartError};
pub use startup::prepare::{DryRun, dry_run, refuse_contradiction};
pub use startup::{
    conditions::AwaitedNodes,
    request::{DataLocation, LaunchRequest, LinkMode},
};
pub use state_dir::{
    ClusterDir, ClusterEntry, DirectoryError, abandoned, find, list, register, sweep,
};
pub use state_dir::{name::ClusterName, user_dirs::UserDirs, user_dirs::ensure_private};
pub use status::{
    ClusterState, ClusterStatus, CompletedPhase, FaultView, NodePartitionStats, NodeState, NodeView,
};
