//! Scenarios pass on a healthy cluster, and fail on a faulty one.

use serde_json::Value;

use crate::TURN;
use crate::recorded::{self, passing};
use crate::support::user::{Foreground, TOO_SLOW, User, describe_output};
use crate::support::verdict::assert_fails_for;

/// Nodes have one thread on a small machine, and several from six cores on. The recorded runs have one.
const SEVERAL_THREADS: &str = "--set=node.threads=2";

#[test]
fn the_seven_scenarios_pass_with_one_thread_and_with_several() {
    let _turn = TURN.blocking_lock();
    assert_eq!(recorded::ALL.len(), 7);
    assert_eq!(
        passing(&User::new(), &["all", "--nodes=3", SEVERAL_THREADS]).len(),
        7
    );
}

#[test]
fn chaos_passes_with_one_thread_and_with_several() {
    let _turn = TURN.blocking_lock();
    assert_eq!(recorded::CHAOS.len(), 1);
    passing(&User::new(), &["chaos", "--for=8s", SEVERAL_THREADS]);
}

#[test]
fn the_startup_and_failover_scenarios_run_without_losing_acked_records() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let report = user.path("report");
    let report = report.to_str().unwrap();
    let ran = passing(
        &user,
        &[
            "clean-startup",
            "leader-failover",
            "--set=storage.sync=always",
            "--report",
            report,
        ],
    );
    assert_eq!(ran.len(), 2);
    for scenario in &ran {
        let formation = scenario["metrics"]["formation_ms"].as_f64();
        assert!(formation.is_some_and(|ms| ms > 0.0), "{scenario:#}");
    }
    let page = std::fs::read_to_string(user.path("report/report.html")).unwrap();
    assert!(page.contains("Machine's synced write, median"), "{page}");
    assert!(page.contains("Machine's load average"), "{page}");
    let counts = &ran[1]["counts"];
    assert!(counts["acked"].as_u64().unwrap() >= 1_500, "{counts}");
    assert_eq!(counts["acked"], counts["read"]);
    for none in ["lost", "duplicated", "reordered"] {
        assert_eq!(counts[none], 0, "{counts}");
    }
    assert!(!user.path("report/history.jsonl").exists());
    let history = user.path("report/leader-failover/run-1/history.jsonl");
    user.ok(&["verdict", history.to_str().unwrap()]);
}

#[test]
fn node_failure_and_network_partition_scenarios_find_no_violation_on_five_nodes() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let names = ["node-failure-recovery", "network-partition", "quorum-loss"];
    let ran = passing(&user, &[&names[..], &["--nodes", "5"]].concat());
    assert_eq!(ran.len(), names.len());
}

#[test]
fn a_scenario_on_an_existing_cluster_leaves_no_faults_or_topics_behind() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    user.up(&[]);
    passing(&user, &["network-partition", "--cluster", "dev"]);
    let status = user.data(&["status"]);
    assert_eq!(status["state"], "ready");
    assert_eq!(status["faults"].as_array().unwrap().len(), 0);
    let topics = user.data(&["topic", "list"]);
    let own = |topic: &Value| topic["internal"] != true;
    let left = topics.as_array().unwrap().iter().filter(|topic| own(topic));
    assert_eq!(left.count(), 0, "{topics}");
    let bootstrap = status["bootstrap"].as_str().unwrap();
    let ran = passing(&user, &["all", "--bootstrap", bootstrap]);
    let names: Vec<&str> = ran.iter().filter_map(|one| one["name"].as_str()).collect();
    assert_eq!(names, ["clean-startup", "topic-replication"]);
}

#[test]
fn our_nodes_survive_an_unclean_election_and_late_commits() {
    let _turn = TURN.blocking_lock();
    passing(&User::new(), &["unclean-election", "late-commit"]);
}

/// Starts four processes for each core that only use CPU time.
fn start_busy_loops(user: &User) -> Vec<Foreground> {
    let cores = std::thread::available_parallelism().unwrap().get();
    // Each ends with this process at the latest.
    let spin = format!("while kill -0 {}; do :; done", std::process::id());
    (0..4 * cores)
        .map(|_| Foreground::spawn(user.shell(&spin)))
        .collect()
}

fn assert_passes_or_blames_machine(user: &User, words: &[&str]) {
    let (code, envelope) = user.json(&[&["scenario"], words].concat());
    let blames_machine = code == 7 && envelope.to_string().contains(TOO_SLOW);
    assert!(code == 0 || blames_machine, "{words:?}: {envelope:#}");
}

/// In `late-commit`, one input partition feeds three output partitions. In `transactions`, the input is slower than the
/// full load.
#[test]
#[ignore = "it takes minutes: see .ci/full"]
fn on_a_busy_machine_the_deadline_for_acks_allows_for_a_slow_input() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let _neighbors = start_busy_loops(&user);

    assert_passes_or_blames_machine(&user, &["late-commit", "--size=16384"]);
    assert_passes_or_blames_machine(&user, &["transactions", "--nodes=5"]);
}

#[test]
fn on_a_busy_machine_a_healthy_cluster_does_not_fail_and_a_slow_election_does_not_pass() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let _neighbors = start_busy_loops(&user);

    assert_passes_or_blames_machine(&user, &["leader-failover"]);
    let (code, envelope) = user.json(&[
        "scenario",
        "leader-failover",
        "--set=election.delay.ms=8000",
    ]);
    assert!([1, 7].contains(&code), "{envelope:#}");
}

#[test]
fn the_records_are_counted_after_a_missed_deadline_which_is_the_first_reason() {
    let _turn = TURN.blocking_lock();
    let (code, envelope) = User::new().json(&[
        "scenario",
        "leader-failover",
        "--set=election.delay.ms=14000",
    ]);
    let scenario = &envelope["data"]["scenarios"][0];
    assert_eq!(code, 1, "{envelope:#}");
    assert_eq!(
        scenario["metrics"]["messages_recovered"], scenario["counts"]["acked"],
        "{scenario:#}"
    );
    assert!(
        scenario["reasons"][0]
            .to_string()
            .contains("new leaders are elected"),
        "{scenario:#}"
    );
}

#[test]
fn the_clean_startup_scenario_passes_with_added_latency_on_client_connections() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let status = user.up(&["--client-links"]);
    user.ok(&["net", "slow", "client", "all", "175ms"]);
    user.ok(&[
        "scenario",
        "clean-startup",
        "--bootstrap",
        status["bootstrap"].as_str().unwrap(),
    ]);
}

#[test]
fn three_node_scenarios_do_not_run_on_a_single_node_cluster() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let summary = user.ok(&["scenario", "all", "--nodes", "1"]);
    assert_eq!(summary.matches("NOT RUN - ").count(), 5, "{summary}");
    let output = user.run(&[
        "scenario",
        "clean-startup",
        "leader-failover",
        "--nodes",
        "1",
    ]);
    assert!(
        output.status.code() == Some(2) && !describe_output(&output).contains("PASS"),
        "{}",
        describe_output(&output)
    );
}

#[test]
fn the_failover_scenario_fails_if_producers_stall_after_the_node_restarts() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    user.up(&["--client-links"]);
    let words = [
        "scenario",
        "leader-failover",
        "--cluster",
        "dev",
        "--messages",
        "5000",
        "--json",
    ];
    let mut running = user.spawn(&words);
    let healed = |line: &std::io::Result<String>| line.as_ref().unwrap().contains("after healing");
    assert!(
        running.stderr.find(healed).is_some(),
        "the node has returned"
    );
    user.ok(&[
        "net",
        "fail",
        "produce",
        "NOT_LEADER_OR_FOLLOWER",
        "--for",
        "6s",
    ]);
    let envelope = serde_json::from_str(&running.stdout.next().unwrap().unwrap()).unwrap();
    assert_fails_for("producer", &envelope);
    let gap = &envelope["data"]["scenarios"][0]["metrics"]["longest_gap_ms"];
    assert!(gap.as_f64().unwrap() > 5_500.0, "{gap}");
}

#[test]
fn a_setting_that_a_scenario_overrides_or_leaves_out_is_named_as_not_tested() {
    const UNTESTED: [&str; 3] = [
        "default.replication.factor=1",
        "offsets.topic.replication.factor=1",
        "log.cleanup.policy=compact",
    ];
    let _turn = TURN.blocking_lock();
    let summary = User::new().ok(&[
        "scenario",
        "clean-startup",
        &format!("--set={}", UNTESTED.join(",")),
    ]);
    for setting in UNTESTED {
        assert!(
            summary.contains(&format!("Not tested: {setting}")),
            "{summary}"
        );
    }
    assert!(!summary.contains("ALL TESTS PASSED"), "{summary}");
}
