//! Shows the start of a cluster, and later events, on stderr.
//!
//! On a terminal, each starting node has a live line: its phase, what it waits for, the elapsed
//! time and, after five seconds, its last log line. Without a terminal, each transition is a plain
//! line with a timestamp and without control codes. If the start takes less than a second, its
//! progress is not printed. Once the cluster is ready, events are plain lines on a terminal, too.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use chronik_model::{NodeId, Refusal};
use chronik_supervisor::{ClusterEvent, escape, last_line};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};

use super::{Style, format_count};
use crate::cli::output::printer::{Printer, Verbosity};

/// Redraw interval of the live lines.
const FRAME: Duration = Duration::from_millis(100);
/// After this time, live lines also show the last line of the node's log.
const SHOW_LOG_AFTER: Duration = Duration::from_secs(5);
/// The progress of a start that ends within this time is not printed.
const SHOW_PROGRESS_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct StartProgress {
    printer: Printer,
    began: Instant,
    live: Option<ProgressLines>,
    /// Lines that are held back for [`SHOW_PROGRESS_AFTER`], and dropped if the cluster is ready by
    /// then. `None` after that time: new lines are then printed immediately.
    held: Option<Vec<String>>,
    directory: Option<PathBuf>,
}

/// The live lines of a starting cluster.
struct ProgressLines {
    screen: MultiProgress,
    nodes: BTreeMap<NodeId, Line>,
}

struct Line {
    bar: ProgressBar,
    state: String,
}

impl StartProgress {
    /// Creates the progress display for a cluster that is starting now.
    pub(crate) fn new(printer: &Printer) -> Self {
        let mut progress = Self {
            printer: printer.clone(),
            began: Instant::now(),
            live: printer.draws_progress().then(ProgressLines::new),
            held: Some(Vec::new()),
            directory: None,
        };
        if printer.verbosity == Verbosity::Verbose {
            progress.hold_no_more();
        }
        progress
    }

    /// Waits one animation frame, then redraws the cluster's startup progress. Never returns if there is nothing to
    /// draw.
    pub(crate) async fn tick(&mut self) {
        if self.live.is_none() && self.held.is_none() {
            return std::future::pending().await;
        }
        tokio::time::sleep(FRAME).await;
        if self.began.elapsed() > SHOW_PROGRESS_AFTER {
            let held = self.hold_no_more();
            self.print(&held);
        }
        self.redraw();
    }

    /// Makes the live lines visible, and returns the lines that were held back.
    fn hold_no_more(&mut self) -> Vec<String> {
        let held = self.held.take();
        if let (Some(live), Some(_)) = (&self.live, &held) {
            live.screen.set_draw_target(ProgressDrawTarget::stderr());
        }
        held.unwrap_or_default()
    }

    fn redraw(&self) {
        let Some(live) = &self.live else { return };
        let late = self.began.elapsed() > SHOW_LOG_AFTER;
        for (node, line) in &live.nodes {
            let log = self
                .directory
                .as_ref()
                .filter(|_| late)
                .and_then(|dir| last_line(&dir.join(node.to_string()).join("node.log")));
            let log = log.map_or_else(String::new, |log| {
                format!("  {}", self.printer.stderr.dim(&log))
            });
            line.bar.set_message(format!("{}{log}", line.state));
            line.bar.tick();
        }
    }

    /// Updates the progress display for an event.
    pub(crate) fn on_event(&mut self, event: &ClusterEvent) {
        let lines = self.lines(event);
        self.print(&lines);
    }

    /// Handles an event, and returns the lines to print now.
    fn lines(&mut self, event: &ClusterEvent) -> Vec<String> {
        if let ClusterEvent::Starting { directory, .. } = event {
            self.directory = Some(directory.clone());
        }
        if let Some(live) = &mut self.live {
            live.on(event, self.printer.stderr);
        }
        let mut lines = Vec::new();
        match event {
            ClusterEvent::Ready { .. } => (self.live, self.held) = (None, None),
            ClusterEvent::Failed { .. } | ClusterEvent::Stopping { .. } => {
                self.live = None;
                lines = self.hold_no_more();
            }
            _ => {}
        }
        if let Some(text) = self.text(event) {
            let line = self.printer.event_line(&text);
            match &mut self.held {
                Some(held) if !matches!(event, ClusterEvent::Notice { .. }) => held.push(line),
                _ => lines.push(line),
            }
        }
        lines
    }

    /// Prints lines, above the live lines if they are visible.
    fn print(&self, lines: &[String]) {
        for line in lines {
            match &self.live {
                Some(live) if self.held.is_none() => drop(live.screen.println(line)),
                _ => self.printer.print_progress(line),
            }
        }
    }

    /// The line for an event; `None` if there is nothing to print, or if the live lines show it.
    fn text(&self, event: &ClusterEvent) -> Option<String> {
        let live = self.live.is_some();
        match event {
            ClusterEvent::NodeSpawned { .. }
            | ClusterEvent::NodeWaits { .. }
            | ClusterEvent::NodeReady { .. }
                if live =>
            {
                None
            }
            ClusterEvent::PhasePassed { .. } if self.printer.verbosity < Verbosity::Verbose => None,
            // The command itself prints the READY line or the error message.
            ClusterEvent::Ready { .. } | ClusterEvent::Failed { .. } => None,
            other => describe(other, self.printer.stderr),
        }
    }
}

/// Describes a cluster event in one line of progress output. Returns `None` for a `Stopping` event when no node is
/// running, because there is nothing to stop.
pub(crate) fn describe(event: &ClusterEvent, style: Style) -> Option<String> {
    Some(match event {
        ClusterEvent::Starting { cluster, nodes, .. } => {
            format!(
                "cluster {cluster}: starting {}",
                format_count(*nodes as u64, "node")
            )
        }
        ClusterEvent::Refused { refusal } => refusal_text(refusal, style),
        ClusterEvent::Notice { text } => format!("{} {text}", style.yellow("note:")),
        ClusterEvent::PhasePassed { phase } => {
            format!("all nodes: {} (+{:.0} ms)", phase.name, phase.ms)
        }
        ClusterEvent::NodeSpawned { node, pid } => format!("{node}: spawned, pid {pid}"),
        ClusterEvent::NodeWaits { node, on, .. } => format!("{node}: waiting for {}", escape(on)),
        ClusterEvent::NodeReady { node } => format!("{node}: {}", style.green("✓ ready")),
        ClusterEvent::NodeNotReady { node, reason } => {
            format!(
                "{node}: {}, waiting for {}",
                style.yellow("! not ready"),
                escape(reason)
            )
        }
        ClusterEvent::NodePaused { node } => format!("{node}: {}", style.yellow("‖ paused")),
        ClusterEvent::NodeResumed { node } => format!("{node}: resumed"),
        ClusterEvent::NodeStopping { node } => format!("{node}: stopping"),
        ClusterEvent::NodeExited {
            node,
            exit,
            unasked: true,
        } => {
            format!("{node}: {}: {exit}", style.red("✗ died"))
        }
        ClusterEvent::NodeExited { node, exit, .. } => format!("{node}: ○ exited: {exit}"),
        ClusterEvent::LeaderChanged {
            leader: Some(leader),
            term,
        } => {
            format!("controller: {leader} (term {term})")
        }
        ClusterEvent::LeaderChanged { leader: None, .. } => String::from("controller: none"),
        ClusterEvent::FaultsChanged { faults } if faults.is_empty() => {
            String::from("faults: healed")
        }
        ClusterEvent::FaultsChanged { faults } => format!("active faults: {}", faults.join("; ")),
        ClusterEvent::Stopping { running } if running.is_empty() => return None,
        ClusterEvent::Stopping { running } => {
            let names: Vec<String> = running.iter().map(ToString::to_string).collect();
            format!("stopping, still running: {}", names.join(", "))
        }
        ClusterEvent::Stopped => String::from("all nodes stopped"),
        ClusterEvent::Failed { trouble } => format!("{} {}", style.red("✗"), trouble.message),
        ClusterEvent::Ready { status } => format!("cluster {} is ready", status.cluster),
    })
}

impl ProgressLines {
    fn new() -> Self {
        Self {
            screen: MultiProgress::with_draw_target(ProgressDrawTarget::hidden()),
            nodes: BTreeMap::new(),
        }
    }

    fn on(&mut self, event: &ClusterEvent, style: Style) {
        let (node, state) = match event {
            ClusterEvent::NodeSpawned { node, .. } => (*node, String::from("◌ spawned")),
            ClusterEvent::NodeWaits { node, phase, on } => {
                let phase = style.cyan(&phase.to_string());
                (*node, format!("◌ {phase}: {}", escape(on)))
            }
            ClusterEvent::NodeReady { node } => (*node, style.green("✓ ready")),
            ClusterEvent::NodeExited { node, exit, .. } => {
                (*node, format!("{}: {exit}", style.red("✗ exited")))
            }
            _ => return,
        };
        let screen = &self.screen;
        let line = self.nodes.entry(node).or_insert_with(|| Line {
            bar: screen.add(bar(node)),
            state: String::new(),
        });
        line.bar.set_message(state.clone());
        line.bar.tick();
        line.state = state;
    }
}

impl Drop for ProgressLines {
    /// Removes the live lines. The READY line or an error message follows.
    fn drop(&mut self) {
        for line in self.nodes.values() {
            line.bar.finish_and_clear();
        }
        drop(self.screen.clear());
    }
}

fn bar(node: NodeId) -> ProgressBar {
    let template = "{prefix:>8}  {wide_msg} {took:>6}";
    let took = |state: &ProgressState, text: &mut dyn Write| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{:.1}s", state.elapsed().as_secs_f64());
    };
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    let style = style.with_key("took", took);
    ProgressBar::new_spinner()
        .with_style(style)
        .with_prefix(node.to_string())
}

/// Creates a one-line spinner with a message, drawn on stderr.
pub(crate) fn spinner() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {msg}").expect("the template is valid");
    let bar = ProgressBar::new_spinner().with_style(style);
    bar.set_draw_target(ProgressDrawTarget::stderr());
    bar
}

/// A refused request and its remedies, on several lines. The names come from clients, so control characters are escaped.
pub(crate) fn refusal_text(refusal: &Refusal, style: Style) -> String {
    let remedies = refusal
        .remedies()
        .into_iter()
        .map(|remedy| format!("  {}", escape(&remedy)));
    let first = format!(
        "{} {}",
        style.yellow("refused:"),
        escape(&refusal.to_string())
    );
    std::iter::once(first)
        .chain(remedies)
        .collect::<Vec<_>>()
        .join("\n")
}

#[cfg(test)]
mod tests {
    use chronik_supervisor::{ControlError, ControlErrorCode, ProcessExit, StartPhase};

    use super::*;
    use crate::cli::commands::ui::model::fixture::cluster;
    use crate::cli::output::printer::Format;

    fn progress() -> StartProgress {
        StartProgress::new(&Printer {
            format: Format::Text,
            verbosity: Verbosity::Normal,
            stdout: Style::plain(),
            stderr: Style::plain(),
            command: String::from("up"),
        })
    }

    fn spawned() -> ClusterEvent {
        let node = NodeId(1);
        let pid = 7;
        ClusterEvent::NodeSpawned { node, pid }
    }

    #[test]
    fn the_progress_of_a_fast_start_is_not_printed() {
        let mut progress = progress();
        assert_eq!(progress.lines(&spawned()), [] as [String; 0]);
        let text = String::from("the ports moved");
        assert_eq!(progress.lines(&ClusterEvent::Notice { text }).len(), 1);
        let status = Box::new(cluster());
        assert_eq!(
            progress.lines(&ClusterEvent::Ready { status }),
            [] as [String; 0]
        );
        assert_eq!(progress.lines(&spawned()).len(), 1, "after the start");
    }

    #[tokio::test]
    async fn buffered_progress_lines_are_printed_if_the_cluster_start_is_slow_or_fails() {
        let mut slow = progress();
        slow.lines(&spawned());
        slow.began = Instant::now().checked_sub(SHOW_PROGRESS_AFTER).unwrap();
        slow.tick().await;
        assert!(slow.held.is_none(), "the held line is printed");
        let mut failed = progress();
        failed.lines(&spawned());
        let trouble = ControlError::new(ControlErrorCode::NodeDied, "node-1 exited");
        let lines = failed.lines(&ClusterEvent::Failed { trouble });
        assert!(lines[0].ends_with(" node-1: spawned, pid 7"), "{lines:?}");
    }

    #[test]
    fn startup_progress_shows_what_a_node_is_waiting_for() {
        let event = ClusterEvent::NodeWaits {
            node: NodeId(3),
            phase: StartPhase::Linked,
            on: "node-1 (1/2 peers reached)".into(),
        };
        assert_eq!(
            describe(&event, Style::plain()).unwrap(),
            "node-3: waiting for node-1 (1/2 peers reached)"
        );
    }

    #[test]
    fn the_progress_output_says_that_a_node_died_if_it_exited_unexpectedly() {
        let exited = |unasked| ClusterEvent::NodeExited {
            node: NodeId(2),
            exit: ProcessExit::Signal(9),
            unasked,
        };
        let say = |event| describe(&event, Style::plain()).unwrap();
        assert_eq!(say(exited(true)), "node-2: ✗ died: killed by SIGKILL");
        assert_eq!(say(exited(false)), "node-2: ○ exited: killed by SIGKILL");
    }
}
