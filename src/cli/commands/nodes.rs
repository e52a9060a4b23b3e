//! The commands `kill`, `stop`, `start`, `restart`, `pause` and `resume`.

use std::time::Duration;

use chronik_supervisor::{ActionResult, NodeAction, Role, Selector};
use serde_json::json;

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::duration::parse_fault_duration;
use crate::cli::context::faults;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::printer::Printer;

/// Text below the options in a command's help.
pub(crate) struct Help {
    pub short: &'static str,
    /// Selectors, exit codes and an example.
    pub long: &'static str,
}

/// Help of a command in this file. Only the example differs between the commands.
macro_rules! help {
    ($example:literal) => {
        Help {
            short: concat!("Example:\n  chronik-dev ", $example),
            long: concat!(
                "\
SEL selects the nodes:
  2 or node-2          that node
  1,3                  several nodes
  controller           the node that manages the cluster's metadata; `leader` alone means the same
  leader:orders/0      the leader of partition 0 of the topic orders
  coordinator:billing  the coordinator of the consumer group billing
  txn-coordinator:pay  the coordinator of the transactional id pay
  follower             one node that is not the controller
  any                  one node: the first to which the command applies
  minority             as many nodes as may fail while the cluster keeps working
  majority             more than half of the nodes, beginning with the controller
  all                  every node to which the command applies

The command returns when the cluster has reacted: the other nodes have noticed the change, there is a
controller, and a running node has the role that SEL names. A warning says if that is not possible.

Exit codes:
  0  done
  2  no such node
  3  not done in time
  4  a node exited while starting
  5  SEL matches no node, or it matches a paused node that must be resumed first
  6  no such cluster, or not running

Example:
  chronik-dev ",
                $example
            ),
        }
    };
}

pub(crate) const KILL: Help = help!("kill leader:orders/0 --for 10s");
pub(crate) const STOP: Help = help!("stop controller");
pub(crate) const START: Help = help!("start all");
pub(crate) const RESTART: Help = help!("restart all");
pub(crate) const PAUSE: Help = help!("pause follower --for 10s");
pub(crate) const RESUME: Help = help!("resume all");

/// Arguments of `kill`, `stop` and `pause`.
#[derive(Debug, clap::Args)]
pub(crate) struct TimedArgs {
    /// Nodes, such as 2, controller, leader:orders/0 or all
    #[arg(value_name = "SEL")]
    select: Selector,
    /// Start or resume the nodes again after this time
    #[arg(long = "for", value_name = "TIME", value_parser = parse_fault_duration)]
    lasting: Option<Duration>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Arguments of `start`, `restart` and `resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct UntimedArgs {
    /// Nodes, such as 2, controller, leader:orders/0 or all
    #[arg(value_name = "SEL")]
    select: Selector,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Runs the `kill`, `stop` or `pause` command on the selected nodes, for a limited time if `args` has a duration. Fails
/// if the cluster is not running, or the supervisor cannot apply the action.
pub(crate) fn run_timed(printer: &Printer, action: NodeAction, args: &TimedArgs) -> CommandResult {
    act(printer, action, (&args.cluster, &args.select, args.lasting))
}

/// Starts, restarts or resumes the nodes that `args` selects, depending on `action`. Fails if the cluster is not
/// running, or the supervisor cannot carry out the action.
pub(crate) fn run_untimed(
    printer: &Printer,
    action: NodeAction,
    args: &UntimedArgs,
) -> CommandResult {
    act(printer, action, (&args.cluster, &args.select, None))
}

fn act(
    printer: &Printer,
    action: NodeAction,
    (cluster, select, lasting): (&ClusterNameArgs, &Selector, Option<Duration>),
) -> CommandResult {
    block_on(async {
        let handle = cluster.choose(printer)?.connect().await?;
        let starts = matches!(action, NodeAction::Start | NodeAction::Restart);
        let loss = handle.dir().data_loss_warning().filter(|_| starts);
        let mut acted = faults::act(&handle, action, select, lasting).await?;
        acted.warnings.extend(loss);
        let text = describe_action(action, &select.role(), &acted);
        let data = json!({
            "nodes": acted.nodes,
            "fault_ids": acted.faults.iter().map(|fault| fault.id).collect::<Vec<_>>(),
            "took_ms": acted.took_ms,
            "old_leader": acted.old_leader,
            "new_leader": acted.new_leader,
            "election_ms": acted.election_ms,
        });
        Ok(Outcome::new(data)
            .with_text(text)
            .with_warnings(acted.warnings))
    })
}

/// Describes the result of an action on nodes in one line, such as `killed node-2 in 1.5 ms`. `role` is that of the
/// action's selector.
pub(crate) fn describe_action(action: NodeAction, role: &Role, result: &ActionResult) -> String {
    if result.nodes.is_empty() {
        return format!("nothing to {action}");
    }
    let done = match action {
        NodeAction::Kill => "killed",
        NodeAction::Stop => "stopped",
        NodeAction::Start => "started",
        NodeAction::Restart => "restarted",
        NodeAction::Pause => "paused",
        NodeAction::Resume => "resumed",
    };
    let names: Vec<String> = result.nodes.iter().map(ToString::to_string).collect();
    let names = names.join(", ");
    let leader = match (&result.old_leader, &result.new_leader, result.election_ms) {
        (Some(old), Some(new), Some(ms)) => {
            format!("; {} {old} -> {new} in {ms:.1} ms", role.word())
        }
        _ => String::new(),
    };
    format!("{done} {names} in {:.1} ms{leader}", result.took_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kill_command_prints_the_killed_node_and_the_new_controller_on_one_line() {
        let acted = ActionResult {
            faults: Vec::new(),
            nodes: vec![chronik_model::NodeId(1)],
            took_ms: 3.25,
            old_leader: Some("node-1".into()),
            new_leader: Some("node-2".into()),
            election_ms: Some(31.0),
            warnings: Vec::new(),
        };
        assert_eq!(
            describe_action(NodeAction::Kill, &Role::Controller, &acted),
            "killed node-1 in 3.2 ms; controller node-1 -> node-2 in 31.0 ms"
        );
        let idle = ActionResult {
            nodes: Vec::new(),
            ..acted
        };
        assert_eq!(
            describe_action(NodeAction::Resume, &Role::Controller, &idle),
            "nothing to resume"
        );
    }
}
