//! Draws a message instead of the panes while there is no cluster to show.

use chronik_supervisor::ControlError;
use ratatui::Frame;
use ratatui::layout::{Alignment, Constraint, Layout, Rect};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Wrap};

use super::{Theme, bold, safe};
use crate::cli::commands::ui::model::{ClusterConnection, Model, Ownership};
use crate::cli::output::render::Tone;

/// Draws why there is no cluster to show, above the recent events.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let lines = match &model.connection {
        ClusterConnection::Lost(error) => lost(model, error, theme),
        _ => waiting(model, theme),
    };
    let height = lines.len() as u16;
    let [_, middle, _, below] = Layout::vertical([
        Constraint::Fill(1),
        Constraint::Length(height),
        Constraint::Fill(1),
        Constraint::Length((area.height / 3).max(3)),
    ])
    .areas(area);
    let text = Paragraph::new(lines).alignment(Alignment::Center);
    frame.render_widget(text.wrap(Wrap { trim: true }), middle);
    super::events(model, theme, frame, below);
}

fn lost(model: &Model, error: &ControlError, theme: Theme) -> Vec<Line<'static>> {
    let mut lines = vec![
        Line::from(theme.span(Tone::Bad, "✗ no cluster")),
        Line::default(),
        Line::from(bold(safe(&error.message))),
    ];
    let facts = error.facts.iter().map(|fact| safe(fact));
    lines.extend(facts.map(|fact| Line::from(theme.span(Tone::Quiet, fact))));
    lines.push(Line::default());
    let start = format!("chronik-dev up -d --cluster {}", model.cluster);
    lines.push(Line::from(format!("{start} starts it")));
    lines.push(Line::from(
        theme.span(Tone::Notice, "◌ waiting for it to come back; q quits"),
    ));
    lines
}

fn waiting(model: &Model, theme: Theme) -> Vec<Line<'static>> {
    let what = match model.ownership {
        Ownership::Ours => format!("◌ starting cluster {}", model.cluster),
        Ownership::Theirs => format!("◌ connecting to cluster {}", model.cluster),
    };
    vec![Line::from(theme.span(Tone::Notice, what))]
}
