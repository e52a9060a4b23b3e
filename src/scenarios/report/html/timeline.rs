//! The timeline of a run: acks, records without an ack, nodes, leaders and latencies above one time
//! axis. Faults, elections and leader changes are marked across all of them.

use maud::{Markup, html};

use super::charts;
use crate::history::Micros;
use crate::metrics::Interval;
use crate::report::text::count_with_noun;
use crate::report::timeline_data::{BIN, TimelineData, TimelineRow, TimelineState};

/// Height of the area at the top for the labels of faults and the marks of leader changes.
const FLAGS: f64 = 40.0;
pub const ACKS: f64 = 170.0;
/// Height of the area for records that were not acked, below the acks.
pub const MISSED: f64 = 20.0;
/// Height of the row of a node or partition, with the space below it.
const ROW: f64 = 21.0;
pub const LATENCY: f64 = 120.0;
const GAP: f64 = 16.0;
/// Space for the time labels at the bottom.
const TIMES: f64 = 22.0;

/// The y position of the top of each part of the timeline.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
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
pub fn timelines(data: &TimelineData) -> Markup {
    html! {
        figure {
            figcaption { "Acks per 10 ms, by broker" }
            (chart(data, &data.whole))
        }
        @if let Some(detail) = &data.detail {
            figure {
                figcaption { "Detail: " (detail.what) }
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
                        li { time { (format!("{:.1} ms", change.at.ms())) } (change.what) }
                    }
                }
            }
        }
    }
}

const BAR: f64 = 15.0;
/// Estimated width of a letter.
const LETTER: f64 = 6.6;
/// Leader changes that are closer together than this on the chart share a mark.
const CLOSE: f64 = 6.0;

fn rows(data: &TimelineData, rows: &[TimelineRow], top: f64, axis: Axis) -> Markup {
    html! {
        @for (number, row) in rows.iter().enumerate() {
            @let y = top + number as f64 * ROW;
            text.lane x=(svg_number(LEFT - 8.0)) y=(svg_number(y + 11.5)) text-anchor="end" {
                (shorten_to_fit(&row.name, LEFT - 14.0)) title { (row.name) }
            }
            @for (state, span) in row.spans.iter().filter(|(_, span)| axis.shows(span)) {
                (bar(data, *state, span, (y, axis)))
            }
        }
    }
}

/// Shortens a name to fit `width` pixels. Keeps the end of the name, which says more than its beginning.
pub fn shorten_to_fit(name: &str, width: f64) -> String {
    let letters = (width / LETTER) as usize;
    let all = name.chars().count();
    if all <= letters {
        return name.to_owned();
    }
    let end: String = name.chars().skip(all + 1 - letters).collect();
    format!("…{end}")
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
    let elections = data.elections.iter();
    let elections = elections.map(|election| ("band election", election));
    html! {
        @for (class, span) in faults.chain(elections).filter(|(_, span)| axis.shows(span)) {
            @let (left, right) = (axis.x(span.from), axis.x(span.to));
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
    let faults = data.faults.iter().filter(|fault| layout.axis.shows(fault));
    let faults = faults.map(|fault| {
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

/// The chart's inner left and right edge, in units of its `viewBox`.
pub const LEFT: f64 = 92.0;
pub const RIGHT: f64 = 988.0;

#[derive(Debug, Clone, Copy)]
pub struct Axis {
    pub from: Micros,
    pub to: Micros,
}

impl Axis {
    /// The x position of a time; times outside the axis are drawn at its edge.
    pub fn x(self, at: Micros) -> f64 {
        let (from, to) = (self.from.0 as f64, self.to.0 as f64);
        let share = (at.0 as f64 - from) / (to - from).max(1.0);
        LEFT + share.clamp(0.0, 1.0) * (RIGHT - LEFT)
    }

    fn shows(self, span: &Interval) -> bool {
        span.to >= self.from && span.from <= self.to
    }

    /// The x position and label of about eight tick marks at round times.
    pub fn ticks(self) -> Vec<(f64, String)> {
        let (from, to) = (self.from.0 as f64, self.to.0 as f64);
        let step = round_step((to - from) / 8.0);
        let first = (from / step).ceil() as u64;
        let last = (to / step).floor() as u64;
        let ticks = (first..=last).map(|number| {
            let micros = number as f64 * step;
            (self.x(Micros(micros as u64)), seconds(micros, step))
        });
        ticks.collect()
    }
}

fn seconds(micros: f64, step: f64) -> String {
    let digits = match step {
        step if step >= 1e6 => 0,
        step if step >= 1e5 => 1,
        _ => 2,
    };
    format!("{:.digits$} s", micros / 1e6)
}

/// The smallest number that is 1, 2 or 5 times a power of ten and not below `minimum`.
pub fn round_step(minimum: f64) -> f64 {
    let power = 10_f64.powf(minimum.max(1e-9).log10().floor());
    let factors = [1.0, 2.0, 5.0, 10.0];
    let fits = factors
        .into_iter()
        .find(|factor| factor * power >= minimum * 0.999);
    fits.unwrap_or(10.0) * power
}

/// Formats a number for an SVG attribute. One decimal is precise enough for pixels.
pub fn svg_number(value: f64) -> String {
    let text = format!("{value:.1}");
    text.strip_suffix(".0")
        .map_or(text.clone(), ToOwned::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_steps_are_round_numbers() {
        let steps = [0.9, 1.0, 1.1, 3.0, 70.0].map(round_step);
        for (step, wanted) in steps.into_iter().zip([1.0, 1.0, 2.0, 5.0, 100.0]) {
            assert!((step - wanted).abs() < 1e-9, "{step} for {wanted}");
        }
    }

    #[test]
    fn ticks_are_within_the_axis_and_labeled_in_seconds() {
        let axis = Axis {
            from: Micros(1_910_000),
            to: Micros(2_400_000),
        };
        let ticks = axis.ticks();
        assert!(ticks.iter().all(|(x, _)| (LEFT..=RIGHT).contains(x)));
        assert_eq!(ticks[0].1, "2.0 s");
    }
}
