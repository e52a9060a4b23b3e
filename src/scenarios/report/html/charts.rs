//! Draws two charts. The first has the acked records per 10 ms, stacked by broker, and below them
//! the records that were not acked. The second has the latencies on a logarithmic scale.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use maud::{Markup, html};

use super::axis::{Axis, LEFT, RIGHT, round_step, svg_number};
use super::timeline::{ACKS, LATENCY, Layout, MISSED};
use crate::history::{Micros, millis};
use crate::report::timeline_data::{BIN, LatencyWindow, TimelineData};

fn bins(data: &TimelineData, shown: Axis) -> Range<usize> {
    let all = data.load.missed.len();
    let first = (shown.from.0 / BIN) as usize;
    let last = shown.to.0.div_ceil(BIN) as usize;
    first.min(all)..last.min(all)
}

/// Returns the number of acked records in each 10 ms of `time_range`, as a comma-separated list in which zeros are left
/// blank. The HTML report displays these numbers at the mouse pointer.
pub(super) fn ack_counts(data: &TimelineData, time_range: Axis) -> String {
    joined(bins(data, time_range).map(|bin| data.load.total(bin)))
}

/// Formats the counts of unacked records along `time_axis`, for the tooltip of a chart in the HTML report. The result
/// is a comma-separated list with one count per 10 ms, in which zeros are left empty.
pub(super) fn unacked_counts_csv(data: &TimelineData, time_axis: Axis) -> String {
    joined(bins(data, time_axis).map(|bin| data.load.missed[bin]))
}

fn joined(counts: impl Iterator<Item = u32>) -> String {
    let shown = counts.map(|count| match count {
        0 => String::new(),
        count => count.to_string(),
    });
    shown.collect::<Vec<_>>().join(",")
}

/// The highest value on the vertical scale. A burst of acks after a stall may be cut off there,
/// because a scale for the burst would flatten the rest of the chart.
fn limit(data: &TimelineData, bins: Range<usize>) -> f64 {
    let mut totals: Vec<u32> = bins.map(|bin| data.load.total(bin)).collect();
    totals.retain(|total| *total > 0);
    totals.sort_unstable();
    let Some(max) = totals.last() else {
        return 1.0;
    };
    let usual = f64::from(totals[(totals.len() - 1) * 97 / 100]) * 1.5;
    let wanted = f64::from(*max).min(usual).max(1.0);
    let step = round_step(wanted / 4.0).max(1.0);
    (wanted / step).ceil() * step
}

/// The SVG chart of acked records over time.
pub(super) fn ack_chart(data: &TimelineData, layout: &Layout) -> Markup {
    let bins = bins(data, layout.axis);
    let limit = limit(data, bins.clone());
    let base = layout.acks + ACKS;
    let y = |count: f64| base - (count / limit).min(1.0) * ACKS;
    let x = |bin: usize| layout.axis.x(Micros(bin as u64 * BIN));
    let brokers = data.palette.len();
    html! {
        (scale(limit, &y))
        @for (place, class) in (0..brokers).rev().map(|place| (place, format!("acks c{}", place % 9))) {
            path class=(class) d=(area(data, bins.clone(), place, (&x, &y))) {}
        }
        path.over d=(over(data, bins.clone(), limit, (&x, layout.acks))) {}
        line.base x1=(svg_number(LEFT)) x2=(svg_number(RIGHT)) y1=(svg_number(base)) y2=(svg_number(base)) {}
        path.missed d=(missed(data, bins, limit, (&x, base))) {}
        text.part x=(svg_number(LEFT - 8.0)) y=(svg_number(layout.acks - 8.0)) text-anchor="end" { "acks" }
        text.part x=(svg_number(LEFT - 8.0)) y=(svg_number(base + MISSED - 5.0)) text-anchor="end" { "not acked" }
    }
}

fn scale(limit: f64, y: &impl Fn(f64) -> f64) -> Markup {
    let step = round_step(limit / 4.0).max(1.0);
    let steps = (limit / step) as u32;
    html! {
        @for count in (0..=steps).map(|number| f64::from(number) * step) {
            line.grid x1=(svg_number(LEFT)) x2=(svg_number(RIGHT)) y1=(svg_number(y(count))) y2=(svg_number(y(count))) {}
            text.tick x=(svg_number(LEFT - 8.0)) y=(svg_number(y(count) + 4.0)) text-anchor="end" { (svg_number(count)) }
        }
    }
}

type Scales<'a, X, Y> = (&'a X, &'a Y);

/// The outline of the summed acks of the brokers 0 to `place`. The largest sum is painted first and
/// the smaller ones over it, so that the areas look stacked.
fn area<X: Fn(usize) -> f64, Y: Fn(f64) -> f64>(
    data: &TimelineData,
    bins: Range<usize>,
    place: usize,
    (x, y): Scales<'_, X, Y>,
) -> String {
    let mut path = format!("M{} {}", svg_number(x(bins.start)), svg_number(y(0.0)));
    let mut level = 0;
    for bin in bins.clone() {
        let count: u32 = data.load.acked[..=place].iter().map(|row| row[bin]).sum();
        if count != level {
            let _infallible = write!(
                path,
                "H{}V{}",
                svg_number(x(bin)),
                svg_number(y(f64::from(count)))
            );
            level = count;
        }
    }
    let _infallible = write!(path, "H{}V{}Z", svg_number(x(bins.end)), svg_number(y(0.0)));
    path
}

/// A small arrow above each bin that exceeds the scale.
fn over<X: Fn(usize) -> f64>(
    data: &TimelineData,
    bins: Range<usize>,
    limit: f64,
    (x, top): (&X, f64),
) -> String {
    let arrows = bins
        .filter(|bin| f64::from(data.load.total(*bin)) > limit)
        .map(|bin| {
            let middle = f64::midpoint(x(bin), x(bin + 1));
            format!("M{} {}l3 5h-6Z", svg_number(middle), svg_number(top - 6.0))
        });
    arrows.collect()
}

/// A downward bar for each bin with records that were not acked. Even the smallest bar is visible.
fn missed<X: Fn(usize) -> f64>(
    data: &TimelineData,
    bins: Range<usize>,
    limit: f64,
    (x, base): (&X, f64),
) -> String {
    let bars = bins.filter(|bin| data.load.missed[*bin] > 0).map(|bin| {
        let share = (f64::from(data.load.missed[bin]) / limit).min(1.0);
        let left = x(bin);
        let width = (x(bin + 1) - x(bin)).max(1.5);
        let height = (share * MISSED).max(4.0);
        let width = svg_number(width);
        let height = svg_number(height);
        format!(
            "M{} {}h{width}v{height}h-{width}Z",
            svg_number(left),
            svg_number(base + 1.0)
        )
    });
    bars.collect()
}

/// The vertical scale of the latency chart, from 10^`least` ms to 10^`most` ms.
struct Scale {
    top: f64,
    least: i32,
    most: i32,
}

impl Scale {
    fn of(latencies: &[LatencyWindow], top: f64) -> Self {
        let shortest = latencies.iter().map(|one| one.p50).min();
        let longest = latencies.iter().map(|one| one.max).max();
        let power = |duration: Option<Duration>| {
            let ms = millis(duration.unwrap_or(Duration::from_millis(1))).max(0.01);
            ms.log10()
        };
        let least = power(shortest).floor() as i32;
        Self {
            top,
            least,
            most: (power(longest).ceil() as i32).max(least + 1),
        }
    }

    fn y(&self, latency: Duration) -> f64 {
        self.at(millis(latency).max(0.001).log10())
    }

    fn at(&self, power: f64) -> f64 {
        let share = (power - f64::from(self.least)) / f64::from(self.most - self.least);
        self.top + LATENCY * (1.0 - share.clamp(0.0, 1.0))
    }
}

fn shown_of(data: &TimelineData, shown: Axis) -> Vec<LatencyWindow> {
    data.load
        .latencies
        .iter()
        .copied()
        .filter(|one| one.at >= shown.from && one.at <= shown.to)
        .collect()
}

/// Encodes the latencies in `time_range` for `page.js`, which displays them at the mouse pointer. Each
/// [`LatencyWindow`] becomes `time,median,p99,maximum` in µs, and `;` separates the windows.
pub(super) fn encode_latencies(data: &TimelineData, time_range: Axis) -> String {
    let windows = shown_of(data, time_range).into_iter().map(|one| {
        let p50 = one.p50.as_micros();
        let p99 = one.p99.as_micros();
        format!("{},{p50},{p99},{}", one.at.0, one.max.as_micros())
    });
    windows.collect::<Vec<_>>().join(";")
}

/// The SVG chart of latencies over time.
pub(super) fn latencies(data: &TimelineData, layout: &Layout) -> Markup {
    let latencies = shown_of(data, layout.axis);
    let scale = Scale::of(&latencies, layout.latency);
    let line =
        |of: fn(&LatencyWindow) -> Duration| line(&latencies, layout, |one| scale.y(of(one)));
    html! {
        text.part x=(svg_number(LEFT - 8.0)) y=(svg_number(layout.latency - 9.0)) text-anchor="end" { "latency" }
        @for power in scale.least..=scale.most {
            @let y = scale.at(f64::from(power));
            line.grid x1=(svg_number(LEFT)) x2=(svg_number(RIGHT)) y1=(svg_number(y)) y2=(svg_number(y)) {}
            text.tick x=(svg_number(LEFT - 8.0)) y=(svg_number(y + 4.0)) text-anchor="end" { (label(power)) }
        }
        path.latency.max d=(line(|one| one.max)) {}
        path.latency.p99 d=(line(|one| one.p99)) {}
        path.latency.p50 d=(line(|one| one.p50)) {}
        (names(&latencies, layout, &scale))
    }
}

fn label(power: i32) -> String {
    match power {
        power if power >= 3 => format!("{} s", 10_i64.pow(power as u32 - 3)),
        power => format!("{} ms", 10_f64.powi(power)),
    }
}

/// The name of each line at its right end. If two names would overlap, the lower one moves down.
fn names(latencies: &[LatencyWindow], layout: &Layout, scale: &Scale) -> Markup {
    let last = latencies.last();
    let x = last.map_or(LEFT, |last| layout.axis.x(last.at));
    let mut above = f64::NEG_INFINITY;
    let named = last.map(|last| {
        [("max", last.max), ("p99", last.p99), ("p50", last.p50)].map(|(name, latency)| {
            let y = (scale.y(latency) + 3.0).max(above + 11.0);
            above = y;
            (name, y)
        })
    });
    html! {
        @for (name, y) in named.into_iter().flatten() {
            text class=(format!("name {name}")) x=(svg_number((x + 4.0).min(RIGHT - 22.0))) y=(svg_number(y)) { (name) }
        }
    }
}

/// A line through the latencies, interrupted where no record was due.
fn line(latencies: &[LatencyWindow], layout: &Layout, y: impl Fn(&LatencyWindow) -> f64) -> String {
    let usual = latencies
        .windows(2)
        .map(|pair| pair[1].at.0 - pair[0].at.0)
        .min()
        .unwrap_or(0);
    let mut path = String::new();
    let mut previous = None::<u64>;
    for one in latencies {
        let follows = previous.is_some_and(|last| one.at.0 - last <= usual * 3);
        let command = if follows { 'L' } else { 'M' };
        let x = svg_number(layout.axis.x(one.at));
        let y = svg_number(y(one));
        let _infallible = write!(path, "{command}{x} {y}");
        previous = Some(one.at.0);
    }
    path
}
