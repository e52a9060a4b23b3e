//! Each kind of error has an explanation, and a cause is named only if the recording shows it.

use std::fmt::Write as _;

use chronik_report::Explanation;
use chronik_supervisor::{ClientEffect, ClientFault, FaultApi};

use super::*;
use crate::report::application_junit;
use crate::service_history::{DependencyRequest, InstanceLife, RequestResult};

const HOSTILE: &str = "<script>alert(1)</script>";

fn fetched_two(rule: &str) -> Run {
    run().expect(rule).stored("in", "ab").fetched(0, 2)
}

fn hold(api: FaultApi) -> Fault {
    Fault::Client(ClientFault::for_all(ClientEffect::HoldRequests(api)))
}

/// The output of "a" is stored, and that of "b" is not.
fn half_done() -> Run {
    fetched_two("in -> out").acked("a")
}

fn committed_first() -> Run {
    half_done()
        .committed(2)
        .fault(hold(FaultApi::Produce))
        .after(1)
        .fault(APP_KILL)
        .after(1)
}

fn explanation(run: Run) -> Explanation {
    let report = run.report();
    assert_eq!(
        report.conclusion(),
        Conclusion::Fail,
        "{:#?}",
        report.findings
    );
    report.explanation().unwrap().clone()
}

impl Run {
    fn with_store(mut self, ids: &[&str]) -> Self {
        let listing = Listing {
            ids: ids.iter().map(ToString::to_string).collect(),
            ..Listing::default()
        };
        self.topics.listings = [(Side::Command("ids".into()), listing)].into();
        self
    }

    fn requested(mut self, summary: &str, result: RequestResult) -> Self {
        let now = self.traffic.now;
        self.service.requests.push(DependencyRequest {
            port: 5432,
            summary: summary.into(),
            is_routine: false,
            connected: now,
            sent: now,
            delivered: Some(now),
            ended: Some(now),
            result,
        });
        self.after(1)
    }

    fn logged(mut self, text: &str) -> Self {
        self.service.log.push(LogLine {
            at: self.traffic.now.saturating_sub(Duration::from_millis(1)),
            text: text.into(),
        });
        self
    }

    fn with_software(self, software: &str) -> Self {
        self.with(|run| run.traffic.clients[0].software = Some(software.into()))
    }
}

fn losses() -> Vec<(&'static str, Run)> {
    let sink = || fetched_two("in -> exec:ids").with_store(&["a"]);
    let deadlock = RequestResult::InjectedError("deadlock detected".into());
    vec![
        ("a commit before the output", committed_first()),
        (
            "a commit by a timer",
            half_done().after(3).committed(2).fault(APP_KILL),
        ),
        (
            "an ignored failure of a send",
            half_done().failed("b").committed(2),
        ),
        (
            "an ignored failure of a write",
            sink()
                .requested("INSERT INTO invoices", deadlock)
                .committed(2),
        ),
        (
            "a mark before the output",
            sink()
                .requested("INSERT INTO seen", RequestResult::Answered)
                .fault(APP_KILL)
                .after(1)
                .fetched(1, 2)
                .committed(2),
        ),
        (
            "an ignored failure without a commit",
            fetched_two("in -> out")
                .failed("a")
                .acked("b")
                .alive_for(30),
        ),
        (
            "a commit of the start position",
            run()
                .expect("in -> out")
                .stored("in", "a")
                .after(1)
                .committed(1)
                .stored("in", "b")
                .fetched(1, 2)
                .acked("b")
                .committed(2),
        ),
        (
            "a commit beyond the fetch",
            run()
                .expect("in -> out")
                .stored("in", "ab")
                .fetched(0, 1)
                .acked("a")
                .committed(2),
        ),
        ("a loss without any fault", half_done().committed(2)),
        ("a send that is not repeated", run().failed("a")),
        (
            "an acknowledged batch that is gone",
            run()
                .sent("a", BatchResult::Acked { offset: 0 })
                .fault(KILL)
                .last(|batch| batch.acks = 1),
        ),
    ]
}

fn wrong_outputs() -> Vec<(&'static str, Run)> {
    let one_key = fetched_two("in -> out in order")
        .with(|run| run.log("in").batches[0].records[1].key = Some("a".into()));
    let counted =
        fetched_two("count(in) == exec:ids").requested("UPDATE totals", RequestResult::Answered);
    let commit = |run: Run| run.ended(BatchState::Committed, 2);
    let late_commit = commit(commit(run().acked("a")).acked("b"))
        .with(|run| run.traffic.transaction_ends[1].is_late = true);
    vec![
        (
            "a duplicate",
            fetched_two("in => out")
                .acked("ab")
                .fault(APP_KILL)
                .after(1)
                .fetched(0, 2)
                .acked("ab")
                .committed(2),
        ),
        (
            "a duplicate after a commit",
            fetched_two("in => out")
                .acked("ab")
                .committed(2)
                .fetched(0, 2)
                .acked("ab"),
        ),
        (
            "a wrong order",
            one_key
                .failed("a")
                .last(|batch| batch.idempotent = false)
                .acked("b")
                .acked("a")
                .committed(2),
        ),
        (
            "a wrong amount",
            counted
                .fault(APP_KILL)
                .after(1)
                .fetched(1, 2)
                .requested("UPDATE totals", RequestResult::Answered)
                .committed(2)
                .with_store(&["3"]),
        ),
        (
            "an output of an aborted input",
            fetched_two("in => out")
                .stored("in", "c")
                .last_stored("in", BatchState::Aborted)
                .fetched(2, 3)
                .acked("abc")
                .committed(3),
        ),
        (
            "a stall",
            half_done()
                .committed(1)
                .fetched(1, 2)
                .fetched(1, 2)
                .alive_for(40),
        ),
        (
            "a torn transaction",
            late_commit.ended(BatchState::Aborted, 2),
        ),
    ]
}

#[test]
fn the_explanation_of_each_kind_of_error_matches_its_snapshot() {
    let mut text = String::new();
    for (name, run) in losses().into_iter().chain(wrong_outputs()) {
        let decoded = Recording::decode(&run.encode()).unwrap();
        let explained = explanation(run);
        assert_eq!(explanation(decoded), explained, "{name}");
        writeln!(text, "# {name}\n{explained}").unwrap();
    }
    insta::assert_snapshot!(text);
}

#[test]
fn a_kill_after_the_service_went_on_is_not_the_cause_of_a_loss() {
    let went_on = half_done()
        .committed(2)
        .stored("in", "c")
        .fetched(2, 3)
        .acked("c")
        .committed(3);
    assert_eq!(explanation(went_on.after(5).fault(APP_KILL)).cause, None);
}

#[test]
fn a_commit_while_the_producer_still_retries_is_too_early_and_the_kill_is_a_step() {
    let retrying = half_done().failed("b").committed(2).failed("b").after(3);
    let explanation = explanation(retrying.fault(APP_KILL).after(1));
    let cause = explanation.cause.unwrap();
    assert!(cause.contains("before its output was stored"), "{cause}");
    let mut texts = explanation.steps.iter().map(|step| &step.text);
    assert!(texts.any(|text| text.contains("kills the service")));
}

#[test]
fn the_topic_of_a_later_stage_is_not_suggested_for_dead_letters() {
    let is_suggested = |topic: &'static str| {
        let run = half_done()
            .after(1)
            .fault(APP_KILL)
            .after(1)
            .fetched(0, 0)
            .with(|run| run.traffic.fetches.last_mut().unwrap().partition.topic = topic.into())
            .acked("")
            .last(|batch| batch.partition.topic = topic.into());
        let report = run.committed(2).report();
        let hint = format!("add |{topic}");
        report.findings[0]
            .details
            .iter()
            .any(|detail| detail.contains(&hint))
    };
    assert!(is_suggested("in-dlt"));
    assert!(!is_suggested("middle"));
    assert!(!is_suggested("in-retry"));
}

#[test]
fn a_fetch_after_the_repeated_write_is_not_its_cause() {
    let repeated = || fetched_two("in => out").acked("aba").committed(2);
    assert_eq!(
        explanation(repeated().after(1).fetched(0, 2)),
        explanation(repeated().after(1))
    );
}

#[test]
fn a_held_write_is_explained_by_the_kill_of_its_broker() {
    let held = half_done()
        .fault(hold(FaultApi::Produce))
        .fault(KILL)
        .after(1);
    let cause = explanation(held.committed(2)).cause.unwrap();
    assert!(
        cause.starts_with("While a broker was unavailable"),
        "{cause}"
    );
}

#[test]
fn a_held_write_without_acks_is_explained_by_that_setting() {
    for hold in [
        ClientEffect::HoldWrites("out".into()),
        ClientEffect::HoldRequests(FaultApi::Produce),
    ] {
        let held = half_done()
            .last(|batch| batch.acks = 0)
            .fault(Fault::Client(ClientFault::for_all(hold)));
        let cause = explanation(held.committed(2).fault(APP_KILL))
            .cause
            .unwrap();
        assert!(cause.contains("acks=0"), "{cause}");
    }
}

#[test]
fn a_held_write_without_acks_to_an_intermediate_topic_is_explained_by_that_setting() {
    let hold = ClientFault::for_all(ClientEffect::HoldWrites("middle".into()));
    let run = half_done()
        .fetched(0, 0)
        .with(|run| run.traffic.fetches.last_mut().unwrap().partition.topic = "middle".into())
        .acked("")
        .last(|batch| {
            batch.partition.topic = "middle".into();
            batch.acks = 0;
        })
        .fault(Fault::Client(hold));
    let explanation = explanation(run.committed(2).fault(KILL));
    let cause = explanation.cause.unwrap();
    assert!(cause.contains("acks=0"), "{cause}");
    let marks = Vec::from_iter(explanation.steps.iter().filter_map(|step| step.mark));
    assert_eq!(
        marks,
        [chronik_report::Mark::Never],
        "the commit is no mistake"
    );
}

#[test]
fn a_commit_after_a_write_to_an_intermediate_topic_is_not_blamed() {
    let passed_on = half_done()
        .fetched(0, 0)
        .with(|run| run.traffic.fetches.last_mut().unwrap().partition.topic = "middle".into())
        .acked("")
        .last(|batch| batch.partition.topic = "middle".into());
    let explanation = explanation(passed_on.committed(2).fault(APP_KILL));
    assert_eq!(explanation.cause, None);
    assert!(explanation.fix.unwrap().contains("each stage"));
}

#[test]
fn a_write_without_acks_before_the_fetch_is_no_cause() {
    let hold = ClientFault::for_all(ClientEffect::HoldWrites("out".into()));
    let run = half_done()
        .last(|batch| batch.acks = 0)
        .after(1)
        .fetched(1, 2)
        .fault(Fault::Client(hold));
    let cause = explanation(run.committed(2).fault(APP_KILL)).cause.unwrap();
    assert!(cause.contains("before its output was stored"), "{cause}");
}

#[test]
fn a_kill_just_before_a_request_does_not_hide_that_the_service_ignored_its_failure() {
    let restarted = run()
        .expect("in -> exec:ids")
        .with_store(&["a"])
        .stored("in", "ab")
        .fault(APP_KILL);
    let failed = restarted
        .fetched(0, 2)
        .requested("BEGIN", RequestResult::NoResponse);
    let cause = explanation(failed.committed(2)).cause.unwrap();
    assert!(
        cause.starts_with("A request to the dependency failed"),
        "{cause}"
    );
}

#[test]
fn only_a_known_library_gets_a_fix_in_its_own_words() {
    let libraries = |run| {
        let mut names: Vec<_> = explanation(run)
            .client_fixes
            .into_iter()
            .map(|fix| fix.library)
            .collect();
        names.dedup();
        names
    };
    let java = || committed_first().with_software("apache-kafka-java 4.4.0");
    assert_eq!(libraries(committed_first()), [""; 0]);
    assert_eq!(
        libraries(committed_first().with_software("kgo v1.22.6")),
        ["franz-go"]
    );
    assert_eq!(libraries(java()), ["Java", "Spring Kafka"]);
    assert_eq!(
        libraries(java().logged("at org.springframework.kafka")),
        ["Spring Kafka"]
    );
}

#[test]
fn a_step_has_the_log_lines_about_its_record_and_its_errors() {
    let run = fetched_two("in -> out")
        .acked("a")
        .logged("1")
        .logged("2")
        .logged("got b")
        .logged("2027-01-09T05:00:00.123Z ERROR 77 --- [shop] [main] o.s.k.Listener : timeout")
        .committed(2)
        .logged("later");
    let steps = explanation(run).steps;
    assert_eq!(steps[0].log, ["got b", "ERROR timeout"]);
    assert_eq!(steps[1].log, ["later"]);
}

#[test]
fn a_request_belongs_to_the_instance_that_has_opened_its_connection() {
    let life = |number, earlier_connections, started| InstanceLife {
        number,
        earlier_connections,
        started: Duration::from_secs(started),
        ended: None,
    };
    let fetchers = |closed: &[(u64, Duration)]| {
        let run = fetched_two("in => out")
            .acked("ab")
            .after(1)
            .fetched(0, 2)
            .acked("ab")
            .committed(2)
            .with(|run| {
                run.traffic.fetches[0].connection = 1;
                run.traffic.fetches[1].connection = 2;
                run.traffic.closed = closed.iter().copied().collect();
                run.service.instances = vec![life(1, 0, 0), life(2, 1, 2)];
            });
        let steps = explanation(run).steps.into_iter();
        steps
            .filter(|step| step.text.contains("fetches"))
            .map(|step| step.from.name)
            .collect::<Vec<_>>()
    };
    assert_eq!(fetchers(&[]), ["the service", "the second instance"]);
    let older_reconnects = [(1, Duration::from_millis(2500))];
    assert_eq!(
        fetchers(&older_reconnects),
        ["the service", "one of the instances"]
    );
}

#[test]
fn a_warning_that_restates_the_cause_is_not_shown() {
    let shown = |run: Run| {
        let report = run.report();
        assert!(report.has(EarlyCommit));
        let sections = report.sections();
        sections
            .iter()
            .flat_map(|section| &section.findings)
            .any(|finding| finding.kind == EarlyCommit)
    };
    let early = || fetched_two("in -> out").committed(2);
    assert!(shown(early().acked("ab")));
    assert!(!shown(early().acked("a").fault(APP_KILL)));
}

#[test]
fn the_page_and_the_junit_file_have_the_explanation_and_escape_recorded_text() {
    let report = committed_first()
        .logged(HOSTILE)
        .with(|run| run.traffic.clients[0].id = HOSTILE.into())
        .report();
    let cause = report.explanation().unwrap().cause.as_deref().unwrap();
    let (_, end_of_cause) = cause.split_once('\'').unwrap();
    for document in [application_html(&report), application_junit(&report)] {
        assert!(
            document.contains(end_of_cause) && !document.contains(HOSTILE),
            "{document}"
        );
    }
}
