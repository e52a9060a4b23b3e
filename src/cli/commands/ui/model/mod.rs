//! The state of the dashboard. Pure: no clock, no terminal, no task.
//!
//! [`Model::apply`] handles messages from the background tasks. [`Model::press`] handles keys and
//! returns the [`Effect`] that the module `shell` must carry out. Both functions record whether
//! something visible has changed, because the screen is redrawn only after a change.

mod ack_chart;
#[cfg(test)]
pub(crate) mod fixture;
mod keys;
mod log;
mod partition_table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

pub(crate) use ack_chart::{AckChart, Column, StatusSample};
use chronik_client::admin::GroupDescription;
use chronik_model::{NodeId, NodeStatus};
use chronik_supervisor::{ClusterEvent, ClusterStatus, ControlError, NodeState, NodeView};
pub(crate) use keys::{Effect, QuitChoice};
pub(crate) use log::LogPane;
pub(crate) use partition_table::{ReplicaCell, Row};

use crate::cli::commands::logs::Line;
use crate::cli::output::render::progress::describe;
use crate::cli::output::render::{Style, Tone};

const EVENTS: usize = 500;
/// After this many samples without an answer (half a second), a node counts as silent.
const SILENT_AFTER: u32 = 10;

/// Whether this dashboard started the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The cluster was already running. It keeps running when the dashboard ends.
    Theirs,
    /// `up --ui` started the cluster and this dashboard.
    Ours,
}

/// The mode determines what the keys do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mode {
    Normal,
    /// The user edits the filter of the log.
    Filtering {
        before: String,
    },
    Choosing {
        /// Index of the selected scenario in `catalog::for_existing_cluster()`.
        at: usize,
    },
    Help,
    /// The dashboard asks whether to stop the cluster.
    Quitting,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ClusterConnection {
    Connecting,
    /// Connected, with the last status from the supervisor.
    Connected(Box<ClusterStatus>),
    /// The cluster is not running, or does not answer.
    Lost(Box<ControlError>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessUsage {
    /// Percent of one core since the last measurement; `None` at the first measurement.
    pub cpu: Option<u32>,
    /// Resident memory in megabytes.
    pub memory: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventLine {
    /// Time of day, such as `12:00:00`.
    pub at: String,
    pub tone: Tone,
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LastCommand {
    /// The user's action as a `chronik-dev` command line, or `quit`.
    pub command: String,
    pub status: CommandStatus,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CommandStatus {
    Running,
    Done(String),
    Failed(String),
}

/// Whether the dashboard itself produces records, 100 a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TestLoad {
    Off,
    On,
}

/// A message from a background task to the model.
#[derive(Debug)]
pub(crate) enum Message {
    Status(Box<ClusterStatus>),
    /// The cluster is not running, or does not answer.
    Lost(Box<ControlError>),
    Event {
        at: String,
        event: Box<ClusterEvent>,
    },
    Sample(StatusSample),
    Usage(BTreeMap<NodeId, ProcessUsage>),
    Log(Vec<Line>),
    Groups(Vec<GroupDescription>),
    CommandEnded {
        at: String,
        command: LastCommand,
    },
    /// The running scenario and its current step; `None` if none is running.
    Scenario(Option<String>),
    Load(TestLoad),
}

/// The last status of a node, and the number of samples since then.
#[derive(Debug)]
struct LastStatus {
    status: NodeStatus,
    missed: u32,
}

#[derive(Debug)]
pub(crate) struct Model {
    pub cluster: String,
    pub ownership: Ownership,
    pub connection: ClusterConnection,
    pub rows: Vec<Row>,
    pub groups: Vec<GroupDescription>,
    /// For each node, the number of connected peers and of all peers.
    pub links: BTreeMap<NodeId, (usize, usize)>,
    pub usage: BTreeMap<NodeId, ProcessUsage>,
    pub acks: AckChart,
    /// Newest last.
    pub events: VecDeque<EventLine>,
    pub log: LogPane,
    pub mode: Mode,
    pub selected: usize,
    /// Number of partitions above the first visible one.
    pub scroll: usize,
    pub last_command: Option<LastCommand>,
    /// The running scenario and its current step.
    pub scenario: Option<String>,
    pub load: TestLoad,
    last_statuses: BTreeMap<NodeId, LastStatus>,
    /// Whether something visible has changed.
    changed: bool,
}

impl Model {
    /// Creates the dashboard's initial state for the cluster named `cluster`. `ownership` says whether the cluster was
    /// started with this dashboard or was already running.
    pub(crate) fn new(cluster: String, ownership: Ownership) -> Self {
        Self {
            cluster,
            ownership,
            connection: ClusterConnection::Connecting,
            rows: Vec::new(),
            groups: Vec::new(),
            links: BTreeMap::new(),
            usage: BTreeMap::new(),
            acks: AckChart::default(),
            events: VecDeque::new(),
            log: LogPane::default(),
            mode: Mode::Normal,
            selected: 0,
            scroll: 0,
            last_command: None,
            scenario: None,
            load: TestLoad::Off,
            last_statuses: BTreeMap::new(),
            changed: true,
        }
    }

    /// The last status of the cluster; `None` if there is no connection to it.
    pub(crate) fn status(&self) -> Option<&ClusterStatus> {
        match &self.connection {
            ClusterConnection::Connected(status) => Some(status),
            ClusterConnection::Connecting | ClusterConnection::Lost(_) => None,
        }
    }

    /// The ids of the cluster's nodes; empty without a connection to the cluster.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.status()
            .map_or_default(|status| &status.nodes[..])
            .iter()
            .map(|node| node.id)
            .collect()
    }

    /// The selected node; `None` without a connection to the cluster.
    pub(crate) fn selected_node(&self) -> Option<&NodeView> {
        self.status()?.nodes.get(self.selected)
    }

    /// Whether something visible has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Causes a redraw although the model has not changed, such as after the terminal was resized.
    pub(crate) fn force_redraw(&mut self) {
        self.changed = true;
    }

    /// Updates the dashboard's state from `message`, and requests a redraw if something visible has changed.
    pub(crate) fn apply(&mut self, message: Message) {
        let changed = match message {
            Message::Status(status) => self.on_status(*status),
            Message::Lost(error) => self.on_lost(error),
            Message::Event { at, event } => self.on_event(at, &event),
            Message::Sample(sample) => self.on_sample(sample),
            Message::Usage(usage) => put(&mut self.usage, usage),
            Message::Groups(groups) => put(&mut self.groups, groups),
            Message::Log(lines) => self.log.add(lines),
            Message::CommandEnded { at, command } => self.on_command_ended(at, command),
            Message::Scenario(scenario) => put(&mut self.scenario, scenario),
            Message::Load(load) => self.on_load(load),
        };
        self.changed |= changed;
    }

    fn on_status(&mut self, mut status: ClusterStatus) -> bool {
        round(&mut status);
        let last = status.nodes.len().saturating_sub(1);
        self.selected = self.selected.min(last);
        for node in status.nodes.iter().filter(|node| !can_respond(node)) {
            self.last_statuses.remove(&node.id);
        }
        for node in status.nodes.iter().filter(|node| node.pid.is_none()) {
            self.usage.remove(&node.id);
        }
        let changed = put(
            &mut self.connection,
            ClusterConnection::Connected(Box::new(status)),
        );
        self.rebuild() || changed
    }

    fn on_lost(&mut self, error: Box<ControlError>) -> bool {
        // This dashboard is still starting the cluster, so it is no error if the supervisor does
        // not answer yet.
        if self.ownership == Ownership::Ours && self.connection == ClusterConnection::Connecting {
            return false;
        }
        self.last_statuses.clear();
        self.usage.clear();
        self.acks = AckChart::default();
        let changed = put(&mut self.connection, ClusterConnection::Lost(error));
        self.rebuild() || changed
    }

    fn on_event(&mut self, at: String, event: &ClusterEvent) -> bool {
        let Some(text) = describe(event, Style::plain()) else {
            return false;
        };
        let tone = tone(event);
        self.add_event(EventLine { at, tone, text });
        true
    }

    fn on_command_ended(&mut self, at: String, command: LastCommand) -> bool {
        let (tone, result) = match &command.status {
            CommandStatus::Running => (Tone::Notice, ""),
            CommandStatus::Done(result) => (Tone::Plain, result.as_str()),
            CommandStatus::Failed(reason) => (Tone::Bad, reason.as_str()),
        };
        let text = format!("$ {}: {result}", command.command);
        self.add_event(EventLine { at, tone, text });
        self.last_command = Some(command);
        true
    }

    fn on_load(&mut self, load: TestLoad) -> bool {
        if load == TestLoad::Off {
            self.acks.mark_all_idle();
        }
        put(&mut self.load, load)
    }

    fn add_event(&mut self, event: EventLine) {
        self.events.push_back(event);
        if self.events.len() > EVENTS {
            self.events.pop_front();
        }
    }

    fn on_sample(&mut self, sample: StatusSample) -> bool {
        let changed = self.acks.add_sample(&sample);
        for last in self.last_statuses.values_mut() {
            last.missed += sample.spans;
        }
        for status in sample.seen {
            let last = LastStatus { status, missed: 0 };
            self.last_statuses.insert(last.status.node, last);
        }
        self.last_statuses
            .retain(|_, last| last.missed < SILENT_AFTER);
        self.rebuild() || changed
    }

    /// Computes `rows` and `links` from the nodes' statuses. Returns whether they changed.
    fn rebuild(&mut self) -> bool {
        let nodes = self.nodes();
        let statuses = || self.last_statuses.values().map(|last| &last.status);
        let rows = partition_table::rows(&nodes, statuses());
        let links = statuses()
            .map(|status| {
                let linked = status.links.iter().filter(|link| link.linked && link.alive);
                (status.node, (linked.count(), status.links.len()))
            })
            .collect();
        let changed = put(&mut self.links, links);
        put(&mut self.rows, rows) || changed
    }
}

/// Replaces a value and returns whether it has changed.
fn put<T: PartialEq>(place: &mut T, value: T) -> bool {
    let changed = *place != value;
    *place = value;
    changed
}

/// Whether a node can respond to requests: it has a process that is not paused.
pub(crate) fn can_respond(node: &NodeView) -> bool {
    node.pid.is_some() && node.state != NodeState::Paused
}

/// Removes details that the dashboard does not show, such as milliseconds, so that a new status
/// causes a redraw only if it looks different from the last one.
fn round(status: &mut ClusterStatus) {
    for node in &mut status.nodes {
        if let Some(load) = &mut node.load {
            load.uptime_ms = 0;
        }
    }
    for fault in &mut status.faults {
        fault.ends_in_ms = fault.ends_in_ms.map(|ms| (ms / 1e3).ceil() * 1e3);
    }
}

fn tone(event: &ClusterEvent) -> Tone {
    match event {
        ClusterEvent::NodeExited { unasked: true, .. } | ClusterEvent::Failed { .. } => Tone::Bad,
        ClusterEvent::NodeNotReady { .. }
        | ClusterEvent::NodePaused { .. }
        | ClusterEvent::LeaderChanged { leader: None, .. }
        | ClusterEvent::Notice { .. }
        | ClusterEvent::Refused { .. } => Tone::Doubt,
        ClusterEvent::FaultsChanged { faults } if !faults.is_empty() => Tone::Doubt,
        ClusterEvent::NodeReady { .. } | ClusterEvent::Ready { .. } => Tone::Good,
        ClusterEvent::PhasePassed { .. } | ClusterEvent::NodeWaits { .. } => Tone::Quiet,
        _ => Tone::Plain,
    }
}
