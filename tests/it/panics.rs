//! A panic in a task or a thread ends its process. A panic in a request ends only that request. Both are shown.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use serde_json::Value;

use crate::support::user::{User, base, describe_output, gone_within, pids, supervisor};

const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a cluster whose nodes and supervisor panic on request, and returns its status.
fn up(user: &User, options: &str) -> Value {
    let base = base();
    user.script(&format!(
        "CHRONIK_PANIC_ROUTES=1 chronik-dev up -d --port-base {base} {options}"
    ));
    user.data(&["status"])
}

/// Causes a panic in `place`, and waits until the server has closed the connection.
fn cause_panic(port: &Value, place: &str) {
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
    stream.set_read_timeout(Some(EXIT_TIMEOUT)).unwrap();
    let request =
        format!("GET /_panic/{place} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    // An exit may reset the connection.
    drop(stream.read_to_end(&mut Vec::new()));
}

fn search_port(status: &Value, node: usize) -> &Value {
    &status["nodes"][node - 1]["ports"]["search"]
}

#[tokio::test]
async fn a_panic_in_a_task_or_a_thread_ends_the_node_and_status_shows_the_reason() {
    let user = User::new();
    let status = up(&user, "");
    for (node, place) in [(1, "task"), (2, "thread")] {
        cause_panic(search_port(&status, node), place);
        crate::support::wait::until("the node has died", async || {
            let view = &user.data(&["status"])["nodes"][node - 1];
            (view["died"] == true).then_some(()).ok_or(view.to_string())
        })
        .await;
        let reason =
            format!("node-{node} panicked and exited: a test has asked for a panic in a {place}");
        user.expect("chronik-dev status --exit-code", 4, &reason);
        user.expect(&format!("chronik-dev logs {node} --errors"), 0, &reason);
    }
    assert_eq!(user.take_panics().lines().count(), 2);
}

#[test]
fn a_panic_in_a_request_leaves_the_process_running_and_is_shown() {
    let user = User::new();
    let status = up(&user, "--nodes 1");
    cause_panic(search_port(&status, 1), "request");
    cause_panic(&status["page_port"], "request");
    let after = user.data(&["status", "--exit-code"]);
    assert_eq!(pids(&after), pids(&status));
    let in_node = "node-1 panicked while it served a request: a test has asked";
    let in_supervisor = "the supervisor panicked while it served a request: a test has asked";
    user.expect("chronik-dev logs --errors", 0, in_node);
    user.expect("cat data/chronik-dev/supervisors/dev.log", 0, in_supervisor);
    user.expect("chronik-dev status", 0, in_node);
    user.expect("chronik-dev status", 0, in_supervisor);
    user.expect("chronik-dev doctor", 0, in_supervisor);
    user.take_panics();
}

#[test]
fn a_panic_in_a_task_ends_the_supervisor_and_the_next_commands_show_the_reason() {
    for options in ["--nodes 1", "--nodes 1 --ephemeral"] {
        let user = User::new();
        let status = up(&user, options);
        cause_panic(&status["page_port"], "task");
        gone_within(&[supervisor(&status), pids(&status)[0]], EXIT_TIMEOUT);
        let reason = "the supervisor panicked and exited: a test has asked for a panic in a task";
        for command in ["status", "kill 1", "topic list", "down"] {
            user.expect(&format!("chronik-dev {command}"), 6, reason);
        }
        user.expect("chronik-dev ls", 0, reason);
        let up = format!(
            "chronik-dev up -d --port-base {} {options}",
            status["page_port"].as_u64().unwrap() - 3
        );
        user.expect(&up, 0, reason);
        assert!(!user.ok(&["status"]).contains("panicked"));
        assert_eq!(user.take_panics().lines().count(), 1);
    }
}

#[test]
fn a_scenario_fails_on_a_cluster_in_which_a_request_has_panicked() {
    let user = User::new();
    let status = up(&user, "");
    cause_panic(search_port(&status, 3), "request");
    let output = user.run(&["scenario", "topic-replication", "--cluster", "dev"]);
    let text = describe_output(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("node-3 panicked"), "{text}");
    user.take_panics();
}

#[test]
fn an_application_gets_no_verdict_on_a_cluster_in_which_a_request_has_panicked() {
    let user = User::new();
    let status = up(&user, "--nodes 1 --client-links");
    user.script("chronik-dev topic create orders; chronik-dev produce orders --count 1");
    cause_panic(search_port(&status, 1), "request");
    user.expect("chronik-dev verdict", 70, "this test has no result");

    let base: u16 = base().parse().unwrap();
    let command = format!(
        "curl -s http://localhost:{}/_panic/request || true",
        base + 3
    );
    let run =
        format!("CHRONIK_PANIC_ROUTES=1 chronik-dev run --port-base {base} -- sh -c '{command}'");
    user.expect(
        &run,
        70,
        "the supervisor panicked while it served a request",
    );
    user.take_panics();
}

#[test]
fn a_test_fails_if_a_request_has_panicked_in_a_cluster_that_no_longer_exists() {
    let user = User::new();
    let status = up(&user, "--nodes 1 --ephemeral");
    cause_panic(search_port(&status, 1), "request");
    user.ok(&["down"]);
    let failure = catch_unwind(AssertUnwindSafe(|| drop(user))).unwrap_err();
    let message = failure.downcast_ref::<String>().unwrap();
    assert!(message.contains("a test has asked"), "{message}");
}
