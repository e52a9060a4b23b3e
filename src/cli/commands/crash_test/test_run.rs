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

/// The inputs of a test, which are checked before a cluster starts.
pub(super) struct TestRun {
    pub args: Args,
    pub project: Project,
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
        "the service may reject ids of nine digits, so no-fault runs again with short ids",
    );
    test_run.feed.first_id = Some(SHORT_FIRST_ID);
    test_run.args.only = vec![Round::first()];
    test_run.args.also.clear();
    let outcome = match test_on_new_cluster(printer, test_run, &mut signals).await {
        Ok(repeated) if has_passed_all_rounds(&repeated) => return Ok(blame_long_ids(report)),
        Ok(_) => "no-fault does not pass with short ids either".to_owned(),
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
    let reaper = UserCommand::start_watchdog(test_run.request.cluster.as_str()).map_err(failed)?;
    let report = tokio::select! {
        report = Box::pin(test(printer, test_run)) => report,
        () = signals.next() => Err(Failure::interrupted()),
        () = async { while launched.next().await.is_some() {} } => Err(Failure::new(Exit::NoCluster, "NOT_RUNNING", "the cluster has stopped")),
    };
    if let Err(error) = reaper.run_cleanup().await {
        printer.warn(format!(
            "warning: cannot end the processes of the service: {error}"
        ));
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
    let dependencies = args.dependencies()?;
    let log = &test_run.log;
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
        topics: args.topics(&test_run.feed, &options.rules),
        feed: test_run.feed.clone(),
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
        result.repeat = command_line(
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
