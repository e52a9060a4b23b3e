//! The life of a cluster as a user sees it: start, faults, recovery and stop. No process may be
//! left behind.

use std::net::TcpListener;
use std::time::Duration;

#[cfg(target_os = "linux")]
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::support::user::{User, base, describe_output, gone_within, nodes_under, pids, runs};
use crate::support::wait;

/// Time limit for all nodes to exit after their supervisor has exited.
const PROMISE: Duration = Duration::from_secs(1);

fn sigkill(pid: &Value) {
    let pid = i32::try_from(pid.as_i64().unwrap()).unwrap();
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
}

#[test]
fn killing_the_leader_leaves_the_cluster_degraded_until_that_node_is_restarted() {
    let user = User::new();
    let up = user.up(&[]);
    assert_eq!(up["state"], "ready");
    assert_eq!(up["nodes"].as_array().unwrap().len(), 3);
    let leader = up["leader"].as_str().unwrap();

    let killed = user.data(&["kill", "leader"]);
    assert_eq!(killed["old_leader"], leader);
    assert!(killed["new_leader"].is_string(), "{killed}");
    assert!(killed["election_ms"].as_f64().unwrap() > 0.0);
    let status = user.data(&["status"]);
    assert_eq!(status["state"], "degraded");
    assert_eq!(status["faults"][0]["fault"], format!("kill {leader}"));
    assert_eq!(user.run(&["status", "--exit-code"]).status.code(), Some(3));

    user.ok(&["start", leader]);
    let status = user.data(&["status"]);
    assert_eq!(status["state"], "ready", "{status}");
    assert_eq!(status["faults"].as_array().unwrap().len(), 0);
    assert_eq!(status["bootstrap"], up["bootstrap"]);
    let restarts = |node: &Value| node["restarts"].as_u64().unwrap();
    let nodes = status["nodes"].as_array().unwrap();
    assert_eq!(nodes.iter().map(restarts).sum::<u64>(), 1);

    user.ok(&["down"]);
    gone_within(&pids(&status), PROMISE);
    assert_eq!(user.run(&["status"]).status.code(), Some(6));
    assert_eq!(user.run(&["down"]).status.code(), Some(6));
    assert_eq!(user.data(&["ls"])[0]["state"], "stopped");
}

#[tokio::test]
async fn a_timed_pause_fault_still_expires_if_the_paused_node_is_killed() {
    let user = User::new();
    let up = user.up(&[]);
    user.ok(&["pause", "2", "--for", "1s"]);
    sigkill(&up["nodes"][1]["pid"]);
    let healed = wait::until("the fault is over", async || {
        let faults = user.data(&["status"])["faults"].take();
        let over = faults.as_array().unwrap().is_empty();
        over.then_some(()).ok_or_else(|| faults.to_string())
    });
    healed.await;
    user.ok(&["start", "2"]);
}

#[test]
fn all_nodes_exit_when_the_supervisor_is_killed() {
    let user = User::new();
    let up = user.up(&[]);
    user.ok(&["pause", "follower"]);
    let paused = user.data(&["status"]);
    let states: Vec<&str> = paused["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|n| n["state"].as_str())
        .collect();
    assert!(states.contains(&"paused"), "{states:?}");
    sigkill(&up["supervisor_pid"]);
    gone_within(&pids(&up), PROMISE);
    assert_eq!(user.run(&["status"]).status.code(), Some(6));
    let again = user.data(&["up", "-d"]);
    assert_eq!(again["cluster_id"], up["cluster_id"]);
    assert_eq!(again["bootstrap"], up["bootstrap"]);
}

#[test]
fn the_up_command_succeeds_immediately_after_the_supervisor_is_killed() {
    let user = User::new();
    let mut up = user.up(&[]);
    for _ in 0..5 {
        user.ok(&["pause", "any"]);
        // The old nodes may still run and hold their ports and directories.
        sigkill(&up["supervisor_pid"]);
        up = user.data(&["up", "-d"]);
        assert_eq!(up["state"], "ready", "{up}");
    }
}

#[test]
fn killing_a_foreground_up_command_also_terminates_the_nodes() {
    let user = User::new();
    let base = base();
    let mut up = user.spawn(&["up", "--port-base", &base]);
    let ready = up.ready();
    let start = "READY cluster=dev nodes=3 controller=node-";
    assert!(ready.starts_with(start), "{ready}");
    assert!(
        ready
            .trim_end()
            .ends_with(&format!(" bootstrap=127.0.0.1:{base}")),
        "{ready}"
    );
    let status = user.data(&["status"]);
    user.ok(&["pause", "any"]);
    up.signal(Signal::SIGKILL);
    gone_within(&pids(&status), PROMISE);
}

#[test]
fn a_node_started_outside_the_supervisor_joins_the_cluster() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["stop", "2"]);
    let spec = user.cluster().join("node-2/node.json");
    let mut node = user.spawn(&["node", "--by-hand", "--spec", spec.to_str().unwrap()]);
    let ready = |line: &std::io::Result<String>| line.as_ref().unwrap().contains("ready");
    assert!(node.stdout.find(ready).is_some(), "it is ready");
    // With node 3 down, this node's vote is needed. New replicas are placed on the running nodes.
    user.ok(&["kill", "3"]);
    for factor in ["1", "2", "3"] {
        let name = format!("copies-{factor}");
        user.ok(&[
            "topic",
            "create",
            &name,
            "--partitions",
            "3",
            "--replication-factor",
            factor,
        ]);
    }
    user.ok(&["start", "3"]);
    node.signal(Signal::SIGTERM);
    assert_eq!(node.child.wait().unwrap().code(), Some(0));
    user.ok(&["start", "2"]);
}

#[test]
fn a_supervisor_killed_during_startup_leaves_no_process() {
    let user = User::new();
    let mut up = user.spawn(&["up", "-v", "--port-base", &base()]);
    let spawned = |line: &std::io::Result<String>| line.as_ref().unwrap().contains("spawned");
    assert!(up.stderr.find(spawned).is_some(), "a node was spawned");
    up.signal(Signal::SIGKILL);
    up.child.wait().unwrap();
    gone_within(&nodes_under(&user.cluster()), PROMISE);
    user.ok(&["up", "-d"]);
}

#[test]
fn killing_the_up_command_during_startup_stops_the_cluster() {
    let user = User::new();
    let mut up = user.spawn(&["up", "-d", "-v", "--port-base", &base()]);
    let spawned = |line: &std::io::Result<String>| line.as_ref().unwrap().contains("spawned");
    assert!(up.stderr.find(spawned).is_some(), "a node was spawned");
    up.signal(Signal::SIGKILL);
    up.child.wait().unwrap();
    // The cluster may have been detached just before the kill. Then it runs, and is stopped when
    // `user` is dropped.
    let output = user.run(&["status"]);
    if output.status.code() == Some(6) {
        gone_within(&nodes_under(&user.cluster()), PROMISE);
    }
}

#[test]
fn one_ctrl_c_stops_all_nodes_gracefully() {
    let user = User::new();
    let mut up = user.spawn(&["up", "--port-base", &base()]);
    up.ready();
    let status = user.data(&["status"]);
    up.signal(Signal::SIGINT);
    assert_eq!(up.child.wait().unwrap().code(), Some(0));
    assert!(pids(&status).iter().all(|pid| !runs(*pid)));
    let printed: Vec<String> = up.stderr.by_ref().map(Result::unwrap).collect();
    assert!(
        printed
            .iter()
            .any(|line| line.contains("still running: node-1")),
        "{printed:?}"
    );
    let graceful = printed
        .iter()
        .filter(|line| line.contains("exit code 0"))
        .count();
    assert_eq!(graceful, 3, "{printed:?}");
    assert!(
        printed.iter().all(|line| !line.contains('\u{1b}')),
        "no control codes: {printed:?}"
    );
}

#[test]
fn repeating_the_up_command_reuses_the_running_cluster() {
    let user = User::new();
    let up = user.up(&[]);
    let second = user.data(&["up"]);
    assert_eq!(second["supervisor_pid"], up["supervisor_pid"]);
    let (code, refused) = user.json(&["up", "--nodes", "5"]);
    assert_eq!(
        (code, &refused["error"]["code"]),
        (2, &Value::from("USAGE"))
    );
    assert!(refused["error"]["hints"][0].is_string(), "{refused}");
    user.ok(&["down"]);
    assert_eq!(
        user.run(&["up", "-d", "--nodes", "5"]).status.code(),
        Some(2)
    );
}

#[test]
fn a_waiting_up_command_does_not_undo_a_later_down() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["net", "partition", "1", "2,3"]);
    user.ok(&["kill", "1"]);
    let mut up = user.spawn(&["up", "-d", "--timeout", "60s"]);
    assert!(
        up.stderr
            .any(|line| line.unwrap().contains("starting node-1"))
    );
    user.ok(&["down", "--wipe"]);
    assert!(!up.child.wait().unwrap().success());
    assert_eq!(user.data(&["ls"]), Value::from(Vec::<Value>::new()));
}

#[test]
fn the_error_for_a_port_in_use_names_the_process_that_listens_on_it() {
    let user = User::new();
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = holder.local_addr().unwrap().port();
    let (code, refused) = user.json(&["up", "--nodes", "1", "--port-base", &port.to_string()]);
    if refused["error"]["code"] == "USAGE" {
        // The system chose a port above the highest one of a port plan.
        return;
    }
    assert_eq!(code, 5, "{refused}");
    assert_eq!(refused["error"]["details"]["port"], port);
    assert_eq!(refused["error"]["details"]["service"], "kafka");
    assert_eq!(
        refused["error"]["details"]["holder"]["pid"],
        std::process::id()
    );
    assert_eq!(user.data(&["ls"]), Value::from(Vec::<Value>::new()));
}

#[test]
fn the_up_command_names_a_node_that_fails_to_start_and_leaves_no_node_running() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["down"]);
    let data = user.cluster().join("node-2/data");
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::write(&data, "not a directory").unwrap();
    let failed = user.run(&["up"]);
    let printed = describe_output(&failed);
    assert!(matches!(failed.status.code(), Some(4 | 5)), "{printed}");
    assert!(printed.contains("node-2"), "{printed}");
    assert_eq!(nodes_under(&user.cluster()), [] as [i32; 0]);
}

#[test]
fn the_up_command_reports_what_a_node_was_waiting_for_if_startup_times_out() {
    let user = User::new();
    let (code, late) = user.json(&["up", "--port-base", &base(), "--timeout", "1ms"]);
    assert_eq!(code, 3, "{late}");
    assert_eq!(late["error"]["code"], "NOT_READY");
    let message = late["error"]["message"].as_str().unwrap();
    assert!(
        message.contains("last status: node-1 waits for"),
        "{message}"
    );
    assert!(message.contains("log: "), "{message}");
    assert_eq!(nodes_under(&user.cluster()), [] as [i32; 0]);
}

/// A detached cluster must not hold locks or pipes of the shell that ran `up -d`.
#[cfg(target_os = "linux")]
#[test]
fn a_detached_cluster_inherits_no_file_descriptor_of_its_launcher() {
    let user = User::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    fcntl(file.as_file(), FcntlArg::F_SETFD(FdFlag::empty())).unwrap();
    let status = user.up(&[]);
    let supervisor = i32::try_from(status["supervisor_pid"].as_i64().unwrap()).unwrap();
    let held = |pid: &i32| {
        std::fs::read_dir(format!("/proc/{pid}/fd"))
            .unwrap()
            .flatten()
            .flat_map(|link| link.path().read_link())
            .any(|path| path == file.path())
    };
    let holders: Vec<i32> = pids(&status)
        .into_iter()
        .chain([supervisor])
        .filter(held)
        .collect();
    assert!(holders.is_empty(), "{holders:?} of {status}");
}

#[test]
fn the_up_command_fails_if_both_copies_of_cluster_json_are_corrupt() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["down"]);
    let path = user.cluster().join("cluster.json");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("dev", "dex")).unwrap();
    user.ok(&["up", "-d"]);
    user.ok(&["down"]);
    assert_eq!(
        std::fs::read_to_string(&path).unwrap(),
        text,
        "from its copy"
    );
    for path in [&path, &path.with_added_extension("copy")] {
        std::fs::write(path, text.replace("dev", "dex")).unwrap();
    }
    let (code, refused) = user.json(&["up", "-d"]);
    assert_eq!(code, 5, "{refused}");
    assert!(
        refused["error"]["message"]
            .as_str()
            .unwrap()
            .contains("cluster.json.bad")
    );
    assert!(user.cluster().join("cluster.json.bad").exists());
    assert!(
        user.cluster().join("node-1").exists(),
        "no data was touched"
    );
    user.ok(&["down", "--wipe"]);
    assert!(!user.cluster().exists());
}

#[test]
fn the_run_command_starts_a_cluster_for_a_program_and_returns_the_programs_exit_code() {
    let user = User::new();
    let output = user.run(&[
        "run",
        "-q",
        "--",
        "sh",
        "-c",
        "echo $BOOTSTRAP_SERVERS; exit 7",
    ]);
    assert_eq!(
        output.status.code(),
        Some(7),
        "{}",
        describe_output(&output)
    );
    let bootstrap = String::from_utf8(output.stdout).unwrap();
    assert!(
        bootstrap.trim().parse::<std::net::SocketAddr>().is_ok(),
        "{bootstrap}"
    );
    let left = || std::fs::read_dir(user.path("tmp")).unwrap().count();
    assert_eq!(left(), 1, "a failed run keeps its logs");
    user.ok(&["run", "--", "true"]);
    assert_eq!(left(), 1, "a run that succeeds leaves nothing");
    assert_eq!(user.data(&["ls"]), Value::from(Vec::<Value>::new()));
}

#[test]
fn an_ephemeral_cluster_is_removed_after_its_supervisor_is_killed() {
    let user = User::new();
    let up = user.up(&["--ephemeral", "--nodes", "1"]);
    let directory = std::path::PathBuf::from(up["directory"].as_str().unwrap());
    assert!(
        directory.starts_with(user.path("tmp")),
        "{}",
        directory.display()
    );
    sigkill(&up["supervisor_pid"]);
    gone_within(&pids(&up), PROMISE);
    gone_within(
        &[i32::try_from(up["supervisor_pid"].as_i64().unwrap()).unwrap()],
        PROMISE,
    );
    assert!(directory.exists());
    assert_eq!(user.data(&["ls"]), Value::from(Vec::<Value>::new()));
    assert!(!directory.exists());
}

#[test]
fn status_lists_link_faults_until_they_are_healed() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["net", "cut", "1", "2", "--for", "30s"]);
    user.ok(&["net", "slow", "1", "3", "5ms"]);
    let faults = user.data(&["status"])["faults"].take();
    assert_eq!(faults[0]["fault"], "cut node-1 node-2");
    assert!(faults[0]["ends_in_ms"].as_f64().unwrap() > 0.0);
    assert_eq!(faults[1]["ends_in_ms"], Value::Null);
    user.ok(&["heal"]);
    assert_eq!(
        user.data(&["status"])["faults"].take(),
        Value::from(Vec::<Value>::new())
    );
    assert_eq!(user.run(&["net", "cut", "1", "9"]).status.code(), Some(2));
}

#[test]
fn a_usage_error_is_printed_as_json_with_its_error_code_and_command() {
    let user = User::new();
    let (code, envelope) = user.json(&["kill", "nobody"]);
    assert_eq!(code, 2);
    assert_eq!(envelope["error"]["code"], "USAGE");
    assert_eq!(envelope["command"], "kill");
}
