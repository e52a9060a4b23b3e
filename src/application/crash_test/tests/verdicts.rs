//! A verdict names what was recorded, and blames the service only if nothing else can explain the failure.

use chronik_report::Conclusion;
use chronik_supervisor::{Fault, ProcessFault};

use super::client::Failure;
use super::cluster::GROUP_COORDINATOR;
use super::mistake::Mistake;
use super::service::Output;
use super::{AT_LEAST_ONCE, BALANCE, SINK, Subject, results, run_test};
use crate::finding::FindingKind;
use crate::report::ApplicationReport;

fn assert_fails_with(report: &ApplicationReport, kind: FindingKind, words: &str) {
    let finding = &report.findings[0];
    assert_eq!(
        (report.conclusion(), finding.kind),
        (Conclusion::Fail, kind),
        "{finding:?}"
    );
    assert!(format!("{finding:?}").contains(words), "{finding:?}");
}

#[tokio::test(start_paused = true)]
async fn the_rounds_for_produce_requests_cause_the_fault_that_leads_to_a_dead_letter() {
    for (cause, round) in [
        (Failure::StoreUnreachable, "dependency-outage"),
        (Failure::StoreError, "write-error"),
    ] {
        let correct = Subject {
            output: Output::StoreOrDeadLetter(cause),
            rule: "in.id -> out.id|exec:ids",
            ..SINK
        };
        let report = correct.test(&[]).await;
        assert_eq!(report.headline(), None, "{round}");
        let faulty = correct.with(Mistake::CommitsBeforeDeadLetter);
        let report = faulty.test(&["kill-before-produce"]).await;
        assert!(results(&report).ends_with(&["pass", "fail"]), "{round}");
        assert!(report.headline().unwrap().contains("kill-before-produce"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_has_stopped_in_a_living_process_fails() {
    let report = SINK
        .with(Mistake::StopsPolling)
        .test(&["failed-write"])
        .await;
    assert_fails_with(&report, FindingKind::StoppedConsumer, "go on polling");
}

#[tokio::test(start_paused = true)]
async fn outputs_that_a_restart_has_removed_are_not_called_unwritten() {
    let report = SINK
        .with(Mistake::EmptiesStoreAtStart)
        .test(&["kill-after-fetch"])
        .await;
    assert_fails_with(&report, FindingKind::MissingOutput, "have vanished");
}

#[tokio::test(start_paused = true)]
async fn a_balance_that_is_too_high_or_too_low_fails() {
    let report = BALANCE
        .with(Mistake::AddsAgain)
        .test(&["kill-before-offset-commit"])
        .await;
    assert_fails_with(
        &report,
        FindingKind::WrongAmount,
        "processed again after a fault",
    );
    let report = BALANCE
        .with(Mistake::IgnoresFailedWrites)
        .test(&["dependency-outage"])
        .await;
    assert_fails_with(&report, FindingKind::WrongAmount, "should change it by");
}

/// Tests a service whose store has the rows and the balance of an earlier test.
async fn second_test(subject: Subject) -> ApplicationReport {
    let service = subject.service();
    service.cluster.lock().stored_ids = (1..500).map(|id: u32| id.to_string()).collect();
    service.cluster.lock().balance = 499;
    run_test(service, subject.plan(&["kill-after-write"]))
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn old_data_neither_fails_a_correct_service_nor_hides_a_mistake() {
    for correct in [SINK, BALANCE] {
        assert_eq!(results(&second_test(correct).await), ["pass", "pass"]);
    }
    for faulty in [
        SINK.with(Mistake::CommitsOnFetch),
        BALANCE.with(Mistake::AddsAgain),
    ] {
        assert_eq!(results(&second_test(faulty).await), ["pass", "fail"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_is_hit_although_its_position_shifts() {
    let report = SINK
        .with(Mistake::MarksAsSeenAfterCheck)
        .test(&["kill-before-write"])
        .await;
    assert_eq!(results(&report), ["pass", "fail"]);
    let faults = &report.recording.traffic.faults;
    let holds = faults
        .iter()
        .map(|period| period.fault.to_string())
        .filter(|fault| fault.starts_with("hold message 2"));
    assert_eq!(holds.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_a_second_instance_makes_the_service_drop_gets_the_advice_for_a_rebalance() {
    let subject = AT_LEAST_ONCE.with(Mistake::DropsBatchOnRevoke);
    let report = subject.test(&["second-instance"]).await;
    assert_fails_with(&report, FindingKind::MissingOutput, "revoked");
}

#[tokio::test(start_paused = true)]
async fn the_order_of_a_producer_without_idempotence_is_not_tested_if_no_request_overtakes_a_retry()
{
    let subject = Subject {
        rule: "in.id -> out.id in order",
        ..AT_LEAST_ONCE
    };
    let report = subject.test(&["retry-produce"]).await;
    assert_eq!(results(&report), ["pass", "untested"]);
    let idempotent = Subject {
        output: Output::Transactions,
        ..subject
    };
    let report = idempotent.test(&["retry-produce"]).await;
    assert_eq!(results(&report), ["pass", "pass"]);
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_a_service_that_ignores_sigterm_is_not_tested() {
    let subject = AT_LEAST_ONCE.with(Mistake::IgnoresSigterm);
    let report = subject.test(&["sigterm"]).await;
    assert_eq!(results(&report), ["pass", "untested"]);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_never_commits_to_the_new_coordinator_does_not_pass_after_three_tries() {
    let subject = AT_LEAST_ONCE.with(Mistake::CommitsOnlyWithNode(GROUP_COORDINATOR));
    let report = subject.test(&["coordinator-kill"]).await;
    assert_eq!(results(&report), ["pass", "unknown"]);
    let faults = &report.recording.traffic.faults;
    let kills = faults
        .iter()
        .filter(|period| period.fault == Fault::Process(GROUP_COORDINATOR, ProcessFault::Kill));
    assert_eq!(kills.count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_stops_committing_after_a_refused_commit_does_not_pass() {
    let report = SINK
        .with(Mistake::StopsCommitting)
        .test(&["refused-commit"])
        .await;
    assert_eq!(results(&report), ["pass", "unknown"]);
    assert!(
        report
            .headline()
            .unwrap()
            .contains("has committed no offset")
    );
}

#[tokio::test(start_paused = true)]
async fn a_service_may_exit_again_and_again_until_the_timeout() {
    for (seconds, expected) in [(50, "pass"), (1000, "fail")] {
        let subject = SINK.with(Mistake::ExitsWhileLocked(seconds));
        let report = subject.test(&["kill-after-write"]).await;
        assert_eq!(results(&report), ["pass", expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_feed_pauses_for_a_service_that_flushes_only_when_it_is_idle() {
    let subject = AT_LEAST_ONCE.with(Mistake::FlushesWhenIdle);
    let report = subject.test(&["lost-offset-commit-response"]).await;
    assert_eq!(results(&report), ["pass", "pass"]);
}
