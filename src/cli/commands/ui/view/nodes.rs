//! Draws a table of the nodes, with as many columns as fit, and the cluster's problems below it.

use chronik_model::ReplicaRole;
use chronik_supervisor::{ClusterState, ClusterStatus, NodeView};
use ratatui::Frame;
use ratatui::layout::{Alignment, Constraint, Layout, Rect};
use ratatui::style::{Modifier, Style};
use ratatui::text::{Line, Text};
use ratatui::widgets::{Cell, Paragraph, Row, Table, TableState};

use super::{Theme, bold, pane, safe, text_width};
use crate::cli::commands::ui::model::Model;
use crate::cli::output::render::tables::{self, or_dash};
use crate::cli::output::render::{Tone, format_count};

#[derive(Clone, Copy)]
struct Column {
    title: &'static str,
    /// The usual width, so that the table does not shift with each figure. A longer text widens the column.
    width: u16,
    /// If space is short, the columns with the lowest ranks are kept. Ranks 0 to 2 contain words
    /// and are aligned left, the higher ranks contain numbers and are aligned right.
    rank: u8,
    text: fn(&Model, &NodeView) -> (Tone, String),
}

impl Column {
    fn widened_for(self, model: &Model) -> Self {
        let nodes = model.status().into_iter().flat_map(|status| &status.nodes);
        let widths = nodes.map(|node| text_width(&(self.text)(model, node).1));
        Self {
            width: widths.fold(self.width, u16::max),
            ..self
        }
    }

    fn align(&self) -> Alignment {
        match self.rank {
            0..3 => Alignment::Left,
            _ => Alignment::Right,
        }
    }
}

const fn column(
    title: &'static str,
    width: u16,
    rank: u8,
    text: fn(&Model, &NodeView) -> (Tone, String),
) -> Column {
    Column {
        title,
        width,
        rank,
        text,
    }
}

const COLUMNS: [Column; 16] = [
    column("NODE", 6, 0, |_, node| plain(node.name.as_str())),
    column("STATE", 11, 1, |_, node| {
        let (tone, word) = tables::node_state(node);
        (tone, word.to_owned())
    }),
    column("ROLE", 12, 2, |_, node| role(node)),
    column("TERM", 4, 3, |_, node| plain(or_dash(node.term))),
    column("LAG", 4, 4, |_, node| lag(node)),
    column("CPU", 5, 5, cpu),
    column("MEM", 6, 6, memory),
    column("KAFKA", 5, 7, |_, node| plain(node.ports.kafka.to_string())),
    column("RAFT", 5, 8, |_, node| plain(node.ports.raft.to_string())),
    column("METRICS", 7, 11, |_, node| {
        plain(or_dash(node.ports.metrics))
    }),
    column("SEARCH", 6, 12, |_, node| plain(or_dash(node.ports.search))),
    column("LED", 5, 9, |_, node| led(node)),
    column("LINKS", 5, 10, links),
    column("PID", 7, 13, |_, node| plain(or_dash(node.pid))),
    column("APPLIED", 7, 14, |_, node| plain(or_dash(node.applied))),
    column("RESTARTS", 8, 15, |_, node| {
        plain(node.restarts.to_string())
    }),
];

fn plain(text: impl Into<String>) -> (Tone, String) {
    (Tone::Plain, text.into())
}

fn role(node: &NodeView) -> (Tone, String) {
    match node.role {
        Some(ReplicaRole::Leader) => (Tone::Good, String::from("★ controller")),
        other => plain(tables::role_label(other)),
    }
}

fn lag(node: &NodeView) -> (Tone, String) {
    let lag = node.load.as_ref().and_then(|load| load.lag);
    let tone = match lag {
        Some(0) | None => Tone::Plain,
        Some(_) => Tone::Doubt,
    };
    (tone, or_dash(lag))
}

fn led(node: &NodeView) -> (Tone, String) {
    let load = node.load.as_ref();
    plain(or_dash(
        load.map(|load| format!("{}/{}", load.led, load.partitions)),
    ))
}

fn cpu(model: &Model, node: &NodeView) -> (Tone, String) {
    let cpu = model.usage.get(&node.id).and_then(|usage| usage.cpu);
    plain(or_dash(cpu.map(|cpu| format!("{cpu} %"))))
}

fn memory(model: &Model, node: &NodeView) -> (Tone, String) {
    let usage = model.usage.get(&node.id);
    plain(or_dash(usage.map(|usage| format!("{} MB", usage.memory))))
}

fn links(model: &Model, node: &NodeView) -> (Tone, String) {
    match model.links.get(&node.id).filter(|(_, all)| *all > 0) {
        Some((linked, all)) if linked < all => (Tone::Doubt, format!("{linked}/{all}")),
        links => plain(or_dash(
            links.map(|(linked, all)| format!("{linked}/{all}")),
        )),
    }
}

/// The height of the dashboard's node pane in terminal rows. Returns 0 if the dashboard is not connected to a cluster.
pub(super) fn height(model: &Model, available_rows: u16) -> u16 {
    let Some(status) = model.status() else {
        return 0;
    };
    2 + nodes(status, available_rows) + notes(status, available_rows)
}

/// Number of visible nodes. The table scrolls to the selected one.
fn nodes(status: &ClusterStatus, room: u16) -> u16 {
    (status.nodes.len() as u16).min((room / 4).max(3))
}

fn notes(status: &ClusterStatus, room: u16) -> u16 {
    let most = if room > 30 { 6 } else { 2 };
    (wrong(status).len() as u16).min(most)
}

/// Draws the dashboard's table of nodes, and the cluster's problems below it. Draws nothing while the dashboard is not
/// connected to the cluster.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let Some(status) = model.status() else {
        return;
    };
    let title = Line::from(vec![
        bold(" nodes "),
        theme.span(Tone::Quiet, phases(status)),
    ]);
    let block = pane(theme, title);
    let inner = block.inner(area);
    frame.render_widget(block, area);
    let [rows, below] = Layout::vertical([
        Constraint::Length(1 + nodes(status, frame.area().height.saturating_sub(4))),
        Constraint::Fill(1),
    ])
    .areas(inner);
    table(model, theme, frame, rows);
    let mut problems = wrong(status);
    let shown = usize::from(below.height);
    let hidden = problems.len().saturating_sub(shown);
    problems.truncate(shown);
    if let Some((_, last)) = problems.last_mut().filter(|_| hidden > 0) {
        *last = format!("[{hidden} more] {last}");
    }
    let lines = problems.into_iter().map(|(tone, text)| {
        let text = format!("  {text}");
        Line::from(theme.span(tone, text))
    });
    frame.render_widget(Paragraph::new(lines.collect::<Vec<_>>()), below);
}

fn table(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let chosen = fitting(&COLUMNS.map(|column| column.widened_for(model)), area.width);
    let widths = chosen.iter().map(|column| Constraint::Length(column.width));
    let headers = chosen.iter().map(|column| {
        let title = Text::from(theme.span(Tone::Quiet, column.title));
        Cell::from(title.alignment(column.align()))
    });
    let rows = model
        .status()
        .map_or_default(|status| &status.nodes[..])
        .iter()
        .map(|node| {
            let cells = chosen.iter().map(|column| {
                let (tone, text) = (column.text)(model, node);
                let text = Text::from(theme.span(tone, text));
                Cell::from(text.alignment(column.align()))
            });
            Row::new(cells)
        });
    let table = Table::new(rows, widths)
        .header(Row::new(headers))
        .column_spacing(1)
        .highlight_symbol("▸ ")
        .row_highlight_style(Style::new().add_modifier(Modifier::BOLD));
    let mut state = TableState::new().with_selected(model.selected);
    frame.render_stateful_widget(table, area, &mut state);
}

/// The columns with the lowest ranks that fit, in display order.
fn fitting(columns: &[Column], width: u16) -> Vec<Column> {
    const MARK: u16 = 2;
    let mut ranked: Vec<&Column> = columns.iter().collect();
    ranked.sort_by_key(|column| column.rank);
    let mut used = MARK;
    let kept = ranked.iter().take_while(|column| {
        used += column.width + 1;
        // The last column needs no space after it.
        used <= width + 1
    });
    let most = kept.count() as u8;
    columns
        .iter()
        .filter(|column| column.rank < most)
        .copied()
        .collect()
}

/// The startup phases that all nodes have passed; empty unless the cluster is starting.
fn phases(status: &ClusterStatus) -> String {
    if status.state != ClusterState::Starting {
        return String::new();
    }
    let passed = status
        .phases
        .iter()
        .map(|phase| format!("{} {:.0} ms", phase.name, phase.ms));
    format!("{} ", passed.collect::<Vec<_>>().join(" · "))
}

/// The problems to show: a missing majority, failed nodes, faults, and what nodes wait for.
fn wrong(status: &ClusterStatus) -> Vec<(Tone, String)> {
    let faults = status.faults.iter().map(|fault| {
        let ends = tables::describe_fault_duration(&status.cluster, fault);
        (
            Tone::Doubt,
            format!("fault {}: {} ({ends})", fault.id, safe(&fault.text)),
        )
    });
    let died = status.nodes.iter().filter(|node| node.died).map(|node| {
        let how = node.exit.as_deref().unwrap_or("unknown exit status");
        (Tone::Bad, format!("✗ {} died: {}", node.name, safe(how)))
    });
    let waiting = status.nodes.iter().filter_map(|node| {
        let on = safe(node.waiting_for.as_ref()?);
        Some((Tone::Notice, format!("{} waits for {on}", node.name)))
    });
    let ready = status.ready_nodes();
    let majority = status.nodes.len() / 2 + 1;
    let few = status.state == ClusterState::Degraded && ready < majority;
    let few = few.then(|| {
        let ready = format_count(ready as u64, "node");
        let text = format!("✗ no majority: {ready} ready, {majority} needed to write");
        (Tone::Bad, text)
    });
    few.into_iter()
        .chain(died)
        .chain(faults)
        .chain(waiting)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_in_which_the_node_table_hides_columns_has_no_ties_or_gaps() {
        let mut ranks: Vec<u8> = COLUMNS.iter().map(|column| column.rank).collect();
        ranks.sort_unstable();
        assert_eq!(ranks, (0..COLUMNS.len() as u8).collect::<Vec<_>>());
    }

    #[test]
    fn the_node_table_keeps_the_most_important_columns_that_fit_the_width() {
        for width in 0..200 {
            let chosen = fitting(&COLUMNS, width);
            let used: u16 = chosen.iter().map(|column| column.width + 1).sum();
            assert!(chosen.is_empty() || used <= width, "{width}");
        }
        let titles: Vec<&str> = fitting(&COLUMNS, 60)
            .iter()
            .map(|column| column.title)
            .collect();
        assert_eq!(
            titles,
            ["NODE", "STATE", "ROLE", "TERM", "LAG", "CPU", "MEM"]
        );
        assert!(
            fitting(&COLUMNS, 80)
                .iter()
                .any(|column| column.title == "RAFT")
        );
        assert_eq!(fitting(&COLUMNS, 200).len(), COLUMNS.len());
    }
}
