//! What the `scenario` command leaves behind if it is interrupted, killed or refused.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::TURN;
use crate::support::user::{User, gone_within};
use crate::support::wait::until;

/// The content of the temporary directory, where scenarios create their clusters.
fn temporary(user: &User) -> Vec<String> {
    std::fs::read_dir(user.path("tmp"))
        .unwrap()
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

#[test]
fn ctrl_c_during_a_scenario_removes_the_cluster_and_exits_with_code_130() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let mut running = user.spawn(&["scenario", "pause-leader", "--json"]);
    let sleeping = |line: &std::io::Result<String>| line.as_ref().unwrap().contains("paused");
    assert!(running.stderr.find(sleeping).is_some(), "it is paused");
    let nodes = nodes_of(&user);
    assert_eq!(nodes.len(), 3);
    running.signal(Signal::SIGINT);
    let envelope: Value = serde_json::from_str(&running.stdout.next().unwrap().unwrap()).unwrap();
    assert_eq!(
        running.child.wait().unwrap().code(),
        Some(130),
        "{envelope}"
    );
    assert_eq!(envelope["status"], "error", "{envelope}");
    assert_eq!(envelope["error"]["code"], "INTERRUPTED", "{envelope}");
    assert_eq!(envelope["data"]["verdict"], "interrupted", "{envelope}");
    gone_within(&nodes, Duration::from_secs(1));
    assert_eq!(temporary(&user), [""; 0]);
}

#[test]
fn ctrl_c_ends_all_runs_that_execute_at_the_same_time_and_starts_no_further_one() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let names = [
        "pause-leader",
        "leader-failover",
        "network-partition",
        "quorum-loss",
        "chaos",
    ];
    let mut running = user.spawn(&[&["scenario", "--json"], &names[..]].concat());
    assert!(
        running
            .stderr
            .any(|line| line.unwrap().contains("pause-leader: "))
    );

    running.signal(Signal::SIGINT);
    let rest: String = running.stderr.by_ref().map(Result::unwrap).collect();
    let cores = std::thread::available_parallelism().unwrap().get();
    let (started, waiting) = names.split_at(cores.min(4));
    for name in started {
        assert!(rest.contains(&format!("INTERRUPTED {name}")), "{rest}");
    }
    assert!(!rest.contains(waiting[0]), "{rest}");
    assert_eq!(running.child.wait().unwrap().code(), Some(130));
    assert_eq!(temporary(&user), [""; 0]);
}

#[test]
fn the_reports_show_no_pass_before_the_last_run_has_ended() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let directory = format!("--report={}", user.path("report").display());
    let mut running = user.spawn(&["scenario", "clean-startup", "pause-leader", &directory]);
    assert!(
        running
            .stderr
            .any(|line| line.unwrap().contains("pause-leader: "))
    );
    let read = |name| std::fs::read_to_string(user.path("report").join(name)).unwrap();
    let report: serde_json::Value = serde_json::from_str(&read("report.json")).unwrap();
    assert_eq!(report["passed"], 1);
    assert_eq!(report["verdict"], "interrupted");
    assert!(read("junit.xml").contains("<error "));
    assert!(!user.path("report/history.jsonl").exists());
    running.signal(Signal::SIGINT);
    running.child.wait().unwrap();
}

#[test]
fn a_command_that_fails_early_removes_its_old_reports_and_no_other_file() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let directory = user.path("report");
    std::fs::create_dir(&directory).unwrap();
    let report = format!("--report={}", directory.display());
    let old = [
        "history.jsonl",
        "junit.xml",
        "other.xml",
        "recording.msgpack",
        "report.html",
        "report.json",
    ];
    let left_by = |words: &[&str]| {
        for name in old {
            std::fs::write(directory.join(name), "pass").unwrap();
        }
        assert_ne!(user.json(words).0, 0, "{words:?}");
        let is_left =
            |name: &&str| std::fs::read(directory.join(name)).is_ok_and(|text| text == b"pass");
        old.into_iter().filter(is_left).collect::<Vec<_>>()
    };
    assert_eq!(
        left_by(&["scenario", "mistyped", &report]),
        ["other.xml", "recording.msgpack"]
    );
    for words in [
        &["verdict", &report, "--cluster=missing"][..],
        &["run", &report, "--set=mistyped=1", "--json", "--", "true"],
        &["crash-test", &report, "--json", "--", "true"],
    ] {
        assert_eq!(
            left_by(words),
            ["history.jsonl", "other.xml", "report.json"],
            "{words:?}"
        );
    }
}

/// Kills `scenario NAME` with SIGKILL once it has printed `step`, while a fault is active.
///
/// All its processes must exit within a second, also paused and isolated ones. The next command
/// that lists clusters must remove the remaining files.
fn is_killed_in(scenario: &str, step: &str, fault: &str) {
    let user = User::new();
    let mut running = user.spawn(&["scenario", scenario]);
    let said = |line: &std::io::Result<String>| line.as_ref().unwrap().contains(step);
    assert!(
        running.stderr.find(said).is_some(),
        "{scenario} says {step:?}"
    );
    // `status` can take long on a busy machine, so the scenario is stopped meanwhile.
    running.signal(Signal::SIGSTOP);
    let faults = user.data(&["status", "--cluster", &only_cluster(&user)])["faults"].take();
    assert!(
        faults.to_string().contains(fault),
        "no {fault} is active: {faults}"
    );
    let own = running.child.id().cast_signed();
    let mut left = processes_of(&user);
    left.retain(|pid| *pid != own);
    assert!(!left.is_empty(), "some nodes run");
    running.signal(Signal::SIGKILL);
    running.child.wait().unwrap();
    gone_within(&left, Duration::from_secs(1));
    assert_eq!(processes_of(&user), [0; 0], "nothing was started since");
    let listed = user.data(&["ls"]);
    assert_eq!(listed.as_array().map(Vec::len), Some(0), "{listed}");
    assert_eq!(temporary(&user), [""; 0], "the directory is gone");
    user.ok(&["scenario", "clean-startup"]);
    assert_eq!(temporary(&user), [""; 0], "the cluster is removed");
}

#[test]
fn a_scenario_killed_while_a_node_is_paused_leaves_no_processes_or_files() {
    let _turn = TURN.blocking_lock();
    is_killed_in("pause-leader", "load while it is paused", "pause");
}

#[test]
fn a_scenario_killed_while_links_are_cut_leaves_no_processes_or_files() {
    let _turn = TURN.blocking_lock();
    is_killed_in("network-partition", "load on the majority", "partition");
}

#[test]
fn a_scenario_killed_while_nodes_are_down_leaves_no_processes_or_files() {
    let _turn = TURN.blocking_lock();
    is_killed_in("quorum-loss", "writing without a quorum", "kill");
}

/// Kills `scenario NAME --cluster dev` while a fault is active. The supervisor must revert the
/// fault, long before it would expire after a minute.
async fn is_killed_on_a_running_cluster_in(scenario: &str, step: &str) {
    let user = User::new();
    user.up(&[]);
    let mut running = user.spawn(&["scenario", scenario, "--cluster", "dev"]);
    let said = |line: &std::io::Result<String>| line.as_ref().unwrap().contains(step);
    assert!(running.stderr.find(said).is_some(), "{scenario}: {step:?}");
    running.signal(Signal::SIGKILL);
    let killed = Instant::now();
    running.child.wait().unwrap();
    until("the cluster is whole again", async || {
        let status = user.data(&["status"]);
        let nodes = status["nodes"].as_array().unwrap();
        let whole = nodes.iter().all(|node| node["state"] == "ready")
            && status["faults"].as_array().unwrap().is_empty();
        whole.then_some(()).ok_or(status.to_string())
    })
    .await;
    assert!(killed.elapsed() < Duration::from_secs(45), "it was healed");
}

#[tokio::test]
async fn injected_faults_end_when_the_scenario_process_is_killed() {
    let _turn = TURN.lock().await;
    is_killed_on_a_running_cluster_in("network-partition", "load on the majority").await;
    is_killed_on_a_running_cluster_in("pause-leader", "load while it is paused").await;
    is_killed_on_a_running_cluster_in("quorum-loss", "writing without a quorum").await;
}

/// The name of the only running cluster.
fn only_cluster(user: &User) -> String {
    let listed = user.data(&["ls"]);
    let names: Vec<&str> = listed
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|one| one["cluster"].as_str())
        .collect();
    assert_eq!(names.len(), 1, "{listed}");
    names[0].to_owned()
}

/// Every process that was started with this user's directories.
fn processes_of(user: &User) -> Vec<i32> {
    let home = user.path("tmp");
    let home = home.to_str().unwrap();
    crate::support::user::processes_with(|words, variables| {
        words.contains(home) || variables.contains(home)
    })
}

fn nodes_of(user: &User) -> Vec<i32> {
    crate::support::user::nodes_under(&user.path("tmp"))
}

#[test]
fn the_scenario_command_exits_with_an_error_code_on_invalid_arguments() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let code = |words: &[&str]| user.run(&[&["scenario"], words].concat()).status.code();
    assert_eq!(code(&[]), Some(2));
    assert_eq!(code(&["no-such-scenario"]), Some(2));
    assert_eq!(code(&["leader-failover", "--nodes", "1"]), Some(2));
    assert_eq!(code(&["clean-startup", "--set", "nothing=1"]), Some(2));
    let foreign = ["--bootstrap", "127.0.0.1:1"];
    assert_eq!(
        code(&[&["leader-failover"], &foreign[..]].concat()),
        Some(6)
    );
    assert_eq!(code(&["clean-startup", "--cluster", "none"]), Some(6));
    let listed = user.data(&["scenario", "--list"]);
    assert_eq!(
        listed.as_array().unwrap().len(),
        chronik_scenarios::catalog::ALL.len()
    );
}
