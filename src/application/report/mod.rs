//! The verdict about an application.

mod client_findings;
pub mod format;
mod html;
mod junit;
mod rounds;
mod rule_findings;
mod sections;
pub mod servers;
mod timeline;

use std::time::Duration;

use chronik_report::{Conclusion, Explanation};
use chronik_supervisor::traffic::Traffic;
use serde::Serialize;

use self::client_findings::{ClientFindings, describe_run_problem};
use self::format::{format_count, format_seconds, format_thousands};
pub use self::html::application_html;
pub use self::junit::application_junit;
pub use self::sections::Section;
use super::Recording;
use super::checks::amount::Totals;
use super::checks::matching::Matching;
use super::checks::{CheckedClient, ClientSummary, check_clients, check_rule, check_run};
use super::explanation;
use super::finding::{Finding, FindingKind, Severity};
use super::known_defects;
use super::round::CrashTestResult;

/// Faults that begin within this time come from one command, such as `kill majority`.
const AT_ONCE: Duration = Duration::from_millis(1);
/// The subject of findings that are about no client and no rule.
const THIS_RUN: &str = "this run";

/// What a verdict cannot contain. A terminal shows the first one without a rule, and the second one with a rule.
pub const NOT_VISIBLE: [&str; 6] = [
    "records that expired in a client's buffer before they were sent; only --expect finds those",
    "whether the content of an output is right: a rule checks only that the ids arrive, or that a total adds up",
    "whether a fetched record was processed: in this report, consumed only means fetched",
    "whether the application reported a failed send or an aborted transaction to its caller",
    "the loss of a record if another one in its topic has the same key and value",
    "which of several clients with the same client.id sent a request",
];

#[derive(Debug)]
pub struct ApplicationReport {
    /// In the order of the traffic's clients.
    pub clients: Vec<ClientSummary>,
    pub rules: Vec<RuleSummary>,
    /// The most severe first.
    pub findings: Vec<Finding>,
    pub recording: Recording,
}

#[derive(Debug, Clone, Serialize)]
pub struct RuleSummary {
    pub rule: String,
    /// The number of different keys in the input topic.
    pub keys: u64,
    pub records: u64,
    /// The keys that have an output.
    pub done: u64,
    pub holds: bool,
}

impl RuleSummary {
    fn new(matching: &Matching<'_>, findings: &[Finding]) -> Self {
        let (keys, done) = match matching.rule.amount {
            Some(_) => Totals::of(matching).map_or((0, 0), |totals| (totals.inputs, totals.done())),
            None => (
                matching.inputs.committed.len() as u64,
                matching.pairs().count() as u64,
            ),
        };
        Self {
            rule: matching.rule.to_string(),
            keys,
            records: matching.input_record_count(),
            done,
            holds: findings.iter().all(|finding| {
                matches!(
                    finding.kind,
                    FindingKind::EarlyCommit | FindingKind::AbortedInput
                )
            }),
        }
    }

    fn facts(&self) -> Vec<(&'static str, String)> {
        let keys = format_count(self.keys, "key");
        let records = format_count(self.records, "input record");
        Vec::from_iter(
            self.holds
                .then(|| ("✓ holds", format!("for {keys} in {records}"))),
        )
    }
}

impl ClientSummary {
    /// Whether the client produced records, consumed records or used a consumer group.
    pub fn is_active(&self) -> bool {
        self.produced + self.consumed + self.consumed_again > 0 || !self.groups.is_empty()
    }

    fn title(&self) -> String {
        let software = self
            .software
            .iter()
            .map(|name| name.replace("apache-kafka-java", "Java"));
        let about: Vec<_> = software
            .chain(self.groups.iter().map(|group| format!("group {group}")))
            .collect();
        let name = match self.client_id.as_str() {
            "" => String::from("client without a client.id"),
            id => format!("client {id}"),
        };
        if about.is_empty() {
            name
        } else {
            format!("{name} ({})", about.join(", "))
        }
    }

    fn facts(&self, traffic: &Traffic) -> Vec<(&'static str, String)> {
        let mut facts = Vec::new();
        if self.produced > 0 {
            let acked = if self.acked == self.produced {
                "all".into()
            } else {
                format_thousands(self.acked)
            };
            facts.push((
                "produced",
                format!(
                    "{} left the client, {acked} acknowledged",
                    format_count(self.produced, "record")
                ),
            ));
        }
        if let Some((ms, fault)) = self.outage_ms.zip(self.outage_fault) {
            let fault = &traffic.faults[fault];
            // A client that had nothing to send at first has waited for only a part of the election.
            let election = fault
                .election
                .filter(|election| chronik_model::millis(*election) <= ms);
            let cluster = election.map(|election| {
                format!(
                    " (the election of a new leader took {})",
                    format_seconds(election)
                )
            });
            let name = traffic
                .faults
                .iter()
                .filter(|other| other.began.abs_diff(fault.began) < AT_ONCE)
                .map(|other| format!("'{}'", other.fault))
                .collect::<Vec<_>>()
                .join(" and ");
            let seconds = ms / 1e3;
            let cluster = cluster.unwrap_or_default();
            facts.push((
                "outage",
                format!("waited {seconds:.2} s for an acknowledgement after {name}{cluster}"),
            ));
        }
        if self.consumed > 0 {
            facts.push(("consumed", format_count(self.consumed, "record")));
        }
        facts
    }
}

impl ApplicationReport {
    /// Builds the report for an application under test by running all checks on its recorded Kafka traffic.
    pub fn new(recording: Recording) -> Self {
        let Recording {
            traffic, options, ..
        } = &recording;
        let mut findings: Vec<_> = check_run(&recording)
            .into_iter()
            .map(describe_run_problem)
            .collect();
        let mut clients = Vec::new();
        let mut rules = Vec::new();
        for CheckedClient { summary, problems } in check_clients(&recording) {
            let words = ClientFindings {
                traffic,
                client_id: &summary.client_id,
            };
            findings.extend(problems.into_iter().map(|problem| {
                let explained = explanation::of_client_problem(&recording, &problem);
                words.describe(problem).with_explanation(explained)
            }));
            clients.push(summary);
        }
        for rule in &options.rules {
            let matching = Matching::new(rule, &recording);
            let mut own: Vec<_> = check_rule(&matching)
                .iter()
                .map(|problem| rule_findings::describe(&matching, problem))
                .collect();
            own.dedup_by(|later, first| later.message == first.message);
            rules.push(RuleSummary::new(&matching, &own));
            findings.extend(own);
            if recording
                .crash_test
                .as_ref()
                .is_some_and(rounds::has_met_all_outputs)
            {
                findings.extend(matching.unused_outputs().map(rounds::unused_output));
            }
        }
        findings.extend(recording.crash_test.iter().flat_map(rounds::findings));
        let mut report = Self {
            clients,
            rules,
            findings,
            recording,
        };
        // `crash-test` looks for known defects after each fault, and lists them in its result.
        if !report.recording.options.is_supervised {
            for mut defect in known_defects::find(&report.recording, &report.findings) {
                defect.explain(&report);
                report.findings.push(defect.finding());
            }
        }
        report.rank_findings();
        report.attach_log();
        report
    }

    /// Applies the options and the doubt to the severities, and puts the most severe finding first.
    fn rank_findings(&mut self) {
        for finding in &mut self.findings {
            finding.severity = self.recording.options.severity(finding);
            if self.recording.has_doubt() {
                finding.severity = finding.severity.max(Severity::Unknown);
            }
        }
        drop_consequences_of_denials(&mut self.findings);
        // The stages of a service can break several rules with one mistake, and only one of those rules shows its cause.
        let subjects_with_cause: Vec<_> = self
            .findings
            .iter()
            .filter(|finding| {
                let explanation = finding.explanation.as_ref();
                explanation.is_some_and(|explanation| explanation.cause.is_some())
            })
            .map(|finding| (finding.kind, finding.subject.clone()))
            .collect();
        self.findings.sort_by_cached_key(|finding| {
            let has_cause = subjects_with_cause.contains(&(finding.kind, finding.subject.clone()));
            (finding.severity, finding.kind, !has_cause)
        });
    }

    /// `crash-test` explains a defect or a round before the log of the service is read.
    fn attach_log(&mut self) {
        let rounds = self
            .recording
            .crash_test
            .iter_mut()
            .flat_map(|test| &mut test.rounds);
        let findings = rounds
            .flat_map(|result| &mut result.finding)
            .chain(&mut self.findings);
        for explanation in findings.flat_map(|finding| &mut finding.explanation) {
            explanation::log::attach(explanation, &self.recording.service.log);
        }
    }

    /// The finding that decides a verdict other than PASS. `None` if a round has decided it without one.
    pub fn main_finding(&self) -> Option<&Finding> {
        let mut severe = self
            .findings
            .iter()
            .filter(|finding| finding.severity <= Severity::Unknown);
        let Some(worst) = self
            .recording
            .crash_test
            .as_ref()
            .and_then(CrashTestResult::worst)
        else {
            return severe.next();
        };
        let message = &worst.finding.as_ref()?.message;
        severe
            .find(|finding| finding.message == *message)
            .or(worst.finding.as_ref())
    }

    /// The explanation of the [main finding](Self::main_finding).
    pub fn explanation(&self) -> Option<&Explanation> {
        self.main_finding()?.explanation.as_ref()
    }

    /// Returns the overall result: the worst outcome among the findings and the crash test rounds. Warnings and notes
    /// count as a pass.
    pub fn conclusion(&self) -> Conclusion {
        let checked = match self.findings.first().map(|finding| finding.severity) {
            Some(Severity::Error) => Conclusion::Fail,
            Some(Severity::Unknown) => Conclusion::Unknown,
            Some(Severity::Warning | Severity::Note) | None => Conclusion::Pass,
        };
        self.recording
            .crash_test
            .iter()
            .flat_map(|test| &test.rounds)
            .map(|round| round.status.conclusion())
            .chain(self.is_unfinished().then_some(Conclusion::Interrupted))
            .fold(checked, Conclusion::max)
    }

    fn is_unfinished(&self) -> bool {
        let test = self.recording.crash_test.as_ref();
        test.is_some_and(|test| test.is_unfinished)
    }

    /// Whether the verdict is PASS, although another option would let the test check more.
    pub fn is_partial_pass(&self) -> bool {
        self.conclusion() == Conclusion::Pass && self.findings.iter().any(Finding::is_gap)
    }

    /// The rounds of `crash-test` that the user has left out or accepted, as phrases for the line with the verdict.
    pub fn exceptions(&self) -> Vec<String> {
        self.recording
            .crash_test
            .as_ref()
            .map_or_default(rounds::exceptions)
    }

    pub fn has(&self, kind: FindingKind) -> bool {
        self.findings.iter().any(|finding| finding.kind == kind)
    }

    /// Why the verdict is not a plain PASS; `None` if it is.
    pub fn headline(&self) -> Option<String> {
        if let Some(worst) = self
            .recording
            .crash_test
            .as_ref()
            .and_then(CrashTestResult::worst)
        {
            return Some(format!("round {}: {}", worst.round, worst.status.reason()));
        }
        if self.is_unfinished() {
            return Some("the test has not run all its rounds".into());
        }
        let worst = self
            .findings
            .iter()
            .find(|finding| finding.severity <= Severity::Unknown || finding.is_gap())?;
        Some(format!("{}: {}", worst.subject, worst.message))
    }
}

/// A denial explains why nothing was processed, and the advice of these findings would point elsewhere. The verdict stays
/// FAIL.
fn drop_consequences_of_denials(findings: &mut Vec<Finding>) {
    let fails_by_denial = findings
        .iter()
        .any(|finding| finding.kind == FindingKind::Denied && finding.severity == Severity::Error);
    if fails_by_denial {
        findings.retain(|finding| {
            !matches!(finding.kind, FindingKind::NoTraffic | FindingKind::Pending)
        });
    }
}
