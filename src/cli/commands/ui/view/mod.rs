//! Draws the dashboard from its model, without side effects.
//!
//! ```text
//! chronik-dev  dev  ● ready  controller node-1 (term 1)  3/3 nodes ready
//! ── nodes ──────────────────────────────────────────────────────────
//! ── partitions ───────────────────── ── events ─────────────────────
//! ── acks per 100 ms ────────────────────────────────────────────────
//! ── log ────────────────────────────────────────────────────────────
//! $ the last command and how it went
//! keys, with their equivalent commands
//! ```
//! Each state is shown by a word or a symbol, and color only repeats it. Control characters in
//! external text are escaped, and text that does not fit is cut.

mod absent;
mod acks;
mod footer;
mod header;
mod logs;
mod nodes;
mod overlay;
mod partitions;
#[cfg(test)]
mod tests;

use chronik_supervisor::escape;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Borders, Paragraph};

use super::model::Model;
use crate::cli::output::render::{Tone, format_count};

/// Determines how a [`Tone`] is drawn. Without color, tones differ only by bold and dim text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Theme {
    Colored,
    /// For `NO_COLOR` and `--color never`.
    Plain,
}

impl Theme {
    fn tone(self, tone: Tone) -> Style {
        let style = match tone {
            Tone::Good => Style::new().green(),
            Tone::Notice => Style::new().cyan(),
            Tone::Doubt => Style::new().yellow(),
            Tone::Bad => Style::new().red().bold(),
            Tone::Quiet => Style::new().dim(),
            Tone::Plain => Style::new(),
        };
        match self {
            Self::Colored => style,
            Self::Plain => Style { fg: None, ..style },
        }
    }

    fn span(self, tone: Tone, text: impl Into<String>) -> Span<'static> {
        Span::styled(text.into(), self.tone(tone))
    }
}

/// Rows of the chart of acks, including its title, on a small and on a tall screen.
const STRIP: (u16, u16) = (4, 6);
/// Minimum number of rows of a tall screen.
const TALL: u16 = 32;

/// Draws the whole dashboard: header, panes, footer and any open dialog.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>) {
    let [top, body, bottom] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Fill(1),
        Constraint::Length(3),
    ])
    .areas(frame.area());
    header::draw(model, theme, frame, top);
    match model.status() {
        Some(_) => panes(model, theme, frame, body),
        None => absent::draw(model, theme, frame, body),
    }
    footer::draw(model, theme, frame, bottom);
    overlay::draw(model, theme, frame);
}

fn panes(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let tall = frame.area().height >= TALL;
    let acks = if tall { STRIP.1 } else { STRIP.0 };
    let [nodes, middle, acks, log] = Layout::vertical([
        Constraint::Length(nodes::height(model, area.height)),
        Constraint::Fill(1),
        Constraint::Length(acks),
        Constraint::Fill(1),
    ])
    .areas(area);
    let [left, _, right] = Layout::horizontal([
        Constraint::Fill(1),
        Constraint::Length(1),
        Constraint::Fill(1),
    ])
    .areas(middle);
    nodes::draw(model, theme, frame, nodes);
    partitions::draw(model, theme, frame, left);
    let rest = groups(model, theme, frame, right);
    events(model, theme, frame, rest);
    acks::draw(model, theme, frame, acks);
    logs::draw(model, theme, frame, log);
}

/// Draws the consumer groups, the largest lag first, in at most half of `area`. Returns the rest of it.
fn groups(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) -> Rect {
    let mut groups: Vec<_> = model.groups.iter().collect();
    if groups.is_empty() {
        return area;
    }
    groups.sort_by_key(|group| std::cmp::Reverse(group.lag));
    let height = (groups.len() + 1).min(area.height.div_ceil(2).into());
    let [top, rest] =
        Layout::vertical([Constraint::Length(height as u16), Constraint::Fill(1)]).areas(area);
    let lines: Vec<_> = groups
        .iter()
        .map(|group| {
            let lag = group
                .lag
                .map_or_else(|| "?".to_owned(), |lag| lag.to_string());
            let members = format_count(group.members.len() as u64, "member");
            Line::from(vec![
                Span::raw(format!("lag {lag:<6} {} ", safe(&group.name))),
                theme.span(Tone::Quiet, members),
            ])
        })
        .collect();
    let title = Line::from(bold(format!(" consumer groups ({}) ", groups.len())));
    frame.render_widget(Paragraph::new(lines).block(pane(theme, title)), top);
    rest
}

/// Draws the events, newest last, and the running scenario.
fn events(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let mut title = vec![bold(" events ")];
    if let Some(scenario) = &model.scenario {
        title.push(theme.span(Tone::Notice, format!("▶ {} ", safe(scenario))));
    }
    let block = pane(theme, Line::from(title));
    let room = usize::from(block.inner(area).height);
    let hidden = model.events.len().saturating_sub(room);
    let lines: Vec<Line<'_>> = model
        .events
        .iter()
        .skip(hidden)
        .map(|event| {
            let time = theme.span(Tone::Quiet, format!("{} ", event.at));
            Line::from(vec![time, theme.span(event.tone, safe(&event.text))])
        })
        .collect();
    frame.render_widget(Paragraph::new(lines).block(block), area);
}

/// A pane with its title on a separating line.
fn pane(theme: Theme, title: Line<'static>) -> Block<'static> {
    Block::new()
        .borders(Borders::TOP)
        .border_style(theme.tone(Tone::Quiet))
        .title(title)
}

fn bold(text: impl Into<String>) -> Span<'static> {
    text.into().bold()
}

/// The number of terminal columns that `text` needs.
fn text_width(text: &str) -> u16 {
    u16::try_from(Span::raw(text).width()).unwrap_or(u16::MAX)
}

fn safe(text: &str) -> String {
    escape(text).replace('\t', "  ")
}
