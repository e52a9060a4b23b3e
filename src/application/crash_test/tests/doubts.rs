//! A problem of the setup is never a FAIL, and a doubt needs evidence.

use std::num::NonZeroU32;

use chronik_report::Conclusion;

use super::mistake::Mistake;
use super::{AT_LEAST_ONCE, BALANCE, SINK, Subject, run_test};
use crate::crash_test::CrashTestError;
use crate::report::ApplicationReport;

fn assert_doubt(report: ApplicationReport, words: &str) {
    assert_eq!(report.conclusion(), Conclusion::Unknown);
    let doubt = report.recording.crash_test.unwrap().doubt.unwrap();
    assert!(doubt.contains(words), "{doubt}");
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_still_starting_after_a_kill_has_not_stopped_consuming() {
    let subject = AT_LEAST_ONCE.with(Mistake::RestartsSlowly);
    assert_doubt(
        subject.test(&["kill-after-fetch"]).await,
        "has not connected to Kafka",
    );
}

#[tokio::test(start_paused = true)]
async fn a_service_that_has_processed_nothing_gets_no_verdict() {
    for subject in [AT_LEAST_ONCE, SINK, BALANCE] {
        let subject = subject.with(Mistake::WritesNothing);
        let result = run_test(subject.service(), subject.plan(&[])).await;
        assert!(
            matches!(result, Err(CrashTestError::NotProcessed { outputs: 0, .. })),
            "{subject:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_writes_only_dead_letters_gets_no_verdict() {
    let subject = Subject {
        rule: "in.id -> out.id|exec:ids",
        ..AT_LEAST_ONCE
    };
    let result = run_test(subject.service(), subject.plan(&[])).await;
    assert!(matches!(result, Err(CrashTestError::OnlyDeadLetters(_))));
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_the_service_never_reads_may_be_one_too_many() {
    let subject = AT_LEAST_ONCE.with(Mistake::ReadsFirstPartition);
    assert_doubt(subject.test(&[]).await, "--topic");
}

/// Tests with ids from 100 on. The round without a fault uses 100 to 124.
async fn test_with_first_id(subject: Subject, round: &str) -> ApplicationReport {
    let mut plan = subject.plan(&[round]);
    plan.feed.first_id = NonZeroU32::new(100);
    run_test(subject.service(), plan).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn with_a_first_id_a_loss_fails_only_if_a_fault_has_hit_the_record() {
    let faulty = SINK.with(Mistake::IgnoresFailedWrites);
    let report = test_with_first_id(faulty, "failed-write").await;
    assert_eq!(report.conclusion(), Conclusion::Fail);

    for skipped in [
        Mistake::SkipsIds(110, 110),
        Mistake::SkipsIds(200, u64::MAX),
    ] {
        let report = test_with_first_id(SINK.with(skipped), "failed-write").await;
        assert_doubt(report, "no fault has hit");
    }
    let report = test_with_first_id(BALANCE.with(Mistake::SkipsIds(110, 110)), "failed-write");
    assert_doubt(report.await, "an amount does not show");
}

#[tokio::test(start_paused = true)]
async fn with_a_first_id_a_duplicate_fails() {
    let report = test_with_first_id(SINK.with(Mistake::InsertsAgain), "kill-after-write").await;
    assert_eq!(report.conclusion(), Conclusion::Fail);
}

#[tokio::test(start_paused = true)]
async fn an_amount_that_changes_at_each_start_is_not_blamed_on_a_record() {
    let subject = BALANCE.with(Mistake::AddsAtStart);
    assert_doubt(subject.test(&["sigterm"]).await, "without any input");
}
