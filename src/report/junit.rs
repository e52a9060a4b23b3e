//! Writes results as JUnit XML.
//!
//! A failed check is a `failure`. Any other conclusion except a pass is an `error`, because it must not count as passed.

use std::time::Duration;

use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use crate::Conclusion;

#[derive(Debug, Default)]
pub struct Suite {
    pub name: String,
    pub took: Option<Duration>,
    /// Names and values, such as the seed and the metrics of a run.
    pub properties: Vec<(String, String)>,
    pub cases: Vec<Case>,
}

#[derive(Debug, Default)]
pub struct Case {
    pub name: String,
    /// CI systems group cases by this name.
    pub class: Option<String>,
    /// `None` if the case was skipped.
    pub conclusion: Option<Conclusion>,
    /// Why it has not passed, in one line.
    pub message: String,
    /// The evidence, or the remarks of a case that has passed.
    pub details: String,
    pub took: Option<Duration>,
    /// The number of items that were checked.
    pub assertions: Option<usize>,
}

/// The XML document for the suites of one command, such as `chronik-dev scenario`.
pub fn write(command: &str, suites: Vec<Suite>) -> String {
    let mut report = Report::new(command);
    report.time = suites
        .iter()
        .filter_map(|suite| suite.took)
        .reduce(|sum, took| sum + took);
    report.add_test_suites(suites.into_iter().map(test_suite));
    report.to_string().expect("writing to memory cannot fail")
}

fn test_suite(suite: Suite) -> TestSuite {
    let mut written = TestSuite::new(suite.name);
    written.time = suite.took;
    written.add_properties(suite.properties);
    written.add_test_cases(suite.cases.into_iter().map(test_case));
    written
}

fn test_case(case: Case) -> TestCase {
    let mut status = match case.conclusion {
        None => TestCaseStatus::skipped(),
        Some(Conclusion::Pass) => TestCaseStatus::success(),
        Some(Conclusion::Fail) => TestCaseStatus::non_success(NonSuccessKind::Failure),
        Some(_) => TestCaseStatus::non_success(NonSuccessKind::Error),
    };
    status.set_message(case.message);
    if let Some(conclusion) = case.conclusion {
        status.set_type(conclusion.name());
    }
    let mut written = TestCase::new(case.name, status);
    written.classname = case.class.map(Into::into);
    written.time = case.took;
    written.assertions = case.assertions;
    match case.conclusion {
        _ if case.details.is_empty() => {}
        Some(Conclusion::Pass) => written.system_out = Some(case.details.into()),
        _ => {
            written.status.set_description(case.details);
        }
    }
    written
}
