//! `crash-test` finds out the setup of a service, and each hint for what is still missing leads to a verdict.

use std::fs;

use serde_json::Value;

use crate::crash_test::{COPIES_ALL, COPY_RULE, SINK_RULE, crash_test, crash_test_with};
use crate::services::prepare_sink;
use crate::support::user::{SINK, User};

const NO_FAULT: &str = "--only=no-fault";
const ORDER_SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "string"}, {"name": "amount", "type": "int"}]}"#;

/// Stores the key of each record whose `KEY VALUE` matches `pattern`, and prints `complaint` for each other record.
fn picky_sink(pattern: &str, complaint: &str) -> String {
    format!(
        r#"touch ids; $BIN consume a --group g --from-beginning --follow --format '{{key}} {{value}}' | while read -r key value; do
            if echo "$key $value" | grep -Eq '{pattern}'; then echo $key >> ids; else echo 'ERROR {complaint}'; fi
        done"#
    )
}

fn write(user: &User, name: &str, text: &str) {
    fs::write(user.path("tmp").join(name), text).unwrap();
}

/// The lines for chronik.toml in the error of a test that has no verdict.
fn suggested_lines((code, envelope): (i32, Value)) -> String {
    assert_eq!(code, 5, "{envelope}");
    let mut hints = envelope["error"]["hints"].as_array().unwrap().iter();
    let lines = hints.find_map(|hint| hint.as_str()?.strip_prefix("add this to chronik.toml:"));
    lines.unwrap_or_else(|| panic!("{envelope}")).to_owned()
}

/// Makes the suggestion for this key count.
fn uncomment(lines: &str, key: &str) -> String {
    let comment = format!("\n# {key} = ");
    assert!(lines.contains(&comment), "{lines}");
    lines.replace(&comment, &format!("\n{key} = "))
}

fn assert_passes((code, verdict): (i32, Value)) {
    assert_eq!(code, 0, "{verdict}");
}

#[test]
fn a_service_that_rejects_the_records_gets_the_line_for_samples() {
    let user = User::new();
    let attempt = || {
        crash_test(
            &user,
            &[SINK_RULE, NO_FAULT],
            &picky_sink("amount", "no amount"),
        )
    };
    write(&user, "chronik.toml", &suggested_lines(attempt()));
    write(&user, "a.jsonl", r#"{"amount": 5}"#);
    assert_passes(attempt());
}

#[test]
fn a_service_that_has_not_even_created_its_store_gets_the_line_for_samples() {
    let service = picky_sink("amount", "no amount").replace("touch ids;", "");
    let attempt = crash_test(&User::new(), &[SINK_RULE, NO_FAULT], &service);
    assert!(suggested_lines(attempt).contains("\nfeed = "));
}

#[test]
fn a_service_that_expects_a_schema_gets_the_lines_for_it_and_samples_from_it() {
    let user = User::new();
    let service = picky_sink("amount", "Unknown magic byte!");
    let attempt = || crash_test(&user, &[SINK_RULE, NO_FAULT], &service);
    write(&user, "chronik.toml", &suggested_lines(attempt()));
    write(&user, "a.avsc", ORDER_SCHEMA);
    assert_passes(attempt());
}

#[test]
fn the_records_of_a_seed_are_the_samples_and_keep_their_key_equal_to_a_field() {
    let user = User::new();
    write(&user, "chronik.toml", "[topics.a]\nseed = 'seed.jsonl'");
    write(
        &user,
        "seed.jsonl",
        r#"{"key": "c-1", "value": {"customer": "c-1"}}"#,
    );
    let service = picky_sink(r#"^(c-[0-9]+) .*"customer": ?"\1""#, "wrong key");
    assert_passes(crash_test(&user, &[SINK_RULE, NO_FAULT], &service));
}

#[test]
fn a_service_that_rejects_long_ids_gets_the_line_for_short_ones() {
    let user = User::new();
    write(&user, "samples", "{}");
    let service = picky_sink("^[0-9]{1,5} ", "smallint out of range");
    let attempt = || crash_test(&user, &["--feed=a=samples", SINK_RULE, NO_FAULT], &service);
    write(&user, "chronik.toml", &suggested_lines(attempt()));
    assert_passes(attempt());
}

#[test]
fn a_service_that_sends_all_records_to_its_dead_letters_gets_the_line_for_samples() {
    let user = User::new();
    let service = r#"$BIN consume a --group g --from-beginning --follow | while read -r value; do
        case $value in *amount*) topic=b;; *) topic=dead;; esac; echo "$value" | $BIN produce $topic; done"#;
    let attempt = || crash_test(&user, &["--expect=a.id -> dead.id|b.id", NO_FAULT], service);
    write(&user, "chronik.toml", &suggested_lines(attempt()));
    write(&user, "a.jsonl", r#"{"amount": 5}"#);
    assert_passes(attempt());
}

#[test]
fn a_service_with_a_store_that_the_test_cannot_search_gets_the_line_for_a_rule() {
    let user = User::new();
    let attempt = || crash_test(&user, &[NO_FAULT], SINK);
    let lines = uncomment(&suggested_lines(attempt()), "expect");
    write(&user, "chronik.toml", &lines.replace("./ids.sh", "cat ids"));
    assert_passes(attempt());
}

#[test]
fn a_service_that_flushes_late_gets_the_line_for_a_longer_wait() {
    // The timer starts at the first record, so that a slow start does not shorten the delay.
    const FLUSH: &str =
        "until [ -s ids.late ]; do sleep 0.1; done; while sleep 8; do cp ids.late ids; done";
    let user = User::new();
    let service = format!("touch ids; rm -f ids.late; {SINK}.late & {FLUSH}");
    let lines = suggested_lines(crash_test(&user, &[SINK_RULE, NO_FAULT], &service));
    write(&user, "chronik.toml", &uncomment(&lines, "settle"));
    write(&user, "service", &service);
    let test = format!(
        "cd {} && BIN=chronik-dev chronik-dev crash-test '{SINK_RULE}' {NO_FAULT} -- sh service",
        user.path("tmp").display()
    );
    user.expect(&test, 0, "PASS");
}

#[test]
fn a_service_with_the_offsets_of_an_earlier_test_gets_the_line_for_a_reset() {
    let user = User::new();
    write(&user, "offset", "500");
    let service = "$BIN consume a --offset $(cat offset) --follow --format '{key}' >> ids";
    let attempt = || crash_test(&user, &[SINK_RULE, NO_FAULT], service);
    let lines = suggested_lines(attempt());
    write(
        &user,
        "chronik.toml",
        &lines.replace("./reset.sh", "echo 0 > offset"),
    );
    assert_passes(attempt());
}

#[test]
fn a_service_that_reads_no_topic_gets_the_lines_for_a_feed_command() {
    let user = User::new();
    write(&user, "outbox", "");
    let service = "$BIN topic list; tail -n +1 -f outbox | $BIN produce b";
    let attempt = || crash_test(&user, &[NO_FAULT, "--timeout=5s"], service);
    let feed = r#"seq -f '{\"id\":%.0f}' $FEED_FIRST $((FEED_FIRST + FEED_COUNT - 1)) >> outbox"#;
    let lines = suggested_lines(attempt())
        .replace("./feed.sh", feed)
        .replace("postgres:TABLE.COLUMN", "exec:tr -dc '0-9\\\\n' < outbox")
        .replace("TOPIC.FIELD", "b.id");
    write(&user, "chronik.toml", &lines);
    assert_passes(attempt());
}

#[test]
fn a_service_that_looks_up_each_record_gets_the_line_for_a_feed_command() {
    let user = User::new();
    write(&user, "rows", "");
    write(&user, "ids", "");
    let look_up = "if grep -q $order rows; then echo $order >> ids; else echo row not found; fi";
    let service = format!(
        "$BIN consume a --group g --from-beginning --follow | while read order; do {look_up}; done"
    );
    let rule = "--expect=a.id => exec:tr -dc '0-9\\n' < ids";
    let attempt = || crash_test(&user, &[rule, NO_FAULT], &service);
    let create_rows = r#"seq -f '{"id":%.0f}' $FEED_FIRST $((FEED_FIRST + FEED_COUNT - 1)) > new; cat new >> rows"#;
    write(
        &user,
        "feed.sh",
        &format!("{create_rows}; $BIN produce a < new"),
    );
    let lines = uncomment(&suggested_lines(attempt()), "feed_command");
    write(
        &user,
        "chronik.toml",
        &lines.replace("./feed.sh", "sh feed.sh"),
    );
    assert_passes(attempt());
}

#[test]
fn a_service_that_reads_one_partition_gets_the_option_for_that_with_the_line_for_a_rule() {
    let user = User::new();
    let service = "$BIN consume a --partition 0 --from-beginning --follow --format '{key}' >> ids";
    let first = crash_test(&user, &[NO_FAULT, "--timeout=10s"], service);
    assert!(
        first.1.to_string().contains("add --topic a:1"),
        "{}",
        first.1
    );
    let lines = uncomment(&suggested_lines(first), "expect");
    write(
        &user,
        "chronik.toml",
        &lines.replace("./ids.sh", "cat ids").replace("a.id", "a"),
    );
    assert_passes(crash_test(&user, &[NO_FAULT, "--topic=a:1"], service));
}

#[test]
fn a_service_that_creates_a_topic_with_one_replica_gets_the_option_that_lets_a_broker_be_killed() {
    let user = User::new();
    let service = format!("$BIN topic create log --if-not-exists -p 3 -r 1; {COPIES_ALL}");
    let options = [COPY_RULE, "--only=leader-kill", "--topic=log:3"];
    let (_, first) = crash_test(&user, &options[..2], &service);
    assert!(first.to_string().contains("add --topic log:3"), "{first}");
    let (_, second) = crash_test(&user, &options, &service);
    assert_eq!(second["data"]["rounds"][1]["result"], "pass", "{second}");
}

#[test]
fn a_dead_letter_with_its_id_in_another_field_is_no_loss_and_gets_the_side_for_that_field() {
    let user = User::new();
    // The service rejects each tenth record, and puts it into an envelope.
    let service = r#"$BIN consume a --group g --from-beginning --follow | while read -r value; do
        case $value in
            *0\}) echo "{\"id\": \"error\", \"input\": $value}" | $BIN produce dead;;
            *) echo "$value" | $BIN produce b;;
        esac; done"#;
    let attempt = |side| {
        let rule = format!("--expect=a.id -> b.id|{side}");
        crash_test(&user, &[&rule, NO_FAULT], service)
    };
    let (code, first) = attempt("dead.id");
    let hint = "write dead.input.id in the rule";
    assert!(code == 7 && first.to_string().contains(hint), "{first}");
    assert_passes(attempt("dead.input.id"));
}

#[test]
fn a_rule_that_does_not_fit_a_correct_service_gives_a_doubt_and_the_hint_leads_to_a_pass() {
    let twice = "touch ids; $BIN consume a --group g --from-beginning --follow --format '{key}' | sed -u p >> ids";
    for (wrong, hint, right) in [
        ("a => exec:cat ids", "use `->`", "a -> exec:cat ids"),
        (
            "a -> exec:sort -u ids | head -100",
            "print all ids",
            "a -> exec:sort -u ids",
        ),
        (
            "count(a) == exec:wc -l < ids",
            "check the field",
            "count(a) == exec:sort -u ids | wc -l",
        ),
    ] {
        let attempt = |rule| {
            let user = User::new();
            // With these, the first round has more records than one page.
            write(&user, "samples", &"{}\n".repeat(90));
            let options = [&format!("--expect={rule}"), "--feed=a=samples", NO_FAULT];
            crash_test(&user, &options, twice)
        };
        let (code, first) = attempt(wrong);
        assert!(code == 7 && first.to_string().contains(hint), "{first}");
        assert_passes(attempt(right));
    }
}

#[test]
fn a_dead_letter_topic_is_not_taken_for_a_field_of_the_input() {
    let rule = "--expect=a.id -> b.id|a.dlq.id";
    assert_passes(crash_test(&User::new(), &[rule, NO_FAULT], COPIES_ALL));
}

#[test]
fn a_server_without_a_relay_is_named_with_the_line_that_gives_a_plain_pass() {
    let user = User::new();
    let port = prepare_sink(&user, "add ids");
    let attempt = |round| {
        let options = ["--expect=a => exec:cat ids", round];
        crash_test_with(&user, &options, "bash sink", &[("STORE_PORT", &port)]).1
    };
    let verdict = attempt(NO_FAULT);
    assert_eq!(verdict["data"]["partial"], true, "{verdict}");
    let text = verdict["data"]["text"].as_str().unwrap();
    let line = text.lines().find(|line| line.contains("dependencies = "));
    write(
        &user,
        "chronik.toml",
        &format!("[crash-test]\n{}\nreset = 'rm ids'", line.expect(text)),
    );
    let verdict = attempt("--only=kill-after-write");
    assert_eq!(verdict["data"]["verdict"], "pass", "{verdict}");
    assert_eq!(verdict["data"]["partial"], false, "{verdict}");
}

#[test]
fn a_topic_that_the_service_asks_for_is_created_although_there_is_a_rule() {
    let service = format!("$BIN consume locks --from-beginning || exit; {COPIES_ALL}");
    assert_passes(crash_test(&User::new(), &[COPY_RULE, NO_FAULT], &service));
}

#[test]
fn a_service_that_reaches_another_broker_is_killed_and_the_hint_points_it_at_the_test() {
    let user = User::new();
    let other = user.up(&[])["bootstrap"].take();
    user.ok(&["topic", "create", "a"]);
    let variables = [("KAFKA_BROKERS", other.as_str().unwrap())];
    write(
        &user,
        "service",
        &SINK.replace("consume", "consume --bootstrap $KAFKA_BROKERS"),
    );
    let attempt = |script: &str| crash_test_with(&user, &[SINK_RULE, NO_FAULT], script, &variables);

    let (code, envelope) = attempt("sh service");
    let error = &envelope["error"];
    assert!(
        code == 5
            && error["message"]
                .to_string()
                .contains("another Kafka broker"),
        "{envelope}"
    );
    let hint = error["hints"][0].as_str().unwrap();
    let script = hint.rsplit('\'').nth(1).expect(hint);
    assert_passes(attempt(&script.replace("YOUR_COMMAND", "sh service")));
}

#[test]
fn a_rule_can_name_topics_with_dots_that_the_service_asks_for() {
    let service = "$BIN consume shop.a --from-beginning --follow | $BIN produce shop.b";
    assert_passes(crash_test(
        &User::new(),
        &["--expect=shop.a.id -> shop.b.id", NO_FAULT],
        service,
    ));
}

#[test]
fn a_service_that_drops_the_key_gets_the_line_for_a_rule_with_its_output_topic() {
    let user = User::new();
    write(&user, "samples", r#"{"name": "n-1"}"#);
    let attempt = || crash_test(&user, &["--feed=a=samples", NO_FAULT], COPIES_ALL);
    let lines = suggested_lines(attempt())
        .replace("ID_FIELD", "name")
        .replace("FIELD", "name");
    write(&user, "chronik.toml", &lines);
    assert_passes(attempt());
}

#[test]
fn a_service_whose_outputs_lack_the_ids_gets_the_line_for_samples() {
    let user = User::new();
    let service = r#"$BIN consume a --from-beginning --follow | sed -u '/event_id/!s/.*/{"event_id": null}/' | $BIN produce b"#;
    let attempt = || crash_test(&user, &[NO_FAULT], service);
    write(&user, "chronik.toml", &suggested_lines(attempt()));
    write(&user, "a.jsonl", r#"{"event_id": 5}"#);
    assert_passes(attempt());
}

#[test]
fn a_service_that_keeps_writing_to_its_own_input_gets_no_verdict() {
    let numbers =
        r#"i=0; while sleep 0.05; do i=$((i + 1)); echo "own-$i:"; done | $BIN produce a -K :"#;
    let slow_sink = SINK.replace(
        ">> ids",
        "| while read -r key; do sleep 0.1; echo $key >> ids; done",
    );
    let options = [SINK_RULE, NO_FAULT, "--timeout=5s"];
    let (code, verdict) = crash_test(
        &User::new(),
        &options,
        &format!("touch ids; ({numbers}) & {slow_sink}"),
    );
    assert!(
        code == 7 && verdict.to_string().contains("switch off the producer"),
        "{verdict}"
    );
}
