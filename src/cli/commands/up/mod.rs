//! `up`: starts a cluster in the foreground or detached, or starts the missing nodes of one that runs.

mod attach;
mod dry_run;
mod enclosing_run;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use attach::attach;
use chronik_model::parse_duration;
use chronik_ports::{PlanPolicy, SearchPortUse};
use chronik_project::{Project, file_of, refuse_other_project};
use chronik_supervisor::{
    AwaitedNodes, ClusterEvent, ClusterStatus, ControlError, ControlErrorCode, DataLocation,
    LaunchRequest, StartError, SupervisorExit, find, load_spec, remove_abandoned, supervise,
};
use tokio::sync::broadcast;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::ui;
use crate::cli::context::client_options::ClientArgs;
use crate::cli::context::cluster::{ClusterNameArgs, user_dirs};
use crate::cli::context::cluster_options::ClusterOptions;
use crate::cli::context::launch::{ReadyCluster, detach, ready_line, start, start_with_project};
use crate::cli::context::runtime::block_on;
use crate::cli::output::advice::with_advice;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::{Format, Printer};
use crate::cli::output::render::progress::StartProgress;
use crate::cli::output::{environment, render};

/// Polling interval while a stopping cluster still holds its lock.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev up --nodes 3",
    after_long_help = "\
The command line overrides an environment variable such as CHRONIK_NODES=5, and both override the
project file, chronik.toml. That file can also declare topics and their first records.

Exit codes:
  0    the cluster was ready, then stopped by `down` or one Ctrl-C; with -d: it is ready
  2    usage error, or the cluster already exists with other options, such as another --nodes
  3    not ready within --timeout
  4    a node exited while starting
  5    a port is taken, a directory cannot be used, or another precondition is not met
  8    the cluster directory is locked and its supervisor does not answer
  130  interrupted before it was ready, or killed by a second Ctrl-C

Examples:
  chronik-dev up --nodes 3
  chronik-dev up -d --cluster orders --set num.partitions=6
  chronik-dev up --ephemeral --port-base 12092 --json"
)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag of the command line"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
    /// Run in the background; return when the cluster is ready
    #[arg(short, long)]
    detach: bool,
    /// Start a temporary cluster, removed when it stops
    ///
    /// Its data is removed with it. Without this option, `up` starts a stored cluster, whose data stays on disk for
    /// the next `up`.
    #[arg(long, conflicts_with = "data_dir")]
    ephemeral: bool,
    /// Store the cluster in this directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Turn off the search of records; the rest of the browser page still works
    #[arg(long)]
    no_search: bool,
    /// Which nodes must be ready before the cluster counts as started
    #[arg(long, value_enum, default_value_t = AwaitedNodes::All, value_name = "WHO")]
    wait: AwaitedNodes,
    /// How long to wait until the cluster is ready [default: 60s, or the limit in the engine's file]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Open the dashboard; quitting it asks whether to stop the cluster
    #[arg(long, conflicts_with_all = ["detach", "dry_run"])]
    ui: bool,
    /// Show what would be started, and start nothing
    #[arg(long)]
    dry_run: bool,
    /// Stop the cluster when stdin is closed, so that it ends with the process that started it
    #[arg(long, conflicts_with_all = ["detach", "ui"])]
    until_stdin_closes: bool,
    #[command(flatten)]
    options: ClusterOptions,
    #[command(flatten)]
    clients: ClientArgs,
}

/// Starts a cluster, or attaches to a running one. Fails if an option is invalid, or the cluster does not
/// become ready.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let project = args.load_project(printer)?;
    let cluster = args.cluster.named_cluster()?;
    let is_of_run = environment::is_cluster_of_run(&cluster.name);
    // `run` may have overridden the project file, so only the options of this command must fit its cluster.
    let no_project = Project::default();
    let request = args.request(printer, if is_of_run { &no_project } else { &project })?;
    if let Some(path) = &project.path {
        refuse_other_project(&user_dirs(), &request.cluster, path)?;
    }
    if args.dry_run {
        if is_of_run {
            enclosing_run::check(&request, &project)?;
        }
        return dry_run::plan(&request);
    }
    if args.ui {
        ui::require_terminal(printer, &cluster)?;
    }
    if let Ok(removed) = remove_abandoned(&user_dirs()) {
        for name in removed {
            printer.print_progress(format!(
                "removed temporary cluster {name}, whose supervisor no longer runs"
            ));
        }
    }
    if is_running(&request) {
        let attached = block_on(attach(printer, args, &request, &project));
        match attached {
            Ok(ready) if args.ui => {
                return ui::open_dashboard(printer, &cluster).map(|_left| ready);
            }
            Err(failure) if failure.code == FailureCode::NotRunning => {}
            attached => return attached,
        }
        // The cluster was stopping: wait until it has stopped, then start it again.
        block_on(until_gone(&request))?;
    }
    if is_of_run {
        return Err(ended_cluster_of_run(&request));
    }
    if args.ui {
        return block_on(async {
            let launched = if project.path.is_some() {
                let (launched, ready) = start_with_project(printer, &request, &project).await?;
                ready.print_warnings(printer);
                launched
            } else {
                start(&request).await?
            };
            ui::run_after_launch(printer, &cluster, launched).await
        });
    }
    if args.detach {
        block_on(detached(printer, args, &request, &project))
    } else {
        foreground(printer, args, &request, &project)
    }
}

/// A new cluster of this name would be empty, have other ports, and outlive `run`.
fn ended_cluster_of_run(request: &LaunchRequest) -> Failure {
    let message = format!(
        "cluster {} belongs to `run`, and was removed when it stopped",
        request.cluster
    );
    Failure::new(Exit::Precondition, FailureCode::Precondition, message)
        .hint("to restart the cluster of `run`, use `stop all` and `start all` in place of `down` and `up`")
}

fn is_running(request: &LaunchRequest) -> bool {
    find(&user_dirs(), &request.cluster).is_some_and(|dir| dir.is_locked())
}

async fn until_gone(request: &LaunchRequest) -> Result<(), Failure> {
    let deadline = Instant::now() + request.timeout;
    while is_running(request) {
        if Instant::now() > deadline {
            let message = format!("cluster {} does not stop", request.cluster);
            return Err(ControlError::new(ControlErrorCode::Locked, message).into());
        }
        sleep(LOOK_AGAIN).await;
    }
    Ok(())
}

impl Args {
    /// The test libraries start such clusters, and leave the well-known ports to the user's own.
    fn is_for_test(&self) -> bool {
        self.ephemeral && self.until_stdin_closes
    }

    /// The project file here, or else the one from which the stored cluster was set up. So a project's cluster gets its
    /// ACLs from whichever directory it is started.
    fn project_file(&self) -> Result<Option<PathBuf>, Failure> {
        let here = environment::project_file();
        if here.is_some() || environment::ignores_project_file() {
            return Ok(here);
        }
        let cluster = self.cluster.named_cluster()?;
        let is_stored = cluster.spec().is_ok_and(|spec| !spec.ephemeral);
        Ok(file_of(&user_dirs(), &cluster.name).filter(|file| is_stored && file.exists()))
    }

    fn load_project(&self, printer: &Printer) -> Result<Project, Failure> {
        let mut project = self.options.load_project_from(self.project_file()?)?;
        if self.is_for_test() {
            project.drop_fixed_ports();
            project.containers = None;
            self.options.allow_failover(printer, &mut project);
        }
        Ok(project)
    }

    fn request(&self, printer: &Printer, project: &Project) -> Result<LaunchRequest, Failure> {
        let options = self.options.or_from(project);
        let cluster = self.cluster.named_cluster()?.name;
        let engine = options.engine.selected_engine(printer)?;
        let stored = load_spec(&user_dirs(), &cluster).ok();
        let running = engine
            .clone()
            .or_else(|| Some(stored.as_ref()?.engine.clone()))
            .unwrap_or_default();
        let like = self
            .clients
            .like
            .and_then(|like| like.setting(printer, &running));
        // Ports on all addresses must be asked for at each start.
        let stored_listeners: Vec<_> = stored
            .into_iter()
            .filter(|spec| !spec.ephemeral)
            .flat_map(|spec| spec.containers)
            .filter(|listener| !listener.address.is_unspecified())
            .collect();
        Ok(LaunchRequest {
            client_links: self.clients.client_links,
            direct_clients: false,
            containers: self
                .clients
                .containers
                .listeners(printer, project, &stored_listeners)?,
            engine,
            cluster,
            kafka_ports: options.kafka_ports.clone(),
            nodes: options.nodes,
            home: self.home()?,
            ports: options.ports(if self.is_for_test() {
                PlanPolicy::Random
            } else {
                PlanPolicy::Default
            }),
            search: if self.no_search {
                SearchPortUse::Off
            } else {
                SearchPortUse::On
            },
            features: options.features(&running)?,
            project: None,
            settings: options.settings(&running, like)?,
            wait: self.wait,
            timeout: self.timeout.unwrap_or_else(|| running.ready_timeout()),
        })
    }

    fn home(&self) -> Result<DataLocation, Failure> {
        match &self.data_dir {
            _ if self.ephemeral => Ok(DataLocation::Ephemeral),
            None => Ok(DataLocation::Default),
            // The path becomes part of JSON.
            Some(path) if path.to_str().is_none() => Err(Failure::usage(format!(
                "--data-dir {} is not valid UTF-8",
                path.display()
            ))
            .hint("choose another directory")),
            Some(path) => std::path::absolute(path)
                .map(DataLocation::Chosen)
                .map_err(|source| {
                    Failure::system(format!("cannot use {}", path.display()), &source)
                }),
        }
    }
}

/// Runs the supervisor in this process until the cluster is stopped.
fn foreground(
    printer: &Printer,
    args: &Args,
    request: &LaunchRequest,
    project: &Project,
) -> CommandResult {
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    let stop = CancellationToken::new();
    let (failed, failure) = std::sync::mpsc::sync_channel(1);
    let request = &LaunchRequest {
        project: project.document()?,
        ..request.clone()
    };
    let output = ForegroundOutput {
        printer: printer.clone(),
        stop: stop.clone(),
        failed,
    };
    if args.until_stdin_closes {
        if args.ephemeral && !std::io::stdin().is_terminal() {
            // A test may handle Ctrl-C, and Java cannot start a child in another process group. The call fails only if
            // this process leads a group already.
            let _session = nix::unistd::setsid();
        }
        cancel_at_end_of_stdin(stop.clone());
    }
    let exit = supervise(
        super::supervise::setup(&request.cluster)?,
        request,
        |events| watch(output, events),
        stop.cancelled_owned(),
    );
    match exit {
        Ok(SupervisorExit::Asked) if let Ok(failure) = failure.try_recv() => Err(failure),
        Ok(SupervisorExit::Asked | SupervisorExit::Interrupted) => Ok(Outcome::already_printed()),
        Ok(SupervisorExit::Killed) => Ok(Outcome::already_printed().with_exit(Exit::Interrupted)),
        Ok(SupervisorExit::Failed(error)) => Err(error.into()),
        Err(StartError::Running(..)) => block_on(attach(printer, args, request, project)),
        Err(error) => Err(with_advice(&error, &request.cluster).into()),
    }
}

/// Reads on a thread of its own, because the runtime would wait for the read when it shuts down.
fn cancel_at_end_of_stdin(stop: CancellationToken) {
    std::thread::spawn(move || {
        let _cancel = stop.drop_guard();
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink())
    });
}

/// Reports the start of a supervisor that runs in this process.
#[derive(Clone)]
struct ForegroundOutput {
    printer: Printer,
    stop: CancellationToken,
    failed: SyncSender<Failure>,
}

impl ForegroundOutput {
    /// Prints the READY line, or stops the cluster. Runs on a thread of its own, so that Ctrl-C need not wait for the
    /// Schema Registry.
    fn announce(self, status: ClusterStatus) {
        std::thread::spawn(move || match block_on(ReadyCluster::new(status)) {
            // The error is ignored: a closed stdout must not stop the cluster.
            Ok(ready) => drop(print_ready(&self.printer, ready)),
            Err(failure) => {
                drop(self.failed.send(failure));
                self.stop.cancel();
            }
        });
    }
}

/// Shows events on stderr. Prints the READY line on stdout when the cluster is ready.
async fn watch(output: ForegroundOutput, mut events: broadcast::Receiver<ClusterEvent>) {
    let mut progress = StartProgress::new(&output.printer);
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            () = progress.tick() => continue,
        };
        match event {
            Ok(event) => {
                progress.on_event(&event);
                if let ClusterEvent::Ready { status } = event {
                    output.clone().announce(*status);
                }
            }
            Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

fn print_ready(printer: &Printer, ready: ReadyCluster) -> Result<(), Failure> {
    ready.print_warnings(printer);
    let line = ready_line(&ready.status);
    let outcome = ready.announce(printer);
    match printer.format {
        Format::Text => printer.line(line),
        Format::Json => Printer::raw(&render::envelope(&printer.command, &outcome)),
    }
}

/// Runs the supervisor in another process and returns when the cluster is ready.
async fn detached(
    printer: &Printer,
    args: &Args,
    request: &LaunchRequest,
    project: &Project,
) -> CommandResult {
    match start_with_project(printer, request, project).await {
        Ok((launched, ready)) => {
            detach(launched).await?;
            Ok(ready.announce(printer))
        }
        Err(failure) if failure.code == FailureCode::AlreadyRunning => {
            attach(printer, args, request, project).await
        }
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::ClusterId;
    use chronik_supervisor::ClusterState;

    use super::*;

    #[test]
    fn the_summary_line_that_the_up_command_prints_has_a_stable_format() {
        let status = ClusterStatus {
            refusals: Vec::new(),
            engine: None,
            container_bootstrap: None,
            cluster: "dev".into(),
            state: ClusterState::Ready,
            cluster_id: ClusterId::random(),
            settings: Vec::new(),
            leader: Some("node-1".into()),
            term: Some(1),
            took_ms: Some(212.4),
            phases: Vec::new(),
            setup: None,
            bootstrap: "127.0.0.1:9092".into(),
            page_port: 9095,
            limits: Vec::new(),
            nodes: Vec::new(),
            faults: Vec::new(),
            leaderless_partitions: Vec::new(),
            retries: Vec::new(),
            losses: Vec::new(),
            panics: Vec::new(),
            direct: false,
            ephemeral: false,
            engine_version: None,
            storage_sync: None,
            supervisor_pid: 1,
            directory: "/d".into(),
        };
        assert_eq!(
            ready_line(&status),
            "STARTED cluster=dev nodes=0 controller=node-1 took=0.21s \
             bootstrap=127.0.0.1:9092"
        );
    }
}
