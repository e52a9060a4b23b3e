//! Runs the commands and the scenarios that the user starts with keys. The commands go to the
//! supervisor's control socket.

use std::pin::pin;
use std::time::Duration;

use chronik_report::Conclusion;
use chronik_scenarios::ScenarioError;
use chronik_scenarios::runner::{
    CurrentRecorder, RunPlan, RunResult, Scenario, Target, run as run_to_end,
};
use chronik_scenarios::workload::{ProgressSnapshot, Recorder};
use chronik_supervisor::{ClusterName, HealScope, Selector, load_spec};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cli::commands::ui::command::DashboardCommand;
use crate::cli::commands::ui::model::{CommandStatus, LastCommand, Message};
use crate::cli::commands::{net, nodes};
use crate::cli::context::cluster::{Cluster, user_dirs};
use crate::cli::context::faults::{self, FaultTarget};
use crate::cli::output::outcome::Failure;
use crate::cli::output::render::clock::time_of_day;

/// Interval at which a scenario's progress is read.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Runs a dashboard command on the cluster `name`, and sends its result or error to `outbox`.
pub(super) async fn run(name: ClusterName, command: DashboardCommand, outbox: Sender<Message>) {
    let status = match request(Cluster { name: name.clone() }, &command).await {
        Ok(result) => CommandStatus::Done(result),
        Err(failure) => {
            let hint = failure.hints.first();
            let hint = hint.map_or_else(String::new, |hint| format!("; {hint}"));
            CommandStatus::Failed(format!("{}{hint}", failure.message))
        }
    };
    report(command.command_line(name.as_str()), status, &outbox).await;
}

/// Sends the result of a finished command to the dashboard for display. The result is dropped if the dashboard has
/// closed.
pub(super) async fn report(command: String, status: CommandStatus, outbox: &Sender<Message>) {
    let at = time_of_day();
    let command = LastCommand { command, status };
    drop(outbox.send(Message::CommandEnded { at, command }).await);
}

/// Returns the command's output and its warnings, in one line.
async fn request(cluster: Cluster, command: &DashboardCommand) -> Result<String, Failure> {
    let (text, warnings) = match command {
        DashboardCommand::Act(action, node) => {
            let select = Selector::Nodes(vec![*node]);
            let acted = faults::act(&cluster.connect().await?, *action, &select, None).await?;
            let text = nodes::describe_action(*action, &select.role(), &acted);
            (text, acted.warnings)
        }
        DashboardCommand::Isolate(node) => {
            let mut target = FaultTarget::connect(cluster).await?;
            let fault = net::partition(&[Selector::Nodes(vec![*node])], &mut target).await?;
            let outcome = target.inject(vec![fault], None).await?;
            (outcome.text, outcome.warnings)
        }
        DashboardCommand::Heal => {
            let outcome = faults::heal(&cluster.connect().await?, HealScope::All).await?;
            (String::from("all faults have ended"), outcome.warnings)
        }
        DashboardCommand::Run(_) => unreachable!("`run_scenario` runs scenarios"),
    };
    let lines: Vec<&str> = text
        .lines()
        .chain(warnings.iter().map(String::as_str))
        .collect();
    Ok(lines.join("; "))
}

/// Runs `scenario` on the cluster `name`, and sends its progress and result to the dashboard through `outbox`. When
/// `stop_signal` becomes true, the scenario cleans up and ends.
pub(super) async fn run_scenario(
    name: ClusterName,
    scenario: Scenario,
    stop_signal: watch::Receiver<bool>,
    outbox: Sender<Message>,
) {
    let command = DashboardCommand::Run(scenario).command_line(name.as_str());
    let plan = plan(name, &command);
    let current_recorder = CurrentRecorder::new(None);
    let mut running = pin!(run_to_end(&plan, scenario, stop_signal, &current_recorder));
    let result = loop {
        tokio::select! {
            result = &mut running => break result,
            () = sleep(POLL_EVERY) => {}
        }
        let snapshot = current_recorder
            .borrow()
            .as_ref()
            .map(Recorder::progress_snapshot);
        if let Some(snapshot) = snapshot {
            let step = Message::Scenario(Some(step(scenario, &snapshot)));
            drop(outbox.send(step).await);
        }
    };
    report(command, status(result, plan.seed), &outbox).await;
    drop(outbox.send(Message::Scenario(None)).await);
}

fn plan(name: ClusterName, command: &str) -> RunPlan {
    let engine = load_spec(&user_dirs(), &name).map(|spec| spec.engine);
    let plan = RunPlan::new(Target::Named(name), engine.unwrap_or_default(), user_dirs());
    RunPlan {
        repeat: format!("{command} --seed {}", plan.seed),
        ..plan
    }
}

fn step(scenario: Scenario, snapshot: &ProgressSnapshot) -> String {
    let elapsed = snapshot.elapsed.as_secs_f64();
    format!(
        "{}: {}, {elapsed:.1} s, {} acked",
        scenario.name, snapshot.step, snapshot.acked
    )
}

fn status(result: Result<RunResult, ScenarioError>, seed: u64) -> CommandStatus {
    let report = match result {
        Ok(result) => result.report,
        Err(error) => return CommandStatus::Failed(error.to_string()),
    };
    let took = report.took.as_secs_f64();
    let word = report.conclusion.uppercase_name();
    if report.conclusion == Conclusion::Pass {
        return CommandStatus::Done(format!("{word} in {took:.1} s"));
    }
    let why = report.check.reasons.join("; ");
    CommandStatus::Failed(format!("{word} in {took:.1} s: {why} (--seed {seed})"))
}
