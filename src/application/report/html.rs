//! The web page about the user's application. It opens with the explanation of the failure.

use std::collections::HashSet;

use chronik_model::Micros;
use chronik_report::{Explanation, Page, Step, badge};
use maud::{Markup, PreEscaped, html};

use super::format::{format_count, format_seconds};
use super::timeline::{Timeline, describe_fault_period};
use super::{ApplicationReport, NOT_VISIBLE, Section};
use crate::Recording;
use crate::checks::check_rule;
use crate::checks::matching::Matching;
use crate::explanation;
use crate::finding::{Finding, Severity};

const SCRIPT: &str = include_str!("timeline.js");
/// The page shows this many of the last lines of the service's log.
const MAX_LOG_LINES: usize = 1000;
/// The timeline can follow at most this many records.
const MAX_RECORDS: usize = 2000;
/// Each explanation reads the whole recording. For a large one, the page has only as many as read this many events.
const MAX_EVENTS_READ: usize = 10_000_000;

struct AffectedRecords {
    groups: Vec<RecordGroup>,
    /// False if the recording is too large to explain all.
    is_complete: bool,
}

/// Affected records that have the same steps.
struct RecordGroup {
    names: Vec<String>,
    explanation: Explanation,
}

/// Renders the report on the application under test as an HTML page.
pub fn application_html(report: &ApplicationReport) -> String {
    let main = report.main_finding();
    let log = &report.recording.service.log;
    let page = Page {
        conclusion: report.conclusion(),
        subject: "verdict",
        header: header(report),
        main: html! {
            @if let Some(finding) = main { section.scenario #failure { (opening(report, finding)) } }
            section.scenario {
                h2 { @if report.recording.crash_test.is_some() { "Rounds" } @else { "Findings" } }
                @for part in report.sections() { (section(&part, main)) }
            }
            section.scenario #timeline { h2 { "Timeline" } (timeline(report)) }
            @if !log.is_empty() {
                section.scenario {
                    h2 { "Output of the service" }
                    pre.scroll tabindex="0" { @for line in &log[log.len().saturating_sub(MAX_LOG_LINES)..] { (line.text) "\n" } }
                }
            }
            section.scenario {
                h2 { "What this verdict cannot see" }
                ul { @for limit in NOT_VISIBLE { li { (limit) } } }
            }
        },
        end: html! { script { (PreEscaped(SCRIPT)) } },
    };
    page.render()
}

fn header(report: &ApplicationReport) -> Markup {
    let worst = report
        .recording
        .crash_test
        .as_ref()
        .and_then(|test| test.worst());
    let sentence = match (worst, report.main_finding()) {
        (Some(worst), _) => Some(worst.status.reason().to_owned()),
        (None, Some(finding)) => Some(finding.message.clone()),
        (None, None) => report.headline(),
    };
    html! {
        h1 {
            "Your application " (badge(report.conclusion()))
            @if report.is_partial_pass() { " but not fully tested" }
        }
        @if let Some(sentence) = sentence { p.headline { (sentence) } }
        ul.facts {
            @if let Some(worst) = worst { li { "round " b { (worst.narrowest()) } } }
            @if let Some(finding) = report.main_finding().filter(|_| worst.is_none()) { li { code { (finding.subject) } } }
            @for exception in report.exceptions() { li { (exception) } }
        }
    }
}

/// The part of the first screen below the sentence.
fn opening(report: &ApplicationReport, finding: &Finding) -> Markup {
    let test = report.recording.crash_test.as_ref();
    html! {
        @if let Some(doubt) = test.and_then(|test| test.doubt.as_ref()) { div.reasons.doubt { p { b { "Doubt: " } (doubt) } } }
        @if let Some(explanation) = &finding.explanation { (explanation.html()) }
        @for detail in &finding.details { p.detail { (detail) } }
        @if let Some(test) = test { p.repeat { "Repeat with " code { (test.repeat) } } }
    }
}

/// Leaves out `main`, and the command that repeats it, because the page has opened with them.
fn section(section: &Section<'_>, main: Option<&Finding>) -> Markup {
    let is_main = |finding: &Finding| main.is_some_and(|main| std::ptr::eq(main, finding));
    let has_main = section.findings.iter().any(|finding| is_main(finding));
    let facts: Vec<_> = section
        .facts
        .iter()
        .filter(|(label, _)| !has_main || !["doubt", "result"].contains(label))
        .collect();
    let others: Vec<_> = section
        .findings
        .iter()
        .filter(|finding| !is_main(finding))
        .collect();
    html! {
        @if !facts.is_empty() || !others.is_empty() {
            h3 { (section.title) }
            dl.environment { @for (label, text) in facts { dt { (label) } dd { (text) } } }
        }
        @for finding in others {
            div.reasons.fail[finding.severity == Severity::Error] {
                p { b { (finding.severity.label()) ": " (finding.headline()) } }
                @for detail in &finding.details { p { (detail) } }
            }
            @if let Some(explanation) = &finding.explanation {
                details.example { summary { "Steps, cause and fix" } (explanation.html()) }
            }
        }
        @if let Some(repeat) = section.repeat.as_ref().filter(|_| !has_main) { p.repeat { "Repeat: " code { (repeat) } } }
    }
}

fn timeline(report: &ApplicationReport) -> Markup {
    let faults = &report.recording.traffic.faults;
    let data = serde_json::to_string(&Timeline::of(report)).expect("a timeline is plain data");
    let main_advice = report.explanation().map(|main| (&main.cause, &main.fix));
    let AffectedRecords {
        groups,
        is_complete,
    } = AffectedRecords::of(report);
    let count: usize = groups.iter().map(|group| group.names.len()).sum();
    html! {
        noscript { p { "The timeline needs JavaScript." } }
        div.controls {
            button data-action="in" { "Zoom in" }
            button data-action="out" { "Zoom out" }
            button data-action="earlier" { "Earlier" }
            button data-action="later" { "Later" }
            button data-action="all" { "Show all" }
            @if !groups.is_empty() {
                label {
                    "Follow "
                    select {
                        @for (index, group) in groups.iter().enumerate() {
                            @for name in &group.names { option value=(index) { (name) } }
                        }
                    }
                }
            }
        }
        svg.zoomable tabindex="0" role="img" aria-label="timeline" data-timeline=(data) {}
        p.readout aria-live="polite" {}
        p.aside {
            "Drag to zoom. With the keyboard, + and - zoom, the arrow keys move, and 0 shows all."
            @if !is_complete { " The list has only the first " (format_count(count as u64, "affected record")) "." }
        }
        @for group in &groups {
            div.followed hidden data-steps=(step_times(&group.explanation.steps)) {
                @if main_advice == Some((&group.explanation.cause, &group.explanation.fix)) { (group.explanation.diagram()) } @else { (group.explanation.html()) }
            }
        }
        details.changes {
            summary { "Faults" }
            ul { @for period in faults { li { time { (format_seconds(period.began)) } (describe_fault_period(period)) } } }
        }
    }
}

/// A JSON array with the time of each step in milliseconds, and whether the step is marked.
fn step_times(steps: &[Step]) -> String {
    let times: Vec<_> = steps
        .iter()
        .filter_map(|step| Some((step.at.map(Micros::ms)?, step.mark.is_some())))
        .collect();
    serde_json::to_string(&times).expect("times are plain data")
}

impl AffectedRecords {
    /// Explains each record that breaks a rule, as far as the size of the recording allows.
    fn of(report: &ApplicationReport) -> Self {
        let recording = &report.recording;
        let limit = (MAX_EVENTS_READ / event_count(report).max(1)).clamp(1, MAX_RECORDS);
        let mut explanations = Vec::from_iter(report.explanation().cloned());
        for rule in recording
            .options
            .rules
            .iter()
            .filter(|_| report.main_finding().is_some())
        {
            let matching = Matching::new(rule, recording);
            let problems = check_rule(&matching);
            let all = problems
                .iter()
                .filter(|problem| problem.breaks_the_rule())
                .flat_map(|problem| explanation::of_rule_problem(&matching, problem));
            let room = (limit + 1).saturating_sub(explanations.len());
            explanations.extend(all.take(room).map(|explained| explained.explanation));
        }
        let mut records = Self {
            groups: Vec::new(),
            is_complete: explanations.len() <= limit,
        };
        let mut names = HashSet::new();
        for mut explanation in explanations {
            explanation::log::attach(&mut explanation, &recording.service.log);
            if let Some(name) = explanation
                .record
                .take()
                .filter(|name| names.insert(name.clone()))
            {
                records.add(name, explanation);
            }
        }
        records
    }

    fn add(&mut self, name: String, explanation: Explanation) {
        match self
            .groups
            .iter_mut()
            .find(|group| group.explanation == explanation)
        {
            Some(group) => group.names.push(name),
            None => self.groups.push(RecordGroup {
                names: vec![name],
                explanation,
            }),
        }
    }
}

/// The number of requests, inputs and log lines that one explanation may have to read.
fn event_count(report: &ApplicationReport) -> usize {
    let Recording {
        traffic, service, ..
    } = &report.recording;
    let inputs: u64 = report.rules.iter().map(|rule| rule.records).sum();
    let requests = traffic.batches.len()
        + traffic.fetches.len()
        + traffic.commits.len()
        + service.requests.len();
    requests + inputs as usize + service.log.len()
}
