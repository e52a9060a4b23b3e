//! Starts a cluster, and runs the test on it.

use chronik_application::CommandSpec;
use chronik_application::crash_test::{
    CrashTest, CrashTestPlan, FeedPlan, Round, RoundChoice, SHORT_FIRST_ID, STEP_TIMEOUT,
    blame_long_ids, may_reject_long_ids,
};
use chronik_application::report::ApplicationReport;
use chronik_model::without_passwords;
use chronik_project::Project;
use chronik_supervisor::{
    LaunchRequest, ProcessGroup, StdoutTarget, TerminationSignals, UserCommand,
};

use super::Args;
use super::failure::failure;
use super::rounds::run_rounds;
use super::service_log::ServiceLog;
use crate::cli::commands::run;
use crate::cli::context::cluster::Cluster;
use crate::cli::context::launch;
use crate::cli::output::outcome::{Exit, Failure, termination_signals};
use crate::cli::output::printer::Printer;

/// The options, and all that follows from them before a cluster starts.
pub(super) struct Setup {
    pub args: Args,
    pub project: Project,
    pub request: LaunchRequest,
    pub feed: FeedPlan,
    pub log: ServiceLog,
}

/// Runs the test. If the length of its own ids may have caused a failure, repeats the first round with short ids to find
/// out. That needs a new cluster, because the service would meet the long ids again.
pub(super) async fn test_and_check_ids(
    printer: &Printer,
    setup: &mut Setup,
) -> Result<ApplicationReport, Failure> {
    let mut signals = termination_signals()?;
    let report = test_on_new_cluster(printer, setup, &mut signals).await?;
    if setup.args.verdict.expect.is_empty()
        || setup.feed.first_id.is_some()
        || !may_reject_long_ids(&report)
    {
        return Ok(report);
    }
    printer.print_progress(
        "the service may reject ids of nine digits, so no-fault runs again with short ids",
    );
    setup.feed.first_id = Some(SHORT_FIRST_ID);
    setup.args.only = vec![Round::first()];
    setup.args.also.clear();
    match test_on_new_cluster(printer, setup, &mut signals).await {
        Ok(repeated) if repeated.rules.iter().all(|rule| rule.holds) => Ok(blame_long_ids(report)),
        Err(failure) if failure.exit == Exit::Interrupted => Err(failure),
        _ => Ok(report),
    }
}

async fn test_on_new_cluster(
    printer: &Printer,
    setup: &Setup,
    signals: &mut TerminationSignals,
) -> Result<ApplicationReport, Failure> {
    let (mut launched, ready) =
        launch::start_with_project(printer, &setup.request, &setup.project).await?;
    ready.print_warnings(printer);
    let failed = |source| Failure::system("cannot watch the processes of the service", &source);
    let reaper = UserCommand::start_watchdog(setup.request.cluster.as_str()).map_err(failed)?;
    let report = tokio::select! {
        report = Box::pin(test(printer, setup)) => report,
        () = signals.next() => Err(Failure::interrupted()),
        () = async { while launched.next().await.is_some() {} } => Err(Failure::new(Exit::NoCluster, "NOT_RUNNING", "the cluster has stopped")),
    };
    reaper.run_cleanup().await.map_err(failed)?;
    launched.stop().await?;
    report
}

async fn test(printer: &Printer, setup: &Setup) -> Result<ApplicationReport, Failure> {
    let args = &setup.args;
    let cluster = Cluster {
        name: setup.request.cluster.clone(),
    };
    let spec = cluster.spec()?;
    let handle = cluster.connect().await?;
    let dependencies = args.dependencies()?;
    let log = &setup.log;
    let stdout = log
        .file
        .try_clone()
        .map_err(|source| args.log_failure(&source))?;
    let options = args.verdict_options(&dependencies);
    let command = CommandSpec {
        words: args.command.clone(),
        variables: run::variables(&spec),
        stdout: StdoutTarget::File(stdout),
        group: ProcessGroup::New,
    };
    let plan = CrashTestPlan {
        topics: args.topics(&setup.feed, &options.rules),
        feed: setup.feed.clone(),
        options,
        rounds: RoundChoice {
            only: args.only.clone(),
            also: args.also.clone(),
        },
        dependencies,
        reset: args.reset.clone(),
        timeout: args.timeout.unwrap_or(STEP_TIMEOUT),
        has_guessed_rules: false,
    };
    printer.print_progress("starting the service");
    let report = match CrashTest::prepare(plan, &command, &handle, &spec).await {
        Ok(test) => run_rounds(printer, test).await,
        Err(error) => Err(error),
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
        result.repeat = repeat(
            result
                .worst()
                .filter(|worst| worst.status.ends_the_test())
                .map(|worst| worst.round),
        );
        result.output = log.tail().unwrap_or_default();
    }
    Ok(report)
}

/// This command, for one round.
fn repeat(round: Option<Round>) -> String {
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
