//! READY counts only ready nodes, and client commands work while a minority of the nodes is down.

use std::net::TcpStream;
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, mkfifo};

use crate::support::user::{User, base, describe_output, pids};
use crate::support::wait::{DEADLINE, until};

#[test]
fn the_up_command_starts_dead_nodes_and_resumes_paused_ones() {
    let user = User::new();
    let before = pids(&user.up(&[]));
    user.ok(&["kill", "1"]);
    user.ok(&["pause", "2"]);
    assert!(
        user.ok(&["up", "-d"])
            .starts_with("READY cluster=dev nodes=3 ")
    );
    let after = pids(&user.data(&["status", "--exit-code"]));
    assert!(
        after[0] != before[0] && after[1..] == before[1..],
        "{before:?} {after:?}"
    );
}

#[test]
fn the_up_command_with_wait_quorum_succeeds_if_one_node_fails_to_start() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["kill", "1,2"]);
    for file in ["node.json", "node.json.copy"] {
        std::fs::write(user.cluster().join("node-1/data").join(file), "damaged").unwrap();
    }
    user.fails(&["up", "-d"], 4, "node-1 exited while starting");
    assert!(
        user.ok(&["up", "-d", "--wait", "quorum"])
            .starts_with("READY cluster=dev nodes=2 ")
    );
}

#[tokio::test]
async fn the_up_command_goes_on_with_a_majority_if_the_user_kills_or_pauses_a_starting_node() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["down"]);
    // Opening a FIFO blocks until it has a writer, so node 3 never finishes its start.
    let identity = user.cluster().join("node-3/data/node.json");
    std::fs::remove_file(&identity).unwrap();
    mkfifo(&identity, Mode::S_IRWXU).unwrap();
    for fault in ["kill", "pause"] {
        let mut up = user.spawn(&["up", "-d"]);
        until("node 3 has a process", async || {
            let (_, status) = user.json(&["status"]);
            let pid = status["data"]["nodes"][2]["pid"].as_u64();
            pid.ok_or(status.to_string())
        })
        .await;
        user.ok(&[fault, "3"]);
        let line = up.ready();
        assert!(line.starts_with("READY cluster=dev nodes=2 "), "{line}");
        assert!(up.child.wait().unwrap().success());
        user.ok(&["topic", "create", &format!("after-{fault}")]);
        user.ok(&["kill", "all"]);
        user.ok(&["down"]);
    }
}

#[test]
fn an_isolated_node_is_not_counted_as_ready() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["net", "partition", "1", "2,3"]);
    let line = user.ok(&["up", "-d", "--wait", "quorum"]);
    assert!(line.starts_with("READY cluster=dev nodes=2 "), "{line}");
    assert!(!line.contains("controller=node-1"), "{line}");
    user.fails(&["up", "-d"], 3, "chronik-dev heal");
}

#[tokio::test]
async fn a_starting_node_opens_its_kafka_port_while_it_still_waits_for_a_partition_leader() {
    let user = User::new();
    user.up(&["--nodes", "5"]);
    user.ok(&[
        "topic",
        "create",
        "orders",
        "--partitions",
        "1",
        "--replication-factor",
        "3",
    ]);
    let topic = user.data(&["topic", "describe", "orders"]);
    assert_eq!(
        topic["partitions"][0]["replicas"],
        serde_json::json!([1, 2, 3])
    );
    user.ok(&["net", "cut", "2", "3"]);
    // Node 5 then needs both other replicas for a majority, so it knows that they run.
    user.ok(&["kill", "1,4,5"]);
    let _start = user.spawn(&["start", "5"]);

    let node = || user.data(&["status"])["nodes"][4].take();
    let address = format!("127.0.0.1:{}", node()["ports"]["kafka"]);
    let connect = async || TcpStream::connect(&address).map_err(|error| error.to_string());
    until("the Kafka port is open", connect).await;
    assert_eq!(node()["waiting_for"], "a leader of orders/0");

    user.ok(&["heal", "1"]);
    until("the node is ready", async || match node() {
        node if node["state"] == "ready" => Ok(()),
        node => Err(node.to_string()),
    })
    .await;
    user.ok(&["topic", "describe", "orders", "--bootstrap", &address]);
}

#[test]
fn every_client_command_works_while_the_first_node_is_paused_or_down() {
    let user = User::new();
    user.up(&[]);
    for (fault, topic) in [("pause", "a"), ("kill", "b")] {
        user.ok(&["topic", "create", topic]);
        user.ok(&[fault, "1"]);
        for command in [
            "produce TOPIC --count 10",
            "consume TOPIC --from-beginning --max 10",
            "consume TOPIC --from-beginning --max 10 --group TOPIC",
            "search TOPIC",
            "topic describe TOPIC",
            "topic alter TOPIC --partitions 4",
            "topic create TOPIC2 --partitions 3",
            "topic list",
            "topic delete TOPIC",
            "bench --messages 100",
            "metrics",
            "status",
        ] {
            user.ok(&command
                .replace("TOPIC", topic)
                .split(' ')
                .collect::<Vec<_>>());
        }
        user.ok(&["up", "-d"]);
    }
}

#[tokio::test]
async fn the_status_command_shows_a_node_as_paused_after_an_external_sigstop() {
    let user = User::new();
    let node = Pid::from_raw(pids(&user.up(&["--nodes", "1"]))[0]);
    for (signal, is_paused) in [(Signal::SIGSTOP, true), (Signal::SIGCONT, false)] {
        kill(node, signal).unwrap();
        until("the status follows the process", async || {
            let state = user.data(&["status"])["nodes"][0]["state"].clone();
            ((state == "paused") == is_paused)
                .then_some(())
                .ok_or(state.to_string())
        })
        .await;
    }
}

#[test]
fn the_scenario_command_fails_if_a_node_of_the_cluster_is_already_down() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["kill", "2"]);
    let scenario = ["scenario", "leader-failover", "--cluster", "dev"];
    user.fails(&scenario, 5, "node-2 of cluster dev is down");
}

#[test]
fn a_node_stays_ready_when_traffic_to_its_peers_is_delayed_by_400_ms() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["net", "slow", "1", "3", "400ms"]);
    user.ok(&["net", "slow", "2", "3", "400ms"]);
    let line = user.ok(&["up", "-d"]);
    assert!(line.starts_with("READY cluster=dev nodes=3 "), "{line}");
}

#[test]
fn a_scenario_refuses_to_start_on_a_cluster_with_a_cut_network_link() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["net", "cut", "1", "2"]);
    let scenario = ["scenario", "leader-failover", "--cluster", "dev"];
    user.fails(&scenario, 5, "a network fault separates");
}

#[test]
fn a_scenario_aborts_if_the_cluster_is_recreated_during_the_run() {
    let user = User::new();
    user.up(&[]);
    let mut scenario = user.spawn(&[
        "scenario",
        "leader-failover",
        "--cluster",
        "dev",
        "--messages",
        "10000",
    ]);
    let mut steps = scenario.stderr.by_ref().flatten();
    assert!(steps.any(|step| step.contains("load before the fault")));
    user.ok(&["down", "--wipe"]);
    let before = pids(&user.up(&[]));
    let said: String = steps.collect();
    assert_eq!(scenario.child.wait().unwrap().code(), Some(6), "{said}");
    assert_eq!(pids(&user.data(&["status"])), before);
}

#[test]
fn starting_a_cluster_prints_a_warning_if_the_data_of_all_nodes_is_lost() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["down"]);
    assert!(!describe_output(&user.run(&["up", "-d"])).contains("starts empty"));
    user.ok(&["down"]);
    std::fs::remove_dir_all(user.cluster().join("node-1/data")).unwrap();
    assert!(describe_output(&user.run(&["up", "-d"])).contains("starts empty"));
    for start in [["up", "-d"], ["start", "all"]] {
        user.ok(&["kill", "all"]);
        let script = "find data/chronik-dev/clusters/dev/node-1/data -type f -delete";
        assert!(user.shell(script).status().unwrap().success());
        assert!(describe_output(&user.run(&start)).contains("starts empty"));
    }
}

#[test]
fn a_cluster_that_is_stopped_during_its_first_election_starts_again() {
    for signal in [Signal::SIGINT, Signal::SIGKILL].repeat(4) {
        let user = User::new();
        let mut up = user.spawn(&["up", "--port-base", &base()]);
        let log = user.cluster().join("node-1/node.log");
        let deadline = Instant::now() + DEADLINE;
        // The election takes only milliseconds, so this loop does not pause.
        while !std::fs::read_to_string(&log).is_ok_and(|log| log.contains("the first election")) {
            assert!(Instant::now() < deadline, "node 1 starts no election");
            std::thread::yield_now();
        }
        up.signal(signal);
        up.child.wait().unwrap();
        user.ok(&["up", "-d"]);
        user.ok(&["topic", "create", "orders"]);
    }
}
