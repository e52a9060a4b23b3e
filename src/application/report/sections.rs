//! Groups the findings and the facts of a report, in the order in which the terminal shows them.

use chronik_report::Conclusion;

use super::format::format_seconds;
use super::{ApplicationReport, THIS_RUN, rounds};
use crate::finding::{EXAMPLES, Finding, FindingKind, Severity};
use crate::round::{CrashTestResult, RoundResult};

/// The report shows every finding of these kinds, because each has a different message.
const DISTINCT_KINDS: [FindingKind; 2] = [FindingKind::Denied, FindingKind::LibraryDefect];

/// A client, a rule or the run, as the terminal and the web page show it.
#[derive(Debug)]
pub struct Section<'a> {
    pub title: String,
    /// Labels with their texts.
    pub facts: Vec<(&'static str, String)>,
    pub findings: Vec<&'a Finding>,
    /// The command that repeats the findings.
    pub repeat: Option<String>,
}

impl ApplicationReport {
    /// Returns the report's non-empty sections in display order. Those with the most severe findings come first.
    pub fn sections(&self) -> Vec<Section<'_>> {
        let mut sections = match &self.recording.crash_test {
            Some(test) => self.sections_by_round(test),
            None => self.sections_by_client(),
        };
        sections.retain(|section| !section.facts.is_empty() || !section.findings.is_empty());
        sections
    }

    /// Many clients take a new id at each start, so these sections name none, and have one warning of each kind. A
    /// service must repeat work after the faults of the rounds, so that is left out.
    fn sections_by_round<'a>(&'a self, test: &'a CrashTestResult) -> Vec<Section<'a>> {
        let (untested, found): (Vec<_>, _) = self
            .shown_findings()
            .partition(|finding| finding.kind == FindingKind::NotTested);
        let (mut severe, mut others): (Vec<_>, _) = found
            .into_iter()
            .partition(|finding| finding.severity <= Severity::Unknown);
        let main = self.main_finding();
        // After a failure, the test has not waited for the pending inputs.
        let has_failed = self.conclusion() == Conclusion::Fail;
        severe.retain(|finding| {
            main.is_none_or(|main| main.message != finding.message)
                && !(has_failed && finding.kind == FindingKind::Pending)
        });
        severe.splice(0..0, main);
        others.retain(|finding| finding.kind != FindingKind::ConsumedAgain);
        others.dedup_by(|later, first| {
            later.kind == first.kind && !DISTINCT_KINDS.contains(&first.kind)
        });
        let mut sections = Vec::from_iter(test.worst().map(|worst| Section {
            title: format!("round {}", worst.round),
            facts: self.facts_of_failure(test, worst),
            findings: severe,
            repeat: Some(test.repeat.clone()),
        }));
        sections.extend(rounds::other_failures(test));
        sections.extend(
            self.rules
                .iter()
                .filter(|_| !rounds::has_started_over(test))
                .map(|rule| Section::of_facts(&rule.rule, rule.facts())),
        );
        sections.push(Section {
            findings: others,
            ..Section::of_facts("warnings and notes", Vec::new())
        });
        sections.push(rounds::all_rounds(test));
        sections.push(Section {
            findings: untested,
            ..Section::of_facts("not tested", Vec::new())
        });
        sections.push(Section::of_facts(THIS_RUN, Vec::from_iter(self.broker())));
        sections
    }

    /// The steps of an explanation show the fault, so it is named only without them.
    fn facts_of_failure(
        &self,
        test: &CrashTestResult,
        worst: &RoundResult,
    ) -> Vec<(&'static str, String)> {
        let has_steps = self
            .explanation()
            .is_some_and(|explanation| !explanation.steps.is_empty());
        let needs_fault = worst.status.blames_the_fault() && (!has_steps || worst.fault.is_some());
        let mut facts =
            Vec::from_iter(needs_fault.then(|| ("fault", worst.narrowest().description())));
        let reason = worst.status.reason();
        if self
            .main_finding()
            .is_none_or(|finding| finding.message != reason)
        {
            facts.push(("result", reason.to_owned()));
        }
        facts.extend(test.doubt.clone().map(|doubt| ("doubt", doubt)));
        let logged = rounds::last_logged_error(&self.recording.service.log, worst)
            .filter(|_| worst.status.ends_the_test());
        facts.extend(logged.map(|line| ("last error", format!("in the service's log: {line}"))));
        facts
    }

    /// Leaves out the findings that only restate the cause of an error.
    fn shown_findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .enumerate()
            .filter_map(|(index, finding)| {
                let is_restated = self.findings[..index].iter().any(|error| {
                    error.severity == Severity::Error
                        && error.kind != finding.kind
                        && error.restated_by.contains(&finding.kind)
                });
                (!is_restated).then_some(finding)
            })
    }

    fn sections_by_client(&self) -> Vec<Section<'_>> {
        let mut left: Vec<&Finding> = self.shown_findings().collect();
        let mut about = |subject: &str| {
            left.extract_if(.., |finding| finding.subject == subject)
                .collect()
        };
        let mut sections = Vec::new();
        for client in &self.clients {
            sections.push(Section {
                title: client.title(),
                facts: client.facts(&self.recording.traffic),
                findings: about(&client.client_id),
                repeat: None,
            });
        }
        for rule in &self.rules {
            sections.push(Section {
                title: rule.rule.clone(),
                facts: rule.facts(),
                findings: about(&rule.rule),
                repeat: None,
            });
        }
        let faults = &self.recording.traffic.faults;
        let first = faults
            .iter()
            .take(EXAMPLES)
            .map(|fault| format!("{} at {}", fault.fault, format_seconds(fault.began)));
        let more = (faults.len() > EXAMPLES).then(|| format!("{} more", faults.len() - EXAMPLES));
        let faults = first
            .chain(more)
            .reduce(|all, next| format!("{all}; {next}"));
        let mut facts = vec![("faults", faults.unwrap_or_else(|| "none".into()))];
        facts.extend(self.broker());
        sections.push(Section {
            title: THIS_RUN.to_owned(),
            facts,
            findings: left,
            repeat: None,
        });
        sections.sort_by_key(|section| {
            section
                .findings
                .first()
                .map_or(Severity::Warning, |finding| {
                    finding.severity.min(Severity::Warning)
                })
        });
        sections
    }

    fn broker(&self) -> Option<(&'static str, String)> {
        let broker = &self.recording.broker;
        (!broker.is_empty()).then(|| ("broker", broker.clone()))
    }
}

impl Section<'_> {
    pub(super) fn of_facts(title: &str, facts: Vec<(&'static str, String)>) -> Self {
        Self {
            title: title.to_owned(),
            facts,
            findings: Vec::new(),
            repeat: None,
        }
    }
}
