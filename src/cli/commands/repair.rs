//! `repair`: recovers partitions that cannot elect a leader because too many disks were lost.

use std::io;
use std::path::Path;
use std::time::Duration;

use chronik_model::{Capability, NodeId};
use chronik_supervisor::{
    ClusterHandle, LossPermission, NodeAction, NodeState, ReplicaReports, Selector, StuckGroup,
    set_data_aside,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;

/// A wait for the nodes fails after this time without progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// See [`LossPermission`].
const RENEW_EVERY: Duration = Duration::from_secs(1);
/// While a node is down, the others may never become ready. They get this time to report Raft groups without a leader.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev repair --accept-loss",
    after_long_help = "\
Shows the partitions that cannot elect a leader because disks were lost or damaged, and up to which
offset their records can be kept. Without --accept-loss, nothing is changed.

Exit codes:
  0  nothing to repair, partitions shown, or partitions repaired
  3  a node did not answer or went down, or a partition had no leader in time
  5  a node that may have the records is down: start it, or exclude it with --without
     (--without also needs the other nodes to be neither paused nor cut off)
  6  no such cluster, or not running (`chronik-dev up -d --wait none` starts it)

Example:
  chronik-dev repair --accept-loss --without node-2"
)]
pub(crate) struct Args {
    /// Repair each partition with the most complete replica that is left; records that this replica lacks are lost
    #[arg(long)]
    accept_loss: bool,
    /// Repair without the data of these nodes: their data is moved aside, and they start empty
    #[arg(long, value_name = "SEL", requires = "accept_loss")]
    without: Option<Selector>,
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
        let spec = cluster.load_spec_requiring(Capability::Storage, "repair")?;
        let without = match &args.without {
            Some(selector) => cluster.nodes(&spec, Some(selector)).await?,
            None => Vec::new(),
        };
        if !without.is_empty() {
            refuse_while_down(&cluster, &handle, &without).await?;
            refuse_during_faults(&cluster, &handle, &without).await?;
            give_up(printer, &handle, &without).await?;
        }
        let reports = settled_reports(&handle).await?;
        let groups = reports.stuck_groups();
        if groups.is_empty() && without.is_empty() {
            return without_stuck_groups(&cluster, &handle, &reports).await;
        }
        if !args.accept_loss {
            return Ok(shown(&cluster, &groups, &reports));
        }
        refuse_while_down(&cluster, &handle, &without).await?;
        let reports = repair(&cluster, &handle, &without).await?;
        Ok(repaired(&groups, &reports))
    })
}

/// The absence of reports proves nothing if the running nodes cannot serve: the node with the records may be down.
async fn without_stuck_groups(
    cluster: &Cluster,
    handle: &ClusterHandle,
    reports: &ReplicaReports,
) -> CommandResult {
    if let Some(remaining) = reports.remaining_work()
        && !reports.are_answering_nodes_serving()
    {
        refuse_while_down(cluster, handle, &[]).await?;
        let message = format!("cannot tell whether a repair is needed: {remaining}");
        return Err(not_ready(cluster, message));
    }
    let mut lines = vec![String::from(
        "nothing to repair: the replicas of the running nodes are complete, and have leaders",
    )];
    lines.extend(unanswered_note(reports));
    let data = json!({ "groups": [], "accepted": false, "unanswered": reports.unanswered });
    Ok(Outcome::new(data).with_text(lines.join("\n")))
}

fn unanswered_note(reports: &ReplicaReports) -> Option<String> {
    let nodes = names(&reports.unanswered);
    (!nodes.is_empty()).then(|| format!("note: {nodes} did not answer; a partition with replicas there may be missing from this result"))
}

/// Some nodes may not have reported when `groups` was read, so the offsets of the recorded losses take precedence.
fn repaired(groups: &[StuckGroup], reports: &ReplicaReports) -> Outcome {
    let losses = reports.losses();
    let summary = if reports.has_topics() {
        "the repair is finished"
    } else {
        "the repair is finished, and no topic is left"
    };
    let lines: Vec<String> = groups
        .iter()
        .filter(|stuck| losses.iter().all(|loss| loss.partition != stuck.group))
        .map(kept)
        .chain(losses.iter().map(ToString::to_string))
        .chain([summary.to_owned()])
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

/// Asks the nodes until they report Raft groups that cannot elect a leader, or until it is clear that they will not.
async fn settled_reports(handle: &ClusterHandle) -> Result<ReplicaReports, Failure> {
    let began = Instant::now();
    let mut progress = Progress::new();
    loop {
        let status = handle.quick_status().await?;
        let reports = ReplicaReports::request(&status).await;
        let is_clear = reports.remaining_work().is_none() || !reports.stuck_groups().is_empty();
        let is_late = if status.nodes.iter().all(|node| node.state.can_answer()) {
            progress.has_stalled(&reports)
        } else {
            began.elapsed() >= REPORT_TIMEOUT
        };
        if is_clear || is_late {
            return Ok(reports);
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
        "{} is down, and may have records that the others lack",
        down.name
    );
    let start = cluster.command_line(&format!("start {}", down.id.0));
    let excluded: Vec<String> = without
        .iter()
        .chain([&down.id])
        .map(|node| node.0.to_string())
        .collect();
    let without = format!("repair --accept-loss --without {}", excluded.join(","));
    Err(
        Failure::new(Exit::Precondition, FailureCode::Precondition, message)
            .hint(start)
            .hint(format!(
                "{} continues without its data",
                cluster.command_line(&without)
            )),
    )
}

/// The nodes `without` start empty, and must then reach all other nodes.
async fn refuse_during_faults(
    cluster: &Cluster,
    handle: &ClusterHandle,
    without: &[NodeId],
) -> Result<(), Failure> {
    let status = handle.quick_status().await?;
    let paused = status
        .nodes
        .iter()
        .find(|node| node.state == NodeState::Paused && !without.contains(&node.id));
    let (obstacle, remedy) = match (paused, status.lasting_link_fault()) {
        (Some(node), _) => (
            format!("{} is paused", node.name),
            format!("resume {}", node.id.0),
        ),
        // `heal` without an id would also start the excluded nodes.
        (None, Some(fault)) => (
            "the network has a fault".into(),
            format!("heal {}", fault.id),
        ),
        (None, None) => return Ok(()),
    };
    let message =
        format!("{obstacle}, so the excluded nodes could not copy the records of the others");
    Err(
        Failure::new(Exit::Precondition, FailureCode::Precondition, message)
            .hint(cluster.command_line(&remedy)),
    )
}

/// Permits the loss, starts the nodes `without`, and waits until every partition has a leader and complete replicas.
async fn repair(
    cluster: &Cluster,
    handle: &ClusterHandle,
    without: &[NodeId],
) -> Result<ReplicaReports, Failure> {
    let nodes = handle.quick_status().await?.nodes;
    let permissions: Vec<LossPermission> = nodes
        .into_iter()
        .map(|node| LossPermission::new(node.data_dir.into()))
        .collect();
    let finish = async {
        if !without.is_empty() {
            let nodes = Selector::Nodes(without.to_vec());
            handle.apply_action(NodeAction::Start, nodes, None).await?;
        }
        wait_until_repaired(cluster, handle).await
    };
    tokio::select! {
        biased;
        error = keep_renewing(&permissions) => Err(Failure::system("cannot write to a node's data directory", &error)),
        result = finish => result,
    }
}

/// Returns only if a renewal fails.
async fn keep_renewing(permissions: &[LossPermission]) -> io::Error {
    loop {
        if let Err(error) = permissions.iter().try_for_each(LossPermission::renew) {
            return error;
        }
        sleep(RENEW_EVERY).await;
    }
}

/// Fails if a node goes down, because it may have the only copy of some records.
async fn wait_until_repaired(
    cluster: &Cluster,
    handle: &ClusterHandle,
) -> Result<ReplicaReports, Failure> {
    let mut progress = Progress::new();
    loop {
        let status = handle.quick_status().await?;
        if let Some(down) = status.nodes.iter().find(|node| node.pid.is_none()) {
            let message = format!("the repair is not finished: {} is down", down.name);
            return Err(
                Failure::new(Exit::NotReady, FailureCode::NotReady, message).hint(format!(
                    "run `{}`, and then `{}` again",
                    cluster.command_line("up -d --wait none"),
                    cluster.command_line("repair --accept-loss")
                )),
            );
        }
        let reports = ReplicaReports::request(&status).await;
        let Some(remaining) = reports.remaining_work() else {
            return Ok(reports);
        };
        if progress.has_stalled(&reports) {
            let message = format!("the repair is not finished: {remaining}");
            return Err(not_ready(cluster, message));
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// A deadline that moves whenever more partitions have recovered than before.
struct Progress {
    deadline: Instant,
    most_steps: usize,
}

impl Progress {
    fn new() -> Self {
        Self {
            deadline: Instant::now() + PROGRESS_TIMEOUT,
            most_steps: 0,
        }
    }

    fn has_stalled(&mut self, reports: &ReplicaReports) -> bool {
        let steps = reports.completed_steps();
        if steps > self.most_steps {
            self.most_steps = steps;
            self.deadline = Instant::now() + PROGRESS_TIMEOUT;
        }
        Instant::now() >= self.deadline
    }
}

fn not_ready(cluster: &Cluster, message: String) -> Failure {
    Failure::new(Exit::NotReady, FailureCode::NotReady, message)
        .hint(format!(
            "if `{}` shows paused nodes or network faults, end them, and repeat this command",
            cluster.command_line("status")
        ))
        .hint(format!(
            "otherwise `{}` shows what the nodes are doing",
            cluster.command_line("logs")
        ))
}

fn shown(cluster: &Cluster, groups: &[StuckGroup], reports: &ReplicaReports) -> Outcome {
    let mut lines: Vec<String> = groups.iter().map(line).collect();
    if groups.iter().any(|stuck| stuck.group == "metadata") {
        lines.push("note: topics that are missing from this metadata log will be lost. The remaining topics may lose records too; the nodes can tell that only after the metadata is repaired".into());
    }
    lines.extend(unanswered_note(reports));
    let accept = cluster.command_line("repair --accept-loss");
    lines.push(format!(
        "nothing was changed; {accept} continues with the best copy that is left"
    ));
    let groups: Vec<Value> = groups.iter().map(as_json).collect();
    let data = json!({ "groups": groups, "accepted": false, "unanswered": reports.unanswered });
    Outcome::new(data).with_text(lines.join("\n"))
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    names.join(", ")
}

fn line(group: &StuckGroup) -> String {
    let waits = match group.waits_for.as_slice() {
        [] => "and no running node has all of them".to_owned(),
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
