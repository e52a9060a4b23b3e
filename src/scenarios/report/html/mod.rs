//! The HTML report of scenarios. It works without JavaScript, which only shows the exact values at the pointer.

mod axis;
mod charts;
mod reasons;
mod story;
mod timeline;

use chronik_report::{Conclusion, Page, badge};
use maud::{Markup, PreEscaped, html};
use reasons::{first_reasons, reasons};
use story::story;
use timeline::timelines;

use self::axis::svg_number;
use super::model::{Report, RunReport, ScenarioReport};
use super::text::{count_with_noun, format_value, seconds, title};
use crate::checker::{Counts, EventKind, InvariantReport, InvariantResult, Violation};
use crate::metrics::{Distribution, Metric, Unit};

const SCRIPT: &str = include_str!("page.js");

/// Renders the report as a complete HTML page.
pub fn html(report: &Report) -> String {
    let page = Page {
        conclusion: report.conclusion(),
        subject: "scenarios",
        header: head(report),
        main: html! {
            @if report.scenarios.len() > 1 { (first_reasons(report)) }
            (overview(report))
            @for scenario in &report.scenarios { (section(scenario)) }
        },
        end: html! {
            footer { "chronik-dev scenario · seed " code { (report.seed) } }
            script { (PreEscaped(SCRIPT)) }
        },
    };
    page.render()
}

fn head(report: &Report) -> Markup {
    let all = report.scenarios.len();
    let passed = report.number_of(Conclusion::Pass);
    let took = report
        .scenarios
        .iter()
        .map(ScenarioReport::total_duration)
        .sum();
    let total = |of: fn(&Counts) -> Option<u64>| {
        report
            .scenarios
            .iter()
            .filter_map(|one| one.sum_counter(of))
            .reduce(|sum, one| sum + one)
    };
    html! {
        h1 { (passed) " of " (count_with_noun(all, "scenario")) " passed " (badge(report.conclusion())) }
        ul.facts {
            li { b { (seconds(took)) } " total" }
            @if let Some(acked) = total(|counts| counts.acked) {
                li { b { (grouped(acked)) } " records acked" }
            }
            @if let Some(lost) = total(|counts| counts.lost) {
                li { b { (grouped(lost)) } " lost" }
            }
            @if let Some(duplicated) = total(|counts| counts.duplicated) {
                li { b { (grouped(duplicated)) } " duplicated" }
            }
        }
    }
}

fn overview(report: &Report) -> Markup {
    html! {
        @if report.scenarios.len() > 1 {
            nav.scroll {
                table.overview {
                    thead {
                        tr {
                            th { "scenario" } th { "verdict" } th.count { "acked" } th.count { "lost" }
                            th.count { "failover" } th.count { "rejoin" }
                            th.count { "longest gap" } th.count { "took" }
                        }
                    }
                    tbody { @for scenario in &report.scenarios { (row(scenario)) } }
                }
            }
        }
    }
}

fn row(scenario: &ScenarioReport) -> Markup {
    let count = |of: fn(&Counts) -> Option<u64>| {
        let count = scenario.sum_counter(of);
        count.map_or_else(|| String::from("–"), grouped)
    };
    let metric = |metric| {
        let worst = scenario
            .distribution(metric)
            .map(|distribution| distribution.max);
        worst.map_or_else(|| String::from("–"), |worst| format_value(metric, worst))
    };
    html! {
        tr {
            th scope="row" {
                a href=(format!("#{}", scenario.name)) { (title(&scenario.name)) }
            }
            td { (badge(scenario.conclusion())) }
            td.count { (count(|counts| counts.acked)) }
            td.count { (count(|counts| counts.lost)) }
            td.count { (metric(Metric::Failover)) }
            td.count { (metric(Metric::Rejoin)) }
            td.count { (metric(Metric::LongestGap)) }
            td.count { (seconds(scenario.total_duration())) }
        }
    }
}

/// Maximum number of runs that are shown for a scenario. `report.json` has all runs.
const MAX_RUNS: usize = 12;

fn section(scenario: &ScenarioReport) -> Markup {
    html! {
        section.scenario id=(scenario.name) {
            header {
                h2 { (title(&scenario.name)) }
                (badge(scenario.conclusion()))
                span.aside { (seconds(scenario.total_duration())) }
            }
            (reasons(scenario.reported_run()))
            @if let [only] = scenario.runs.as_slice() {
                (opening(only))
                (tiles(scenario))
                (details(only))
            } @else {
                (several(&scenario.runs))
                (tiles(scenario))
            }
        }
    }
}

/// The runs of a scenario, starting with those that did not pass. Only the first run is expanded.
fn several(runs: &[RunReport]) -> Markup {
    let mut order: Vec<(usize, &RunReport)> = (1..).zip(runs).collect();
    order.sort_by_key(|(_, run)| run.conclusion == Conclusion::Pass);
    let left_out = order.len().saturating_sub(MAX_RUNS);
    html! {
        @for (place, (number, one)) in order.into_iter().take(MAX_RUNS).enumerate() {
            details.run open[place == 0] {
                summary {
                    "Run " (number) " " (badge(one.conclusion)) " "
                    span.aside { (seconds(one.took)) ", seed " (one.header.seed) }
                }
                (reasons(one))
                (opening(one))
                (details(one))
            }
        }
        @if left_out > 0 {
            p.aside {
                (left_out) " more runs are not shown; their figures are in the metrics below and in "
                code { "report.json" } "."
            }
        }
    }
}

fn opening(run: &RunReport) -> Markup {
    html! {
        p.story { (story(run)) }
        (timelines(&run.timeline))
    }
}

fn details(run: &RunReport) -> Markup {
    html! {
        (checks(run))
        (faults(run))
        (environment(run))
    }
}

fn faults(run: &RunReport) -> Markup {
    html! {
        @if !run.faults.is_empty() {
            h3 { "Faults" }
            div.scroll {
                table {
                    thead { tr { th { "fault" } th.count { "began" } th.count { "ended" } th { "proof that it took effect" } } }
                    tbody {
                        @for fault in &run.faults {
                            tr {
                                th scope="row" { (fault) }
                                td.count { (fault.began.at) }
                                td.count {
                                    @match fault.ended {
                                        Some(at) => (at),
                                        None => "not ended",
                                    }
                                }
                                td.remarks {
                                    @match &fault.proven {
                                        Some(proven) => (proven.proof),
                                        None => "? not proven",
                                    }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn environment(run: &RunReport) -> Markup {
    let nodes: Vec<String> = run.header.nodes.iter().map(ToString::to_string).collect();
    html! {
        h3 { "Environment" }
        dl.environment {
            dt { "Repeat with" } dd { code { (run.header.repeat) } }
            dt { "Seed" } dd { code { (run.header.seed) } }
            dt { "Cluster" } dd { (run.header.target) }
            @if !nodes.is_empty() { dt { "Nodes" } dd { (nodes.join(", ")) } }
            @for (name, value) in run.settings() {
                @let (label, unit) = label(name);
                dt { (label) } dd { (value) (unit) }
            }
            @for untested in &run.header.untested { dt { "Not tested" } dd { (untested.setting) ": " (untested.why) } }
            @if let Some(kept) = &run.kept { dt { "Saved in" } dd { code { (kept.display()) } } }
        }
    }
}

/// The label and the unit of a setting.
fn label(name: &str) -> (String, &'static str) {
    match name {
        "sync_p50_ms" => (String::from("Machine's synced write, median"), " ms"),
        "load_average" => (String::from("Machine's load average"), ""),
        other => (other.replace('_', " "), ""),
    }
}

/// One tile for each measured metric. Metrics without a value are listed below the tiles.
fn tiles(scenario: &ScenarioReport) -> Markup {
    let (seen, unseen): (Vec<_>, Vec<_>) = Metric::ALL
        .into_iter()
        .map(|metric| (metric, scenario.distribution(metric)))
        .partition(|(_, distribution)| distribution.is_some());
    let unseen: Vec<&str> = unseen.iter().map(|(metric, _)| metric.label()).collect();
    html! {
        h3 { "Metrics" }
        div.tiles {
            @for (metric, distribution) in seen {
                @if let Some(distribution) = distribution && !is_repetition(scenario, metric) { (tile(scenario, metric, &distribution)) }
            }
        }
        @if !unseen.is_empty() {
            p.aside { "Not measured: " (unseen.join(", ")) "." }
        }
    }
}

/// Whether the metric of each run is its number of acknowledged records, or the same interval as an earlier metric.
fn is_repetition(scenario: &ScenarioReport, metric: Metric) -> bool {
    scenario.runs.iter().all(|run| {
        let interval = |metric| {
            run.metrics
                .measured_interval(metric)
                .map(|interval| (interval.from, interval.to))
        };
        let mut earlier = Metric::ALL.into_iter().take_while(|other| *other != metric);
        match metric.unit() {
            Unit::Count => {
                run.metrics.value(metric).map(|count| count as u64) == run.check.counts.acked
            }
            Unit::Millis => {
                interval(metric).is_some()
                    && earlier.any(|other| interval(other) == interval(metric))
            }
        }
    })
}

fn tile(scenario: &ScenarioReport, metric: Metric, distribution: &Distribution) -> Markup {
    html! {
        div.tile {
            h4 { (metric) }
            @if let [only] = scenario.runs.as_slice() {
                p.figure { (precise(metric, distribution.max)) }
                @if let Some(measured) = only.metrics.measured_interval(metric) {
                    p.aside { (measured.what) br; "from " (measured.from) " to " (measured.to) }
                }
            } @else {
                p.figure { (precise(metric, distribution.p50)) small { " p50" } }
                (dots(scenario, metric, distribution))
                p.aside {
                    "min " (precise(metric, distribution.min)) " · p95 " (precise(metric, distribution.p95))
                    " · max " (precise(metric, distribution.max))
                }
            }
        }
    }
}

/// Formats a metric. Times below one second are in milliseconds, because seconds with two decimals,
/// as in the summary, would hide the effect of tuning.
fn precise(metric: Metric, figure: f64) -> String {
    match metric.unit() {
        Unit::Count => grouped(figure as u64),
        Unit::Millis if figure < 10.0 => format!("{figure:.1} ms"),
        Unit::Millis if figure < 1000.0 => format!("{figure:.0} ms"),
        Unit::Millis => format_value(metric, figure),
    }
}

/// One dot for each run, on a scale from the smallest to the largest value.
fn dots(scenario: &ScenarioReport, metric: Metric, distribution: &Distribution) -> Markup {
    let width = (distribution.max - distribution.min).max(f64::MIN_POSITIVE);
    let values = scenario
        .runs
        .iter()
        .filter_map(|run| run.metrics.value(metric));
    html! {
        svg.dots viewBox="0 0 200 14" aria-hidden="true" {
            line x1="4" x2="196" y1="7" y2="7" {}
            @for value in values {
                circle cx=(svg_number(4.0 + (value - distribution.min) / width * 192.0)) cy="7" r="3.5" {}
            }
        }
    }
}

fn checks(run: &RunReport) -> Markup {
    html! {
        h3 { "Checks" }
        div.scroll {
            table.invariants {
                thead {
                    tr { th { "check" } th { "result" } th.count { "examined" } th.count { "violations" } th { "remarks" } }
                }
                tbody { @for invariant in &run.check.invariants { (invariant_row(invariant)) } }
            }
        }
        @if run.check.violations().next().is_some() {
            h3 { "Violations" }
            @for violation in run.check.violations() {
                (violation_section(violation))
            }
        }
    }
}

fn invariant_row(report: &InvariantReport) -> Markup {
    let (class, sign) = sign(report.result);
    html! {
        tr class=(class) {
            th scope="row" { (report.invariant) }
            td.result { span.sign aria-hidden="true" { (sign) } " " (report.result.name()) }
            td.count { (grouped(report.examined)) }
            td.count { (grouped(report.broken)) }
            td.remarks { @for remark in &report.remarks { p { (remark) } } }
        }
    }
}

fn sign(result: InvariantResult) -> (&'static str, &'static str) {
    match result {
        InvariantResult::Passed => ("pass", "✓"),
        InvariantResult::Failed => ("fail", "✗"),
        InvariantResult::Unknown => ("unknown", "?"),
        InvariantResult::ExpectedLoss => ("unknown", "!"),
        InvariantResult::NotApplicable => ("absent", "–"),
    }
}

/// A number with its digits in groups of three, separated by thin spaces.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    digits
        .as_bytes()
        .rchunks(3)
        .rev()
        .map(String::from_utf8_lossy)
        .collect::<Vec<_>>()
        .join("\u{202f}")
}

fn violation_section(violation: &Violation) -> Markup {
    html! {
        details.example {
            summary { span.invariant { (violation.invariant) } " " (violation.what) }
            (place(violation))
            @if !violation.evidence.is_empty() {
                ol.evidence {
                    @for evidence in &violation.evidence {
                        li.fault[evidence.kind == EventKind::Fault].leader[evidence.kind == EventKind::Leader] {
                            time { (evidence.at) } span { (evidence.what) }
                        }
                    }
                }
            }
            p.repeat { "Repeat with: " code { (violation.repeat) } }
        }
    }
}

fn place(violation: &Violation) -> Markup {
    let offset = violation.offset.map(|offset| offset.to_string());
    let known = [
        ("partition", violation.partition.as_ref()),
        ("offset", offset.as_ref()),
        ("value", violation.value.as_ref()),
    ];
    html! {
        p.place {
            @for (name, value) in known {
                @if let Some(value) = value { span { (name) " " code { (value) } } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_numbers_get_thousands_separators() {
        assert_eq!(grouped(7), "7");
        assert_eq!(grouped(1_234_567), "1\u{202f}234\u{202f}567");
    }
}
