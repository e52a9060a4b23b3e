//! `run -- CMD`: runs a command with an ephemeral cluster, if asked under faults and with a verdict.

use std::cell::Cell;
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use nix::sys::signal::Signal;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::env;
use super::verdict::{self, VerdictArgs};
use crate::cli::context::client_options::Timing;
use crate::cli::context::cluster::{Cluster, user_dirs};
use crate::cli::context::cluster_options::ClusterOptions;
use crate::cli::context::launch;
use crate::cli::context::project::Project;
use crate::cli::context::runtime::block_on;
use crate::cli::output::environment;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, Outcome};
use crate::cli::output::printer::{Format, Printer};
use crate::cli::output::render::progress::describe;
use crate::model::{Capability, ClusterSpec, Engine, defaults};
use crate::scenarios::application::faults::{ApplicationFault, FaultDriver};
use crate::scenarios::checker::Conclusion;
use crate::supervisor::{
    ClusterDir, ClusterEvent, ClusterHandle, Fault, LaunchRequest, ProcessGroup, ServiceFault,
    StdoutTarget, SupervisorProcess, UserCommand, find, has_terminal, remove_abandoned,
};

/// Success, SIGINT and SIGTERM. The signals are the usual ways to end a service.
const ORDINARY_EXITS: [i32; 3] = [0, 130, 143];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev run -- sh -c 'kcat -b $BOOTSTRAP_SERVERS -L'",
    after_long_help = "\
CMD gets BOOTSTRAP_SERVERS, KAFKA_BOOTSTRAP_SERVERS and the other variables that `env` prints.
With --faults or an option of the verdict, its connections pass through relays, and the run ends
with a verdict about it. A failed verdict is also written to report/report.html. After a failure,
the nodes' logs stay in the temporary directory.

Exit codes: that of CMD, or 128 + its signal. If that is 0:
  1    the verdict found an error
  7    inconclusive: no traffic, or something could not be read
If CMD did not run:
  3    the cluster was not ready in time
  4    a node exited while starting
  5    a precondition, or no such command

Examples:
  chronik-dev run --nodes 5 -- cargo test
  chronik-dev run --faults leader-kill --expect 'orders -> invoices' -- ./gradlew test"
)]
pub struct Args {
    /// Inject these faults in turn while CMD produces or consumes
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    faults: Vec<ApplicationFault>,
    /// Seed of the fault chaos [default: random]
    #[arg(long, value_name = "S", requires = "faults")]
    seed: Option<u64>,
    /// Make failovers as slow as those of another broker
    #[arg(long, env = "CHRONIK_LIKE", value_name = "BROKER")]
    like: Option<Timing>,
    #[command(flatten)]
    verdict: VerdictArgs,
    #[command(flatten)]
    options: ClusterOptions,
    /// Command and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs the `run` command: starts a temporary cluster, executes the user's program against it, and stops the cluster.
/// Fails if the cluster or the program cannot be started, or the cluster does not stop.
pub fn run(printer: &Printer, args: &Args) -> CommandResult {
    args.verdict.remove_old_report()?;
    // Removes the clusters of killed `run` commands. An error is ignored: old clusters do no harm.
    drop(remove_abandoned(&user_dirs()));
    let project = args.options.load_project()?;
    let request = args.request(printer, &project)?;
    block_on(async {
        let (mut launched, ready) = launch::start_with_project(printer, &request, &project).await?;
        ready.print_warnings(printer);
        let cluster = Cluster {
            name: request.cluster,
        };
        let dir = find(&user_dirs(), &cluster.name);
        let outcome = within_cluster(printer, args, &cluster, &mut launched).await;
        match dir {
            Some(dir) if has_failed(&outcome) => keep_logs(printer, &dir),
            // The command ran `down`, which kept the logs, and then succeeded. They are not needed.
            Some(dir) if !dir.has_marker_file() => drop(dir.remove_kept_logs()),
            _ => {}
        }
        launched.stop().await?;
        let mut outcome = outcome?;
        outcome.data["formation_ms"] = json!(ready.status.took_ms);
        outcome.data["nodes"] = json!(ready.status.nodes.len());
        Ok(outcome)
    })
}

fn has_failed(result: &CommandResult) -> bool {
    result
        .as_ref()
        .is_ok_and(|outcome| !ORDINARY_EXITS.contains(&outcome.exit.code().into()))
        || result
            .as_ref()
            .is_err_and(|failure| failure.exit != Exit::Interrupted)
}

/// Makes the nodes' logs outlast the cluster. Says where they are, and whether the disk is full.
fn keep_logs(printer: &Printer, dir: &ClusterDir) {
    if let Err(full) = dir.check_space(defaults::LOW_DISK_SPACE) {
        printer.warn(format!("{full}; TMPDIR chooses another directory"));
    }
    // Without the marker, the cluster was removed already.
    let kept = dir.has_marker_file().then(|| dir.keep_logs());
    match kept.transpose() {
        Ok(_) if !dir.path().exists() => {
            printer.warn("the nodes' logs were removed with the cluster");
        }
        Ok(_) => printer.warn(format!(
            "the nodes' logs are kept in {}",
            dir.path().display()
        )),
        Err(error) => printer.warn(format!("cannot keep the nodes' logs: {error}")),
    }
}

impl Args {
    fn request(&self, printer: &Printer, project: &Project) -> Result<LaunchRequest, Failure> {
        let options = self.options.or_from(project);
        let engine = options.engine.selected_engine(printer)?.unwrap_or_default();
        let nodes = options.nodes.unwrap_or_else(|| engine.default_nodes());
        self.check_faults(&engine, nodes)?;
        let like = self.like.and_then(|like| like.setting(printer, &engine));
        Ok(LaunchRequest {
            features: options.features(&engine)?,
            settings: options.settings(&engine, like)?,

            client_links: !self.faults.is_empty() || self.verdict.any_given(),
            ..options.temporary_launch_request(engine)
        })
    }

    fn check_faults(&self, engine: &Engine, nodes: u16) -> Result<(), Failure> {
        let has = |fault| self.faults.contains(&fault);
        let cuts = has(ApplicationFault::NetworkPartition);
        let most = defaults::MAX_RELAYED_NODES;
        if (cuts || has(ApplicationFault::Chaos)) && !(2..=most).contains(&nodes.into()) {
            return Err(Failure::usage(format!(
                "network-partition and chaos need 2 to {most} nodes"
            )));
        }
        if has(ApplicationFault::DiskFull) && !engine.has(Capability::Storage) {
            return Err(Failure::usage(format!(
                "disk-full is not available with engine {}",
                engine.name()
            )));
        }
        match engine.why_no_relays() {
            Some(why) if cuts => Err(Failure::usage(format!(
                "network-partition cannot run: {why}"
            ))),
            _ => Ok(()),
        }
    }
}

async fn within_cluster(
    printer: &Printer,
    args: &Args,
    cluster: &Cluster,
    launched: &mut SupervisorProcess,
) -> CommandResult {
    let (spec, handle) = (cluster.spec()?, cluster.connect().await?);
    let application = Application {
        printer,
        args,
        spec,
        handle,
        kill: Notify::new(),
        is_terminated: Cell::new(false),
        ended: CancellationToken::new(),
    };
    let (exit, mut outcome) = if application.spec.client_links.is_some() {
        let (exit, injected) = application.run_under_faults(launched).await;
        let exit = exit?;
        let judged = async {
            injected?;
            judge(printer, args, cluster, exit_code(exit)).await
        };
        match judged.await {
            Err(failure) if !exit.success() => (
                exit,
                Outcome::new(json!({}))
                    .with_warnings(vec![format!("no verdict: {}", failure.message)]),
            ),
            judged => (exit, judged?),
        }
    } else {
        (application.run(launched).await?, Outcome::new(json!({})))
    };
    let code = exit_code(exit);
    outcome.data["exit_code"] = json!(code);
    // A service without a signal handler ends with 143 when the user stops it.
    let was_stopped = application.is_terminated.get()
        && code == 128 + Signal::SIGTERM as i32
        && !outcome.data["application"].is_null();
    if code != 0 && !was_stopped {
        outcome.exit = Exit::Child(u8::try_from(code).unwrap_or(u8::MAX));
    }
    Ok(outcome)
}

fn exit_code(exit: ExitStatus) -> i32 {
    exit.code()
        .unwrap_or_else(|| 128 + exit.signal().unwrap_or_default())
}

async fn judge(printer: &Printer, args: &Args, cluster: &Cluster, code: i32) -> CommandResult {
    let mut options = args.verdict.options();
    options.failed_with = Some(code).filter(|code| !ORDINARY_EXITS.contains(code));
    options.faults.clone_from(&args.faults);
    let report = tokio::select! {
        report = verdict::check(cluster, &options) => report?,
        _ = tokio::signal::ctrl_c() => return Err(Failure::interrupted()),
    };
    let default = || (report.conclusion() == Conclusion::Fail).then(verdict::default_directory);
    let mut outcome = verdict::outcome(
        printer,
        &report,
        args.verdict.report.as_deref().or_else(default),
    );
    outcome.data = json!({ "application": outcome.data });
    Ok(outcome)
}

/// The user's command.
struct Application<'a> {
    printer: &'a Printer,
    args: &'a Args,
    spec: ClusterSpec,
    handle: ClusterHandle,
    kill: Notify,
    /// Whether this process has passed a SIGTERM on to the command.
    is_terminated: Cell<bool>,
    /// Ends the faults.
    ended: CancellationToken,
}

impl Application<'_> {
    /// Returns the result of the command, and that of the faults.
    async fn run_under_faults(
        &self,
        launched: &mut SupervisorProcess,
    ) -> (Result<ExitStatus, Failure>, Result<(), Failure>) {
        let seed = self
            .args
            .seed
            .unwrap_or_else(|| rand::random::<u32>().into());
        if self.args.faults.contains(&ApplicationFault::Chaos) {
            self.printer
                .print_progress(format!("--seed {seed} repeats the order of the faults"));
        }

        let driver = FaultDriver {
            handle: &self.handle,
            spec: &self.spec,
            rules: &self.args.verdict.options().rules,
            ended: &self.ended,
            kill_application: &self.kill,
        };
        let command = async {
            let _cancels = self.ended.drop_guard_ref();
            self.run(launched).await
        };
        let (exit, injected) = tokio::join!(command, driver.run(&self.args.faults, seed));
        (exit, injected.map_err(Failure::from))
    }

    /// Runs the command to its end, and reports faults and node failures meanwhile.
    ///
    /// The terminal sends Ctrl-C to the command, too. So this process only passes it on to a command
    /// in another process group, and waits until the command exits.
    async fn run(&self, launched: &mut SupervisorProcess) -> Result<ExitStatus, Failure> {
        let failed = |source| Failure::system("cannot wait for the command", &source);
        let mut interrupts = signal(SignalKind::interrupt()).map_err(failed)?;
        let mut terminations = signal(SignalKind::terminate()).map_err(failed)?;
        let mut child = self.spawn().await?;
        loop {
            tokio::select! {
                biased;
                ended = child.wait() => return ended.map_err(failed),
                _ = interrupts.recv() => {
                    let is_second = self.ended.is_cancelled();
                    self.ended.cancel();
                    if child.group == ProcessGroup::New {
                        let signal = if is_second { Signal::SIGKILL } else { Signal::SIGINT };
                        child.signal_all(signal).await.map_err(failed)?;
                    }
                }
                _ = terminations.recv() => {
                    self.is_terminated.set(true);
                    self.ended.cancel();
                    child.signal_all(Signal::SIGTERM).await.map_err(failed)?;
                }
                () = self.kill.notified(), if !self.ended.is_cancelled() => {
                    child.signal_all(Signal::SIGKILL).await.map_err(failed)?;
                    child.wait().await.map_err(failed)?;
                    self.handle.inject(Fault::Application(ServiceFault::Kill), None).await?;
                    self.printer.print_progress(self.printer.event_line("the command was killed, and starts again"));
                    child = self.spawn().await?;
                }
                event = launched.next() => {
                    let Some(event) = event else {
                        self.printer.warn("the cluster's supervisor has exited");
                        return child.wait().await.map_err(failed);
                    };
                    self.show(&event);
                }
            }
        }
    }

    async fn spawn(&self) -> Result<UserCommand, Failure> {
        let words = &self.args.command;
        let failed =
            |source| Failure::system(format!("cannot run {}", words[0].display()), &source);
        let stdout = match self.printer.format {
            Format::Text => StdoutTarget::Stdout,
            Format::Json => StdoutTarget::Stderr,
        };
        let is_killed = self.args.faults.contains(&ApplicationFault::AppKill);
        let group = if is_killed || !has_terminal() {
            ProcessGroup::New
        } else {
            ProcessGroup::Ours
        };
        let mut variables = env::variables(&self.spec);
        variables.push(environment::run_clusters_variable(&self.spec.name));
        UserCommand::spawn(words, &variables, stdout, group)
            .await
            .map_err(failed)
    }

    fn show(&self, event: &ClusterEvent) {
        let text = || describe(event, self.printer.stderr).unwrap_or_default();
        match event {
            ClusterEvent::NodeExited { unasked: true, .. } => self.printer.warn(text()),
            ClusterEvent::NodeExited { .. }
            | ClusterEvent::NodeSpawned { .. }
            | ClusterEvent::NodePaused { .. }
            | ClusterEvent::NodeResumed { .. }
            | ClusterEvent::FaultsChanged { .. }
                if !self.args.faults.is_empty() =>
            {
                self.printer
                    .print_progress(self.printer.event_line(&text()));
            }
            _ => {}
        }
    }
}
