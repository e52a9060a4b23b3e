//! `repair`: recovers partitions that cannot elect a leader because too many disks were lost.

use std::path::Path;
use std::time::Duration;

use chronik_model::{Capability, LostRecords, NodeId};
use chronik_supervisor::{
    ClusterHandle, ClusterStatus, NodeAction, NodeState, Selector, StuckGroup, accept_loss,
    set_data_aside, stuck_groups,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::launch::has_majority;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, Outcome};
use crate::cli::output::printer::Printer;

/// How long to wait until the repaired partitions have leaders. The wait restarts while the repair makes progress.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long to wait for reports of Raft groups without a leader. Nodes do not report them at once.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev repair --accept-loss",
    after_long_help = "\
Shows the partitions that cannot elect a leader because disks were lost or damaged, and up to which
offset their records can be kept. Without --accept-loss, nothing is changed.

Exit codes:
  0  nothing to repair, partitions shown, or partitions repaired
  3  a partition had no leader in time, or a node went down during the repair
  5  a node that may have the records is down: start it, or exclude it with --without
  6  no such cluster, or not running (`chronik-dev up -d --wait none` starts it)

Example:
  chronik-dev repair --accept-loss --without node-2"
)]
pub(crate) struct Args {
    /// Continue with the best copy that is left; any later records are lost
    #[arg(long)]
    accept_loss: bool,
    /// Exclude the data of these nodes; it is moved aside, and they start empty
    #[arg(
        long,
        value_name = "NODE",
        value_delimiter = ',',
        requires = "accept_loss"
    )]
    without: Vec<NodeId>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Runs the `repair` command, which lists the Raft groups that cannot elect a leader. If `--accept-loss` is given, also
/// repairs them, which may lose records. Fails if the cluster is not running. A repair also fails if a node is down and
/// not named by `--without`, or if the groups do not recover.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        let cluster = if args.accept_loss {
            // `--accept-loss` can lose records, so it repairs only the cluster that the user named,
            // or `dev`.
            args.cluster.cluster_for_deletion()?
        } else {
            args.cluster.choose(printer)?
        };
        let handle = cluster.connect().await?;
        cluster.load_spec_requiring(Capability::Storage, "repair")?;
        if !args.without.is_empty() {
            give_up(printer, &handle, &args.without).await?;
        }
        let groups = reported(&handle).await?;
        if groups.is_empty() && args.without.is_empty() {
            let text = "nothing to repair: every Raft group has a leader or can elect one";
            return Ok(Outcome::new(json!({ "groups": [], "accepted": false })).with_text(text));
        }
        if !args.accept_loss {
            return Ok(shown(&cluster, &groups));
        }
        refuse_while_down(&cluster, &handle, &args.without).await?;
        let before = handle.status().await?;
        for node in &before.nodes {
            accept(Path::new(&node.data_dir))?;
        }
        if !args.without.is_empty() {
            let without = Selector::Nodes(args.without.clone());
            handle
                .apply_action(NodeAction::Start, without, None)
                .await?;
        }
        wait_until_repaired(&cluster, &handle).await?;
        let mut losses = handle.status().await?.losses;
        losses.retain(|loss| !before.losses.contains(loss));
        Ok(repaired(&groups, &losses))
    })
}

/// `groups` is the state before the repair, to which some nodes may not have contributed yet. So the offsets of `losses`
/// take precedence.
fn repaired(groups: &[StuckGroup], losses: &[LostRecords]) -> Outcome {
    let lines: Vec<String> = groups
        .iter()
        .filter(|stuck| losses.iter().all(|loss| loss.partition != stuck.group))
        .map(kept)
        .chain(losses.iter().map(ToString::to_string))
        .collect();
    let groups: Vec<Value> = groups.iter().map(as_json).collect();
    let data = json!({ "groups": groups, "losses": losses, "accepted": true });
    Outcome::new(data).with_text(lines.join("\n"))
}

/// Kills nodes and moves their data aside.
async fn give_up(
    printer: &Printer,
    handle: &ClusterHandle,
    nodes: &[NodeId],
) -> Result<(), Failure> {
    let select = Selector::Nodes(nodes.to_vec());
    handle.apply_action(NodeAction::Kill, select, None).await?;
    for node in handle.status().await?.nodes {
        let data = Path::new(&node.data_dir);
        if nodes.contains(&node.id) && data.exists() {
            let aside = set_data_aside(data);
            let aside =
                aside.map_err(|error| Failure::system("cannot move the data aside", &error))?;
            printer.print_progress(format!(
                "the data of {} is now in {}",
                node.name,
                aside.display()
            ));
        }
    }
    Ok(())
}

fn accept(data: &Path) -> Result<(), Failure> {
    let written = accept_loss(data);
    written.map_err(|error| Failure::system(format!("cannot write to {}", data.display()), &error))
}

/// The Raft groups that cannot elect a leader. Waits until nodes report some, or until the timeout.
async fn reported(handle: &ClusterHandle) -> Result<Vec<StuckGroup>, Failure> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let status = handle.status().await?;
        let groups = stuck_groups(&status).await;
        if !groups.is_empty() || Instant::now() >= deadline {
            return Ok(groups);
        }
        sleep(LOOK_AGAIN).await;
    }
}

async fn refuse_while_down(
    cluster: &Cluster,
    handle: &ClusterHandle,
    without: &[NodeId],
) -> Result<(), Failure> {
    let status = handle.status().await?;
    let down = status
        .nodes
        .iter()
        .filter(|node| node.pid.is_none())
        .find(|node| !without.contains(&node.id));
    let Some(down) = down else { return Ok(()) };
    let message = format!(
        "{} is down, and may have the records that the others lost",
        down.name
    );
    let start = cluster.command_line(&format!("start {}", down.id.0));
    let without = format!("repair --accept-loss --without {}", down.id.0);
    Err(Failure::new(Exit::Precondition, "PRECONDITION", message)
        .hint(start)
        .hint(format!(
            "{} continues without its data",
            cluster.command_line(&without)
        )))
}

/// Waits until every partition has a leader. Fails if a node goes down, because it may have the only copy of some records.
async fn wait_until_repaired(cluster: &Cluster, handle: &ClusterHandle) -> Result<(), Failure> {
    let mut deadline = Instant::now() + SERVING_TIMEOUT;
    let mut most_steps = 0;
    loop {
        let status = handle.status().await?;
        let remaining = remaining_work(&status).await;
        // This comes last, because a node that has just died reports no remaining work either.
        let nodes = handle.quick_status().await?.nodes;
        if let Some(down) = nodes.iter().find(|node| node.pid.is_none()) {
            return Err(unfinished(cluster, &format!("{} is down", down.name)));
        }
        let Some(remaining) = remaining else {
            return Ok(());
        };
        let steps = completed_steps(&status);
        if steps > most_steps {
            most_steps = steps;
            deadline = Instant::now() + SERVING_TIMEOUT;
        }
        if Instant::now() >= deadline {
            return Err(unfinished(cluster, &remaining));
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// Names one thing that the repair still waits for.
async fn remaining_work(status: &ClusterStatus) -> Option<String> {
    if let Some(stuck) = stuck_groups(status).await.first() {
        return Some(format!("{} has no leader", stuck.group));
    }
    if let Some(node) = status
        .nodes
        .iter()
        .find(|node| node.state == NodeState::Starting)
    {
        return Some(format!("{} is still starting", node.name));
    }
    if !has_majority(status) {
        return Some("no majority of the nodes is ready".to_owned());
    }
    let leaderless = status.leaderless_partitions.first()?;
    Some(format!(
        "{}/{} has no leader",
        leaderless.topic, leaderless.partition
    ))
}

/// A number that grows while a repair makes progress: each partition records its loss, and then elects a leader.
fn completed_steps(status: &ClusterStatus) -> usize {
    let leaders: usize = status
        .nodes
        .iter()
        .filter_map(|node| node.load.as_ref())
        .map(|load| load.led)
        .sum();
    status.losses.len() + leaders
}

fn unfinished(cluster: &Cluster, reason: &str) -> Failure {
    let message = format!("the repair is not finished: {reason}");
    Failure::new(Exit::NotReady, "NOT_READY", message).hint(format!(
        "run `{}`, and then `{}` again",
        cluster.command_line("up -d --wait none"),
        cluster.command_line("repair --accept-loss")
    ))
}

fn shown(cluster: &Cluster, groups: &[StuckGroup]) -> Outcome {
    let mut lines: Vec<String> = groups.iter().map(line).collect();
    let accept = cluster.command_line("repair --accept-loss");
    lines.push(format!(
        "nothing was changed; {accept} continues with the best copy that is left"
    ));
    let data =
        json!({ "groups": groups.iter().map(as_json).collect::<Vec<_>>(), "accepted": false });
    Outcome::new(data).with_text(lines.join("\n"))
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    names.join(", ")
}

fn line(group: &StuckGroup) -> String {
    let waits = match group.waits_for.as_slice() {
        [] => "no running node has all of them".to_owned(),
        nodes => format!("and may need data from {}", names(nodes)),
    };
    let lost = names(&group.incomplete);
    format!(
        "{}: {lost} lost entries, {waits}; {}",
        group.group,
        kept(group)
    )
}

fn kept(group: &StuckGroup) -> String {
    match group.best_copy {
        Some((node, end)) if !group.waits_for.is_empty() => {
            format!("{}: kept at least up to offset {end} ({node})", group.group)
        }
        Some((node, end)) => format!(
            "{}: kept up to offset {end} ({node}); later records, if any, are lost",
            group.group
        ),
        None => format!(
            "{}: the longest log of the running nodes is kept",
            group.group
        ),
    }
}

fn as_json(group: &StuckGroup) -> Value {
    json!({
        "group": group.group,
        "incomplete": group.incomplete,
        "waits_for": group.waits_for,
        "best_copy": group.best_copy.map(|(node, _)| node),
        "kept_up_to": group.best_copy.map(|(_, end)| end),
    })
}
