//! Draws the boxes over the panes: the help, the list of scenarios and the question on exit.

use chronik_scenarios::catalog;
use ratatui::Frame;
use ratatui::layout::Constraint;
use ratatui::style::{Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Clear, Padding, Paragraph};

use super::{Theme, bold};
use crate::cli::commands::ui::command::DashboardCommand;
use crate::cli::commands::ui::model::{Mode, Model};
use crate::cli::output::render::Tone;

const HELP: [(&str, &str); 17] = [
    ("↑ ↓ 1-9", "select a node"),
    ("k", "kill it: SIGKILL"),
    ("s", "stop it gracefully: SIGTERM"),
    ("p", "pause it, or resume it: SIGSTOP, SIGCONT"),
    ("r", "restart it, or start it if it is down"),
    ("i", "isolate it: no traffic to or from the others"),
    ("h", "end all faults"),
    (
        "x",
        "run a scenario on this cluster, or stop the running one",
    ),
    (
        "w",
        "write 100 records a second to the topic ui-load, or stop it",
    ),
    ("l", "show the next node's log, then that of all nodes"),
    ("/", "filter the log by a regular expression"),
    ("PgUp PgDn", "scroll the partitions"),
    ("q Ctrl-C", "quit"),
    ("", ""),
    ("█", "records committed in 100 ms, from all clients"),
    ("▒", "records committed, but at least one partition stalled"),
    (
        "×",
        "outage: no records committed although some were expected",
    ),
];

/// Draws the open dialog (help, scenario list or quit prompt), if any, over the dashboard.
pub(super) fn draw(model: &Model, theme: Theme, frame: &mut Frame<'_>) {
    match &model.mode {
        Mode::Normal | Mode::Filtering { .. } => {}
        Mode::Help => open(frame, theme, (" help ", help(theme))),
        Mode::Choosing { at } => open(
            frame,
            theme,
            (" run a scenario ", scenarios(model, theme, *at)),
        ),
        Mode::Quitting => open(frame, theme, (" quit ", leaving(model, theme))),
    }
}

/// Draws a centered box that fits its content.
fn open(frame: &mut Frame<'_>, theme: Theme, (title, lines): (&'static str, Vec<Line<'static>>)) {
    let wide = lines.iter().map(Line::width).max().unwrap_or(0) as u16;
    let width = wide + 4;
    let height = lines.len() as u16 + 2;
    let area = frame
        .area()
        .centered(Constraint::Length(width), Constraint::Length(height));
    let block = Block::bordered()
        .title(bold(title))
        .padding(Padding::horizontal(1))
        .border_style(theme.tone(Tone::Notice));
    frame.render_widget(Clear, area);
    frame.render_widget(Paragraph::new(lines).block(block), area);
}

fn help(theme: Theme) -> Vec<Line<'static>> {
    let line = |(key, what): (&'static str, &'static str)| {
        let key = theme.span(Tone::Notice, format!("{key:<10}"));
        Line::from(vec![key, Span::raw(what)])
    };
    HELP.into_iter().map(line).collect()
}

fn scenarios(model: &Model, theme: Theme, at: usize) -> Vec<Line<'static>> {
    let rows = catalog::for_existing_cluster()
        .into_iter()
        .enumerate()
        .map(|(place, scenario)| {
            let chosen = place == at;
            let mark = if chosen { "▸ " } else { "  " };
            let line = Line::from(vec![
                Span::raw(mark),
                theme.span(Tone::Notice, format!("{:<22}", scenario.name)),
                Span::raw(scenario.summary),
            ]);
            let weight = if chosen {
                Modifier::BOLD
            } else {
                Modifier::empty()
            };
            line.style(Style::new().add_modifier(weight))
        });
    let command =
        DashboardCommand::Run(catalog::for_existing_cluster()[at]).command_line(&model.cluster);
    let last = [
        Line::default(),
        Line::from(vec![theme.span(Tone::Quiet, "$ "), bold(command)]),
        Line::from(theme.span(Tone::Quiet, "Enter runs it, Esc goes back")),
    ];
    rows.chain(last).collect()
}

fn leaving(model: &Model, theme: Theme) -> Vec<Line<'static>> {
    let choice = |key: &'static str, what: String| {
        Line::from(vec![
            theme.span(Tone::Notice, format!("{key:<8}")),
            Span::raw(what),
        ])
    };
    let ephemeral = model.status().is_some_and(|status| status.ephemeral);
    let data = if ephemeral {
        "its data is removed"
    } else {
        "its data stays"
    };
    vec![
        Line::from(format!(
            "cluster {} was started with this dashboard",
            model.cluster
        )),
        Line::default(),
        choice("Enter", format!("stop it, like Ctrl-C in `up`; {data}")),
        choice(
            "d",
            String::from("leave it running in the background, like `up -d`"),
        ),
        choice("Esc", String::from("return to the dashboard")),
    ]
}
