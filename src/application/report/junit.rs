//! The verdict about an application as JUnit XML.

use chronik_scenarios::checker::Conclusion;
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};

use super::ApplicationReport;
use crate::round::RoundStatus;

/// Renders the report as JUnit XML. Each round of the `crash-test` command becomes a test case, and so does the overall
/// result. A partial pass adds a skipped case.
pub fn application_junit(report: &ApplicationReport) -> String {
    let case = |name: String, mut status: TestCaseStatus, reason: &str| {
        status.set_message(reason);
        TestCase::new(name, status)
    };
    let status = |conclusion| match conclusion {
        Conclusion::Pass => TestCaseStatus::success(),
        Conclusion::Fail => TestCaseStatus::non_success(NonSuccessKind::Failure),
        _ => TestCaseStatus::non_success(NonSuccessKind::Error),
    };
    let mut suite = TestSuite::new("application");
    for result in report
        .recording
        .crash_test
        .iter()
        .flat_map(|test| &test.rounds)
    {
        let own = match &result.status {
            RoundStatus::NotApplicable(_) | RoundStatus::NotTested(_) => TestCaseStatus::skipped(),
            other => status(other.conclusion()),
        };
        let mut round = case(result.round.to_string(), own, result.status.reason());
        round.set_time(result.took);
        suite.add_test_case(round);
    }
    suite.add_test_case(case(
        "verdict".into(),
        status(report.conclusion()),
        &report.headline().unwrap_or_default(),
    ));
    if report.is_partial_pass() {
        let reason = report.headline().unwrap_or_default();
        suite.add_test_case(case(
            "not-tested".into(),
            TestCaseStatus::skipped(),
            &reason,
        ));
    }
    let mut document = quick_junit::Report::new("chronik-dev verdict");
    document.add_test_suite(suite);
    document.to_string().expect("writing to memory cannot fail")
}
