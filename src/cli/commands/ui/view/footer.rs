//! Draws the last lines: the last command with its result, and the keys with their equivalent
//! commands for the selected node.

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::text::{Line, Span};

use super::{Theme, bold, safe};
use crate::cli::commands::ui::command::DashboardCommand;
use crate::cli::commands::ui::model::{CommandStatus, LastCommand, Mode, Model, TestLoad};
use crate::cli::output::render::Tone;

const ACTIONS: [&str; 4] = ["k", "s", "p", "r"];

/// Draws the footer: the last command or the log filter being typed, then two rows of key hints.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>, area: Rect) {
    let rows = Layout::vertical([Constraint::Length(1); 3]);
    let [first, second, third] = rows.areas(area);
    let last = match &model.mode {
        Mode::Filtering { .. } => filter(model, theme),
        _ => last_command(model, theme),
    };
    frame.render_widget(last, first);
    frame.render_widget(actions(model, theme, second.width), second);
    frame.render_widget(rest(model, theme, third.width), third);
}

fn filter(model: &Model, theme: Theme) -> Line<'static> {
    Line::from(vec![
        theme.span(Tone::Notice, " /"),
        bold(safe(model.log.filter().text())),
        Span::raw("▏"),
        theme.span(Tone::Quiet, "  Enter keeps the filter, Esc discards it"),
    ])
}

fn last_command(model: &Model, theme: Theme) -> Line<'static> {
    let Some(LastCommand { command, status }) = &model.last_command else {
        return Line::from(theme.span(Tone::Quiet, " each key runs a command; ? shows the help"));
    };
    let (tone, result) = match status {
        CommandStatus::Running => (Tone::Notice, String::from("…")),
        CommandStatus::Done(result) => (Tone::Good, format!("✓ {}", safe(result))),
        CommandStatus::Failed(reason) => (Tone::Bad, format!("✗ {}", safe(reason))),
    };
    Line::from(vec![
        theme.span(Tone::Quiet, " $ "),
        bold(command.clone()),
        Span::raw("  "),
        theme.span(tone, result),
    ])
}

fn actions(model: &Model, theme: Theme, width: u16) -> Line<'static> {
    let command = |key: &'static str| {
        let letter = key.chars().next()?;
        Some((key, model.node_command(letter)?))
    };
    let heal = model.status().map(|_| ("h", DashboardCommand::Heal));
    let commands = ACTIONS.into_iter().filter_map(command).chain(heal);
    let mut spans = vec![Span::raw(" ")];
    // The command of the key `i` comes last, because it is long: it lists all other nodes.
    for (key, command) in commands.chain(command("i")) {
        let words = format!(" {}  ", command.cli_arguments());
        spans.extend([key_of(key, theme), Span::raw(words)]);
    }
    if model.cluster != "dev" && model.status().is_some() {
        let cluster = format!("--cluster {}", model.cluster);
        push_whole(&mut spans, &[theme.span(Tone::Quiet, cluster)], width);
    }
    Line::from(spans)
}

fn rest(model: &Model, theme: Theme, width: u16) -> Line<'static> {
    let scenario = if model.scenario.is_some() {
        "end scenario"
    } else {
        "scenario"
    };
    let load = match model.load {
        TestLoad::Off => "load",
        TestLoad::On => "end load",
    };
    let all = [
        ("x", scenario),
        ("w", load),
        ("l", "log"),
        ("/", "filter"),
        ("?", "help"),
        ("q", "quit"),
        ("↑↓", "node"),
        ("PgUp/Dn", "scroll"),
    ];
    let connected = model.status().is_some();
    let mut spans = vec![Span::raw(" ")];
    for (key, word) in all
        .into_iter()
        .filter(|(key, _)| connected || matches!(*key, "?" | "q"))
    {
        let what = [key_of(key, theme), Span::raw(format!(" {word}"))];
        if !push_whole(&mut spans, &what, width) {
            break;
        }
        spans.push(Span::raw("  "));
    }
    Line::from(spans)
}

/// Adds the spans if all of them fit, and returns whether they did.
fn push_whole(spans: &mut Vec<Span<'static>>, more: &[Span<'static>], width: u16) -> bool {
    let needed: usize = spans.iter().chain(more).map(Span::width).sum();
    let fits = needed <= usize::from(width);
    if fits {
        spans.extend_from_slice(more);
    }
    fits
}

fn key_of(key: &'static str, theme: Theme) -> Span<'static> {
    Span::styled(key, bold("").style.patch(theme.tone(Tone::Notice)))
}
