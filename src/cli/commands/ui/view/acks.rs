//! Draws the chart of acks: a column for each tenth of a second, newest on the right.
//!
//! A column without the expected acks is filled with crosses. A column in which only some
//! partitions stalled has another shade.

use indicatif::HumanCount;
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::Line;
use ratatui::widgets::{RenderDirection, Sparkline, SparklineBar};

use super::{Theme, bold, pane};
use crate::cli::commands::ui::model::{Column, Model};
use crate::cli::output::render::{Tone, format_count};

/// Fills a column that has no acks although some were expected.
const GAP: &str = "×";
/// Symbol in the lowest row of a column in which no acks were expected.
const IDLE: &str = "·";
/// Fills the bar of a column in which some partitions had acks and others stalled.
const STALLED: &str = "▒";
/// The highest column sets the scale of the chart, but only up to this multiple of the mean of all
/// columns with acks. Higher columns are cut off.
const USUAL: u64 = 3;
/// Possible bar heights in one row.
const STEPS: u64 = 8;

/// Draws the bar chart of acked records over time, newest on the right.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let columns: Vec<Column> = model.acks.latest_columns(usize::from(area.width)).collect();
    let peak = columns.iter().map(|column| column.acked).max().unwrap_or(0);
    let block = pane(theme, title(model, theme, (peak, area.width)));
    let inner = block.inner(area);
    frame.render_widget(block, area);
    let steps = u64::from(inner.height) * STEPS;
    let scale = (top(&columns, peak), steps);
    // Drawing starts at the right edge, so the newest bar comes first.
    let bars = columns
        .iter()
        .rev()
        .map(|column| bar(*column, theme, scale));
    let acks = Sparkline::default()
        .data(bars.collect::<Vec<_>>())
        .max(steps)
        .direction(RenderDirection::RightToLeft)
        .absent_value_symbol(GAP)
        .absent_value_style(theme.tone(Tone::Bad));
    frame.render_widget(acks, inner);
    reshape(&columns, theme, frame, inner);
}

/// The number of acks that fills a column. It is limited, so that a burst after an outage does not
/// flatten all other columns.
fn top(columns: &[Column], peak: u64) -> u64 {
    let flowing = columns
        .iter()
        .filter(|column| column.acked > 0)
        .count()
        .max(1) as u64;
    let acked: u64 = columns.iter().map(|column| column.acked).sum();
    peak.min(USUAL * acked.div_ceil(flowing)).max(1)
}

/// The bar of a column. If the column has any acks, the bar has at least the lowest height.
fn bar(column: Column, theme: Theme, (top, steps): (u64, u64)) -> SparklineBar {
    if column.is_outage() {
        return SparklineBar::from(None::<u64>);
    }
    let height = (column.acked * steps).div_ceil(top).min(steps);
    let tone = if column.stalled > 0 {
        Tone::Doubt
    } else {
        Tone::Good
    };
    SparklineBar::from(height).style(theme.tone(tone))
}

/// Draws what a sparkline cannot: the symbol of idle columns and the pattern of stalled ones.
fn reshape(columns: &[Column], theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let buffer = frame.buffer_mut();
    for (x, column) in (area.left()..area.right()).rev().zip(columns.iter().rev()) {
        let foot = area.bottom().saturating_sub(1);
        if *column == Column::default() && area.height > 0 {
            let cell = &mut buffer[(x, foot)];
            cell.set_symbol(IDLE).set_style(theme.tone(Tone::Quiet));
        }
        if column.stalled == 0 || column.is_outage() {
            continue;
        }
        for y in area.top()..area.bottom() {
            let cell = &mut buffer[(x, y)];
            if cell.symbol() != " " {
                cell.set_symbol(STALLED);
            }
        }
    }
}

fn title(model: &Model, theme: Theme, (peak, width): (u64, u16)) -> Line<'static> {
    let rate = HumanCount(model.acks.rate());
    let peak = HumanCount(peak);
    let mut spans = vec![
        bold(" acks per 100 ms "),
        theme.span(Tone::Plain, format!("{rate}/s, peak {peak} ")),
    ];
    let gap = model.acks.longest_outage(usize::from(width));
    if gap > 0 {
        let text = format!("× longest gap {:.1} s ", gap as f64 / 10.0);
        spans.push(theme.span(Tone::Bad, text));
    }
    let stalled = model.acks.stalled_partition_count();
    if stalled > 0 {
        let text = format!(
            "▒ {} stalled now ",
            format_count(stalled as u64, "partition")
        );
        spans.push(theme.span(Tone::Doubt, text));
    }
    Line::from(spans)
}
