//! The printed summary as lines of spans, each with a [`SpanStyle`] from which `cli` chooses a
//! colour.
//!
//! Every result is shown as a word and a symbol, so that it can be read without colours.

use super::model::{Conclusion, Report, RunReport, ScenarioReport, SkippedScenario};
use super::text::{distribution, one_line, seconds, several, title, value};
use crate::scenarios::metrics::{Metric, Unit};

/// The meaning of a span, from which `cli` chooses a colour.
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
    pub fn of(style: SpanStyle, text: impl Into<String>) -> Self {
        Self::default().and(style, text)
    }

    #[must_use]
    pub fn and(mut self, style: SpanStyle, text: impl Into<String>) -> Self {
        let text = text.into();
        self.0.push(Span { style, text });
        self
    }
}

impl Conclusion {
    fn style(self) -> SpanStyle {
        match self {
            Self::Pass => SpanStyle::Good,
            Self::Fail => SpanStyle::Bad,
            Self::Unknown | Self::Interrupted | Self::ExpectedLoss => SpanStyle::Doubt,
        }
    }
}

/// Width of the horizontal lines above and below the title, in characters.
const RULE: usize = 70;

pub fn summary(report: &Report) -> Vec<Line> {
    let rule = || Line::of(SpanStyle::Header, "=".repeat(RULE));
    let heading = |text| Line::of(SpanStyle::Info, text);
    let mut lines = vec![
        rule(),
        Line::of(SpanStyle::Header, "E2E TEST SUMMARY"),
        rule(),
        Line::default(),
        heading("Scenario Results:"),
    ];
    lines.extend(report.scenarios.iter().flat_map(scenario));
    lines.extend(report.skipped.iter().map(skipped));
    let sections = [
        ("Performance Metrics:", performance(report)),
        ("Data Integrity:", data(report)),
    ];
    for (title, metrics) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        lines.extend([Line::default(), heading(title)]);
        lines.extend(metrics);
    }
    lines.push(Line::default());
    lines.extend(overall(report));
    lines
}

fn overall(report: &Report) -> [Line; 2] {
    let (all, passed) = (report.scenarios.len(), report.number_of(Conclusion::Pass));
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
    let last = format!("{} {}", conclusion.sign(), closing(report, conclusion));
    [
        Line::of(SpanStyle::Info, result),
        Line::of(conclusion.style(), last),
    ]
}

fn closing(report: &Report, conclusion: Conclusion) -> String {
    let all = report.scenarios.len();
    let some = |of| format!("{} OF {}", report.number_of(of), several(all, "SCENARIO"));
    match conclusion {
        Conclusion::Pass if report.skipped.is_empty() => String::from("ALL TESTS PASSED!"),
        Conclusion::Pass => {
            let skipped = report.skipped.len();
            format!("{} PASSED, {skipped} NOT RUN", several(all, "SCENARIO"))
        }
        Conclusion::Fail => format!("{} FAILED", some(Conclusion::Fail)),
        Conclusion::ExpectedLoss => {
            format!("{} LOST RECORDS, AS THE SETTINGS ALLOW", some(conclusion))
        }
        Conclusion::Unknown if all == 0 => String::from("INCONCLUSIVE: nothing ran"),
        Conclusion::Unknown => {
            let unknown = some(Conclusion::Unknown);
            format!("INCONCLUSIVE: {unknown} HAD TOO LITTLE DATA")
        }
        Conclusion::Interrupted => String::from("INTERRUPTED: results so far are above"),
    }
}

/// Longer reasons are cut off after this number of characters.
const REASON: usize = 160;

fn scenario(scenario: &ScenarioReport) -> Vec<Line> {
    let conclusion = scenario.conclusion();
    let verdict = format!("  {} {}", conclusion.sign(), conclusion.word());
    let says = match conclusion {
        Conclusion::Pass => passed(scenario),
        _ => why(scenario),
    };
    let first = Line::of(conclusion.style(), verdict)
        .and(SpanStyle::Plain, " - ")
        .and(SpanStyle::Header, title(&scenario.name))
        .and(SpanStyle::Plain, format!(" ({says})"));
    let mut lines = vec![first];
    if conclusion == Conclusion::Pass {
        return lines;
    }
    if let Some(kept) = scenario.kept() {
        lines.push(aside(&format!("report: {}", kept.display())));
    }
    if conclusion == Conclusion::Fail {
        let repeat = &scenario.reported_run().header.repeat;
        lines.push(aside(&format!("repeat: {repeat}")));
    }
    lines
}

fn skipped(skipped: &SkippedScenario) -> Line {
    Line::of(SpanStyle::Doubt, "  ⏭️ NOT RUN")
        .and(SpanStyle::Plain, " - ")
        .and(SpanStyle::Header, title(skipped.name))
        .and(SpanStyle::Plain, format!(" ({})", skipped.why))
}

fn aside(text: &str) -> Line {
    Line::of(SpanStyle::Aside, format!("      {}", one_line(text)))
}

/// The first reason for the scenario's conclusion, and the number of other reasons.
fn why(scenario: &ScenarioReport) -> String {
    let run = scenario.reported_run();
    let runs = match scenario.runs.len() {
        1 => String::new(),
        all => {
            let alike = scenario.runs.iter();
            let alike = alike.filter(|one| one.conclusion == run.conclusion);
            format!("{} of {all} runs: ", alike.count())
        }
    };
    let reasons = &run.check.reasons;
    let stopped = run.conclusion == Conclusion::Interrupted;
    let Some(first) = reasons.first().filter(|_| !stopped) else {
        return format!("{runs}stopped after {}", seconds(run.took));
    };
    let more = match reasons.len() - 1 {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    format!("{runs}{}{more}", shortened(&one_line(first)))
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(REASON) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

fn passed(scenario: &ScenarioReport) -> String {
    let runs = match scenario.runs.len() {
        1 => None,
        all => Some(format!("{all}/{all} runs")),
    };
    let parts = runs
        .into_iter()
        .chain(times(scenario))
        .chain(counts(scenario));
    let parts: Vec<String> = parts.collect();
    if parts.is_empty() {
        return format!("in {}", seconds(scenario.took()));
    }
    parts.join(", ")
}

/// The metrics that are shown beside a passed scenario. The formation time is shown for
/// `clean-startup` only, because every scenario forms a cluster.
fn times(scenario: &ScenarioReport) -> Vec<String> {
    if scenario.name == "clean-startup" {
        let formed = scenario.distribution(Metric::Formation);
        let formed = formed.map(|all| value(Metric::Formation, all.max));
        let formed = formed.map(|time| format!("{time} formation"));
        return formed
            .into_iter()
            .chain(healthy(scenario.reported_run()))
            .collect();
    }
    let reported = [
        (Metric::Failover, "failover"),
        (Metric::Rejoin, "rejoin"),
        (Metric::HandoverGap, "handover gap"),
        (Metric::Shutdown, "exit"),
    ];
    let reported = reported
        .into_iter()
        .filter_map(|(metric, words)| Some(format!("{words} {}", figure(scenario, metric)?)));
    reported.collect()
}

fn figure(scenario: &ScenarioReport, metric: Metric) -> Option<String> {
    assert!(
        metric.unit() == Unit::Millis,
        "counts have their own function"
    );
    let distribution = scenario.distribution(metric)?;
    Some(match scenario.runs.len() {
        1 if metric == Metric::HandoverGap => value(metric, distribution.max),
        1 => format!("in {}", value(metric, distribution.max)),
        _ => format!(
            "p50 {} / max {}",
            value(metric, distribution.p50),
            value(metric, distribution.max)
        ),
    })
}

fn healthy(run: &RunReport) -> Option<String> {
    let all = run.header.nodes.len();
    (all > 0).then(|| format!("{}/{all} nodes healthy", run.healthy))
}

fn counts(scenario: &ScenarioReport) -> Vec<String> {
    if scenario.name == "clean-startup" {
        return Vec::new();
    }
    let counted = [
        (scenario.count(|counts| counts.acked), "acked"),
        (scenario.count(|counts| counts.read), "read"),
        (scenario.count(|counts| counts.lost), "lost"),
    ];
    let reported = counted
        .into_iter()
        .filter_map(|(count, word)| Some(format!("{} {word}", count?)));
    reported.collect()
}

/// The scenario that is designed to measure a metric. If it ran, [`one`] ignores the values that
/// other scenarios measured.
fn home(metric: Metric) -> &'static str {
    match metric {
        Metric::Formation => "clean-startup",
        Metric::Election | Metric::Failover => "leader-failover",
        Metric::Rejoin => "node-failure-recovery",
        Metric::Shutdown | Metric::HandoverGap => "graceful-shutdown",
        Metric::Replicated | Metric::Recovered => "topic-replication",
        Metric::Topics => "metadata-persistence",
    }
}

fn performance(report: &Report) -> Vec<Line> {
    let times = [
        Metric::Formation,
        Metric::Election,
        Metric::Failover,
        Metric::Rejoin,
        Metric::Shutdown,
        Metric::HandoverGap,
    ];
    let lines = times.into_iter().filter_map(|metric| one(report, metric));
    lines.collect()
}

fn data(report: &Report) -> Vec<Line> {
    let records = [Metric::Replicated, Metric::Recovered];
    let records = records
        .into_iter()
        .filter_map(|metric| total(report, metric));
    records.chain(one(report, Metric::Topics)).collect()
}

fn line(metric: Metric, says: &str) -> Line {
    Line::of(SpanStyle::Metric, format!("[METRIC] {metric}: {says}"))
}

fn one(report: &Report, metric: Metric) -> Option<Line> {
    let home = report.scenarios.iter().find(|one| one.name == home(metric));
    if let Some(scenario) = home {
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
    let says = says(scenario, metric)?;
    Some(match report.scenarios.len() {
        1 => line(metric, &says),
        _ => line(metric, &says).and(SpanStyle::Aside, format!(" ({})", scenario.name)),
    })
}

fn says(scenario: &ScenarioReport, metric: Metric) -> Option<String> {
    let distribution_of_runs = scenario.distribution(metric)?;
    Some(match scenario.runs.len() {
        1 => value(metric, distribution_of_runs.max),
        runs => format!(
            "{} ({runs} runs)",
            distribution(metric, &distribution_of_runs)
        ),
    })
}

/// The sum of a metric over all runs, with its distribution if all runs belong to one scenario.
/// Also says in how many runs acked records were not read back.
fn total(report: &Report, metric: Metric) -> Option<Line> {
    let runs = || report.scenarios.iter().flat_map(|scenario| &scenario.runs);
    let values = runs().filter_map(|run| run.metrics.value(metric));
    let sum = values.reduce(|sum, one| sum + one)?;
    let missing = runs().filter(|run| {
        run.metrics.value(Metric::Replicated).is_some() && run.metrics.value(metric).is_none()
    });
    let mut reported = line(metric, &value(metric, sum));
    if let [scenario] = report.scenarios.as_slice()
        && scenario.runs.len() > 1
        && let Some(each) = scenario.distribution(metric)
    {
        reported = reported.and(
            SpanStyle::Aside,
            format!(" (each run: {})", distribution(metric, &each)),
        );
    }
    Some(match missing.count() {
        0 => reported,
        runs => reported.and(
            SpanStyle::Doubt,
            format!(" (not read back in {})", several(runs, "run")),
        ),
    })
}
