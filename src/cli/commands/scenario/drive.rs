//! Runs the selected scenarios, some at the same time, and reports them in order. After Ctrl-C, the
//! running scenarios clean up before the command ends.

use std::collections::VecDeque;
use std::path::PathBuf;

use chronik_scenarios::history::RecordingError;
use chronik_scenarios::runner::{ArtifactTarget, RunPlan, Scenario, Target};
use chronik_scenarios::{ScenarioError, catalog};
use tokio::sync::watch;

use super::arguments::{Args, SizeChoice};
use super::bar::ProgressLine;
use super::result_collector::{ResultCollector, timeline};
use super::run_thread::RunThread;
use crate::cli::output::advice::command;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, termination_signals};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::summary::header;

/// A run that is not reported yet.
struct StartedRun {
    scenario: Scenario,
    /// Counts the runs of one scenario, from 0.
    number: usize,
    thread: RunThread,
}

/// Runs the scenarios. Fails if a run cannot be completed, or a report cannot be written.
pub(super) async fn run_scenarios(
    printer: &Printer,
    args: &Args,
    plan: RunPlan,
    scenarios: Vec<Scenario>,
) -> CommandResult {
    let mut signals = termination_signals()?;

    let mut results = ResultCollector::new(plan.seed, args.skipped(&plan));
    results.write(args)?;
    let mut bar = ProgressLine::new(printer);
    let mut waiting = scenarios.into_iter().flat_map(|scenario| {
        args.sizes(scenario)
            .into_iter()
            .enumerate()
            .map(move |(number, sizes)| (scenario, number, sizes))
    });
    let jobs = args.jobs(&plan);
    let stop = watch::Sender::new(false);
    let mut started = VecDeque::new();
    let mut start_up_to = |limit: usize, started: &mut VecDeque<StartedRun>| {
        let running = started.iter().filter(|run| !run.thread.has_ended()).count();
        let free = if *stop.borrow() {
            0
        } else {
            limit.saturating_sub(running)
        };
        for (scenario, number, sizes) in waiting.by_ref().take(free) {
            let plan = sizes.apply(of_run(args, &plan, (scenario, number, sizes)));
            let thread = RunThread::start(plan, scenario, stop.clone())?;
            started.push_back(StartedRun {
                scenario,
                number,
                thread,
            });
        }
        Ok::<_, Failure>(())
    };
    loop {
        start_up_to(jobs, &mut started)?;
        let Some(StartedRun {
            scenario,
            number,
            thread,
        }) = started.pop_front()
        else {
            break;
        };
        if number == 0 {
            bar.print_above(&header(scenario.name, printer.stderr));
        }
        let title = title(scenario, number, args.sizes(scenario).len());
        let start_others = || start_up_to(jobs - 1, &mut started);
        let ran = thread
            .finish(&title, &mut bar, &mut signals, start_others)
            .await;
        let ran = match ran {
            Ok(ran) => ran,
            Err(failure) => return results.end_with(printer, failure),
        };
        if scenario == catalog::chaos::SCENARIO {
            bar.print_above(&timeline(&ran.report));
        }
        results.add(args, scenario, ran)?;
    }
    if !*stop.borrow() {
        results.complete(args, jobs)?;
    }
    drop(bar);
    Ok(results.into_outcome(printer))
}

fn title(scenario: Scenario, number: usize, runs: usize) -> String {
    match runs {
        1 => scenario.name.to_owned(),
        runs => format!("{} {}/{runs}", scenario.name, number + 1),
    }
}

/// Copies `plan` for one run, with the run's own seed, number and command to repeat it.
fn of_run(
    args: &Args,
    plan: &RunPlan,
    (scenario, number, sizes): (Scenario, usize, SizeChoice),
) -> RunPlan {
    let seed = plan.seed.wrapping_add(number as u64);
    let keep = |report: &PathBuf| ArtifactTarget {
        directory: report.clone(),
        number: number + 1,
    };
    RunPlan {
        seed,
        repeat: args.rerun_command(scenario, seed, sizes),
        keep: args.report.as_ref().map(keep),
        ..plan.clone()
    }
}

fn no_broker_hint(target: &Target) -> String {
    match target {
        Target::Named(cluster) => {
            let status = command(cluster.as_str(), "status");
            format!("{status} shows whether a majority of the nodes runs")
        }
        _ => String::from("check the addresses in --bootstrap, and that the brokers run"),
    }
}

/// Converts the error that aborted a scenario into a CLI error with an exit code and hints.
pub(super) fn to_failure(target: &Target, error: ScenarioError) -> Failure {
    match error {
        ScenarioError::Control(error) => error.into(),
        ScenarioError::Unsupported(why) => Failure::usage(why),
        ScenarioError::Command { .. } => Failure::new(
            Exit::Precondition,
            FailureCode::FaultCommand,
            error.to_string(),
        )
        .hint("check that all brokers run, then try the command by hand"),
        ScenarioError::SearchOff => Failure::new(
            Exit::Precondition,
            FailureCode::SearchOff,
            error.to_string(),
        )
        .hint("chronik-dev scenario search-after-failover starts a cluster with search"),
        ScenarioError::Bootstrap(error) => Failure::new(
            Exit::NoCluster,
            FailureCode::NotRunning,
            "no broker answers",
        )
        .fact(error.to_string())
        .hint(no_broker_hint(target)),
        ScenarioError::Recording(RecordingError::Write(error)) => {
            Failure::system("cannot write the history", &error)
        }
        ScenarioError::SaveFiles(error) => {
            Failure::system("cannot save all files of the run", &error)
        }
        ScenarioError::Recording(RecordingError::Event(error)) => Failure::new(
            Exit::Bug,
            FailureCode::Bug,
            "the recorded history is inconsistent",
        )
        .fact(error.to_string()),
        other @ (ScenarioError::TimedOut(_) | ScenarioError::Call(_)) => {
            Failure::new(Exit::Bug, FailureCode::Bug, other.to_string())
        }
    }
}
