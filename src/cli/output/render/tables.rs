//! Formats statuses and port plans as tables. Each state is shown as a symbol and a word.

use chronik_model::{NodeId, PortPlan, Refusal, ReplicaRole};
use chronik_supervisor::{
    ActiveFault, ClusterState, ClusterStatus, Fault, NodeState, NodeView, SetupStatus, escape,
};
use serde_json::Value;

use super::progress::refusal_text;
use super::{Style, Table, Tone};
use crate::cli::output::advice::command;
use crate::cli::output::printer::Verbosity;

/// `status` and `doctor` show this many denials, and as many missing features.
const MAX_LISTED_REFUSALS: usize = 5;

/// More lines would push the table of nodes off the screen.
const MAX_LISTED_LOSSES: usize = 10;

/// The newest missing features, and then the newest denials.
pub(crate) fn listed_refusals(status: &ClusterStatus) -> Vec<&Refusal> {
    let newest_first = status.refusals.iter().rev().map(|recent| &recent.refusal);
    let (mut features, denials): (Vec<_>, Vec<_>) =
        newest_first.partition(|refusal| matches!(refusal, Refusal::Unsupported(_)));
    features.truncate(MAX_LISTED_REFUSALS);
    features.extend(denials.into_iter().take(MAX_LISTED_REFUSALS));
    features
}

/// Says how many refusals [`listed_refusals`] leaves out; `None` if it has all.
pub(crate) fn unlisted_refusals(status: &ClusterStatus) -> Option<String> {
    let count = status.refusals.len() - listed_refusals(status).len();
    let logs = command(&status.cluster, "logs");
    (count > 0).then(|| {
        format!("refused requests that are not listed here: {count}; to see them, use {logs}")
    })
}

/// Describes a cluster: a headline, its nodes, and its faults and problems. `--verbose` adds columns to the nodes.
pub(crate) fn status(status: &ClusterStatus, style: Style, verbosity: Verbosity) -> String {
    let mut parts = vec![
        headline(status, style),
        format!("bootstrap {}", status.bootstrap),
    ];
    parts.extend(
        status
            .container_bootstrap
            .iter()
            .map(|address| format!("from containers {address}")),
    );
    parts.push(format!("browser page {}", status.page_url()));
    let registry = status
        .nodes
        .first()
        .and_then(|first| first.ports.registry_address());
    parts.extend(registry.map(|address| format!("schema registry http://{address}")));
    parts.extend(settings(status));
    parts.push(nodes(status, style, verbosity));
    let faults = status.faults.iter().map(|fault| {
        let ends = describe_fault_duration(&status.cluster, fault);
        let label = style.yellow(&format!("fault {}:", fault.id));
        format!("{label} {} ({ends})", escape(&fault.text))
    });
    parts.extend(faults);
    let waiting = status.nodes.iter().filter_map(|node| {
        let on = escape(node.waiting_for.as_ref()?);
        Some(format!("{} waits for {on}", node.name))
    });
    parts.extend(waiting);
    parts.extend(unfinished_setup(status, style));
    let leaderless = super::first_few(&status.leaderless_partitions).into_iter();
    parts.extend(leaderless.map(|names| format!("{} {names}", style.red("no leader:"))));
    let limits = status.limits.iter().map(|reached| {
        format!(
            "{} {reached}; {}",
            style.yellow("limit:"),
            reached.limit.remedy()
        )
    });
    parts.extend(limits);
    let refusals = listed_refusals(status).into_iter();
    parts.extend(refusals.map(|refusal| refusal_text(refusal, style)));
    parts.extend(unlisted_refusals(status));
    let retries = status
        .retries
        .iter()
        .map(|retry| escape(&retry.to_string()));
    parts.extend(retries.map(|retry| format!("{} {retry}", style.yellow("retrying:"))));
    let losses = loss_notes(status).into_iter();
    parts.extend(losses.map(|loss| format!("{} {loss}", style.yellow("note:"))));
    let dead = status.nodes.iter().filter(|node| node.died);
    parts.extend(dead.map(|node| death(&status.cluster, node, style)));
    let panics = status.panics.iter();
    parts.extend(panics.map(|panic| format!("{} {panic}", style.red("bug:"))));
    parts.join("\n")
}

/// Says why chronik.toml is not applied; `None` if it is, or if the cluster has no project.
fn unfinished_setup(status: &ClusterStatus, style: Style) -> Option<String> {
    let text = match status.setup.as_ref()? {
        SetupStatus::Complete { .. } => return None,
        SetupStatus::Pending => {
            "chronik.toml is applied when the nodes have joined the cluster".to_owned()
        }
        SetupStatus::Running => "chronik.toml is being applied".to_owned(),
        SetupStatus::Failed { error } => {
            let up = command(&status.cluster, "up -d");
            let mut lines = vec![format!("cannot apply chronik.toml: {}", error.message)];
            lines.extend(error.facts.iter().cloned());
            lines.push(format!(
                "if the cause is in the file, change the file and run `{up}`"
            ));
            lines.join("\n  ")
        }
    };
    Some(format!("{} {text}", style.yellow("setup:")))
}

fn headline(status: &ClusterStatus, style: Style) -> String {
    let kind = if status.ephemeral {
        "temporary cluster"
    } else {
        "cluster"
    };
    let mut facts = vec![
        format!(
            "{} {kind} {}",
            style.tone(cluster_state(status.state)),
            status.cluster
        ),
        controller(status),
        format!(
            "{}/{} nodes ready",
            status.ready_nodes(),
            status.nodes.len()
        ),
    ];
    if let Some(name) = &status.engine {
        let version = status
            .engine_version
            .as_deref()
            .map(|version| format!(" {}", escape(version)));
        facts.push(format!("engine {name}{}", version.unwrap_or_default()));
    }
    if status.direct {
        facts.push(String::from("no relays between nodes"));
    }
    facts.extend(
        status
            .storage_sync
            .as_ref()
            .map(|mode| format!("storage.sync={mode}")),
    );
    facts.join(", ")
}

/// The line that says how the cluster differs from the defaults; `None` if it does not.
pub(crate) fn settings(status: &ClusterStatus) -> Option<String> {
    let label = if status.ephemeral {
        "settings"
    } else {
        "remembered settings"
    };
    let settings = escape(&status.settings.join(", "));
    (!settings.is_empty()).then(|| format!("{label}: {settings}"))
}

fn loss_notes(status: &ClusterStatus) -> Vec<String> {
    let listed = status.losses.iter().take(MAX_LISTED_LOSSES);
    let mut notes: Vec<String> = listed.map(ToString::to_string).collect();
    if status.losses.len() > MAX_LISTED_LOSSES {
        notes.push(format!(
            "{} partitions may have lost records; `status --json` lists them all",
            status.losses.len()
        ));
    }
    notes
}

/// Formats the controller as `controller node-1 (term 3)`, or `no controller`.
pub(crate) fn controller(status: &ClusterStatus) -> String {
    match (&status.leader, status.term) {
        (Some(leader), Some(term)) => format!("controller {leader} (term {term})"),
        _ => String::from("no controller"),
    }
}

/// Describes how a node exited, with the commands that show the reason and start the node again.
fn death(cluster: &str, node: &NodeView, style: Style) -> String {
    let how = node.exit.as_deref().unwrap_or("unknown exit status");
    let logs = command(cluster, &format!("logs {} --errors", node.id.0));
    let start = command(cluster, &format!("start {}", node.id.0));
    let died = style.red("died:");
    format!(
        "{died} {}: {how}; {logs} shows why, {start} starts it again",
        node.name
    )
}

/// Describes how long an injected fault lasts: `for another 2.0 s` if it has a time limit, otherwise `until COMMAND`,
/// with the command that ends it.
pub(crate) fn describe_fault_duration(cluster: &str, fault: &ActiveFault) -> String {
    fault.ends_in_ms.map_or_else(
        || format!("until {}", ending_command(cluster, fault)),
        |ms| format!("for another {:.1} s", ms / 1e3),
    )
}

/// Returns the `chronik-dev` command line that the user can run to end `fault`.
fn ending_command(cluster: &str, fault: &ActiveFault) -> String {
    let words = match fault.fault {
        Fault::Process(node, fault) => format!("{} {node}", fault.undo()),
        _ => format!("heal {}", fault.id),
    };
    command(cluster, &words)
}

/// The heading of a column of `status`, and the function that computes its cells.
type NodeColumn = (&'static str, fn(&NodeView, Style) -> String);

/// The most important columns come first, because a narrow terminal cuts the last ones.
const NODE_COLUMNS: &[NodeColumn] = &[
    ("NODE", |node, _| node.name.clone()),
    ("STATE", |node, style| style.tone(node_state(node))),
    ("ROLE", |node, _| role_label(node.role)),
    ("PARTITIONS LED", |node, _| {
        or_dash(
            node.load
                .as_ref()
                .map(|load| format!("{} of {}", load.led, load.partitions)),
        )
    }),
    ("RECORDS BEHIND", |node, _| {
        or_dash(node.load.as_ref().and_then(|load| load.lag))
    }),
    ("KAFKA PORT", |node, _| node.ports.kafka.to_string()),
];

const VERBOSE_NODE_COLUMNS: &[NodeColumn] = &[
    ("METRICS PORT", |node, _| or_dash(node.ports.metrics)),
    ("SEARCH PORT", |node, _| or_dash(node.ports.search)),
    ("RAFT PORT", |node, _| node.ports.raft.to_string()),
    ("PID", |node, _| or_dash(node.pid)),
    ("RESTARTS", |node, _| node.restarts.to_string()),
    ("RAFT TERM", |node, _| or_dash(node.term)),
    ("APPLIED INDEX", |node, _| or_dash(node.applied)),
];

fn nodes(status: &ClusterStatus, style: Style, verbosity: Verbosity) -> String {
    let table = |columns: &[NodeColumn]| {
        let headings: Vec<&str> = columns.iter().map(|(heading, _)| *heading).collect();
        let mut table = Table::new(&headings);
        for node in &status.nodes {
            table.add_row(columns.iter().map(|(_, cell)| cell(node, style)));
        }
        table.render_to_fit(style)
    };
    if verbosity < Verbosity::Verbose {
        return table(NODE_COLUMNS);
    }
    // One table with all columns would not fit a terminal.
    let details = [&NODE_COLUMNS[..1], VERBOSE_NODE_COLUMNS].concat();
    format!("{}\n\n{}", table(NODE_COLUMNS), table(&details))
}

/// The color tone and the label, such as `◐ degraded`, that display a cluster's state.
pub(crate) fn cluster_state(state: ClusterState) -> (Tone, &'static str) {
    match state {
        ClusterState::Ready => (Tone::Good, "● ready"),
        ClusterState::Starting => (Tone::Notice, "◌ starting"),
        ClusterState::Degraded => (Tone::Doubt, "◐ degraded"),
        ClusterState::Stopping => (Tone::Doubt, "◌ stopping"),
    }
}

/// The color tone and the label, such as `● ready`, that display a node's state.
pub(crate) fn node_state(node: &NodeView) -> (Tone, &'static str) {
    match node.state {
        NodeState::Ready if node.is_ready() => (Tone::Good, "● ready"),
        NodeState::Ready => (Tone::Doubt, "◐ not ready"),
        NodeState::Starting => (Tone::Notice, "◌ starting"),
        NodeState::Paused => (Tone::Doubt, "‖ paused"),
        NodeState::Exited if node.died => (Tone::Bad, "✗ died"),
        NodeState::Exited => (Tone::Quiet, "○ exited"),
        NodeState::Stopping => (Tone::Plain, "○ stopping"),
        NodeState::Idle => (Tone::Plain, "○ idle"),
    }
}

/// The label for a node's role in the metadata Raft group, such as `follower`; `-` for `None`.
pub(crate) fn role_label(role: Option<ReplicaRole>) -> String {
    or_dash(role.map(|role| match role {
        ReplicaRole::Leader => "controller",
        ReplicaRole::Follower => "follower",
        ReplicaRole::Repairing => "repairing",
    }))
}

/// Returns the value as text, or `-` for `None`.
pub(crate) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| String::from("-"), |value| value.to_string())
}

/// Formats each node's ports as the table that `up --dry-run` prints.
pub(crate) fn plan(plan: &PortPlan) -> String {
    let mut table = Table::new(&["NODE", "KAFKA", "RAFT", "METRICS", "SEARCH"]);
    let none = || String::from("-");
    table.add_row([
        String::from("cluster"),
        plan.bootstrap.to_string(),
        none(),
        none(),
        plan.page.to_string(),
    ]);
    for (position, ports) in plan.nodes.iter().enumerate() {
        table.add_row([
            NodeId(position as u64 + 1).to_string(),
            ports.kafka.to_string(),
            ports.raft.to_string(),
            or_dash(ports.metrics),
            or_dash(ports.search),
        ]);
    }
    table.text()
}

/// Formats the ports that a cluster would use as JSON, one object per port, for the `up --dry-run` command.
pub(crate) fn port_plan_json(plan: &PortPlan) -> Value {
    super::to_json(&plan.all().collect::<Vec<_>>())
}
