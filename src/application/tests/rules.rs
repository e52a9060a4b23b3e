//! The states of inputs, and the evidence that a PASS needs.

use super::*;
use chronik_report::Conclusion;
use chronik_supervisor::FaultApi;
use chronik_supervisor::traffic::{ProducerEpoch, TransactionEnd};

fn fetched_two(rule: &str) -> Run {
    run().expect(rule).stored("in", "ab").fetched(0, 2)
}

#[test]
fn the_check_reports_missing_output_if_a_service_loses_an_input_record() {
    fetched_two("in => out").acked("ab").committed(2).finds(&[]);
    fetched_two("in -> out").acked("aba").finds(&[]);
    fetched_two("in => out")
        .acked("aba")
        .finds(&[RepeatedOutput]);
    let report = fetched_two("in -> out")
        .committed(2)
        .acked("a")
        .fault(APP_KILL)
        .finds(&[MissingOutput, EarlyCommit]);
    let record = report.explanation().unwrap().record.as_deref();
    assert_eq!(record, Some("in/0 offset 1 (\"b\")"));
    let page = application_html(&report);
    assert!(page.contains("&lt;app&gt;") && !page.contains("<app>"));
}

#[test]
fn an_expect_rule_can_select_a_nested_json_field_as_the_record_id() {
    let Rule { input, .. } = "shop.orders.order.id->b".parse().unwrap();
    assert_eq!(
        input.topic(|name| ["shop", "shop.orders"].contains(&name)),
        Some("shop.orders")
    );
    let key = |id: &str| {
        crate::outcome::id_of(
            &input,
            "shop.orders",
            &record(0, &format!(r#"{{"order":{{"id": {id}}}}}"#)),
        )
    };
    assert_eq!(
        [key("7"), key("\"7\""), key("null"), key("}")],
        [Some("7".into()), Some("7".into()), None, None]
    );
    for wrong in ["a", "a ->", "a -> b -> c"] {
        assert!(wrong.parse::<Rule>().is_err());
    }
}

#[test]
fn a_consumer_is_reported_as_stuck_after_30_seconds_without_an_offset_commit() {
    let behind = || fetched_two("in -> out").acked("a").committed(1);
    behind().alive_for(29).finds(&[StuckGroup]);
    behind().alive_for(28).finds(&[Pending]);
    behind().after(60).finds(&[Pending]);
    behind()
        .after(20)
        .fault(KILL)
        .alive_for(20)
        .finds(&[Pending]);
}

#[test]
fn the_checker_does_not_report_a_slow_but_progressing_application_as_stuck() {
    fetched_two("in -> out")
        .after(25)
        .acked("a")
        .alive_for(25)
        .finds(&[Pending]);
    let rare = || {
        fetched_two("in -> out")
            .acked("a")
            .committed(0)
            .after(29)
            .committed(1)
    };
    rare().alive_for(88).finds(&[Pending]);
    rare().alive_for(89).finds(&[StuckGroup]);
}

#[test]
fn the_checker_reports_a_group_as_stuck_if_its_committed_offset_stays_below_the_log_end() {
    let sink = || run().stored("in", "ab").fetched(0, 2);
    sink().committed(1).alive_for(30).finds(&[StuckGroup]);
    sink().committed(2).alive_for(30).finds(&[]);
    assert_eq!(sink().alive_for(60).finds(&[]).findings[0].kind, NotChecked);
}

#[test]
fn the_checker_reports_missing_output_if_the_transaction_that_wrote_it_was_aborted() {
    let with = |state| {
        fetched_two("in => out")
            .acked("a")
            .last_stored("out", state)
            .acked("b")
            .committed(2)
    };
    with(BatchState::Open).finds(&[Pending]);
    with(BatchState::Aborted).finds(&[MissingOutput]);
}

#[test]
fn the_exactly_once_check_reports_an_output_record_with_no_matching_input() {
    fetched_two("in => out")
        .acked("abc")
        .finds(&[UnexpectedOutput]);
    fetched_two("in -> out").acked("abc").finds(&[]);
    let dirty = |rule| {
        fetched_two(rule)
            .stored("in", "c")
            .last_stored("in", BatchState::Aborted)
            .acked("abc")
    };
    dirty("in => out").finds(&[UnexpectedOutput]);
    assert_eq!(
        dirty("in -> out").finds(&[AbortedInput]).conclusion(),
        Conclusion::Pass
    );
}

#[test]
fn the_at_least_once_check_is_unknown_if_two_input_records_have_the_same_id() {
    let with = |rule, outputs| {
        run()
            .expect(rule)
            .stored("in", "aa")
            .fetched(0, 2)
            .acked(outputs)
            .committed(2)
    };
    with("in => out", "aa").finds(&[]);
    with("in => out", "a").finds(&[MissingOutput]);
    with("in -> out", "aa").finds(&[Undecided]);
}

#[test]
fn an_expect_rule_with_several_destinations_accepts_a_record_in_any_of_them() {
    let listing = || Listing {
        ids: vec!["b".into()],
        ..Listing::default()
    };
    let with = |rule| {
        fetched_two(rule)
            .acked("a")
            .stored("dead", "b")
            .committed(2)
            .with(|run| {
                run.topics.listings = [(Side::Command("ls | sort".into()), listing())].into();
            })
    };
    with("in => out").finds(&[MissingOutput]);
    with("in => out|dead").finds(&[]);
    with("in => out|exec:ls | sort").finds(&[]);
}

#[test]
fn a_uuid_matches_in_any_notation() {
    let stored_as = |id: &str| {
        fetched_two("in => exec:ls").committed(2).with(|run| {
            run.log("in").batches[0].records[1].ids =
                vec![Some("3FA85F6457174562B3FC2C963F66AFA6".into())];
            let listing = Listing {
                ids: vec!["a".into(), id.into()],
                ..Listing::default()
            };
            run.topics.listings = [(Side::Command("ls".into()), listing)].into();
        })
    };
    stored_as("3fa85f64-5717-4562-b3fc-2c963f66afa6").finds(&[]);
    stored_as("a").finds(&[MissingOutput, RepeatedOutput]);
}

#[test]
fn the_per_key_order_check_passes_if_an_application_produces_an_earlier_record_again() {
    let two_keys = || fetched_two("in -> out in order");
    let one_key =
        || two_keys().with(|run| run.log("in").batches[0].records[1].key = Some("a".into()));
    one_key().acked("aba").finds(&[]);
    one_key().acked("bab").finds(&[OutOfOrder]);
    two_keys().acked("ab").finds(&[Undecided]);
}

#[test]
fn the_checker_reports_an_application_kill_as_ineffective_if_no_connection_closes() {
    let killed = || run().acked("a").fault(APP_KILL).requests(RunFault::AppKill);
    killed().finds(&[NoFault]);
    killed()
        .after(5)
        .acked("b")
        .last(|batch| batch.connection = 1)
        .fault(APP_KILL)
        .with(|run| run.traffic.closed = [(0, run.traffic.now), (1, run.traffic.now)].into())
        .finds(&[NoFault]);
    killed()
        .with(|run| run.traffic.closed = [(0, run.traffic.now)].into())
        .finds(&[]);
}

#[test]
fn decoding_recorded_traffic_fails_if_a_batch_refers_to_an_unknown_client() {
    let recording = run().acked("a");
    assert!(Recording::decode(&recording.encode()).is_some());
    assert!(Recording::decode(&recording.last(|batch| batch.client = 1).encode()).is_none());
}

#[test]
fn the_checker_reports_a_loss_if_a_non_committing_consumer_skips_an_input_record() {
    fetched_two("in -> out")
        .acked("b")
        .alive_for(30)
        .finds(&[MissingOutput]);
    fetched_two("in -> out")
        .acked("b")
        .committed(0)
        .alive_for(30)
        .finds(&[StuckGroup]);
}

/// The files are from `crash-test --report` on the services of `examples/mistakes`.
#[test]
fn the_checker_finds_missing_and_repeated_output_in_recordings_of_buggy_applications() {
    let worst = |bytes: &[u8]| {
        let report = Recording::decode(bytes).unwrap().report();
        report
            .findings
            .first()
            .filter(|finding| finding.severity <= Severity::Unknown)
            .map(|finding| finding.kind)
    };
    assert_eq!(
        worst(include_bytes!("recordings/off-by-one-bug.msgpack")),
        Some(MissingOutput)
    );
    assert_eq!(
        worst(include_bytes!("recordings/offsets-outside-bug.msgpack")),
        Some(RepeatedOutput)
    );
    assert_eq!(
        worst(include_bytes!("recordings/offsets-outside-fixed.msgpack")),
        None
    );
}

#[test]
fn the_checker_accepts_duplicates_in_the_intermediate_topic_of_a_pipeline() {
    let second = || fetched_two("out -> dead").acked("aba").stored("dead", "ab");
    second().finds(&[Undecided]);
    second().expect("in -> out").finds(&[]);
}

#[test]
fn the_advice_for_a_lost_record_distinguishes_offset_commits_before_and_after_a_kill() {
    let advice = |run: Run| {
        run.finds(&[MissingOutput])
            .explanation()
            .unwrap()
            .to_string()
    };
    let behind = || fetched_two("in -> out").acked("a");
    let restarted = behind()
        .fault(APP_KILL)
        .after(1)
        .fetched(2, 2)
        .with(|run| run.traffic.fetches[1].connection = 1)
        .committed(2);
    assert!(advice(behind().committed(2).fault(APP_KILL)).contains("only then commit"));
    assert!(advice(restarted).contains("began past the record"));
}

#[test]
fn the_checker_accepts_output_after_the_offset_commit_if_the_app_was_killed_in_between() {
    let committed = || fetched_two("in -> out").committed(2);
    committed().acked("ab").finds(&[EarlyCommit]);
    committed().fault(APP_KILL).after(1).acked("ab").finds(&[]);
}

#[test]
fn an_input_in_a_changelog_may_be_committed_before_its_output() {
    let written_to = |topic| {
        fetched_two("in -> out")
            .sent("ab", BatchResult::Acked { offset: 0 })
            .last(|batch| batch.partition = partition(topic))
            .committed(2)
            .acked("ab")
            .report()
    };
    assert!(!written_to("join-store-changelog").has(EarlyCommit));
    assert!(written_to("audit").has(EarlyCommit));
}

#[test]
fn a_commit_after_a_write_to_a_topic_that_the_service_consumes_is_undecided() {
    let consumes_middle = || {
        fetched_two("in -> out")
            .fetched(0, 0)
            .with(|run| run.traffic.fetches.last_mut().unwrap().partition = partition("middle"))
    };
    let two_stages = consumes_middle()
        .sent("ab", BatchResult::Acked { offset: 0 })
        .last(|batch| batch.partition = partition("middle"));
    let verdicts = [two_stages, consumes_middle()]
        .map(|run| run.committed(2).acked("ab").report().conclusion());
    assert_eq!(verdicts, [Conclusion::Unknown, Conclusion::Fail]);
}

#[test]
fn the_advice_for_a_lost_record_depends_on_what_happened_after_its_fetch() {
    let assert_advice = |run: Run, advice| {
        let details = run.report().explanation().unwrap().to_string();
        assert!(details.contains(advice), "{details}");
    };
    let lose_one = |run: Run| {
        run.expect("in -> out")
            .stored("in", "ab")
            .fetched(0, 2)
            .acked("a")
            .committed(2)
    };
    let with_incident = |kind| {
        lose_one(run()).with(|run| {
            run.traffic.incidents.push(Incident {
                client: 0,
                at: Duration::from_secs(1),
                kind,
            });
        })
    };

    assert_advice(lose_one(run()).fault(APP_KILL), "only then commit");
    assert_advice(
        with_incident(IncidentKind::Rebalance),
        "partitions are revoked",
    );
    let aborted = with_incident(IncidentKind::Error(FaultApi::TxnOffsetCommit, 22))
        .with(|run| run.traffic.commits[0].transactional = true);
    assert_advice(aborted, "back to its committed offset");
    let stopping = run().fault(Fault::Application(ServiceFault::Stop)).after(1);
    assert_advice(
        lose_one(stopping)
            .disconnected()
            .fault(Fault::Application(ServiceFault::Exit)),
        "on SIGTERM",
    );
}

#[test]
fn a_group_is_stuck_if_its_remaining_member_never_fetches_the_partition_of_a_stopped_one() {
    let behind = || fetched_two("in -> out").acked("a").committed(1);
    behind().disconnected().alive_for(40).finds(&[Pending]);
    behind()
        .fetched(2, 2)
        .with(|run| run.traffic.fetches[1].connection = 1)
        .disconnected()
        .alive_for(40)
        .finds(&[StuckGroup]);
}

#[test]
fn a_consumer_that_rebalances_for_30_seconds_without_a_commit_is_stuck() {
    use chronik_supervisor::traffic::{Incident, IncidentKind};
    let rejoin = |run: Run, _| {
        run.fetched(0, 2).alive_for(10).with(|run| {
            let at = run.traffic.now;
            run.traffic.incidents.push(Incident {
                client: 0,
                at,
                kind: IncidentKind::Rebalance,
            });
        })
    };
    let looping = |times| (0..times).fold(fetched_two("in -> out").acked("a"), rejoin);
    let report = looping(4).finds(&[FindingKind::RebalanceLoop, ConsumedAgain]);
    assert!(
        report
            .explanation()
            .unwrap()
            .to_string()
            .contains("max.poll.interval.ms")
    );
    looping(3).finds(&[Pending, ConsumedAgain]);
    looping(4).committed(1).finds(&[Pending, ConsumedAgain]);
}

#[test]
fn a_bad_input_may_be_skipped_or_passed_on_but_the_next_record_must_arrive() {
    let first_is_bad = || {
        fetched_two("in => out|dead")
            .with(|run| run.topics.bad_inputs = [(partition("in"), [0].into())].into())
            .with(|run| run.topics.has_unreadable_input = true)
    };
    first_is_bad().acked("b").committed(2).finds(&[]);
    first_is_bad()
        .stored("dead", "a")
        .acked("b")
        .committed(2)
        .finds(&[]);
    first_is_bad().committed(2).finds(&[MissingOutput]);
}

#[test]
fn an_output_without_an_id_is_no_doubt_about_later_inputs() {
    let with_marker = || {
        fetched_two("in -> out|dead")
            .acked("a")
            .stored("dead", "x")
            .with(|run| run.log("dead").batches[0].records[0].ids = vec![None])
            .committed(2)
    };
    with_marker().finds(&[Undecided]);
    with_marker()
        .with(|run| run.topics.settled_ends = [(partition("dead"), 1)].into())
        .finds(&[MissingOutput]);
}

#[test]
fn a_crash_test_notes_an_output_of_a_rule_that_gets_no_record() {
    let first_is_dead = || {
        fetched_two("in -> out|dead")
            .stored("dead", "a")
            .with(|run| run.crash_test = Some(CrashTestResult::default()))
    };
    first_is_dead().acked("b").finds(&[]);
    let report = first_is_dead().stored("dead", "b").report();
    assert!(
        report.findings[0]
            .message
            .contains("no record of the test went to out")
    );
}

#[test]
fn the_offsets_of_an_aborted_transaction_do_not_count_as_a_commit() {
    let mut recording = fetched_two("in -> out")
        .committed(1)
        .after(5)
        .acked("b")
        .committed(2);
    recording.traffic.commits[0].transactional = true;
    let commits = recording.traffic.commits.clone();
    recording.traffic.transaction_ends.push(TransactionEnd {
        producer: ProducerEpoch { id: 1, epoch: 0 },
        is_commit: false,
        is_acked: true,
        is_late: false,
        connection: 1,
        idle_since: commits[0].at,
        sent: commits[0].at,
    });
    let report = recording.report();
    let steps = &report.explanation().unwrap().steps;
    let commit = steps
        .iter()
        .find(|step| step.text.contains("commits"))
        .unwrap();
    assert_eq!(commit.at.unwrap().duration(), commits[1].at);
}
