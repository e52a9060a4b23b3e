//! Each round passes a correct service, and fails one that differs from it in one mistake.

use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_report::Conclusion;
use chronik_supervisor::traffic::IncidentKind;
use chronik_supervisor::{FaultApi, KafkaError};
use clap::ValueEnum;

use super::client::{Failure, Unanswered};
use super::cluster::{GROUP_COORDINATOR, TRANSACTION_COORDINATOR};
use super::mistake::Mistake;
use super::service::Output;
use super::{AT_LEAST_ONCE, BALANCE, EXACTLY_ONCE, SINK, Subject, results, run_test};
use crate::crash_test::Round;
use crate::fault::STEPS;

/// A correct service that has this step.
fn with_step(step: FaultApi) -> Subject {
    match step {
        // One error of OffsetFetch needs the offsets of an open transaction.
        FaultApi::OffsetFetch
        | FaultApi::InitProducerId
        | FaultApi::AddPartitionsToTxn
        | FaultApi::AddOffsetsToTxn
        | FaultApi::TxnOffsetCommit
        | FaultApi::EndTxn => EXACTLY_ONCE,
        _ => AT_LEAST_ONCE,
    }
}

/// The mistakes of public bug reports, with a round that finds each.
fn common_mistakes() -> Vec<(String, Subject)> {
    use Mistake::*;
    let single_instance = Subject {
        max_instances: 1,
        ..AT_LEAST_ONCE
    };
    let with_schema = Subject {
        has_schema: true,
        rule: "in -> out",
        ..AT_LEAST_ONCE
    };
    [
        ("kill-before-write", SINK.with(MarksAsSeenFirst)),
        ("kill-after-write", SINK.with(InsertsAgain)),
        ("kill-after-write", BALANCE.with(AddsAgain)),
        ("failed-write", SINK.with(IgnoresFailedWrites)),
        ("write-error", SINK.with(BreaksAfter(Failure::StoreError))),
        ("lost-write-response", SINK.with(InsertsAgain)),
        ("dependency-outage", SINK.with(IgnoresFailedWrites)),
        ("dependency-outage", SINK.with(GivesUpAfter(10))),
        ("dependency-outage", SINK.with(SkipsUntilExit)),
        ("dependency-outage", SINK.with(SkipsUntilUnhealthy)),
        ("produce-outage", AT_LEAST_ONCE.with(SkipsUntilUnhealthy)),
        ("write-error", SINK.with(GivesUpAfter(10))),
        ("dependency-outage", SINK.with(CommitsBufferedBatch)),
        ("dependency-outage", BALANCE.with(CommitsBufferedBatch)),
        ("write-error", SINK.with(CommitsBufferedBatch)),
        ("produce-outage", AT_LEAST_ONCE.with(GivesUpAfter(10))),
        ("end-txn-outage", EXACTLY_ONCE.with(AssumesCommitAfter(10))),
        ("batch-too-large", AT_LEAST_ONCE.with(IgnoresFailedWrites)),
        ("burst", AT_LEAST_ONCE.with(IgnoresFailedWrites)),
        ("refused-commit", SINK.with(RepeatsRefusedCommit)),
        (
            "coordinator-kill",
            AT_LEAST_ONCE.with(WaitsForNode(GROUP_COORDINATOR)),
        ),
        (
            "txn-coordinator-kill",
            EXACTLY_ONCE.with(WaitsForNode(TRANSACTION_COORDINATOR)),
        ),
        ("kill-before-produce", AT_LEAST_ONCE.with(CommitsOnFetch)),
        ("retry-produce", AT_LEAST_ONCE.with(IgnoresFailedWrites)),
        ("kill-before-offset-commit", SINK.with(InsertsAgain)),
        ("kill-after-offset-commit", SINK.with(CommitsOnFetch)),
        ("kill-after-fetch", SINK.with(CommitsOnFetch)),
        ("sigterm", AT_LEAST_ONCE.with(DropsBatchOnSigterm)),
        ("sigterm", AT_LEAST_ONCE.with(DropsBatchUnlessIdle)),
        ("aborted-input", EXACTLY_ONCE.with(ReadsAbortedRecords)),
        ("second-instance", AT_LEAST_ONCE.with(DropsBatchOnRevoke)),
        ("second-instance", single_instance.with(DropsBatchOnRevoke)),
        ("frozen-instance", SINK.with(SelectsThenInserts)),
        ("frozen-instance", AT_LEAST_ONCE.with(BreaksAfterPause)),
        ("leader-kill", AT_LEAST_ONCE.with(IgnoresFailedWrites)),
        ("no-offsets", AT_LEAST_ONCE.with(StartsAtLatestOffset)),
        ("first-write-error", EXACTLY_ONCE.with(RewindsOnlyToCommits)),
        ("first-write-error", SINK.with(RewindsOnlyToCommits)),
        ("retention", AT_LEAST_ONCE.with(StartsAtLatestOffset)),
        ("repeated-input", SINK.with(InsertsAgain)),
        ("malformed-input", AT_LEAST_ONCE.with(ExitsAtBadRecord)),
        ("tombstone", AT_LEAST_ONCE.with(ExitsAtBadRecord)),
        ("unknown-schema", with_schema.with(ExitsAtBadRecord)),
    ]
    .map(|(round, subject)| (round.to_owned(), subject))
    .into()
}

/// For each step, the services that break only if the fault hits exactly there.
fn mistakes_at_steps() -> Vec<(String, Subject)> {
    let mut cases = Vec::new();
    for step in STEPS {
        let mut add = |round: String, mistake| cases.push((round, with_step(step).with(mistake)));
        add(
            format!("kill-before-{step}"),
            Mistake::BreaksIfKilledAt(Unanswered::Sent(step)),
        );
        if step != FaultApi::Fetch {
            add(
                format!("kill-after-{step}"),
                Mistake::BreaksIfKilledAt(Unanswered::Executed(step)),
            );
        }
        add(
            format!("lost-{step}-response"),
            Mistake::BreaksAfter(Failure::LostResponse(step)),
        );
    }
    cases
}

/// For each request, the service that breaks only at the last error of the table.
fn mistakes_at_errors() -> Vec<(String, Subject)> {
    let with_mistake = |step: &FaultApi| {
        let code = KafkaError::all_of(*step).last().unwrap().injected.code;
        let mistake = Mistake::BreaksAfter(Failure::Refused(*step, code));
        (format!("retry-{step}"), with_step(*step).with(mistake))
    };
    FaultApi::value_variants()
        .iter()
        .map(with_mistake)
        .collect()
}

/// Returns each case with the cause that its report names.
async fn assert_only_the_mistake_fails(cases: Vec<(String, Subject)>) -> Vec<String> {
    let mut lines = Vec::new();
    for (round, faulty) in cases {
        let correct = Subject {
            mistake: None,
            ..faulty
        };
        for (subject, expected) in [(correct, "pass"), (faulty, "fail")] {
            let report = subject.test(&[&round]).await;
            let why = report.headline();
            assert_eq!(
                results(&report)[..2],
                ["pass", expected],
                "{round}, {subject:?}: {why:?}"
            );
            if let Some(mistake) = subject.mistake {
                let cause = report.explanation().unwrap().cause.as_deref();
                lines.push(format!(
                    "{round}, {mistake:?}\n  {}",
                    cause.unwrap_or("no cause")
                ));
            }
        }
    }
    lines
}

/// The model records no refused batch, so an ignored error of a send gets a less exact cause than with a real relay.
#[tokio::test(start_paused = true)]
async fn each_common_mistake_fails_its_round_with_its_cause() {
    let causes = assert_only_the_mistake_fails(common_mistakes()).await;
    insta::assert_snapshot!(causes.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn the_fault_of_a_step_hits_exactly_that_step() {
    assert_only_the_mistake_fails(mistakes_at_steps()).await;
}

#[tokio::test(start_paused = true)]
async fn a_sweep_names_the_one_error_that_breaks_a_service() {
    for (sweep, faulty) in mistakes_at_errors() {
        let Some(Mistake::BreaksAfter(Failure::Refused(_, code))) = faulty.mistake else {
            unreachable!();
        };
        let report = faulty.test(&[&sweep]).await;
        assert_eq!(results(&report), ["pass", "fail"], "{sweep}");
        let narrowed = report.recording.crash_test.unwrap().rounds[1]
            .narrowest()
            .to_string();
        assert_eq!(narrowed, format!("{sweep}:{}", ErrorCode(code).name()));
        assert_eq!(
            results(&faulty.test(&[&narrowed]).await),
            ["pass", "fail"],
            "{narrowed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_errors_of_a_sequence_hit_in_their_order() {
    let round =
        "retry-join-group:NOT_COORDINATOR+COORDINATOR_NOT_AVAILABLE+COORDINATOR_LOAD_IN_PROGRESS";
    let report = AT_LEAST_ONCE.test(&[round]).await;
    let incidents = &report.recording.traffic.incidents;
    let refused: Vec<_> = incidents
        .iter()
        .filter_map(|incident| match incident.kind {
            IncidentKind::Error(step, _) => Some(step),
            _ => None,
        })
        .collect();
    assert_eq!(
        refused,
        [
            FaultApi::JoinGroup,
            FaultApi::FindCoordinator,
            FaultApi::JoinGroup
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_longer_outage_finds_a_service_that_gives_up_later() {
    let subject = SINK.with(Mistake::GivesUpAfter(30));
    assert_eq!(
        results(&subject.test(&["write-error"]).await),
        ["pass", "pass"]
    );
    let mut plan = subject.plan(&["write-error"]);
    plan.outage = Duration::from_secs(40);
    let report = run_test(subject.service(), plan).await.unwrap();
    assert_eq!(results(&report), ["pass", "fail"]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_timeout_that_the_outage_does_not_reach_is_not_tested() {
    for (outage, expected) in [(15, "untested"), (30, "pass")] {
        let service = EXACTLY_ONCE.service();
        service.cluster.lock().activity.transaction_timeout = Some(Duration::from_mins(2));
        let mut plan = EXACTLY_ONCE.plan(&["produce-outage"]);
        plan.outage = Duration::from_secs(outage);
        let report = run_test(service, plan).await.unwrap();
        assert_eq!(results(&report), ["pass", expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_killed_although_no_rule_names_a_topic() {
    let subject = Subject {
        rule: "exec:ids -> exec:ids",
        ..SINK
    };
    assert_eq!(
        results(&subject.test(&["leader-kill"]).await),
        ["pass", "pass"]
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_waits_for_a_service_that_has_exited_and_starts_slowly() {
    let subject = SINK.with(Mistake::ExitsAndStartsSlowly(10));
    assert_eq!(
        results(&subject.test(&["dependency-outage"]).await),
        ["pass", "pass"]
    );
}

#[test]
fn each_round_has_a_faulty_service() {
    let cases = [common_mistakes(), mistakes_at_steps(), mistakes_at_errors()].concat();
    for round in Round::all().into_iter().filter(|round| round.has_fault()) {
        assert!(
            cases.iter().any(|(name, _)| *name == round.to_string()),
            "{round}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_without_transactions_fails_a_rule_for_exactly_once() {
    let subject = Subject {
        output: Output::Topic,
        ..EXACTLY_ONCE
    };
    for round in [
        "kill-after-produce",
        "lost-produce-response",
        "frozen-instance",
    ] {
        assert_eq!(
            results(&subject.test(&[round]).await),
            ["pass", "fail"],
            "{round}"
        );
    }
}

async fn assert_passes_all_rounds(subject: Subject) {
    let report = subject.test(&[]).await;
    let verdict = (report.conclusion(), report.is_partial_pass());
    assert_eq!(
        verdict,
        (Conclusion::Pass, false),
        "{:?}",
        report.headline()
    );
}

#[tokio::test(start_paused = true)]
async fn a_correct_producer_passes_all_rounds() {
    assert_passes_all_rounds(AT_LEAST_ONCE).await;
}

#[tokio::test(start_paused = true)]
async fn a_correct_transactional_service_passes_all_rounds() {
    assert_passes_all_rounds(EXACTLY_ONCE).await;
}

#[tokio::test(start_paused = true)]
async fn a_correct_sink_passes_all_rounds() {
    assert_passes_all_rounds(SINK).await;
}
