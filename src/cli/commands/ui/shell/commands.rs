//! Runs the commands and the scenarios that the user starts with keys. The commands go to the
//! supervisor's control socket.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_report::Conclusion;
use chronik_scenarios::ScenarioError;
use chronik_scenarios::runner::{
    CurrentRecorder, RunPlan, RunResult, Scenario, Target, run as run_to_end,
};
use chronik_scenarios::workload::{ProgressSnapshot, Recorder};
use chronik_supervisor::{
    ClusterHandle, ClusterName, ControlError, Fault, HealScope, LinkFault, Selector, load_spec,
};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cli::commands::nodes;
use crate::cli::commands::ui::command::DashboardCommand;
use crate::cli::commands::ui::model::{CommandStatus, LastCommand, Message};
use crate::cli::context::cluster::user_dirs;
use crate::cli::output::outcome::Failure;
use crate::cli::output::render::clock::time_of_day;

/// Interval at which a scenario's progress is read.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Runs a dashboard command on the cluster `name`, and sends its result or error to `outbox`.
pub(super) async fn run(name: ClusterName, command: DashboardCommand, outbox: Sender<Message>) {
    let status = match request(&name, &command).await {
        Ok(result) => CommandStatus::Done(result),
        Err(error) => {
            let failure = Failure::from(error);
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

async fn request(name: &ClusterName, command: &DashboardCommand) -> Result<String, ControlError> {
    let handle = ClusterHandle::connect(&user_dirs(), name).await?;
    match command {
        DashboardCommand::Act(action, node) => {
            let select = Selector::Nodes(vec![*node]);
            let acted = handle.apply_action(*action, select, None).await?;
            let warnings = acted.warnings.iter().map(|warning| format!("; {warning}"));
            Ok(nodes::describe_action(*action, &acted) + &warnings.collect::<String>())
        }
        DashboardCommand::Isolate { node, others } => {
            let fault = isolation(*node, others);
            let text = fault.to_string();
            handle.inject(Fault::Link(fault), None).await?;
            Ok(text)
        }
        DashboardCommand::Heal => {
            handle.heal(HealScope::All).await?;
            Ok(String::from("all faults have ended"))
        }
        DashboardCommand::Run(_) => unreachable!("`run_scenario` runs scenarios"),
    }
}

fn isolation(node: NodeId, others: &[NodeId]) -> LinkFault {
    let others = others.iter().copied().collect();
    LinkFault::Partition(vec![BTreeSet::from([node]), others])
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::commands::net::parse_partition;

    #[test]
    fn isolating_a_node_keeps_the_other_nodes_connected() {
        let fault = isolation(NodeId(2), &[NodeId(1), NodeId(3)]);
        assert_eq!(fault, parse_partition(&["2", "1,3"]).unwrap());
    }
}
