//! `doctor`: checks this machine for problems and prints a fix for each.

mod checks;
mod containers;
mod disk;
mod java;

use checks::{Finding, PortPlanOwner, Severity, check_machine, outages};
use chronik_supervisor::find;
use serde_json::{Value, json};

use super::ports::default_plan;
use crate::cli::context::cluster::{Cluster, ClusterNameArgs, user_dirs};
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::Style;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev doctor",
    after_long_help = "\
The checks change nothing. They include the ports of the cluster. If the cluster does not exist yet,
they include the default ports instead.

Exit codes:
  0  no problem that keeps a cluster from running
  5  at least one such problem

Example:
  chronik-dev doctor --json"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Runs the `doctor` command, which checks whether this machine can run a cluster. A serious problem results in a
/// nonzero exit code. Returns `Err` only if the checks cannot start.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args
        .cluster
        .choose(printer)
        .or_else(|_foreign| Cluster::of_directory())?;
    let plan_of = match find(&user_dirs(), &cluster.name) {
        Some(directory) if directory.is_locked() => PortPlanOwner::Running(&cluster.name),
        Some(_) => PortPlanOwner::Stopped(&cluster.name),
        None => PortPlanOwner::New,
    };
    let plan = cluster
        .spec()
        .map(|spec| spec.ports)
        .or_else(|_none| default_plan())?;
    let mut findings = check_machine(&user_dirs(), &plan, plan_of);
    findings.push(java::check());
    findings.push(block_on(async { Ok(containers::check().await) })?);
    findings.extend(block_on(async { Ok(outages(&user_dirs()).await) })?);
    let data: Value = findings.iter().map(json).collect();
    let lines: Vec<String> = findings
        .iter()
        .map(|finding| line(finding, printer.stdout))
        .collect();
    let bad = findings
        .iter()
        .any(|finding| severity(finding) == Some(Severity::Bad));
    let exit = if bad { Exit::Precondition } else { Exit::Ok };
    Ok(Outcome::new(data)
        .with_text(lines.join("\n"))
        .with_exit(exit))
}

fn severity(finding: &Finding) -> Option<Severity> {
    finding.problem.as_ref().map(|problem| problem.severity)
}

fn fix(finding: &Finding) -> Option<&String> {
    finding.problem.as_ref()?.fix.as_ref()
}

fn json(finding: &Finding) -> Value {
    let health = match severity(finding) {
        None => "good",
        Some(Severity::Poor) => "poor",
        Some(Severity::Bad) => "bad",
    };
    json!({
        "check": finding.check,
        "health": health,
        "finding": finding.text,
        "cure": fix(finding),
    })
}

fn line(finding: &Finding, style: Style) -> String {
    let mark = match severity(finding) {
        None => style.green("✓ good"),
        Some(Severity::Poor) => style.yellow("! poor"),
        Some(Severity::Bad) => style.red("✗ bad "),
    };
    let fix = fix(finding).map_or_else(String::new, |fix| {
        format!("\n{:21}{} {fix}", "", style.cyan("fix:"))
    });
    format!("{mark}  {:<11}  {}{fix}", finding.check, finding.text)
}
