//! `run` with faults and a verdict, and the options of `up` for tests. The applications are shell
//! scripts that call chronik-dev as `$0`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;

use crate::support::user::{User, describe_output, gone_within, pids};

fn run(user: &User, options: &str, script: &str) -> (i32, Value) {
    let mut words = vec!["run", "--json"];
    words.extend(options.split(' '));
    words.extend(["--", "sh", "-c", script, env!("CARGO_BIN_EXE_chronik-dev")]);
    let output = user
        .command(&words)
        .current_dir(user.path("tmp"))
        .output()
        .unwrap();
    let mut envelope: Value = serde_json::from_slice(&output.stdout).unwrap();
    (
        output.status.code().unwrap(),
        envelope["data"]["application"].take(),
    )
}

#[test]
fn the_verdict_is_unknown_if_no_requested_fault_took_effect() {
    let user = User::new();
    // Faults begin after the first ack, and no produce request follows it.
    let script = "$0 topic create a; echo 1 | $0 produce a
        for _ in $(seq 600); do $0 status | grep -q ^fault && exit; sleep 0.05; done; exit 9";
    for fault in ["lost-produce-response", "leader-pause", "disk-full"] {
        let (code, verdict) = run(&user, &format!("--faults {fault}"), script);
        assert_eq!(
            (code, &verdict["clients"][0]["acked"]),
            (7, &Value::from(1)),
            "{verdict}"
        );
        assert!(
            verdict["findings"].to_string().contains("did not hit"),
            "{verdict}"
        );
    }
}

#[test]
fn the_exit_code_of_the_run_command_reports_the_verdict_or_a_child_process_failure() {
    let user = User::new();
    let code = |script: &str| run(&user, "--expect a.id->b.of", script).0;
    let input = r#"$0 topic create a; echo '{"id":1}' | $0 produce a"#;
    let complete = format!(r#"{input}; $0 topic create b; echo '{{"of":1}}' | $0 produce b"#);
    assert_eq!(code(&complete), 0);
    assert_eq!(code("true"), 7);
    assert_eq!(code(input), 7);
    assert!(!user.path("tmp/report").exists());
    assert_eq!(
        code(&format!(
            "{input}; $0 consume a --group g --from-beginning --max 1"
        )),
        1
    );
    assert!(user.path("tmp/report/report.html").exists());
    assert_eq!(code(&format!("{input}; exit 42")), 42);

    // A PASS replaces the report of the FAIL.
    let junit = || std::fs::read_to_string(user.path("tmp/report/junit.xml")).unwrap();
    assert!(junit().contains("<failure"));
    assert_eq!(code(&complete), 0);
    assert!(!junit().contains("<failure"));

    // The results of the user's own test runner stay.
    std::fs::write(user.path("tmp/report/junit.xml"), "from pytest").unwrap();
    assert_eq!(code(&complete), 0);
    assert_eq!(junit(), "from pytest");
}

#[test]
fn faults_are_injected_into_an_application_test_one_at_a_time() {
    let user = User::new();
    let script = "test -e child && exit; sleep 120 & echo $! > child; $0 topic create a
        for n in $(seq 2400); do echo $n; sleep 0.05; done | $0 produce a";
    let (code, verdict) = run(
        &user,
        "--faults leader-kill,leader-pause,disk-full,lost-produce-response,retry-produce,rolling-restart,app-kill",
        script,
    );
    assert_eq!(code, 0, "{verdict}");
    let faults = verdict["faults"].as_array().unwrap();
    let names: Vec<_> = faults
        .iter()
        .map(|fault| fault["fault"].as_str().unwrap().split(' ').next().unwrap())
        .collect();
    assert_eq!(
        names,
        [
            "lose-response",
            "fail",
            "kill",
            "pause",
            "disk-full",
            "stop",
            "stop",
            "stop",
            "app-kill"
        ]
    );
    assert!(faults.is_sorted_by(|a, b| a["ended_ms"].as_f64() <= b["began_ms"].as_f64()));
    let child = std::fs::read_to_string(user.path("tmp/child")).unwrap();
    gone_within(&[child.trim().parse().unwrap()], Duration::from_secs(1));
}

#[test]
fn the_election_delay_setting_postpones_failover() {
    let user = User::new();
    user.up(&["--set", "election.delay.ms=1500"]);
    user.ok(&["topic", "create", "a"]);
    let killed = user.data(&["kill", "leader:a/0"]);
    assert!(
        killed["election_ms"].as_f64().unwrap() >= 1500.0,
        "{killed}"
    );
}

#[test]
fn an_explicit_election_delay_wins_over_like_kafka() {
    let user = User::new();
    user.up(&["--like", "kafka", "--set", "election.delay.ms=0"]);
    user.ok(&["topic", "create", "a"]);
    let killed = user.data(&["kill", "leader:a/0"]);
    assert!(killed["election_ms"].as_f64().unwrap() < 9000.0, "{killed}");
}

#[test]
fn the_until_stdin_closes_flag_stops_the_cluster_on_eof() {
    let user = User::new();
    let mut command = user.command(&["up", "--ephemeral", "--until-stdin-closes", "--json", "-q"]);
    let mut up = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let ready = BufReader::new(up.stdout.take().unwrap()).lines().next();
    let ready: Value = serde_json::from_str(&ready.unwrap().unwrap()).unwrap();
    assert_eq!(user.json(&["verdict"]).0, 5, "it has no client links");
    up.stdin = None;
    gone_within(&pids(&ready["data"]), Duration::from_secs(20));
    assert!(up.wait().unwrap().success());
}

#[test]
fn an_interrupted_command_keeps_its_exit_code_and_gets_neither_a_fail_nor_a_plain_pass() {
    let user = User::new();
    let traffic = "$0 topic create a; echo 1 | $0 produce a";
    let handled = |code| format!("trap 'kill $!; exit {code}' TERM; sleep 60 & kill $PPID; wait");
    for (ending, exit_code, conclusion, finding) in [
        ("true", 0, "pass", None),
        ("exit 9", 9, "fail", Some("command-failed")),
        (
            "kill $PPID; exec sleep 60",
            143,
            "unknown",
            Some("undecided"),
        ),
        ("exit 130", 130, "unknown", Some("undecided")),
        (&handled(9), 9, "unknown", Some("undecided")),
        (&handled(0), 0, "pass", Some("not-tested")),
    ] {
        let (code, verdict) = run(&user, "--report out", &format!("{traffic}; {ending}"));
        assert_eq!(code, exit_code, "{ending}: {verdict}");
        assert_eq!(verdict["verdict"], conclusion, "{ending}: {verdict}");
        assert_eq!(verdict["findings"][0]["kind"].as_str(), finding, "{ending}");
        let junit = std::fs::read_to_string(user.path("tmp/out/junit.xml")).unwrap();
        assert_eq!(junit.contains("<skipped"), finding == Some("not-tested"));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn run_keeps_the_exit_code_of_its_command_if_the_cluster_does_not_stop() {
    let user = User::new();
    let script = "chronik-dev status --json; read finished; exit 9";
    let mut run = user
        .shell(&format!("exec chronik-dev run -q -- sh -c '{script}'"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(run.stdout.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    let status: Value = serde_json::from_str(&line).unwrap();
    // The supervisor stops at the end of its stdin, which never comes while the pipe has another writer.
    let pipe = format!("/proc/{}/fd/0", status["data"]["supervisor_pid"]);
    let _writer = std::fs::File::options().write(true).open(pipe).unwrap();
    run.stdin = None;
    let output = run.wait_with_output().unwrap();
    let described = describe_output(&output);
    assert_eq!(output.status.code(), Some(9), "{described}");
    assert!(described.contains("did not stop"), "{described}");
    gone_within(&pids(&status["data"]), Duration::from_secs(20));
}

#[test]
fn run_forwards_sigterm_to_its_command_while_a_fault_is_pending() {
    let script = "trap 'kill $!; exit 9' TERM; sleep 60 & kill $PPID; wait";
    let (code, verdict) = run(&User::new(), "--faults leader-kill", script);
    assert_eq!(code, 9, "{verdict}");
    assert_eq!(verdict["verdict"], "unknown", "{verdict}");
}

#[test]
fn an_error_before_an_interruption_fails_and_keeps_the_node_logs() {
    let user = User::new();
    let script = r#"cd tmp; chronik-dev run --expect 'a.id -> b.id' -- sh -c '
        $0 topic create a; echo {\"id\":1} | $0 produce a
        $0 consume a --group g --from-beginning --max 1; kill $PPID; exec sleep 60' chronik-dev"#;
    let output = user.shell(script).output().unwrap();
    let text = describe_output(&output);
    assert_eq!(output.status.code(), Some(143), "{text}");
    assert!(
        text.contains("FAIL") && text.contains("logs are kept in"),
        "{text}"
    );
}

#[test]
fn sigterm_during_the_verdict_ends_the_children_of_a_rule_command() {
    let user = User::new();
    let script = "cd tmp; chronik-dev run \\
        --expect 'a -> exec:(sleep 120 & echo $! > child); kill $PPID; sleep 120' -- chronik-dev topic create a";
    let output = user.shell(script).output().unwrap();
    assert_eq!(
        output.status.code(),
        Some(130),
        "{}",
        describe_output(&output)
    );
    let child = std::fs::read_to_string(user.path("tmp/child")).unwrap();
    gone_within(&[child.trim().parse().unwrap()], Duration::from_secs(20));
}
