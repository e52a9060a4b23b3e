//! The verdict about an application as JUnit XML.

use chronik_report::junit::{self, Case, Suite};

use super::{ApplicationReport, rounds};
use crate::finding::Finding;
use crate::round::{RoundResult, RoundStatus};

/// Renders the report as JUnit XML. Each round of the `crash-test` command becomes a test case, and so does the overall
/// result. A partial pass adds a skipped case.
pub fn application_junit(report: &ApplicationReport) -> String {
    let overall = |name: &str, conclusion| Case {
        name: name.to_owned(),
        conclusion,
        message: report.headline().unwrap_or_default(),
        details: report.main_finding().map_or_default(details),
        ..Case::default()
    };
    let mut cases: Vec<Case> = report
        .recording
        .crash_test
        .iter()
        .flat_map(|test| &test.rounds)
        .map(round_case)
        .collect();
    let skipped = report.recording.crash_test.iter().flat_map(rounds::skipped);
    cases.extend(skipped.map(|round| Case {
        name: round.to_string(),
        message: "skipped on request".into(),
        ..Case::default()
    }));
    cases.push(overall("verdict", Some(report.conclusion())));
    if report.is_partial_pass() {
        cases.push(overall("not-tested", None));
    }
    let suite = Suite {
        name: "application".into(),
        cases,
        ..Suite::default()
    };
    junit::write("chronik-dev verdict", vec![suite])
}

fn round_case(result: &RoundResult) -> Case {
    let is_skipped = matches!(
        result.status,
        RoundStatus::NotApplicable(_)
            | RoundStatus::NotTested(_)
            | RoundStatus::Untestable(_)
            | RoundStatus::KnownFailure(_)
    );
    Case {
        name: result.round.to_string(),
        conclusion: (!is_skipped).then(|| result.status.conclusion()),
        message: match &result.status {
            RoundStatus::KnownFailure(why) => format!("known failure: {why}"),
            status => status.reason().to_owned(),
        },
        details: result.finding.as_ref().map_or_default(details),
        took: Some(result.took),
        ..Case::default()
    }
}

/// The explanation of a finding, and its other details.
fn details(finding: &Finding) -> String {
    let explanation = finding
        .explanation
        .as_ref()
        .map_or_default(ToString::to_string);
    explanation + &finding.details.join("\n")
}
