//! Launches a supervisor in its own process, and waits until its cluster is ready.

use chronik_project::Project;
use chronik_registry::client::RegistryClient;
use chronik_supervisor::{
    ClusterEvent, ClusterStatus, ControlError, ControlErrorCode, LaunchRequest, SetupStatus,
    Spawner, SupervisorProcess, launch, remove_abandoned,
};

use super::cluster::{Cluster, user_dirs};
use crate::cli::output::outcome::{Failure, Outcome};
use crate::cli::output::printer::{Format, Printer};
use crate::cli::output::render;
use crate::cli::output::render::progress::StartProgress;

const SETUP_IS_PENDING: &str =
    "chronik.toml is not applied yet; `status --exit-code` succeeds when it is";

/// Launches a supervisor in its own process. Fails if its log cannot be opened, or the spawn fails.
pub(crate) async fn start(request: &LaunchRequest) -> Result<SupervisorProcess, Failure> {
    let log = user_dirs()
        .open_supervisor_log(&request.cluster)
        .map_err(|error| ControlError::unusable_directory(&error))?;
    let spawner = Spawner::for_current_exe()
        .map_err(|source| Failure::system("cannot find the chronik-dev executable", &source))?;
    let launched = launch(&spawner, request, log, &user_dirs()).await;
    launched.map_err(|source| Failure::system("cannot launch a supervisor", &source))
}

/// Waits until the cluster is ready, and shows the progress. Ctrl-C stops the cluster. Fails if the start
/// fails or is interrupted.
pub(crate) async fn wait_ready(
    printer: &Printer,
    mut supervisor: SupervisorProcess,
) -> Result<(SupervisorProcess, ClusterStatus), ControlError> {
    let mut progress = StartProgress::new(printer);
    let interrupt = tokio::signal::ctrl_c();
    tokio::pin!(interrupt);
    loop {
        let event = tokio::select! {
            event = supervisor.next() => event,
            () = progress.tick() => continue,
            _ = &mut interrupt => {
                stop(printer, supervisor).await;
                return Err(ControlError::new(ControlErrorCode::Interrupted, "interrupted"));
            }
        };
        let Some(event) = event else {
            return Err(supervisor.exit_error().await);
        };
        progress.on_event(&event);
        match event {
            ClusterEvent::Ready { status } => return Ok((supervisor, *status)),
            ClusterEvent::Failed { trouble } => return Err(trouble),
            _ => {}
        }
    }
}

/// Starts a cluster, and waits until it is ready and has what the project file (`chronik.toml`) declares. If any of
/// this fails, stops the cluster and returns the error.
pub(crate) async fn start_with_project(
    printer: &Printer,
    request: &LaunchRequest,
    project: &Project,
) -> Result<(SupervisorProcess, ReadyCluster), Failure> {
    let request = LaunchRequest {
        project: project.document()?,
        ..request.clone()
    };
    let (launched, status) = wait_ready(printer, start(&request).await?).await?;
    let ready = tokio::select! {
        ready = ReadyCluster::new(status) => ready,
        _ = tokio::signal::ctrl_c() => Err(Failure::interrupted()),
    };
    match ready {
        Ok(cluster) => Ok((launched, cluster)),
        Err(failure) => {
            stop(printer, launched).await;
            Err(failure)
        }
    }
}

/// Stops a cluster that this command has started. Its panics and a failure to stop are only warnings, because they must
/// not replace the command's result.
pub(crate) async fn stop(printer: &Printer, supervisor: SupervisorProcess) {
    for panic in supervisor.panics().read() {
        printer.warn(format!("warning: {panic}"));
    }
    if let Err(error) = supervisor.stop().await {
        printer.warn(format!("warning: {error}"));
        // If this fails, the next `run` removes the directory.
        drop(remove_abandoned(&user_dirs()));
    }
}

/// A cluster whose start is over.
#[derive(Debug)]
pub(crate) struct ReadyCluster {
    pub status: ClusterStatus,
    /// The differences from the project file that could not be applied.
    pub warnings: Vec<String>,
}

impl ReadyCluster {
    /// Takes the warnings of the project's setup from `status`. A cluster without a project has no setup, so this makes its
    /// Schema Registry open its topic. Fails if the registry cannot do that.
    pub(crate) async fn new(status: ClusterStatus) -> Result<Self, Failure> {
        let warnings = match &status.setup {
            Some(SetupStatus::Complete { warnings }) => warnings.clone(),
            Some(_) => vec![SETUP_IS_PENDING.to_owned()],
            None => {
                open_registry_store(&status).await?;
                Vec::new()
            }
        };
        Ok(Self { status, warnings })
    }

    /// Prints the warnings from the cluster's startup on stderr.
    pub(crate) fn print_warnings(&self, printer: &Printer) {
        for warning in &self.warnings {
            printer.warn(format!("warning: {warning}"));
        }
    }

    /// Returns the command's output for a ready cluster: the `READY` line and any warnings from the start. In text
    /// format, also prints the cluster's settings and the URL of its browser page to stderr.
    pub(crate) fn announce(self, printer: &Printer) -> Outcome {
        if printer.format == Format::Text {
            if let Some(settings) = render::tables::settings(&self.status) {
                printer.print_progress(settings);
            }
            printer.print_progress(format!("browser page: {}", self.status.page_url()));
        }
        ready_outcome(&self.status).with_warnings(self.warnings)
    }
}

async fn open_registry_store(status: &ClusterStatus) -> Result<(), Failure> {
    let first = [status.nodes[0].ports];
    if first[0].registry.is_none() || !has_majority(status) {
        return Ok(());
    }
    let name = status.cluster.parse();
    let cluster = Cluster {
        name: name.expect("a running cluster has a valid name"),
    };
    if let Some(registry) = RegistryClient::of(&first, &cluster.spec()?.security) {
        registry.open_store().await?;
    }
    Ok(())
}

/// Whether a majority of the nodes is ready.
pub(crate) fn has_majority(status: &ClusterStatus) -> bool {
    status.ready_nodes() * 2 > status.nodes.len()
}

/// Tells the supervisor to keep the cluster running after this process exits. Fails if the message cannot be written to
/// the supervisor's stdin.
pub(crate) async fn detach(supervisor: SupervisorProcess) -> Result<(), Failure> {
    let detached = supervisor.detach().await;
    detached.map_err(|source| Failure::system("cannot detach from the cluster", &source))
}

/// Builds the command output that reports a ready cluster: the status as JSON, and the `READY` line as text.
pub(crate) fn ready_outcome(status: &ClusterStatus) -> Outcome {
    Outcome::new(render::to_json(status)).with_text(ready_line(status))
}

/// Formats the `READY cluster=... nodes=...` line, a stable interface for scripts. `nodes` counts the ready nodes.
/// If no majority is ready or the project is not applied, as is possible with `--wait none`, the line begins with STARTED
/// instead.
pub(crate) fn ready_line(status: &ClusterStatus) -> String {
    // Another engine may have a leader that it does not show.
    let no_leader = status.engine.as_ref().map_or("none", |_| "unknown");
    format!(
        "{} cluster={} nodes={} controller={} took={:.2}s bootstrap={}",
        if has_majority(status) && status.is_set_up() {
            "READY"
        } else {
            "STARTED"
        },
        status.cluster,
        status.ready_nodes(),
        status.leader.as_deref().unwrap_or(no_leader),
        status.took_ms.unwrap_or(0.0) / 1e3,
        status.bootstrap
    )
}
