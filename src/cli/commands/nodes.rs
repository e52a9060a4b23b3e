//! The commands `kill`, `stop`, `start`, `restart`, `pause` and `resume`.

use std::str::FromStr;
use std::time::Duration;

use chronik_supervisor::{ActionResult, NodeAction, Selector};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::duration::parse_fault_duration;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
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
  2 or node-2      that node
  1,3              several nodes
  leader           the metadata leader, which corresponds to Kafka's controller
  leader:orders/0  the leader of partition 0 of the topic orders
  follower         one node that is not the metadata leader
  any              one node: the first to which the command applies
  minority         as many nodes as may fail while the cluster keeps working
  majority         more than half of the nodes, beginning with the metadata leader
  all              every node to which the command applies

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
pub(crate) const STOP: Help = help!("stop leader");
pub(crate) const START: Help = help!("start all");
pub(crate) const RESTART: Help = help!("restart all");
pub(crate) const PAUSE: Help = help!("pause follower --for 10s");
pub(crate) const RESUME: Help = help!("resume all");

/// Arguments of `stop` and `pause`.
#[derive(Debug, clap::Args)]
pub(crate) struct TimedArgs {
    /// Nodes, such as 2, leader or all
    #[arg(value_name = "SEL")]
    select: Selector,
    /// Start or resume the nodes again after this time
    #[arg(long = "for", value_name = "TIME", value_parser = parse_fault_duration)]
    lasting: Option<Duration>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct KillArgs {
    #[command(flatten)]
    timed: TimedArgs,
    /// Signal to send, by number or name [default: KILL]
    #[arg(long, value_name = "N", value_parser = signal)]
    signal: Option<i32>,
}

/// Arguments of `start`, `restart` and `resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct UntimedArgs {
    /// Nodes, such as 2, leader or all
    #[arg(value_name = "SEL")]
    select: Selector,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Parses `9`, `SIGKILL` or `KILL`.
fn signal(text: &str) -> Result<i32, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let upper = text.to_uppercase();
    let name = if upper.starts_with("SIG") {
        upper
    } else {
        format!("SIG{upper}")
    };
    let signal = Signal::from_str(&name).map_err(|_| format!("there is no signal {text:?}"))?;
    Ok(signal as i32)
}

/// The action of `kill`: SIGKILL or `signal`. Signals that pause or resume a process are rejected,
/// because the commands `pause` and `resume` send them.
fn kill_action(signal: Option<i32>) -> Result<NodeAction, Failure> {
    let Some(number) = signal else {
        return Ok(NodeAction::Kill);
    };
    match Signal::try_from(number) {
        Ok(Signal::SIGKILL) => Ok(NodeAction::Kill),
        Ok(
            Signal::SIGSTOP | Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU | Signal::SIGCONT,
        ) => {
            let message = format!("kill cannot send signal {number}");
            let hint = "use chronik-dev pause SEL or chronik-dev resume SEL";
            Err(Failure::usage(message).hint(hint))
        }
        Ok(_) => Ok(NodeAction::Signal(number)),
        Err(_) => {
            let hint = "use a number such as 15, or a name such as TERM";
            Err(Failure::usage(format!("there is no signal {number}")).hint(hint))
        }
    }
}

/// Sends a signal to the selected nodes. Fails if the signal is unsupported, the cluster is not running, or the
/// supervisor cannot send it.
pub(crate) fn kill(printer: &Printer, args: &KillArgs) -> CommandResult {
    run_timed(printer, kill_action(args.signal)?, &args.timed)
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
        let mut acted = handle.apply_action(action, select.clone(), lasting).await?;
        acted.warnings.extend(loss);
        let text = describe_action(action, &acted);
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

/// Describes the result of an action on nodes in one line, such as `killed node-2 in 1.5 ms`.
pub(crate) fn describe_action(action: NodeAction, result: &ActionResult) -> String {
    if result.nodes.is_empty() {
        return format!("nothing to {action}");
    }
    let done = match action {
        NodeAction::Signal(number) if !action.ends_process() => {
            format!("sent signal {number} to")
        }
        NodeAction::Kill | NodeAction::Signal(_) => "killed".into(),
        NodeAction::Stop => "stopped".into(),
        NodeAction::Start => "started".into(),
        NodeAction::Restart => "restarted".into(),
        NodeAction::Pause => "paused".into(),
        NodeAction::Resume => "resumed".into(),
    };
    let names: Vec<String> = result.nodes.iter().map(ToString::to_string).collect();
    let names = names.join(", ");
    let leader = match (&result.old_leader, &result.new_leader, result.election_ms) {
        (Some(old), Some(new), Some(ms)) => format!("; leader {old} -> {new} in {ms:.1} ms"),
        _ => String::new(),
    };
    format!("{done} {names} in {:.1} ms{leader}", result.took_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_parsed_from_its_number_or_name() {
        assert_eq!(signal("9"), Ok(9));
        assert_eq!(signal("SIGTERM"), Ok(15));
        assert_eq!(signal("term"), Ok(15));
        assert!(signal("nope").is_err());
    }

    #[test]
    fn the_kill_command_prints_the_killed_node_and_the_leader_change_on_one_line() {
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
            describe_action(NodeAction::Kill, &acted),
            "killed node-1 in 3.2 ms; leader node-1 -> node-2 in 31.0 ms"
        );
        assert!(describe_action(NodeAction::Signal(12), &acted).starts_with("killed node-1"));
        let window_changed = describe_action(NodeAction::Signal(28), &acted);
        assert!(window_changed.starts_with("sent signal 28 to node-1"));
        let idle = ActionResult {
            nodes: Vec::new(),
            ..acted
        };
        assert_eq!(
            describe_action(NodeAction::Resume, &idle),
            "nothing to resume"
        );
    }
}
