//! Starts a cluster, and runs the test on it.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::Path;
use std::time::SystemTime;

use chronik_application::crash_test::{
    ContainerService, CrashTest, CrashTestPlan, Dependency, FeedPlan, HostRoute, HostView,
    MIN_OUTAGE, Observations, Round, RoundChoice, STEP_TIMEOUT, Service,
};
use chronik_application::report::ApplicationReport;
use chronik_application::round::RoundResult;
use chronik_application::{CommandSpec, Recording, VerdictOptions};
use chronik_model::rule::{Rule, Side};
use chronik_model::{ClusterSpec, without_passwords};
use chronik_project::{Project, file_of, read_env_file};
use chronik_supervisor::traffic::Traffic;
use chronik_supervisor::{ExitWatcher, LaunchRequest, ProcessGroup, StdoutTarget, UserCommand};

use super::Args;
use super::container::{warn_of_failed_services, warn_of_leftovers};
use super::failure::failure;
use super::rounds::run_rounds;
use super::service_log::ServiceLog;
use crate::cli::commands::run;
use crate::cli::commands::verdict::PAGE;
use crate::cli::context::cluster::{Cluster, user_dirs};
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

/// `project_watchdog` removes a private compose project. Fails if the test cannot run, or is interrupted.
pub(super) async fn test_on_new_cluster(
    printer: &Printer,
    test_run: &TestRun,
    project_watchdog: Option<ExitWatcher>,
) -> Result<ApplicationReport, Failure> {
    let mut signals = termination_signals()?;
    let began = SystemTime::now();
    let (mut launched, ready) =
        launch::start_with_project(printer, &test_run.request, &test_run.project).await?;
    ready.print_warnings(printer);
    let failed = |source| Failure::system("cannot watch the processes of the service", &source);
    let cluster = test_run.request.cluster.as_str();
    let mut watchdogs = vec![UserCommand::start_watchdog(cluster).map_err(failed)?];
    if let Some(container) = &test_run.container {
        watchdogs.push(container.start_watchdog(cluster).map_err(failed)?);
    }
    watchdogs.extend(project_watchdog);
    let report = tokio::select! {
        report = Box::pin(test(printer, test_run)) => report,
        () = signals.next() => Err(interrupted(test_run.args.directory(), began)),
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

/// Names the report if this test has written one.
fn interrupted(directory: &Path, began: SystemTime) -> Failure {
    let page = directory.join(PAGE);
    match page.metadata().and_then(|file| file.modified()) {
        Ok(written) if written >= began => Failure::interrupted().fact(format!(
            "the rounds that have run are in {}",
            page.display()
        )),
        _ => Failure::interrupted(),
    }
}

async fn test(printer: &Printer, test_run: &TestRun) -> Result<ApplicationReport, Failure> {
    let args = &test_run.args;
    let cluster = Cluster {
        name: test_run.request.cluster.clone(),
    };
    let spec = cluster.spec()?;
    let handle = cluster.connect().await?;
    let container = start_containers(printer, test_run, &spec).await?;
    let variables = service_variables();
    let mut command_variables = container
        .as_ref()
        .map_or_default(HostView::command_variables);
    // The project file of a private compose project is not in the directory of the user's commands.
    if container.as_ref().is_some_and(HostView::is_private)
        && let Some(file) = file_of(&user_dirs(), &cluster.name)
    {
        let path = file.display().to_string();
        command_variables.push((environment::PROJECT_VARIABLE.into(), path));
    }
    let plan = plan(test_run, container, &variables).await?;
    let log = &test_run.log;
    let stdout = log
        .file
        .try_clone()
        .map_err(|source| args.log_failure(&source))?;
    let command = CommandSpec {
        words: args.command.clone(),
        // Python keeps its output in a buffer if that goes to a file, and a kill would lose the lines that explain a failure.
        variables: [
            run::variables(&spec),
            vec![("PYTHONUNBUFFERED".into(), "1".into())],
        ]
        .concat(),
        stdout: StdoutTarget::File(stdout),
        group: ProcessGroup::New,
    };
    let service = Service {
        command: &command,
        container: test_run.container.as_ref(),
        variables: &variables,
        command_variables: &command_variables,
    };
    printer.print_progress("starting the service");
    let rounds = Box::pin(async {
        let mut test = CrashTest::prepare(plan, service, &handle, &spec)
            .await
            .map_err(|error| failure(error, log, &Traffic::default(), &Observations::default()))?;
        match run_rounds(printer, &mut test, test_run).await {
            Ok(recording) => Ok(ApplicationReport::new(test_run.complete(recording))),
            Err(error) => {
                let traffic = handle.traffic().await.unwrap_or_default();
                let seen = test.observations(&traffic).await;
                Err(failure(error, log, &traffic, &seen))
            }
        }
    });
    let Some(container) = &test_run.container else {
        return rounds.await;
    };
    let result = container.while_forwarded(rounds).await;
    warn_of_failed_services(printer, container).await;
    result?
}

impl TestRun {
    /// Adds the command that repeats the test, and the output of the service.
    pub(super) fn complete(&self, mut recording: Recording) -> Recording {
        if let Some(result) = &mut recording.crash_test {
            // The doubt about a round whose fault missed may come from the traffic of other rounds.
            result.repeat = command_line(
                result
                    .worst()
                    .filter(|worst| worst.status.blames_the_fault())
                    .map(RoundResult::narrowest),
            );
        }
        recording.service.log = self
            .log
            .timed_tail(recording.traffic.started_ms)
            .unwrap_or_default();
        recording
    }
}

/// The environment, and the variables of `.env` that it lacks. Many services read that file, and let the environment
/// override it.
fn service_variables() -> BTreeMap<String, String> {
    let mut variables = read_env_file(Path::new(".env"), environment::variable);
    variables.extend(environment::variables());
    variables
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
            "starting a private copy of the compose project, with {}",
            services.join(", ")
        ));
    }
    let view = container.start_dependencies(spec).await?;
    match view.route {
        HostRoute::Isolated(port) => printer.print_progress(format!(
            "port {port} of your own stack is in use, so the copy has no route to this machine or the internet"
        )),
        HostRoute::OpenToRunningStack(port) => printer.warn(format!(
            "warning: the private copy can reach port {port} of your own stack; if the service has an address of this machine in its code, press Ctrl-C and stop that stack first"
        )),
        HostRoute::Open | HostRoute::InternalNetwork => {}
    }
    Ok(Some(view))
}

/// The servers and the rules of a service on this machine.
fn servers_of_process(
    args: &Args,
    variables: &BTreeMap<String, String>,
) -> Result<(Vec<Dependency>, VerdictOptions), Failure> {
    let lookup = |name: &str| variables.get(name).cloned();
    let dependencies = args.dependencies(lookup)?;
    let options = args.verdict_options(&dependencies, std::iter::empty(), lookup);
    Ok((dependencies, options))
}

/// The servers and the rules of a service in a container, with the addresses at which this machine reaches them.
async fn servers_of_container(
    args: &Args,
    view: &HostView,
    variables: &BTreeMap<String, String>,
) -> Result<(Vec<Dependency>, VerdictOptions), Failure> {
    let project_variables = view.command_variables();
    let lookup = |name: &str| {
        let found = project_variables.iter().find(|(own, _)| own == name);
        // The variables of this process may name the database of the user's own stack.
        let from_environment = || variables.get(name).filter(|_| !view.is_private()).cloned();
        view.variable(name)
            .or(found.map(|(_, value)| value.clone()))
            .or_else(from_environment)
    };
    let started = view.dependencies();
    let mut named = args.dependencies(lookup)?;
    // The variables of the service come last, and may name another database than the image's default.
    let started_names = project_variables
        .iter()
        .rev()
        .map(|(name, _)| name.as_str());
    let mut options = args.verdict_options(&named, started_names, lookup);
    named.retain(|dependency| {
        started
            .iter()
            .all(|own| own.address() != dependency.address())
    });
    for dependency in &mut named {
        view.resolve(dependency)?;
    }
    let mut urls = Vec::from_iter(options.postgres.url.clone());
    for url in urls_of_rules(&mut options.rules) {
        *url = view.translate(url).unwrap_or_else(|| url.clone());
        urls.push(url.clone());
    }
    let databases: Vec<_> = urls
        .iter()
        .filter_map(|url| Dependency::of_url(url))
        .collect();
    for server in named.iter().chain(&databases) {
        view.wait_until_open(server, args.timeout.unwrap_or(STEP_TIMEOUT))
            .await;
    }
    Ok(([started, named].concat(), options))
}

async fn plan(
    test_run: &TestRun,
    container: Option<HostView>,
    variables: &BTreeMap<String, String>,
) -> Result<CrashTestPlan, Failure> {
    let args = &test_run.args;
    let (dependencies, options) = match &container {
        Some(view) => servers_of_container(args, view, variables).await?,
        None => servers_of_process(args, variables)?,
    };
    let may_write_dead_letters =
        !dependencies.is_empty() || options.rules.iter().any(|rule| rule.outputs.len() > 1);
    Ok(CrashTestPlan {
        topics: args.topics(&test_run.feed, &options.rules),
        feed: test_run.feed.clone(),
        options,
        rounds: RoundChoice {
            only: args.only.clone(),
            also: args.also.clone(),
            skip: args.skip.clone(),
            known_failures: args.known_failures.clone(),
            keep_going: args.keep_going,
            job: args.partition,
            may_write_dead_letters,
        },
        dependencies,
        reset: args.reset.clone(),
        timeout: args.timeout.unwrap_or(STEP_TIMEOUT),
        has_chosen_timeout: args.timeout.is_some(),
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
        for option in ["--only", "--also", "--partition"] {
            while let Some(at) = words.iter().position(|word| word == option) {
                words.drain(at..at + 2);
            }
            words.retain(|word| word.split('=').next() != Some(option));
        }
        words.extend(
            [String::from("--only"), round.to_string()]
                .into_iter()
                .chain(service),
        );
    }
    let line = shlex::try_join(words.iter().map(String::as_str));
    format!("chronik-dev {}", line.expect("an argument has no NUL"))
}
