//! `repair`: recovers partitions that cannot elect a leader because too many disks were lost.

use std::path::Path;
use std::time::Duration;

use chronik_model::{Capability, LostRecords, NodeId};
use chronik_supervisor::{
    ClusterHandle, NodeAction, Selector, StuckGroup, accept_loss, set_data_aside, stuck_groups,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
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
  3  a partition had no leader in time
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
        served_while_progressing(&handle, before.losses.len()).await?;
        let mut losses = handle.status().await?.losses;
        losses.retain(|loss| !before.losses.contains(loss));
        Ok(repaired(&groups, &losses))
    })
}

/// `groups` lacks the partitions whose replicas could not run before the repair.
fn repaired(groups: &[StuckGroup], losses: &[LostRecords]) -> Outcome {
    let others = losses
        .iter()
        .filter(|loss| groups.iter().all(|stuck| stuck.group != loss.partition));
    let lines: Vec<String> = groups
        .iter()
        .map(kept)
        .chain(others.map(ToString::to_string))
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

/// Repeats [`served`] as long as the number of `losses` grows. With thousands of partitions, a repair takes longer than
/// [`SERVING_TIMEOUT`].
async fn served_while_progressing(
    handle: &ClusterHandle,
    mut losses: usize,
) -> Result<(), Failure> {
    while let Err(failure) = served(handle).await {
        let before = std::mem::replace(&mut losses, handle.status().await?.losses.len());
        if losses <= before {
            return Err(failure);
        }
    }
    Ok(())
}

/// Waits until the cluster is ready and no Raft group reports that it cannot elect a leader.
async fn served(handle: &ClusterHandle) -> Result<(), Failure> {
    let deadline = Instant::now() + SERVING_TIMEOUT;
    handle.wait_ready(SERVING_TIMEOUT).await?;
    loop {
        let groups = stuck_groups(&handle.status().await?).await;
        let Some(stuck) = groups.first() else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            let message = format!("{} has no leader yet", stuck.group);
            return Err(Failure::new(Exit::NotReady, "NOT_READY", message));
        }
        sleep(LOOK_AGAIN).await;
    }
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
        Some((node, end)) => format!(
            "{}: kept up to offset {end} ({node}); later records, if any, are lost",
            group.group
        ),
        None => format!("{}: kept as far as a running node has it", group.group),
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
