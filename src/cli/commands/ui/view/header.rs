//! Draws the first line: the cluster's name and state.

use chronik_supervisor::ClusterStatus;
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

use super::{Theme, bold};
use crate::cli::commands::ui::model::{ClusterConnection, Model, Ownership, TestLoad};
use crate::cli::output::render::{Tone, tables};

/// Draws the top line: the cluster's name, state and bootstrap address.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let mut spans = vec![
        theme.span(Tone::Notice, " chronik-dev "),
        bold(format!(" {} ", model.cluster)),
        Span::raw(" "),
    ];
    match &model.connection {
        ClusterConnection::Connected(status) => {
            let (tone, word) = tables::cluster_state(status.state);
            spans.push(theme.span(tone, word));
            spans.push(Span::raw(facts(status)));
        }
        ClusterConnection::Connecting if model.ownership == Ownership::Ours => {
            spans.push(theme.span(Tone::Notice, "◌ starting"));
        }
        ClusterConnection::Connecting => spans.push(theme.span(Tone::Notice, "◌ connecting")),
        ClusterConnection::Lost(_) => spans.push(theme.span(Tone::Bad, "✗ no cluster")),
    }
    if model.load == TestLoad::On {
        spans.push(theme.span(Tone::Notice, "  ▶ load"));
    }
    if let Some(status) = model.status() {
        let used: usize = spans.iter().map(Span::width).sum();
        let room = usize::from(area.width).saturating_sub(used);
        spans.push(theme.span(Tone::Quiet, address(&status.bootstrap, room)));
    }
    frame.render_widget(Line::from(spans), area);
}

/// The bootstrap address if it fits. It is never cut.
fn address(bootstrap: &str, room: usize) -> String {
    Some(format!("  {bootstrap}"))
        .filter(|text| text.chars().count() <= room)
        .unwrap_or_default()
}

fn facts(status: &ClusterStatus) -> String {
    let controller = tables::controller(status);
    let ready = status.ready_nodes();
    let links = if status.direct { "  direct links" } else { "" };
    let kind = if status.ephemeral { "  temporary" } else { "" };
    format!(
        "  {controller}  {ready}/{} nodes ready{links}{kind}",
        status.nodes.len()
    )
}
