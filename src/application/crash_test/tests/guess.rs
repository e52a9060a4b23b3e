//! A test without a feed and a rule guesses both.

use chronik_report::Conclusion;

use super::mistake::Mistake;
use super::{AT_LEAST_ONCE, Subject, results, run_test};
use crate::crash_test::{CrashTestError, FeedPlan};
use crate::report::ApplicationReport;

async fn test_without_options(
    subject: Subject,
    only: &str,
) -> Result<ApplicationReport, CrashTestError> {
    let mut plan = subject.plan(&[only]);
    plan.topics.clear();
    plan.feed = FeedPlan::default();
    plan.options.rules.clear();
    run_test(subject.service(), plan).await
}

#[tokio::test(start_paused = true)]
async fn a_guessed_rule_finds_a_bug_and_gives_no_plain_pass() {
    let report = test_without_options(AT_LEAST_ONCE, "sigterm")
        .await
        .unwrap();
    assert!(report.is_partial_pass());
    let lines = report.recording.crash_test.unwrap().guess.unwrap();
    assert_eq!(
        lines,
        [
            "[crash-test]",
            r#"feed = ["in"]"#,
            r#"expect = ["in -> out"]"#
        ]
    );

    let faulty = AT_LEAST_ONCE.with(Mistake::DropsBatchOnSigterm);
    let report = test_without_options(faulty, "sigterm").await.unwrap();
    assert_eq!(results(&report), ["pass", "fail"]);
}

#[tokio::test(start_paused = true)]
async fn a_guess_that_does_not_hold_without_a_fault_is_unknown() {
    let report = test_without_options(AT_LEAST_ONCE.with(Mistake::ReadsFirstPartition), "sigterm")
        .await
        .unwrap();
    assert_eq!(
        (report.conclusion(), results(&report)),
        (Conclusion::Unknown, vec!["unknown"])
    );
}

#[tokio::test(start_paused = true)]
async fn a_service_without_a_visible_output_gets_no_verdict() {
    let result = test_without_options(AT_LEAST_ONCE.with(Mistake::WritesNothing), "sigterm").await;
    assert!(matches!(result, Err(CrashTestError::NoOutputFound(_))));
}
