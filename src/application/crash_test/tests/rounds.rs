//! Each round passes a correct service, and fails one that differs from it in one mistake.

use chronik_report::Conclusion;
use chronik_supervisor::FaultApi;

use super::client::{Failure, Unanswered};
use super::service::{Mistake, Output};
use super::{AT_LEAST_ONCE, BALANCE, EXACTLY_ONCE, SINK, Subject, results};
use crate::crash_test::Round;
use crate::fault::STEPS;

/// A correct service that has this step.
fn with_step(step: FaultApi) -> Subject {
    match step {
        FaultApi::TxnOffsetCommit | FaultApi::EndTxn => EXACTLY_ONCE,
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
        add(
            format!("retry-{step}"),
            Mistake::BreaksAfter(Failure::Refused(step)),
        );
    }
    cases
}

async fn assert_only_the_mistake_fails(cases: Vec<(String, Subject)>) {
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
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_common_mistake_fails_its_round() {
    assert_only_the_mistake_fails(common_mistakes()).await;
}

#[tokio::test(start_paused = true)]
async fn the_fault_of_a_step_hits_exactly_that_step() {
    assert_only_the_mistake_fails(mistakes_at_steps()).await;
}

#[test]
fn each_round_has_a_faulty_service() {
    let cases = [common_mistakes(), mistakes_at_steps()].concat();
    for round in Round::all().into_iter().filter(|round| round.has_fault()) {
        assert!(
            cases.iter().any(|(name, _)| *name == round.to_string()),
            "{round}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_without_outputs_fails_the_first_round_and_gets_no_other() {
    let report = AT_LEAST_ONCE.with(Mistake::WritesNothing).test(&[]).await;
    assert_eq!(results(&report), ["fail"]);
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
