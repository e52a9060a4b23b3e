//! The timeline of a run: acks, records without an ack, nodes, leaders and latencies above one time
//! axis. Faults, elections and leader changes are marked across all of them.

use maud::{Markup, html};

use super::axis::{Axis, LEFT, LETTER, RIGHT, shorten_to_fit, svg_number};
use super::charts;
use crate::metrics::Interval;
use crate::report::text::count_with_noun;
use crate::report::timeline_data::{BIN, TimelineData, TimelineRow, TimelineState};

/// Height of the area at the top for the labels of faults and the marks of leader changes.
const FLAGS: f64 = 40.0;
pub(super) const ACKS: f64 = 170.0;
/// Height of the area for records that were not acked, below the acks.
pub(super) const MISSED: f64 = 20.0;
/// Height of the row of a node or partition, with the space below it.
const ROW: f64 = 21.0;
pub(super) const LATENCY: f64 = 120.0;
const GAP: f64 = 16.0;
/// Space for the time labels at the bottom.
const TIMES: f64 = 22.0;

/// The y position of the top of each part of the timeline.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub axis: Axis,
    pub acks: f64,
    nodes: f64,
    leaders: f64,
    pub latency: f64,
    bottom: f64,
}

impl Layout {
    fn of(data: &TimelineData, shown: &Interval) -> Self {
        let nodes = FLAGS + ACKS + MISSED + GAP;
        let leaders = nodes + data.nodes.len() as f64 * ROW + GAP / 2.0;
        let latency = leaders + data.leaders.len() as f64 * ROW + GAP * 1.5;
        Self {
            axis: Axis {
                from: shown.from,
                to: shown.to,
            },
            acks: FLAGS,
            nodes,
            leaders,
            latency,
            bottom: latency + LATENCY,
        }
    }
}

/// Renders a chart of the producers' acks over the whole scenario run. If `data.detail` is set, adds a second chart
/// that zooms in on that time range.
pub(super) fn timelines(data: &TimelineData) -> Markup {
    html! {
        figure {
            figcaption { "Timeline: acknowledged records per 10 ms, the state of each node, the leader of each partition, and latency" }
            (chart(data, &data.whole))
        }
        @if let Some(detail) = &data.detail {
            figure {
                figcaption { "Zoomed in on the " (detail.what) }
                (chart(data, detail))
            }
        }
        (legend(data))
    }
}

fn chart(data: &TimelineData, shown: &Interval) -> Markup {
    let layout = Layout::of(data, shown);
    let axis = layout.axis;
    let height = layout.bottom + TIMES;
    html! {
        div.scroll {
            svg.timeline viewBox=(format!("0 0 1000 {}", svg_number(height))) role="img"
                aria-label=(format!("timeline of {}", shown.what))
                data-from=(shown.from.0) data-to=(shown.to.0) data-bin=(BIN)
                data-left=(svg_number(LEFT)) data-right=(svg_number(RIGHT))
                data-acks=(charts::ack_counts(data, axis)) data-missed=(charts::unacked_counts_csv(data, axis))
                data-latency=(charts::encode_latencies(data, axis))
            {
                (times(&layout))
                (bands(data, &layout))
                (charts::ack_chart(data, &layout))
                (rows(data, &data.nodes, layout.nodes, axis))
                (rows(data, &data.leaders, layout.leaders, axis))
                (charts::latencies(data, &layout))
                (flags(data, &layout))
                line.cursor x1="0" x2="0" y1=(svg_number(FLAGS)) y2=(svg_number(layout.bottom)) {}
            }
        }
        p.readout aria-hidden="true" { "\u{a0}" }
    }
}

/// The lines of the time grid, with their labels at the bottom.
fn times(layout: &Layout) -> Markup {
    html! {
        @for (x, label) in layout.axis.ticks() {
            line.grid x1=(svg_number(x)) x2=(svg_number(x)) y1=(svg_number(FLAGS)) y2=(svg_number(layout.bottom)) {}
            text.tick x=(svg_number(x)) y=(svg_number(layout.bottom + 16.0)) text-anchor="middle" { (label) }
        }
    }
}

fn legend(data: &TimelineData) -> Markup {
    html! {
        ul.legend {
            @for (place, node) in data.palette.iter().enumerate() {
                li { i class=(format!("swatch c{}", place % 9)) {} (node) }
            }
            li { i.swatch.missed {} "not acked" }
            li { i.swatch.fault {} "fault" }
            li { i.swatch.electing {} "no leader known" }
            li { i.diamond { "◆" } "leader change" }
            @if data.more_leaders > 0 {
                li.aside { (data.more_leaders) " more partitions are not shown" }
            }
        }
        @if !data.changes.is_empty() {
            details.changes {
                summary { (count_with_noun(data.changes.len(), "leader change")) }
                ul {
                    @for change in data.changes.iter().take(200) {
                        li { time { (change.at) } (change.what) }
                    }
                }
            }
        }
    }
}

const BAR: f64 = 15.0;
/// Leader changes that are closer together than this on the chart share a mark.
const CLOSE: f64 = 6.0;

fn rows(data: &TimelineData, rows: &[TimelineRow], top: f64, axis: Axis) -> Markup {
    html! {
        @for (number, row) in rows.iter().enumerate() {
            @let y = top + number as f64 * ROW;
            text.lane x=(svg_number(LEFT - 8.0)) y=(svg_number(y + 11.5)) text-anchor="end" {
                (shorten_to_fit(&row.name, LEFT - 14.0)) title { (row.name) }
            }
            @for (state, span) in row.spans.iter().filter(|(_, span)| is_on(axis, span)) {
                (bar(data, *state, span, (y, axis)))
            }
        }
    }
}

/// Draws a state of a node or partition as a bar, with the name of the state if there is room.
fn bar(
    data: &TimelineData,
    state: TimelineState,
    span: &Interval,
    (y, axis): (f64, Axis),
) -> Markup {
    let left = axis.x(span.from);
    let width = (axis.x(span.to) - left).max(2.0);
    let name = match state {
        TimelineState::LedBy(node) => node.to_string(),
        _ => span.what.clone(),
    };
    let fits = width > name.chars().count() as f64 * LETTER + 8.0;
    html! {
        rect class=(class(data, state)) x=(svg_number(left)) y=(svg_number(y)) width=(svg_number(width)) height=(svg_number(BAR)) rx="2" {
            (tooltip(span))
        }
        @if fits {
            text class=(if state == TimelineState::Electing { "within on-wait" } else { "within" }) x=(svg_number(left + 5.0)) y=(svg_number(y + 11.0)) { (name) }
        }
    }
}

fn tooltip(span: &Interval) -> Markup {
    html! { title { (format!("{} ({} to {})", span.what, span.from, span.to)) } }
}

fn class(data: &TimelineData, state: TimelineState) -> String {
    match state {
        TimelineState::Up => String::from("bar up"),
        TimelineState::Starting => String::from("bar starting"),
        TimelineState::Broken => String::from("bar broken"),
        TimelineState::Electing => String::from("bar electing"),
        TimelineState::LedBy(node) => {
            let place = data.palette.binary_search(&node).unwrap_or(0);
            format!("bar led c{}", place % 9)
        }
    }
}

/// Faults and elections as colored bands in the background.
fn bands(data: &TimelineData, layout: &Layout) -> Markup {
    let axis = layout.axis;
    let faults = data.faults.iter().map(|fault| ("band fault", fault));
    let elections = data
        .elections
        .iter()
        .map(|election| ("band election", election));
    html! {
        @for (class, span) in faults.chain(elections).filter(|(_, span)| is_on(axis, span)) {
            @let left = axis.x(span.from);
            @let right = axis.x(span.to);
            rect class=(class) x=(svg_number(left)) y=(svg_number(FLAGS)) width=(svg_number((right - left).max(1.5)))
                height=(svg_number(layout.bottom - FLAGS))
            {
                (tooltip(span))
            }
        }
    }
}

/// A label for each fault and a diamond for each leader change, above the chart.
fn flags(data: &TimelineData, layout: &Layout) -> Markup {
    let mut free = LEFT;
    let faults = data
        .faults
        .iter()
        .filter(|fault| is_on(layout.axis, fault))
        .map(|fault| {
            let x = layout.axis.x(fault.from);
            let width = fault.what.chars().count() as f64 * LETTER + 20.0;
            let fits = x >= free && x + width < 1000.0;
            free = if fits { x + width } else { free };
            (x, fits.then_some(&fault.what))
        });
    html! {
        @for (x, label) in faults {
            line.fault x1=(svg_number(x)) x2=(svg_number(x)) y1="4" y2=(svg_number(layout.bottom)) {}
            @if let Some(label) = label {
                text.flag x=(svg_number(x + 4.0)) y="13" { "✕ " (label) }
            }
        }
        @for (x, changes) in changes(data, layout.axis) {
            line.change x1=(svg_number(x)) x2=(svg_number(x)) y1=(svg_number(FLAGS - 8.0)) y2=(svg_number(layout.bottom)) {}
            path.change d=(format!("M{} {}l5 6l-5 6l-5-6Z", svg_number(x), svg_number(FLAGS - 18.0))) {
                title { (changes.join("\n")) }
            }
        }
    }
}

/// Leader changes with their descriptions; changes that would overlap are combined.
fn changes(data: &TimelineData, axis: Axis) -> Vec<(f64, Vec<String>)> {
    let mut marks = Vec::<(f64, Vec<String>)>::new();
    let changes = data.changes.iter();
    for change in changes.filter(|change| (axis.from..=axis.to).contains(&change.at)) {
        let x = axis.x(change.at);
        let text = format!("{} {}", change.at, change.what);
        match marks.last_mut() {
            Some((last, texts)) if x - *last < CLOSE => texts.push(text),
            _ => marks.push((x, vec![text])),
        }
    }
    marks
}

fn is_on(axis: Axis, span: &Interval) -> bool {
    span.to >= axis.from && span.from <= axis.to
}
