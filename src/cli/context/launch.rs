//! Launches a supervisor in its own process, and waits until its cluster is ready.

use super::cluster::user_dirs;
use crate::cli::output::outcome::{Failure, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render;
use crate::cli::output::render::progress::StartProgress;
use crate::supervisor::{
    ClusterEvent, ClusterStatus, ControlError, ControlErrorCode, LaunchRequest, Spawner,
    SupervisorProcess, launch,
};

/// Launches a supervisor in its own process. Fails if its log cannot be opened, or the spawn fails.
pub async fn start(request: &LaunchRequest) -> Result<SupervisorProcess, Failure> {
    let log = user_dirs().open_supervisor_log(&request.cluster);
    let log = log.map_err(|error| ControlError::unusable_directory(&error))?;
    let spawner = Spawner::own()
        .map_err(|source| Failure::system("cannot find the chronik-dev executable", &source))?;
    let launched = launch(&spawner, request, log).await;
    launched.map_err(|source| Failure::system("cannot launch a supervisor", &source))
}

/// Waits until the cluster is ready, and shows the progress. Ctrl-C stops the cluster. Fails if the start
/// fails or is interrupted.
pub async fn ready(
    printer: &Printer,
    mut launched: SupervisorProcess,
) -> Result<(SupervisorProcess, ClusterStatus), ControlError> {
    let mut progress = StartProgress::new(printer);
    let interrupt = tokio::signal::ctrl_c();
    tokio::pin!(interrupt);
    loop {
        let event = tokio::select! {
            event = launched.next() => event,
            () = progress.tick() => continue,
            _ = &mut interrupt => {
                launched.stop().await?;
                return Err(ControlError::new(ControlErrorCode::Interrupted, "interrupted"));
            }
        };
        let Some(event) = event else {
            return Err(launched.exit_error().await);
        };
        progress.on(&event);
        match event {
            ClusterEvent::Ready { status } => return Ok((launched, *status)),
            ClusterEvent::Failed { trouble } => return Err(trouble),
            _ => {}
        }
    }
}

/// Detaches from a cluster: it keeps running when this process exits. Fails if the supervisor has closed its
/// stdin.
pub async fn detach(launched: SupervisorProcess) -> Result<(), Failure> {
    let detached = launched.detach().await;
    detached.map_err(|source| Failure::system("cannot detach from the cluster", &source))
}

/// Builds the command output that reports a ready cluster: the status as JSON, and the `READY` line as text.
pub fn reached(status: &ClusterStatus) -> Outcome {
    Outcome::new(render::to_json(status)).with_text(ready_line(status))
}

/// Formats the `READY cluster=... nodes=...` line, a stable interface for scripts. `nodes` counts the ready nodes.
/// If no majority is ready, as is possible with `--wait none`, the line begins with STARTED instead.
pub fn ready_line(status: &ClusterStatus) -> String {
    let has_majority = status.ready_nodes() * 2 > status.nodes.len();
    // Another engine may have a leader that it does not show.
    let no_leader = status.engine.as_ref().map_or("none", |_| "unknown");
    format!(
        "{} cluster={} nodes={} leader={} took={:.2}s bootstrap={}",
        if has_majority { "READY" } else { "STARTED" },
        status.cluster,
        status.ready_nodes(),
        status.leader.as_deref().unwrap_or(no_leader),
        status.took_ms.unwrap_or(0.0) / 1e3,
        status.bootstrap
    )
}
