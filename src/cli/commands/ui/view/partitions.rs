//! Draws the partitions with a symbol for each replica, or only the leader if there are many nodes.

use chronik_model::NodeId;
use console::truncate_str;
use indicatif::HumanCount;
use ratatui::Frame;
use ratatui::layout::{Alignment, Constraint, Rect};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Cell, Row as TableRow, Table};

use super::{Theme, bold, pane, safe, text_width};
use crate::cli::commands::ui::model::{Model, ReplicaCell, Row};
use crate::cli::output::render::Tone;
use crate::cli::output::render::tables::or_dash;

/// Explains the symbols of the replicas. The longest text that fits is shown.
const LEGENDS: [&str; 2] = [
    "★ leader ● in sync ○ behind ✗ silent ",
    "★ leader ○ behind ",
];
/// The width that a partition's name has before the columns of the replicas and the ISR get theirs.
const MIN_NAME_WIDTH: u16 = 14;

struct Column {
    title: String,
    width: u16,
    text: CellText,
}

impl Column {
    fn widened_for(self, rows: &[Row]) -> Self {
        let widths = rows.iter().map(|row| text_width(&(self.text)(row).1));
        Self {
            width: widths.fold(self.width, u16::max),
            ..self
        }
    }
}

type CellText = Box<dyn Fn(&Row) -> (Tone, String)>;

/// Draws the table of partitions at the current scroll position.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let room = usize::from(area.height.saturating_sub(2));
    let skipped = model.scroll.min(model.rows.len().saturating_sub(room));
    let visible = &model.rows[skipped..model.rows.len().min(skipped + room)];
    let columns = columns(&model.nodes(), visible, area.width);
    let name_width = area.width.saturating_sub(total_width(&columns));
    let rows = visible.iter().map(|row| {
        let name = Cell::from(name(row, name_width, theme));
        TableRow::new(std::iter::once(name).chain(cells(row, &columns, theme)))
    });
    let widths = columns
        .iter()
        .map(|column| Constraint::Length(column.width));
    let widths = std::iter::once(Constraint::Fill(1)).chain(widths);
    let titles = columns.iter().map(|column| {
        let title = Text::from(theme.span(Tone::Quiet, column.title.clone()));
        Cell::from(title.alignment(Alignment::Right))
    });
    let first = Cell::from(theme.span(Tone::Quiet, "PARTITION"));
    let header = TableRow::new(std::iter::once(first).chain(titles));
    let hidden = model.rows.len().saturating_sub(skipped + room);
    let title = title(theme, (skipped, hidden));
    let block = pane(theme, with_legend(title, model, theme, area.width));
    let table = Table::new(rows, widths).header(header).column_spacing(1);
    let inner = block.inner(area);
    frame.render_widget(table.block(block), area);
    if model.rows.is_empty() && inner.height > 1 {
        let hint = "none yet; w creates one and writes to it";
        let below = Rect {
            y: inner.y + 1,
            height: 1,
            ..inner
        };
        frame.render_widget(Line::from(theme.span(Tone::Quiet, hint)), below);
    }
}

/// The title, with the number of hidden partitions above and below.
fn title(theme: Theme, (above, below): (usize, usize)) -> Line<'static> {
    let mut spans = vec![bold(" partitions ")];
    if above + below > 0 {
        let hidden = format!("↑{above} ↓{below} ");
        spans.push(theme.span(Tone::Notice, hidden));
    }
    Line::from(spans)
}

/// Adds the meaning of the replica symbols to the title, if it fits.
fn with_legend(mut title: Line<'static>, model: &Model, theme: Theme, width: u16) -> Line<'static> {
    let room = usize::from(width).saturating_sub(title.width());
    let fitting = LEGENDS
        .map(|legend| theme.span(Tone::Quiet, legend))
        .into_iter()
        .find(|legend| legend.width() <= room);
    title
        .spans
        .extend(fitting.filter(|_| !model.rows.is_empty()));
    title
}

/// The name of a partition, in at most `width` columns. Without a leader, it has a cross and, if they fit, these words.
fn name(row: &Row, width: u16, theme: Theme) -> Span<'static> {
    let name = safe(&row.name);
    if row.leader.is_some() {
        return theme.span(Tone::Plain, shortened(&name, width));
    }
    let in_words = format!("✗ {name}: no leader");
    if text_width(&in_words) <= width {
        return theme.span(Tone::Bad, in_words);
    }
    theme.span(Tone::Bad, shortened(&format!("✗ {name}"), width))
}

/// Leaves out the middle of a name that is too long. The end stays, because it has the number of the partition.
fn shortened(name: &str, width: u16) -> String {
    if text_width(name) <= width {
        return name.to_owned();
    }
    let mut suffixes = name.char_indices().map(|(start, _)| &name[start..]);
    let tail = suffixes.find(|tail| text_width(tail) <= width / 2);
    let tail = tail.unwrap_or_default();
    let head = truncate_str(name, (width - text_width(tail)).into(), "…");
    format!("{head}{tail}")
}

fn cells(row: &Row, columns: &[Column], theme: Theme) -> impl Iterator<Item = Cell<'static>> {
    columns.iter().map(move |column| {
        let (tone, text) = (column.text)(row);
        let text = Text::from(theme.span(tone, text));
        Cell::from(text.alignment(Alignment::Right))
    })
}

/// The columns that fit beside the names of `rows`. First come the replicas on each node or, if there are too many nodes,
/// only the leader, and then the in-sync replicas. The high watermark and the leader epoch get only the room that the
/// whole names leave.
fn columns(nodes: &[NodeId], rows: &[Row], width: u16) -> Vec<Column> {
    let mut columns = replicas(nodes);
    if MIN_NAME_WIDTH + total_width(&columns) > width {
        columns = vec![column("LEADER", 8, |row| {
            (Tone::Plain, or_dash(row.leader))
        })];
    }
    let names = rows.iter().map(|row| text_width(&row.name));
    let whole_names = names.fold(MIN_NAME_WIDTH, u16::max);
    let records = column("RECORDS", 9, |row| {
        let end = u64::try_from(row.high_watermark).unwrap_or(0);
        (Tone::Plain, HumanCount(end).to_string())
    });
    let term = column("TERM", 4, |row| (Tone::Plain, row.term.to_string()));
    for (figure, name_width) in [
        (column("ISR", 5, in_sync), MIN_NAME_WIDTH),
        (records, whole_names),
        (term, whole_names),
    ] {
        let figure = figure.widened_for(rows);
        if name_width + total_width(&columns) + figure.width < width {
            columns.push(figure);
        }
    }
    columns
}

/// With the space before each column.
fn total_width(columns: &[Column]) -> u16 {
    columns.iter().map(|column| column.width + 1).sum()
}

/// One column for each node, headed by its number.
fn replicas(nodes: &[NodeId]) -> Vec<Column> {
    let replica = |(place, node): (usize, &NodeId)| Column {
        title: node.0.to_string(),
        width: 3,
        text: Box::new(move |row| row.cells.get(place).map_or_else(blank, |cell| shape(*cell))),
    };
    nodes.iter().enumerate().map(replica).collect()
}

fn column(title: &str, width: u16, text: impl Fn(&Row) -> (Tone, String) + 'static) -> Column {
    Column {
        title: title.to_owned(),
        width,
        text: Box::new(text),
    }
}

fn blank() -> (Tone, String) {
    (Tone::Plain, String::new())
}

fn shape(cell: ReplicaCell) -> (Tone, String) {
    let (tone, shape) = match cell {
        ReplicaCell::Absent => (Tone::Quiet, " "),
        ReplicaCell::Leader => (Tone::Good, "★"),
        ReplicaCell::InSync => (Tone::Plain, "●"),
        ReplicaCell::Behind => (Tone::Doubt, "○"),
        ReplicaCell::Repairing => (Tone::Doubt, "!"),
        ReplicaCell::Silent => (Tone::Bad, "✗"),
    };
    (tone, shape.to_owned())
}

fn in_sync(row: &Row) -> (Tone, String) {
    let whole = row.isr.len() >= row.replicas;
    let tone = if whole { Tone::Plain } else { Tone::Doubt };
    (tone, format!("{}/{}", row.isr.len(), row.replicas))
}
