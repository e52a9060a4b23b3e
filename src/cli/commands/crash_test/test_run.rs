//! Starts a cluster, and runs the test on it.

use std::num::NonZeroU32;

use chronik_application::CommandSpec;
use chronik_application::crash_test::{
    ContainerService, CrashTest, CrashTestPlan, Dependency, FeedPlan, HostView, MIN_OUTAGE, Round,
    RoundChoice, SHORT_FIRST_ID, STEP_TIMEOUT, Service, blame_long_ids, may_reject_long_ids,
};
use chronik_application::report::ApplicationReport;
use chronik_application::round::RoundResult;
use chronik_model::rule::{Rule, Side};
use chronik_model::{ClusterSpec, without_passwords};
use chronik_project::Project;
use chronik_supervisor::{
    LaunchRequest, ProcessGroup, StdoutTarget, TerminationSignals, UserCommand,
};

use super::Args;
use super::container::warn_of_leftovers;
use super::failure::failure;
use super::rounds::run_rounds;
use super::service_log::ServiceLog;
use crate::cli::commands::run;
use crate::cli::context::cluster::Cluster;
use crate::cli::context::launch;
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode, termination_signals};
use crate::cli::output::printer::Printer;

/// The inputs of a test, which are checked before a cluster starts.
pub(super) struct TestRun {
    pub args: Args,
    pub project: Project,
    /// `None` if the service runs on this machine.
    pub container: Option<ContainerService>,
    pub request: LaunchRequest,
    pub feed: FeedPlan,
    pub log: ServiceLog,
}

/// Runs the test. If the service may have rejected the long ids of the feed, repeats the first round with short ids. That
/// needs a new cluster, because the records with long ids are still in the topics of the first.
pub(super) async fn test_and_check_ids(
    printer: &Printer,
    test_run: &mut TestRun,
) -> Result<ApplicationReport, Failure> {
    let mut signals = termination_signals()?;
    let report = test_on_new_cluster(printer, test_run, &mut signals).await?;
    if test_run.args.verdict.expect.is_empty()
        || test_run.feed.first_id.is_some()
        || !may_reject_long_ids(&report)
    {
        return Ok(report);
    }
    printer.print_progress(
        "the service may reject ids of nine digits, so the round no-fault runs again with short ids",
    );
    test_run.feed.first_id = Some(SHORT_FIRST_ID);
    test_run.args.only = vec![Round::first()];
    test_run.args.also.clear();
    let outcome = match test_on_new_cluster(printer, test_run, &mut signals).await {
        Ok(repeated) if has_passed_all_rounds(&repeated) => return Ok(blame_long_ids(report)),
        Ok(_) => "the round no-fault does not pass with short ids either".to_owned(),
        Err(failure) if failure.exit == Exit::Interrupted => return Err(failure),
        Err(failure) => format!(
            "the test with short ids has ended early: {}",
            failure.message
        ),
    };
    printer.print_progress(&outcome);
    Ok(report)
}

fn has_passed_all_rounds(report: &ApplicationReport) -> bool {
    report
        .recording
        .crash_test
        .iter()
        .flat_map(|result| &result.rounds)
        .all(|result| !result.status.ends_the_test())
}

async fn test_on_new_cluster(
    printer: &Printer,
    test_run: &TestRun,
    signals: &mut TerminationSignals,
) -> Result<ApplicationReport, Failure> {
    let (mut launched, ready) =
        launch::start_with_project(printer, &test_run.request, &test_run.project).await?;
    ready.print_warnings(printer);
    let failed = |source| Failure::system("cannot watch the processes of the service", &source);
    let cluster = test_run.request.cluster.as_str();
    let mut watchdogs = vec![UserCommand::start_watchdog(cluster).map_err(failed)?];
    if let Some(container) = &test_run.container {
        watchdogs.push(container.start_watchdog(cluster).map_err(failed)?);
    }
    let report = tokio::select! {
        report = Box::pin(test(printer, test_run)) => report,
        () = signals.next() => Err(Failure::interrupted()),
        () = async { while launched.next().await.is_some() {} } => Err(Failure::new(Exit::NoCluster, FailureCode::NotRunning, "the cluster has stopped")),
    };
    for watchdog in watchdogs {
        if let Err(error) = watchdog.run_cleanup().await {
            printer.warn(format!(
                "warning: cannot end the processes of the service: {error}"
            ));
        }
    }
    if let Some(container) = &test_run.container {
        warn_of_leftovers(printer, container, cluster).await;
    }
    launch::stop(printer, launched).await;
    report
}

async fn test(printer: &Printer, test_run: &TestRun) -> Result<ApplicationReport, Failure> {
    let args = &test_run.args;
    let cluster = Cluster {
        name: test_run.request.cluster.clone(),
    };
    let spec = cluster.spec()?;
    let handle = cluster.connect().await?;
    let container = start_containers(printer, test_run, &spec).await?;
    let plan = plan(test_run, container).await?;
    let log = &test_run.log;
    let stdout = log
        .file
        .try_clone()
        .map_err(|source| args.log_failure(&source))?;
    let command = CommandSpec {
        words: args.command.clone(),
        variables: run::variables(&spec),
        stdout: StdoutTarget::File(stdout),
        group: ProcessGroup::New,
    };
    let service = Service {
        command: &command,
        container: test_run.container.as_ref(),
    };
    printer.print_progress("starting the service");
    let rounds = Box::pin(async {
        let test = CrashTest::prepare(plan, service, &handle, &spec).await?;
        run_rounds(printer, test).await
    });
    let report = match &test_run.container {
        Some(container) => container.while_forwarded(rounds).await?,
        None => rounds.await,
    };
    let mut report = match report {
        Ok(report) => report,
        Err(error) => {
            return Err(failure(
                error,
                log,
                &handle.traffic().await.unwrap_or_default(),
            ));
        }
    };
    if let Some(result) = &mut report.recording.crash_test {
        // The doubt about a round whose fault missed may come from the traffic of other rounds.
        result.repeat = command_line(
            result
                .worst()
                .filter(|worst| worst.status.blames_the_fault())
                .map(RoundResult::narrowest),
        );
        result.output = log.tail().unwrap_or_default();
    }
    Ok(report)
}

/// Starts what a service in a container depends on. `None` for a service on this machine.
async fn start_containers(
    printer: &Printer,
    test_run: &TestRun,
    spec: &ClusterSpec,
) -> Result<Option<HostView>, Failure> {
    let Some(container) = &test_run.container else {
        return Ok(None);
    };
    let services = container.services_to_start();
    if !services.is_empty() {
        printer.print_progress(format!(
            "starting the compose services {}",
            services.join(", ")
        ));
    }
    Ok(Some(container.start_dependencies(spec).await?))
}

/// A container's variable takes precedence over that of this process.
async fn plan(test_run: &TestRun, container: Option<HostView>) -> Result<CrashTestPlan, Failure> {
    let args = &test_run.args;
    let lookup = |name: &str| {
        let of_container = container.as_ref().and_then(|view| view.variable(name));
        of_container.or_else(|| environment::variable(name))
    };
    let timeout = args.timeout.unwrap_or(STEP_TIMEOUT);
    let mut dependencies = args.dependencies(lookup)?;
    if let Some(view) = &container {
        for dependency in &mut dependencies {
            view.resolve(dependency)?;
        }
    }
    let mut options = args.verdict_options(&dependencies, lookup);
    if let Some(view) = &container {
        let mut urls = Vec::from_iter(options.postgres.url.clone());
        for url in urls_of_rules(&mut options.rules) {
            *url = view.translate(url).unwrap_or_else(|| url.clone());
            urls.push(url.clone());
        }
        let databases: Vec<_> = urls
            .iter()
            .filter_map(|url| Dependency::of_url(url))
            .collect();
        for server in dependencies.iter().chain(&databases) {
            view.wait_until_open(server, timeout).await;
        }
    }
    Ok(CrashTestPlan {
        topics: args.topics(&test_run.feed, &options.rules),
        feed: test_run.feed.clone(),
        options,
        rounds: RoundChoice {
            only: args.only.clone(),
            also: args.also.clone(),
        },
        dependencies,
        reset: args.reset.clone(),
        timeout,
        outage: args.outage.unwrap_or(MIN_OUTAGE),
        instances: args.instances.map_or(1, NonZeroU32::get),
        has_guessed_rules: false,
    })
}

fn urls_of_rules(rules: &mut [Rule]) -> impl Iterator<Item = &mut String> {
    rules
        .iter_mut()
        .flat_map(|rule| std::iter::once(&mut rule.input).chain(&mut rule.outputs))
        .filter_map(|side| match side {
            Side::Column(column) => column.url.as_mut(),
            Side::Topic(_) | Side::Command(_) => None,
        })
}

/// This command, for one round.
fn command_line(round: Option<Round>) -> String {
    let mut words: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|word| without_passwords(&word.to_string_lossy()))
        .collect();
    for index in 1..words.len() {
        if words[index - 1].starts_with('-') && words[index - 1].ends_with("password") {
            words[index] = "***".into();
        }
    }
    if let Some(round) = round {
        let service = words.split_off(words.iter().position(|word| word == "--").unwrap_or(0));
        while let Some(at) = words
            .iter()
            .position(|word| word == "--only" || word == "--also")
        {
            words.drain(at..at + 2);
        }
        words.retain(|word| !word.starts_with("--only=") && !word.starts_with("--also="));
        words.extend(
            [String::from("--only"), round.to_string()]
                .into_iter()
                .chain(service),
        );
    }
    let line = shlex::try_join(words.iter().map(String::as_str));
    format!("chronik-dev {}", line.expect("an argument has no NUL"))
}
