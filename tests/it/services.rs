//! `crash-test` on services with a store, a port or a start script. `compat/run services` has a real database.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use serde_json::Value;

use crate::crash_test::{DEPENDENCY_ROUNDS, SINK_RULE, crash_test, crash_test_with, results};
use crate::support::user::{SINK, User};

/// Serves requests of one line, `PUT /FILE/ID HTTP/1.1`: adds the id to the file unless it is there, and answers `new`
/// or `old`.
fn serve_store(mut client: &TcpStream, directory: &Path) -> Option<()> {
    for line in BufReader::new(client).lines().map_while(Result::ok) {
        let (name, id) = line
            .strip_prefix("PUT /")?
            .strip_suffix(" HTTP/1.1")?
            .split_once('/')?;
        let path = directory.join(name);
        let mut file = File::options().create(true).append(true).open(&path).ok()?;
        let is_new = fs::read_to_string(&path).ok()?.lines().all(|old| old != id);
        if is_new {
            file.write_all(format!("{id}\n").as_bytes()).ok()?;
        }
        client
            .write_all(if is_new { b"new\n" } else { b"old\n" })
            .ok()?;
    }
    None
}

/// Starts the store, and writes the script `sink`. That sink reads all records at each start, and runs `write` for each.
/// It exits if its store fails. Returns the port of the store, which the sink expects in `$STORE_PORT`.
pub(crate) fn prepare_sink(user: &User, write: &str) -> String {
    let directory = user.path("tmp");
    let script = format!(
        r#"exec 3<>/dev/tcp/127.0.0.1/$STORE_PORT || exit
        add() {{ echo "PUT /$1/$id HTTP/1.1" >&3 && read answer <&3 && [ ${{#answer}} = 3 ] || exit; }}
        while read id; do {write}; done < <($BIN consume a --from-beginning --follow --format '{{key}}')"#
    );
    fs::write(directory.join("sink"), script).unwrap();
    let store = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = store.local_addr().unwrap().port().to_string();
    std::thread::spawn(move || {
        for client in store.incoming().flatten() {
            serve_store(&client, &directory);
        }
    });
    port
}

fn test_sink(write: &str, rounds: &str) -> (i32, Value) {
    let user = User::new();
    let port = prepare_sink(&user, write);
    let options = [
        "--feed=a",
        "--expect=a => exec:cat ids",
        "--dependency=STORE_PORT",
        "--only",
        rounds,
    ];
    crash_test_with(&user, &options, "bash sink", &[("STORE_PORT", &port)])
}

#[test]
fn a_correct_sink_passes_the_rounds_that_hit_its_store() {
    let rounds: Vec<_> = DEPENDENCY_ROUNDS.iter().map(|(round, _)| *round).collect();
    let (code, verdict) = test_sink("add ids", &rounds.join(","));
    assert_eq!((code, results(&verdict)), (0, vec!["pass"; 7]), "{verdict}");
    assert_eq!(verdict["data"]["partial"], false, "{verdict}");
    let faults = verdict["data"]["faults"].to_string();
    for (round, evidence) in DEPENDENCY_ROUNDS {
        assert!(faults.contains(evidence), "{round}: {faults}");
    }
}

#[test]
fn a_sink_fails_if_a_kill_between_its_two_writes_repeats_the_first() {
    let write = "grep -qsx $id seen || { echo $id >> ids; add seen; }";
    let (code, verdict) = test_sink(write, "kill-before-write");
    assert_eq!(
        (code, results(&verdict)),
        (1, vec!["pass", "fail"]),
        "{verdict}"
    );
}

#[test]
fn a_file_whose_writes_no_fault_can_hit_is_named_in_a_plain_pass() {
    let options = ["--feed=a", SINK_RULE, "--only=no-fault"];
    let (code, verdict) = crash_test(&User::new(), &options, SINK);
    let text = verdict["data"]["text"].as_str().unwrap();
    assert_eq!(code, 0, "{text}");
    for words in [
        "rounds left out by --only   ",
        "no fault was seen to hit a write to exec:cat ids",
        "--also retention,repeated-input",
    ] {
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn a_failed_test_can_be_repeated_and_its_report_survives_a_failed_start() {
    let user = User::new();
    let options = [
        "--feed=a",
        "--expect=a => exec:PASSWORD=secret cat ids",
        "--only=repeated-input",
        "--report=out",
        "--reset=rm -f ids",
    ];
    assert_eq!(crash_test(&user, &options, SINK).0, 1);
    assert_eq!(crash_test(&user, &options, "false").0, 5);
    for name in [
        "report.html",
        "junit.xml",
        "recording.msgpack",
        "service.log.old",
    ] {
        let bytes = fs::read(user.path("tmp/out").join(name)).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(
            text.contains("repeated-input") && !text.contains("secret"),
            "{name}"
        );
    }
    assert_eq!(crash_test(&user, &options, SINK).0, 1);
}

#[test]
fn the_test_joins_the_group_of_a_service_that_cannot_run_twice() {
    let script = format!("[ $CHRONIK_INSTANCE = 1 ] && {SINK}");
    let options = [
        "--feed=a",
        SINK_RULE,
        "--only=second-instance,frozen-instance",
    ];
    let (code, verdict) = crash_test(&User::new(), &options, &script);
    assert_eq!((code, results(&verdict)), (0, vec!["pass"; 3]), "{verdict}");
    assert!(
        verdict["data"]["faults"]
            .to_string()
            .contains("app-extra-member")
    );
}

#[test]
fn sigterm_reaches_a_service_behind_a_start_script_before_its_worker_and_its_pipe() {
    let user = User::new();
    let service = format!("{SINK} & trap 'sleep 1; kill $! && echo closed' TERM; wait");
    fs::write(user.path("tmp/service"), service).unwrap();
    let script = "setsid -w sh service | tee log; true";
    let (code, verdict) = crash_test(&user, &["--feed=a", SINK_RULE, "--only=no-fault"], script);
    assert_eq!(code, 0, "{verdict}");
    assert_eq!(
        fs::read_to_string(user.path("tmp/log")).unwrap(),
        "closed\n"
    );
}

#[test]
fn a_loss_at_sigterm_is_unknown_if_the_start_script_exits_before_the_service() {
    let service = format!("{SINK} & trap 'kill $!; wait; : > ids' TERM; wait");
    let options = ["--feed=a", SINK_RULE, "--only=sigterm"];
    for (script, exit_code) in [("exec sh service", 1), ("sh service; true", 7)] {
        let user = User::new();
        fs::write(user.path("tmp/service"), &service).unwrap();
        let (code, verdict) = crash_test(&user, &options, script);
        assert_eq!(code, exit_code, "{script}: {verdict}");
    }
}

#[test]
fn a_feed_command_that_fails_is_run_again() {
    let feed = "--feed-command=[ $FEED_FIRST != 1 ] && $BIN produce a -k $FEED_FIRST --count 1";
    let (code, verdict) = crash_test(
        &User::new(),
        &[feed, SINK_RULE, "--first-id=1", "--only=no-fault"],
        SINK,
    );
    assert_eq!(code, 0, "{verdict}");
}

#[test]
fn a_failed_start_names_the_request_that_the_broker_has_refused() {
    // CreateTopics v1 without a client id and without topics.
    let request = r"\0\0\0\023\0\023\0\1\0\0\0\1\377\377\0\0\0\0\0\0\0\0\0";
    let script = format!(
        r#"bash -c 'exec 3<>/dev/tcp/127.0.0.1/${{BOOTSTRAP_SERVERS##*:}}; printf "{request}" >&3; cat <&3'"#
    );
    let (code, error) = crash_test(&User::new(), &["--feed=a", SINK_RULE], &script);
    assert!(
        code == 5 && error.to_string().contains("old version 1 of CreateTopics"),
        "{error}"
    );
}

#[test]
fn a_service_that_drops_the_repeats_of_a_sample_gets_a_hint_instead_of_a_verdict() {
    let user = User::new();
    fs::write(user.path("tmp/samples"), r#"{"email":"a"}"#).unwrap();
    let (code, error) = crash_test(
        &user,
        &["--feed=a=samples", "--expect=a -> exec:head -1 ids"],
        SINK,
    );
    assert!(
        code == 5 && error.to_string().contains("needs a field to be unique"),
        "{error}"
    );
}

#[test]
fn a_service_that_rejects_the_numbered_event_ids_gets_a_hint_instead_of_a_verdict() {
    let user = User::new();
    fs::write(user.path("tmp/samples"), r#"{"eventId":"concert"}"#).unwrap();
    let (code, error) = crash_test(
        &user,
        &["--feed=a=samples", "--expect=a -> exec:true"],
        SINK,
    );
    assert!(
        code == 5 && error.to_string().contains("new values in a.eventId"),
        "{error}"
    );
}
