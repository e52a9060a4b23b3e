//! `run -- CMD`: runs a command with an ephemeral cluster, if asked under faults and with a verdict.

use std::convert::Infallible;
use std::ffi::OsString;

use chronik_application::fault::RunFault;
use chronik_application::run::{CommandRun, FinishedRun, INTERRUPTED_EXIT_CODES};
use chronik_application::{CommandSpec, RunnerError, VerdictOptions};
use chronik_model::{Capability, ClusterSpec, Engine, Refusal, defaults};
use chronik_project::Project;
use chronik_report::Conclusion;
use chronik_supervisor::{
    ClusterDir, ClusterEvent, ClusterHandle, LaunchRequest, ProcessGroup, StdoutTarget,
    SupervisorProcess, UserCommand, find, has_terminal, remove_abandoned,
};
use serde_json::json;

use super::env;
use super::verdict::{self, VerdictArgs};
use crate::cli::context::client_options::Timing;
use crate::cli::context::cluster::{Cluster, user_dirs};
use crate::cli::context::cluster_options::ClusterOptions;
use crate::cli::context::container_options::ContainerArgs;
use crate::cli::context::fault_names::fault_of_run;
use crate::cli::context::launch;
use crate::cli::context::runtime::block_on;
use crate::cli::output::environment;
use crate::cli::output::outcome::{
    CommandResult, Exit, Failure, FailureCode, Outcome, termination_signals,
};
use crate::cli::output::printer::{Format, Printer};
use crate::cli::output::render::progress::{describe, refusal_text};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev run -- sh -c 'kcat -b $BOOTSTRAP_SERVERS -L'",
    after_long_help = "\
CMD gets BOOTSTRAP_SERVERS, KAFKA_BOOTSTRAP_SERVERS and the other variables that `env` prints.
With --faults or one of the options under Verdict, the cluster records the Kafka requests of CMD,
and the run ends with a verdict about CMD: PASS, FAIL or UNKNOWN.
A failed verdict is also written to report/report.html. After a failure, the nodes' logs stay
in the temporary directory.

Faults:
  leader-kill         Kill the leader of a partition that CMD uses
  leader-pause        Pause such a leader
  disk-full           Fill the disk of such a leader
  network-partition   Separate such a leader from the other nodes
  rolling-restart     Stop and start each node in turn
  chaos               A random one of those above, or lost-produce-response
  late-end-txn        Deliver each EndTxn request after its own retry (KAFKA-17754)
  long-outage         Kill a majority of the nodes for 35 s
  app-kill            Kill the process group of CMD, and start CMD again
  lost-STEP-response  Execute a request, but reset the connection before the response arrives
  retry-STEP          Fail a request, each time with another of Kafka's retriable errors
STEP is the kind of request: produce, fetch, offset-commit, txn-offset-commit or end-txn. retry-STEP
also takes heartbeat, consumer-group-heartbeat, add-partitions-to-txn and add-offsets-to-txn.

Exit codes: the exit code of CMD, or 128 + the signal that ended it. If CMD exits with 0:
  1    the verdict found an error
  7    UNKNOWN: too little evidence, for example because a fault did not hit CMD
  70   a node or the supervisor has panicked, which is a bug in chronik-dev
If CMD did not run:
  3    the cluster was not ready in time
  4    a node exited while starting
  5    CMD was not found, or something else prevented the start

Examples:
  chronik-dev run --nodes 5 -- cargo test
  chronik-dev run --faults leader-kill --expect 'orders -> invoices' -- ./gradlew test"
)]
pub(crate) struct Args {
    /// Inject these faults in turn while CMD produces or consumes, such as leader-kill; --help lists them
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = fault_of_run)]
    faults: Vec<RunFault>,
    /// Seed for the random choices of `--faults chaos`; the same seed repeats the order of the faults [default: random]
    #[arg(long, value_name = "S", requires = "faults")]
    seed: Option<u64>,
    /// Make failovers as slow as those of another broker
    #[arg(long, value_name = "BROKER")]
    like: Option<Timing>,
    #[command(flatten)]
    verdict: VerdictArgs,
    #[command(flatten)]
    options: ClusterOptions,
    #[command(flatten)]
    containers: ContainerArgs,
    /// Command and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs the `run` command: starts a temporary cluster, executes the user's program against it, and stops the cluster.
/// Fails if the cluster or the program cannot be started.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    args.verdict.remove_old_report()?;
    // Removes the clusters of killed `run` commands. An error is ignored: old clusters do no harm.
    drop(remove_abandoned(&user_dirs()));
    let mut project = args.options.load_project()?;
    args.options.avoid_running_cluster(printer, &mut project);
    if args.has_verdict() || args.like.is_some() {
        args.options.allow_failover(printer, &mut project);
    }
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
        launch::stop(printer, launched).await;
        let mut outcome = outcome?;
        outcome.data["formation_ms"] = json!(ready.status.took_ms);
        outcome.data["nodes"] = json!(ready.status.nodes.len());
        Ok(outcome)
    })
}

fn has_failed(result: &CommandResult) -> bool {
    match result {
        Ok(outcome) => {
            let code = outcome.exit.code().into();
            let verdict_exit = outcome.error.as_ref().map(|failure| failure.exit);
            verdict_exit == Some(Exit::Failed)
                || (code != 0 && !INTERRUPTED_EXIT_CODES.contains(&code))
        }
        Err(failure) => failure.exit != Exit::Interrupted,
    }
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
    fn has_verdict(&self) -> bool {
        !self.faults.is_empty() || self.verdict.any_given()
    }

    fn request(&self, printer: &Printer, project: &Project) -> Result<LaunchRequest, Failure> {
        let options = self.options.or_from(project);
        let engine = options.engine.selected_engine(printer)?.unwrap_or_default();
        let nodes = options.nodes.unwrap_or_else(|| engine.default_nodes());
        self.check_faults(&engine, nodes)?;
        let like = self.like.and_then(|like| like.setting(printer, &engine));
        Ok(LaunchRequest {
            containers: self.containers.listeners(printer, project, &[])?,
            settings: options.settings(&engine, like)?,
            client_links: self.has_verdict(),
            ..options.temporary_launch_request(engine)?
        })
    }

    fn command_spec(&self, printer: &Printer, spec: &ClusterSpec) -> CommandSpec {
        let is_killed = self.faults.contains(&RunFault::AppKill);
        CommandSpec {
            words: self.command.clone(),
            variables: variables(spec),
            stdout: match printer.format {
                Format::Text => StdoutTarget::Stdout,
                Format::Json => StdoutTarget::Stderr,
            },
            group: if is_killed || !has_terminal() {
                ProcessGroup::New
            } else {
                ProcessGroup::Ours
            },
        }
    }

    fn check_faults(&self, engine: &Engine, nodes: u16) -> Result<(), Failure> {
        let has = |fault| self.faults.contains(&fault);
        let cuts = has(RunFault::NetworkPartition);
        let most = defaults::MAX_RELAYED_NODES;
        if (cuts || has(RunFault::Chaos)) && !(2..=most).contains(&nodes.into()) {
            return Err(Failure::usage(format!(
                "network-partition and chaos need 2 to {most} nodes"
            )));
        }
        if has(RunFault::DiskFull) && !engine.has(Capability::Storage) {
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
    let spec = cluster.spec()?;
    let mut options = args.verdict.options();
    let on_kill =
        || printer.print_progress(printer.event_line("the command was killed, and starts again"));
    let run = CommandRun {
        command: &args.command_spec(printer, &spec),
        handle: &cluster.connect().await?,
        spec: &spec,
        faults: &args.faults,
        seed: args.seed.unwrap_or_else(|| rand::random::<u32>().into()),
        rules: &options.rules,
        on_kill: &on_kill,
    };
    if args.faults.contains(&RunFault::Chaos) {
        printer.print_progress(format!(
            "--seed {} repeats the order of the faults",
            run.seed
        ));
    }
    let mut shown = Vec::new();
    let FinishedRun { exit, faults } = tokio::select! {
        finished = run.execute() => finished?,
        never = show_events(printer, args, launched, &mut shown) => match never {},
    };
    if !args.has_verdict() {
        warn_of_last_refusals(printer, run.handle, &shown).await;
    }
    let judged = async {
        options.faults = faults?;
        options.covers_whole_command = args.has_verdict();
        if exit.was_interrupted {
            options.interrupted_with = Some(exit.code);
        } else if exit.code != 0 {
            options.failed_with = Some(exit.code);
        }
        judge(printer, args, cluster, &options).await
    };
    let mut outcome = Outcome::new(json!({}));
    if spec.client_links.is_some() {
        match judged.await {
            Err(failure) if exit.code != 0 => outcome
                .warnings
                .push(format!("no verdict: {}", failure.message)),
            judged => outcome = judged?,
        }
    }
    outcome.data["exit_code"] = json!(exit.code);
    if exit.code != 0 {
        outcome.exit = Exit::Child(u8::try_from(exit.code).unwrap_or(u8::MAX));
    } else {
        launched.panics().require_empty()?;
    }
    Ok(outcome)
}

async fn judge(
    printer: &Printer,
    args: &Args,
    cluster: &Cluster,
    options: &VerdictOptions,
) -> CommandResult {
    let mut signals = termination_signals()?;
    let report = tokio::select! {
        report = verdict::check(cluster, options) => report,
        () = signals.next() => {
            end_rule_commands(cluster).await?;
            return Err(Failure::interrupted());
        }
    };
    // The hint would name a cluster that ends with this command.
    let report = report.map_err(|failure| Failure {
        hints: Vec::new(),
        ..failure
    })?;
    let default = || {
        let directory = verdict::default_directory();
        // The report of an earlier run would contradict this verdict.
        (report.conclusion() == Conclusion::Fail || verdict::has_report_of_run(directory))
            .then_some(directory)
    };
    let mut outcome = verdict::outcome(
        printer,
        &report,
        args.verdict.report.as_deref().or_else(default),
    )?;
    outcome.data = json!({ "application": outcome.data });
    Ok(outcome)
}

/// The background jobs of a rule's command ignore Ctrl-C, and outlive their shell.
async fn end_rule_commands(cluster: &Cluster) -> Result<(), Failure> {
    let failed = |source| Failure::system("cannot end the commands of the rules", &source);
    let watchdog = UserCommand::start_watchdog(cluster.name.as_str()).map_err(failed)?;
    watchdog.run_cleanup().await.map_err(failed)?;
    Ok(())
}

/// The environment variables that the user's command gets. An empty value removes a variable.
pub(crate) fn variables(spec: &ClusterSpec) -> Vec<(String, String)> {
    let mut variables = env::variables(spec);
    variables.extend(
        env::stale_names(spec)
            .into_iter()
            .map(|name| (name, String::new())),
    );
    variables.push(environment::run_clusters_variable(&spec.name));
    variables
}

/// A command often exits at once after a refusal, before its event has arrived.
async fn warn_of_last_refusals(printer: &Printer, handle: &ClusterHandle, shown: &[Refusal]) {
    // The command may have stopped the cluster.
    for recent in handle.quick_status().await.unwrap_or_default().refusals {
        if !shown.contains(&recent.refusal) {
            printer.warn(refusal_text(&recent.refusal, printer.stderr));
        }
    }
}

/// Reports faults, node failures and refused requests. Adds the latter to `shown`.
async fn show_events(
    printer: &Printer,
    args: &Args,
    launched: &mut SupervisorProcess,
    shown: &mut Vec<Refusal>,
) -> Infallible {
    while let Some(event) = launched.next().await {
        let text = || describe(&event, printer.stderr).unwrap_or_default();
        match &event {
            ClusterEvent::Refused { refusal } => {
                printer.warn(text());
                shown.push(refusal.clone());
            }
            ClusterEvent::NodeExited { unasked: true, .. } => printer.warn(text()),
            ClusterEvent::NodeExited { .. }
            | ClusterEvent::NodeSpawned { .. }
            | ClusterEvent::NodePaused { .. }
            | ClusterEvent::NodeResumed { .. }
            | ClusterEvent::FaultsChanged { .. }
                if !args.faults.is_empty() =>
            {
                printer.print_progress(printer.event_line(&text()));
            }
            _ => {}
        }
    }
    printer.warn("the cluster's supervisor has exited");
    std::future::pending().await
}

impl From<RunnerError> for Failure {
    fn from(error: RunnerError) -> Self {
        match error {
            RunnerError::Control(error) => error.into(),
            other => Self::new(Exit::Precondition, FailureCode::System, other.to_string()),
        }
    }
}
