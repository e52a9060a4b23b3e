//! `group`, and the options of `topic`, `produce` and `consume` that users know from rpk and kcat.

use serde_json::json;

use crate::support::user::User;
use crate::support::wait::until;

fn with_ten_orders() -> User {
    let user = User::new();
    user.up(&[]);
    user.script(r#"chronik-dev topic create orders -p 2; seq 10 | sed 's/.*/{"value": &, "timestamp": &}/' | chronik-dev produce orders --format json"#);
    user
}

#[tokio::test]
async fn the_group_commands_show_lag_and_change_only_groups_without_members() {
    let user = with_ten_orders();
    user.script("chronik-dev consume orders -g billing --from-beginning -n 3; chronik-dev kill leader:orders/0");
    until("the lag is known", async || {
        let groups = user.data(&["group", "list"]);
        (groups[0]["lag"].as_i64() > Some(0))
            .then_some(())
            .ok_or(groups.to_string())
    })
    .await;
    for (to, lag) in [("end", 0), ("4", 2), ("@8", 3), ("start", 10)] {
        assert_eq!(
            user.data(&["group", "reset", "billing", "--topic", "orders", "--to", to])["lag"],
            lag,
            "{to}"
        );
    }
    user.script("chronik-dev group delete billing");
    user.expect("chronik-dev group describe billing", 5, "no group");

    let mut consumer = user.spawn(&["consume", "orders", "-g", "billing", "--from-beginning"]);
    consumer.stdout.next().unwrap().unwrap();
    assert_eq!(
        user.data(&["group", "describe", "billing"])["members"][0]["assignment"],
        json!({ "orders": [0, 1] })
    );
    user.expect("chronik-dev group delete billing", 5, "has 1 member");
    user.expect(
        "chronik-dev group reset billing --to end",
        5,
        "has 1 member",
    );
}

#[test]
fn the_consume_command_prints_the_last_records_until_the_topic_is_emptied() {
    let user = with_ten_orders();
    assert_eq!(
        user.script("chronik-dev consume orders --last 3 | sort -n"),
        "8\n9\n10\n"
    );
    assert_eq!(
        user.script("chronik-dev consume orders -o -1 | sort -n"),
        "9\n10\n"
    );
    assert_eq!(
        user.script("chronik-dev topic truncate orders; chronik-dev consume orders --last 3"),
        ""
    );
}

#[test]
fn the_produce_command_plays_back_the_json_output_of_the_consume_command() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.script("chronik-dev topic create a; chronik-dev topic create a b --if-not-exists");
    user.script(r"printf 'k:\377\000\ngone:\n' | chronik-dev produce a -K : -Z -H h=v");
    user.script("chronik-dev consume a -o 0 --format json | chronik-dev produce b --format json");
    let [first, copy] =
        ["a", "b"].map(|topic| user.data(&["consume", topic, "-o", "0"])["messages"].take());
    assert_eq!(first, copy);
    assert_eq!(copy[0]["value_base64"], "/wA=");
    assert_eq!(
        copy[1],
        json!({ "partition": 0, "offset": 1, "timestamp": first[1]["timestamp"], "key": "gone", "value": null, "headers": [{ "key": "h", "value": "v" }] })
    );
    user.expect(
        r#"printf '{"value": 1}\nx\n{"value": 3}\n' | chronik-dev produce b --format json"#,
        2,
        "1 record acked before it",
    );
}

#[test]
fn a_group_consumer_skips_to_the_log_start_if_its_offset_was_deleted() {
    let user = with_ten_orders();
    user.script("chronik-dev group reset g --topic orders --to 1; chronik-dev topic truncate orders; echo new | chronik-dev produce orders");
    assert_eq!(user.script("chronik-dev consume orders -g g -n 1"), "new\n");
}

#[test]
fn the_consume_command_starts_at_a_named_place_or_a_time() {
    let user = with_ten_orders();
    user.script("echo new | chronik-dev produce orders -k k -H a=1");
    for (offset, count) in [("start", 11), ("@8", 4), ("@-1h", 1), ("@9999-01-01", 0)] {
        assert_eq!(
            user.data(&["consume", "orders", "-o", offset])["count"],
            count,
            "{offset}"
        );
    }
    for format in ["{key} {value} {headers}", r"%k %v %h\n"] {
        assert_eq!(
            user.ok(&["consume", "orders", "-o", "@-1h", "--format", format]),
            "k new a=1\n"
        );
    }
}

#[test]
fn the_consume_command_says_that_it_waits_for_new_records() {
    let user = with_ten_orders();
    let mut consumer = user.spawn(&["consume", "orders", "-n", "1"]);
    let note = consumer.stderr.next().unwrap().unwrap();
    assert!(note.contains("--from-beginning"), "{note}");
    user.script("echo new | chronik-dev produce orders");
    assert_eq!(consumer.stdout.next().unwrap().unwrap(), "new");
}

#[test]
fn several_topics_or_groups_are_deleted_only_if_all_exist() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.script("chronik-dev topic create a b c; chronik-dev topic alter a -p 4");
    user.script("for group in a b; do chronik-dev group reset $group --topic a --to end; done");
    for kind in ["group", "topic"] {
        user.fails(&[kind, "delete", "a", "nope"], 5, "nope");
        assert_eq!(
            user.data(&[kind, "delete", "a", "b", "a"]),
            json!({ "name": "a", "deleted": ["a", "b"] })
        );
        user.fails(&[kind, "describe", "b"], 5, "there is no");
    }
    assert_eq!(
        user.data(&["topic", "delete", "a", "c", "--if-exists"])["deleted"],
        json!(["c"])
    );
}

#[test]
fn the_logs_command_prints_only_the_last_lines_with_tail() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["down"]);
    assert_eq!(
        user.ok(&["logs", "--tail", "2"]),
        user.script("chronik-dev logs | tail -n 2")
    );
}
