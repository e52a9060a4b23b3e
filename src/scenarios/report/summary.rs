//! The printed summary as lines of spans, each with a [`SpanStyle`] from which `cli` chooses a
//! color.
//!
//! Every result is shown as a word and a symbol, so that it can be read without colors.

use chronik_model::SyncMode;
use chronik_model::engine::Engine;
use chronik_report::{Conclusion, Explanation};

use super::failures::{Failures, ShownDefects};
use super::model::{Report, RunReport, ScenarioReport, SkippedScenario};
use super::text::{count_with_noun, distribution, format_value, one_line, seconds, title};
use crate::history::LoadReduction;
use crate::metrics::{Metric, Unit};

/// The meaning of a span, from which `cli` chooses a color.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SpanStyle {
    Plain,
    /// The title of the summary or of a scenario.
    Header,
    Info,
    Good,
    /// An unknown or interrupted result, or a missing value.
    Doubt,
    Bad,
    Metric,
    /// Less important text, such as the directory of the saved files.
    Aside,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub style: SpanStyle,
    /// Contains no control characters.
    pub text: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Line(pub Vec<Span>);

impl Line {
    /// Creates a line with one span of styled text.
    pub fn styled(style: SpanStyle, text: impl Into<String>) -> Self {
        Self::default().and(style, text)
    }

    /// Appends a span of styled text.
    #[must_use]
    pub fn and(mut self, style: SpanStyle, text: impl Into<String>) -> Self {
        let text = text.into();
        self.0.push(Span { style, text });
        self
    }
}

fn style_of(conclusion: Conclusion) -> SpanStyle {
    match conclusion {
        Conclusion::Pass => SpanStyle::Good,
        Conclusion::Fail => SpanStyle::Bad,
        Conclusion::Unknown | Conclusion::Interrupted | Conclusion::ExpectedLoss => {
            SpanStyle::Doubt
        }
    }
}

/// Width of the horizontal lines above and below the title, in characters.
const RULE: usize = 70;

/// The styled lines of the terminal summary: each scenario's result, the metrics and the overall result.
pub fn summary(report: &Report) -> Vec<Line> {
    let rule = || Line::styled(SpanStyle::Header, "=".repeat(RULE));
    let heading = |text| Line::styled(SpanStyle::Info, text);
    let mut lines = vec![
        rule(),
        Line::styled(SpanStyle::Header, "E2E TEST SUMMARY"),
        rule(),
        Line::default(),
        heading("Scenario Results:"),
    ];
    let mut shown = ShownDefects::default();
    for one in &report.scenarios {
        lines.extend(scenario(one, &shown.list(one.reported_run())));
    }
    lines.extend(report.skipped.iter().map(skipped));
    let sections = [
        ("Performance Metrics:", metrics(report, Unit::Millis)),
        ("Data Integrity:", metrics(report, Unit::Count)),
    ];
    for (title, metrics) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        lines.extend([Line::default(), heading(title)]);
        lines.extend(metrics);
    }
    lines.push(Line::default());
    lines.extend(cluster(report));
    lines.extend(overall(report));
    lines
}

fn overall(report: &Report) -> [Line; 3] {
    let all = report.scenarios.len();
    let passed = report.number_of(Conclusion::Pass);
    let others = [
        (Conclusion::Fail, "failed"),
        (Conclusion::ExpectedLoss, "with expected loss"),
        (Conclusion::Unknown, "unknown"),
        (Conclusion::Interrupted, "interrupted"),
    ];
    let others = others.into_iter().filter_map(|(conclusion, word)| {
        let number = report.number_of(conclusion);
        (number > 0).then(|| format!(", {number} {word}"))
    });
    let skipped = report.skipped.len();
    let skipped = (skipped > 0).then(|| format!(", {skipped} not run"));
    let others: String = others.chain(skipped).collect();
    let result = format!("Overall Result: {passed}/{all} scenarios passed{others}");
    let conclusion = report.conclusion();
    let last = format!("{} {}", conclusion.emoji(), closing(report, conclusion));
    [
        Line::styled(SpanStyle::Info, result),
        Line::default(),
        Line::styled(style_of(conclusion), last),
    ]
}

fn closing(report: &Report, conclusion: Conclusion) -> String {
    let all = report.scenarios.len();
    let some = |of| {
        format!(
            "{} OF {}",
            report.number_of(of),
            count_with_noun(all, "SCENARIO")
        )
    };
    match conclusion {
        Conclusion::Pass if !report.untested().is_empty() => format!(
            "{} PASSED, {} NOT TESTED",
            count_with_noun(all, "SCENARIO"),
            count_with_noun(report.untested().len(), "SETTING")
        ),
        Conclusion::Pass if report.skipped.is_empty() => String::from("ALL TESTS PASSED!"),
        Conclusion::Pass => {
            let skipped = report.skipped.len();
            format!(
                "{} PASSED, {skipped} NOT RUN",
                count_with_noun(all, "SCENARIO")
            )
        }
        Conclusion::Fail => format!("{} FAILED", some(Conclusion::Fail)),
        Conclusion::ExpectedLoss => {
            format!("{} LOST RECORDS, AS THE SETTINGS ALLOW", some(conclusion))
        }
        Conclusion::Unknown if all == 0 => String::from("UNKNOWN: nothing ran"),
        Conclusion::Unknown => {
            let unknown = some(Conclusion::Unknown);
            format!("UNKNOWN: {unknown} COULD NOT BE JUDGED")
        }
        Conclusion::Interrupted => String::from("INTERRUPTED: results so far are above"),
    }
}

/// Longer reasons are cut off after this number of characters.
const REASON: usize = 160;
/// The first reason has room for a broker's exception.
const FIRST_REASON: usize = 800;
/// Number of failures that are listed below the first one.
const MORE_FAILURES: usize = 6;
/// With its indent, an explanation fits into 80 columns.
const EXPLANATION_COLUMNS: usize = 74;

fn scenario(scenario: &ScenarioReport, failures: &Failures) -> Vec<Line> {
    let conclusion = scenario.conclusion();
    let verdict = format!("  {} {}", conclusion.emoji(), conclusion.uppercase_name());
    let says = match conclusion {
        Conclusion::Pass => passed(scenario),
        _ => why(scenario, failures),
    };
    let first = Line::styled(style_of(conclusion), verdict)
        .and(SpanStyle::Plain, " - ")
        .and(SpanStyle::Header, title(&scenario.name))
        .and(SpanStyle::Plain, format!(" ({says})"));
    let mut lines = vec![first];
    let run = scenario.reported_run();
    if conclusion != Conclusion::Pass && run.header.minimum.faults > 0 && run.faults.is_empty() {
        lines.push(aside("no fault was injected: the run ended before it"));
    }
    let explanation = failures
        .explanation
        .iter()
        .filter(|_| conclusion == Conclusion::Fail);
    lines.extend(explanation.flat_map(explanation_lines));
    let ending = failures.unjudged_ending.as_deref();
    lines.extend(ending.map(|text| aside(&shortened(text, FIRST_REASON))));
    lines.extend(other_failures(failures).iter().map(|line| aside(line)));
    lines.extend(run.reduction.map(|load| aside(&reduced_load(load))));
    let exceptions = run.exceptions.iter();
    lines.extend(exceptions.map(|exception| aside(&exception.to_string())));
    if conclusion == Conclusion::Pass {
        return lines;
    }
    lines.extend(record_counts(run).as_deref().map(aside));
    if let Some(kept) = scenario.output_dir() {
        lines.push(aside(&format!("report: {}", kept.display())));
    }
    if conclusion == Conclusion::Fail {
        let repeat = &scenario.reported_run().header.repeat;
        lines.push(aside(&format!("repeat: {repeat}")));
    }
    lines
}

fn explanation_lines(explanation: &Explanation) -> impl Iterator<Item = Line> {
    explanation
        .rows(EXPLANATION_COLUMNS)
        .into_iter()
        .map(|row| {
            let style = if row.is_marked {
                SpanStyle::Bad
            } else {
                SpanStyle::Plain
            };
            aside(&row.label).and(style, one_line(&row.text))
        })
}

/// One line for each failure besides the first one.
fn other_failures(failures: &Failures) -> Vec<String> {
    let mut lines: Vec<String> = failures
        .described
        .iter()
        .skip(1)
        .map(|text| format!("also: {}", shortened(text, REASON)))
        .collect();
    if lines.len() > MORE_FAILURES {
        let more = lines.split_off(MORE_FAILURES).len();
        lines.push(format!("and {more} more"));
    }
    if !failures.shown_earlier.is_empty() {
        lines.push(format!(
            "also violated, as above without a fault: {}",
            failures.shown_earlier.join("; ")
        ));
    }
    lines
}

/// What is left of the acked records of a run that did not pass.
fn record_counts(run: &RunReport) -> Option<String> {
    let acked = run.check.counts.acked.filter(|acked| *acked > 0)?;
    let read = [Metric::Recovered, Metric::Replicated].map(|metric| run.metrics.value(metric));
    let [Some(anywhere), Some(everywhere)] = read else {
        return Some(format!(
            "records: {acked} acked; their loss was not measured"
        ));
    };
    let unread = match run.unread_replicas {
        0 => String::new(),
        count => format!(
            "; {} could not be read to the end",
            count_with_noun(count, "replica")
        ),
    };
    Some(format!(
        "records: {acked} acked, {anywhere} read back, {everywhere} of them from every replica{unread}"
    ))
}

fn reduced_load(load: LoadReduction) -> String {
    let records = (load.divisor > 1)
        .then(|| format!(", and sent 1/{} as many records per second", load.divisor));
    format!(
        "the full load was too much for this machine, so the producers waited {:.0} ms longer between requests{}",
        load.pause.ms(),
        records.unwrap_or_default()
    )
}

/// The cluster on which the scenarios ran, its engine, and the settings that were not tested.
fn cluster(report: &Report) -> Vec<Line> {
    let run = report.scenarios.first().map(ScenarioReport::reported_run);
    let subject = if report.scenarios.len() == 1 {
        "The"
    } else {
        "Each"
    };
    let target = run.map(|run| {
        let text = format!("{subject} scenario ran on {}.", run.header.target);
        Line::styled(SpanStyle::Plain, one_line(&text))
    });
    let broker = run.and_then(|run| {
        let engine = run.setting("engine").unwrap_or(Engine::OWN_NAME);
        let sync = run
            .setting(SyncMode::KEY)
            .map(|mode| format!(", {}={mode}", SyncMode::KEY));
        let text = format!(
            "Broker: {engine} {}{}",
            run.setting("engine_version")?,
            sync.unwrap_or_default()
        );
        Some(Line::styled(SpanStyle::Aside, one_line(&text)))
    });
    let untested = report.untested().into_iter().map(|untested| {
        let text = format!("Not tested: {} ({})", untested.setting, untested.why);
        Line::styled(SpanStyle::Doubt, one_line(&text))
    });
    target.into_iter().chain(broker).chain(untested).collect()
}

fn skipped(skipped: &SkippedScenario) -> Line {
    Line::styled(SpanStyle::Doubt, "  ⏭️ NOT RUN")
        .and(SpanStyle::Plain, " - ")
        .and(SpanStyle::Header, title(skipped.name))
        .and(SpanStyle::Plain, format!(" ({})", skipped.why))
}

fn aside(text: &str) -> Line {
    Line::styled(SpanStyle::Aside, format!("      {}", one_line(text)))
}

/// The first reason for the scenario's conclusion, and the number of other reasons.
fn why(scenario: &ScenarioReport, failures: &Failures) -> String {
    let run = scenario.reported_run();
    let runs = match scenario.runs.len() {
        1 => String::new(),
        all => {
            let alike = scenario
                .runs
                .iter()
                .filter(|one| one.conclusion == run.conclusion);
            format!("{} of {all} runs: ", alike.count())
        }
    };
    let reasons = &run.check.reasons;
    let stopped = run.conclusion == Conclusion::Interrupted;
    let Some(first) = failures
        .described
        .first()
        .or(reasons.first())
        .filter(|_| !stopped)
    else {
        return format!("{runs}stopped after {}", seconds(run.took));
    };
    let more = match reasons.len() - 1 {
        // Other failures get lines of their own, and missing evidence adds nothing to a failure.
        _ if run.conclusion == Conclusion::Fail => String::new(),
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    format!("{runs}{}{more}", shortened(&one_line(first), FIRST_REASON))
}

fn shortened(text: &str, characters: usize) -> String {
    match text.char_indices().nth(characters) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// The details of a passed scenario: its own metrics, and whether records were lost. The `[METRIC]` lines have the counts.
fn passed(scenario: &ScenarioReport) -> String {
    let runs = scenario.runs.len();
    let runs = (runs > 1).then(|| format!("{runs}/{runs} runs"));
    let no_loss = (scenario.sum_counter(|counts| counts.lost) == Some(0))
        .then(|| String::from("no acked record lost"));
    let parts: Vec<String> = [vec![runs], own_results(scenario), vec![no_loss]]
        .concat()
        .into_iter()
        .flatten()
        .collect();
    if parts.is_empty() {
        return format!("in {}", seconds(scenario.total_duration()));
    }
    parts.join(", ")
}

fn own_results(scenario: &ScenarioReport) -> Vec<Option<String>> {
    let run = scenario.reported_run();
    let time = |words, metric| Some(format!("{words} {}", duration(scenario, metric)?));
    match scenario.name.as_str() {
        "clean-startup" => vec![
            time("Ready in", Metric::Formation),
            Some(format!(
                "{}/{} nodes healthy",
                run.healthy,
                run.header.nodes.len()
            )),
        ],
        "node-failure-recovery" => vec![time("Node rejoined in", Metric::Rejoin)],
        "leader-failover" => vec![time("Failover in", Metric::Failover)],
        "graceful-shutdown" => vec![
            time("Shutdown in", Metric::Shutdown),
            run.remaining
                .map(|nodes| format!("{nodes} nodes remain healthy")),
        ],
        "metadata-persistence" => Vec::new(),
        _ => vec![
            time("failover in", Metric::Failover),
            time("rejoin in", Metric::Rejoin),
            time("shutdown in", Metric::Shutdown),
        ],
    }
}

/// The value of a metric that is a time, or its median and maximum if there are several runs.
fn duration(scenario: &ScenarioReport, metric: Metric) -> Option<String> {
    let distribution = scenario.distribution(metric)?;
    let longest = format_value(metric, distribution.max);
    if scenario.runs.len() == 1 {
        return Some(longest);
    }
    Some(format!(
        "p50 {} / max {longest}",
        format_value(metric, distribution.p50)
    ))
}

/// The scenario that is designed to measure a metric. If it ran, [`one`] ignores the values that
/// other scenarios measured.
fn home(metric: Metric) -> Option<&'static str> {
    Some(match metric {
        Metric::Formation => "clean-startup",
        Metric::Election | Metric::Failover => "leader-failover",
        Metric::Rejoin => "node-failure-recovery",
        Metric::Shutdown | Metric::HandoverGap => "graceful-shutdown",
        Metric::Replicated | Metric::Consumed => "topic-replication",
        Metric::Recovered | Metric::Topics => "metadata-persistence",
        Metric::Overlapped => "chaos",
        Metric::LongestGap => return None,
    })
}

/// Leaves out the consumed records, which the HTML report and the JSON have.
fn metrics(report: &Report, unit: Unit) -> Vec<Line> {
    Metric::ALL
        .into_iter()
        .filter(|metric| metric.unit() == unit && *metric != Metric::Consumed)
        .filter_map(|metric| one(report, metric))
        .collect()
}

fn line(metric: Metric, says: &str) -> Line {
    Line::styled(SpanStyle::Metric, format!("[METRIC] {metric}: {says}"))
}

/// The value of the metric's own scenario. Without that, the largest value and where it is from.
fn one(report: &Report, metric: Metric) -> Option<Line> {
    let home = home(metric);
    if let Some(scenario) = report.scenarios.iter().find(|one| Some(&*one.name) == home) {
        let Some(says) = says(scenario, metric) else {
            return Some(line(metric, "").and(SpanStyle::Doubt, "not measured"));
        };
        return Some(line(metric, &says));
    }
    let measured = report.scenarios.iter().filter_map(|scenario| {
        let worst = scenario.distribution(metric)?.max;
        Some((scenario, worst))
    });
    let (scenario, _) = measured.max_by(|a, b| a.1.total_cmp(&b.1))?;
    let line = line(metric, &says(scenario, metric)?);
    Some(match source(report, scenario, metric) {
        Some(source) => line.and(SpanStyle::Aside, format!(" ({})", one_line(source))),
        None => line,
    })
}

/// The client that had the longest gap, or else the scenario if there are several.
fn source<'a>(report: &Report, scenario: &'a ScenarioReport, metric: Metric) -> Option<&'a str> {
    if metric != Metric::LongestGap {
        return (report.scenarios.len() > 1).then_some(&scenario.name);
    }
    scenario
        .runs
        .iter()
        .filter_map(|run| run.metrics.measured_interval(metric))
        .max_by_key(|gap| gap.length())
        .map(|gap| &*gap.what)
}

fn says(scenario: &ScenarioReport, metric: Metric) -> Option<String> {
    let of_runs = scenario.distribution(metric)?;
    let all = scenario.runs.len();
    let measured = scenario
        .runs
        .iter()
        .filter_map(|run| run.metrics.value(metric));
    Some(match measured.count() {
        _ if all == 1 => format_value(metric, of_runs.max),
        runs if runs == all => format!("{} ({all} runs)", distribution(metric, &of_runs)),
        runs => format!("{} ({runs} of {all} runs)", distribution(metric, &of_runs)),
    })
}
