//! The states of inputs, and the evidence that a PASS needs.

use super::*;

fn fetched_two(rule: &str) -> Run {
    run().expect(rule).stored("in", "ab").fetched(0, 2)
}

#[test]
fn an_input_committed_without_its_output_record_is_reported() {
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
    let story = "fetched by <app> at 0.00 s, committed at 1.00 s, app-kill at 3.00 s";
    assert_eq!(
        report.findings[0].details[0],
        format!("in/0 offset 1 (\"b\"): {story}")
    );
    let page = application_html(&report);
    assert!(page.contains("&lt;app&gt;") && !page.contains("<app>"));
}

#[test]
fn a_rule_operand_names_a_topic_and_a_json_field() {
    let Rule { input, .. } = "shop.orders.order.id->b".parse().unwrap();
    assert_eq!(
        input.topic(|name| ["shop", "shop.orders"].contains(&name)),
        Some("shop.orders")
    );
    let key = |id: &str| {
        input.id_of(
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
fn an_uncommitted_input_is_stuck_only_after_30_s_with_a_live_consumer_and_no_fault() {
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
fn a_service_that_writes_outputs_or_commits_rarely_is_not_stuck() {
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
fn a_consumer_without_a_rule_is_judged_by_its_commits() {
    let sink = || run().stored("in", "ab").fetched(0, 2);
    sink().committed(1).alive_for(30).finds(&[StuckGroup]);
    sink().committed(2).alive_for(30).finds(&[]);
    assert_eq!(sink().alive_for(60).finds(&[]).findings[0].kind, NotChecked);
}

#[test]
fn an_output_in_an_open_transaction_is_pending_and_an_aborted_one_is_lost() {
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
fn only_exactly_once_rejects_outputs_without_a_committed_input() {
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
fn repeated_ids_are_counted_for_exactly_once_and_undecided_for_at_least_once() {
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
fn an_output_may_be_a_dead_letter_or_a_line_of_a_command() {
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
                run.topics.listings = [(Side::Command("ls | sort".into()), listing())].into()
            })
    };
    with("in => out").finds(&[MissingOutput]);
    with("in => out|dead").finds(&[]);
    with("in => out|exec:ls | sort").finds(&[]);
}

#[test]
fn order_is_judged_by_the_first_output_of_each_record_of_a_key() {
    let two_keys = || fetched_two("in -> out in order");
    let one_key =
        || two_keys().with(|run| run.log("in").batches[0].records[1].key = Some("a".into()));
    one_key().acked("aba").finds(&[]);
    one_key().acked("bab").finds(&[OutOfOrder]);
    two_keys().acked("ab").finds(&[Undecided]);
}

#[test]
fn a_kill_counts_only_if_it_closes_a_connection() {
    let killed = || {
        run()
            .acked("a")
            .fault(APP_KILL)
            .with(|run| run.options.faults.push(ApplicationFault::AppKill))
    };
    killed().finds(&[NoFault]);
    killed()
        .with(|run| run.traffic.closed = [(0, run.traffic.now)].into())
        .finds(&[]);
}

#[test]
fn a_recording_that_names_an_unknown_client_does_not_load() {
    let recording = run().acked("a");
    assert!(Recording::decode(&recording.encode()).is_some());
    assert!(Recording::decode(&recording.last(|batch| batch.client = 1).encode()).is_none());
}
