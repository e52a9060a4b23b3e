//! Other engines, with shell scripts as their programs. `compat/run engines` tests Apache Kafka.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::support::user::{User, base, describe_output, gone_within, pids};
use crate::support::wait::until;

/// Accepts only the command line of chronik-server, and keeps what it was given.
const SERVER: &str = r#"#!/bin/sh
test "$# $1 $2" = "3 start --config" || exit 2
cp "$3" given.toml && env > env.new && mv env.new env && exec sleep 120
"#;

/// Each node starts a second process, and counts how often it was formatted.
const FORKING: &str = r#"
name = "forking"
command = ["sh", "-c", "sleep 120 & echo $! > child.new; mv child.new child; wait"]
format = { unless = "{data}/formatted", command = ["sh", "-c", "echo {peers} >> data/formatted"] }
"#;

async fn written(user: &User, node: usize, name: &str) -> String {
    let path = user.cluster().join(format!("node-{node}/{name}"));
    until(name, async || {
        std::fs::read_to_string(&path).map_err(|error| error.to_string())
    })
    .await
}

#[tokio::test]
async fn each_chronik_server_process_is_started_with_its_config_file_ports_and_environment() {
    let user = User::new();
    let program = user.file("server", SERVER);
    let engine = [
        "--engine",
        "chronik-server",
        "--engine-bin",
        &program,
        "--wait",
        "none",
    ];
    let taken = TcpListener::bind("127.0.0.1:13002").unwrap();
    user.fails(
        &[&["up", "-d"], &engine[..]].concat(),
        5,
        "port 13002 (metrics of node-2) is taken",
    );
    drop(taken);

    let status = user.up(&engine);
    let ports = |node: usize| &status["nodes"][node - 1]["ports"];
    let addresses = |node| {
        let address = |service: &str| format!("127.0.0.1:{}", ports(node)[service]);
        json!({ "kafka": address("kafka"), "wal": address("replication"), "raft": address("raft") })
    };
    let peers = |from| {
        [1, 2, 3].map(|node| {
            let mut peer = addresses(node);
            peer["id"] = json!(node);
            if from != node && chronik_platform::HAS_LOOPBACK_RANGE {
                for (key, service) in [("wal", "replication"), ("raft", "raft")] {
                    peer[key] = json!(format!("127.0.{from}.{node}:{}", ports(node)[service]));
                }
            }
            peer
        })
    };
    let mut all = BTreeSet::new();
    for node in 1..=3 {
        let env = written(&user, node, "env").await;
        let has = |suffix: &str, of| {
            env.contains(&format!(
                "CHRONIK_UNIFIED_API_PORT{suffix}={}\n",
                ports(of)["search"]
            ))
        };
        assert!(env.contains("CHRONIK_BIND=127.0.0.1\n"));
        assert!(has("", node) && (1..=3).all(|peer| has(&format!("_NODE_{peer}"), peer)));
        let given: Value = toml::from_str(&written(&user, node, "given.toml").await).unwrap();
        let expected = json!({
            "enabled": true, "node_id": node, "data_dir": status["nodes"][node - 1]["data_dir"],
            "replication_factor": 3, "min_insync_replicas": 2,
            "peers": peers(node), "bind": addresses(node), "advertise": addresses(node),
        });
        assert_eq!(given, expected);
        assert_eq!(ports(node)["metrics"], 13_000 + node);
        assert_eq!(ports(node)["admin"], 10_000 + node);
        for port in ports(node).as_object().unwrap().values() {
            // As in the server and in Java: with SO_REUSEADDR, without SO_REUSEPORT.
            TcpListener::bind(format!("127.0.0.1:{port}")).unwrap();
            all.insert(port.as_u64());
        }
    }
    assert_eq!(all.len(), 18);
    for words in [&["metrics"], &["repair"]] {
        user.fails(words, 5, "is not available with engine chronik-server");
    }
    if chronik_platform::HAS_LOOPBACK_RANGE {
        user.ok(&["net", "cut", "1", "2"]);
    }
}

#[tokio::test]
async fn killing_the_supervisor_also_ends_external_brokers_and_their_child_processes() {
    let user = User::new();
    let status = user.up(&["--engine", &user.file("e.toml", FORKING), "--wait", "none"]);
    let mut all = pids(&status);
    for node in 1..=3 {
        all.push(written(&user, node, "child").await.trim().parse().unwrap());
    }
    user.ok(&["pause", "2"]);
    let supervisor = status["supervisor_pid"].as_i64().unwrap();
    kill(Pid::from_raw(supervisor as i32), Signal::SIGKILL).unwrap();
    gone_within(&all, Duration::from_secs(1));
}

#[tokio::test]
async fn a_stopped_cluster_restarts_only_with_the_engine_it_was_created_with() {
    let user = User::new();
    user.up(&["--engine", &user.file("e.toml", FORKING), "--wait", "none"]);
    written(&user, 1, "child").await;
    user.ok(&["down"]);
    std::fs::remove_file(user.cluster().join("node-1/child")).unwrap();
    user.fails(
        &["up", "-d", "--engine", "chronik"],
        2,
        "with engine forking",
    );
    let changed = user.file("e.toml", &FORKING.replace("{peers}", "{admin}"));
    user.fails(&["up", "-d", "--engine", &changed], 2, "with other ports");
    assert_eq!(
        user.data(&["up", "-d", "--wait", "none"])["engine"],
        "forking"
    );
    written(&user, 1, "child").await;
    assert_eq!(written(&user, 1, "data/formatted").await.lines().count(), 1);
}

#[test]
fn a_startup_failure_of_an_external_broker_is_reported_with_its_cause() {
    let user = User::new();
    let run = |options: &[&str], exit, message| {
        user.fails(
            &[&["run", "--engine"], options, &["--json", "--", "true"]].concat(),
            exit,
            message,
        );
    };
    let home = user.path("").display().to_string();
    run(&["kafak"], 2, "there is no engine");
    run(&["kafka"], 5, "kafka.apache.org/downloads");
    run(
        &["kafka", "--engine-home", &home],
        5,
        "is not an installation of engine kafka",
    );
    user.file("kafka_2.13-4.1.1.jar", "");
    run(
        &["kafka", "--engine-home", &home, "--engine-bin", "no-java"],
        5,
        "install Java",
    );
    run(
        &["kafka", "--engine-home", &home, "--engine-bin", "false"],
        4,
        "the format step failed",
    );
    run(
        &[&user.file("e.toml", "name = 'a'\ncommand = ['{prot}']")],
        2,
        "line 2: unknown placeholder",
    );
    run(
        &[&user.file("e.toml", "name = 'a'\ncommand = ['/nowhere']")],
        4,
        "/nowhere: No such file",
    );
}

#[test]
fn the_up_command_rejects_more_nodes_than_the_engine_file_allows() {
    let user = User::new();
    let text = "name = 'one'\nmax_nodes = 1\nopen_ports = ['admin']\ncommand = ['sh', '-c', 'sleep 120 # {admin}']";
    let up = [
        "up",
        "-d",
        "--wait",
        "none",
        "--port-base",
        &base(),
        "--engine",
        &user.file("e.toml", text),
    ];
    user.fails(
        &[&up[..], &["--nodes", "3"]].concat(),
        2,
        "at most --nodes 1",
    );
    let said = describe_output(&user.run(&up));
    assert!(
        said.contains("STARTED cluster=dev nodes=0 controller=unknown"),
        "{said}"
    );
    let admin = &user.data(&["status"])["nodes"][0]["ports"]["admin"];
    assert!(
        said.contains(&format!("can reach the ports {admin} (admin)")),
        "{said}"
    );
}

/// The test listens in place of a broker that the signal has not reached, or that has taken the port.
#[test]
fn cli_commands_fail_if_the_port_of_a_killed_node_stays_open() {
    let user = User::new();
    let engine = user.file("e.toml", FORKING);
    let status = user.up(&["--nodes", "1", "--engine", &engine, "--wait", "none"]);
    let port = &status["nodes"][0]["ports"]["kafka"];
    let _broker = TcpListener::bind(format!("127.0.0.1:{port}")).unwrap();
    user.fails(&["kill", "1"], 5, &format!("port {port} is still open"));
    user.fails(&["up", "-d"], 5, "another process listens on its port");
    user.fails(&["down", "--wipe"], 5, "is still open");
    assert!(user.cluster().join("node-1").exists());
}

#[tokio::test]
async fn the_stop_command_waits_for_a_broker_behind_a_wrapper_script_to_exit_cleanly() {
    let user = User::new();
    let broker = user.file(
        "broker",
        "trap 'sleep 0.3; touch clean; exit' TERM; touch up; sleep 120 & wait",
    );
    let engine = format!("name = 'wrapped'\ncommand = ['sh', '-c', 'sh {broker}; true']");
    let engine = user.file("e.toml", &engine);
    user.up(&["--nodes", "1", "--engine", &engine, "--wait", "none"]);
    written(&user, 1, "up").await;
    user.ok(&["stop", "1"]);
    assert!(user.cluster().join("node-1/clean").exists());
}

#[test]
fn the_pause_command_succeeds_on_a_node_that_keeps_forking_child_processes() {
    let user = User::new();
    let engine = "name = 'busy'\ncommand = ['sh', '-c', 'while env true; do :; done']";
    let engine = user.file("e.toml", engine);
    user.up(&["--nodes", "1", "--engine", &engine, "--wait", "none"]);
    for _ in 0..40 {
        user.ok(&["pause", "1"]);
        user.ok(&["resume", "1"]);
    }
}

/// A node of another cluster answers in place of a broker that the signal has not reached.
#[test]
fn the_pause_command_fails_if_the_paused_broker_still_responds() {
    let user = User::new();
    let other = User::new();
    let real = other.up(&["--nodes", "1"])["nodes"][0]["ports"]["kafka"].to_string();
    let engine = user.file("e.toml", FORKING);
    let status = user.up(&["--nodes", "1", "--engine", &engine, "--wait", "none"]);
    let port = &status["nodes"][0]["ports"]["kafka"];
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(forward(listener, format!("127.0.0.1:{real}")));
    user.fails(&["pause", "1"], 5, "its broker still answers");
    assert_ne!(user.data(&["status"])["nodes"][0]["state"], "paused");
}

async fn forward(listener: TcpListener, to: String) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await?;
        let mut server = tokio::net::TcpStream::connect(&to).await?;
        connections
            .spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    }
}

/// Prints a file of its home, and exits.
const THROWING: &str = r#"
name = "throwing"
command = ["sh", "-c", "cat {home}/broker-*.txt; exit 1"]
home = { contains = ["broker-*.txt"], version = ["broker-*.txt"] }
"#;

#[test]
fn a_broker_from_an_archive_that_does_not_start_fails_each_scenario_with_its_exception() {
    let user = User::new();
    std::fs::create_dir(user.path("release")).unwrap();
    let trace = "\tat a.B.c(B.java:1)\n".repeat(9);
    user.file(
        "release/broker-1.2.txt",
        &format!("a.ConfigException: no such unit\n{trace}"),
    );
    user.script(&format!(
        "cd {} && tar -czf release.tgz release",
        user.path("").display()
    ));
    let engine = format!("--engine={}", user.file("throwing.toml", THROWING));
    let home = format!("--engine-home={}", user.path("release.tgz").display());

    let output = user.run(&[
        "scenario",
        "clean-startup",
        "leader-failover",
        &engine,
        &home,
    ]);
    let summary = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        output.status.code(),
        Some(1),
        "{}",
        describe_output(&output)
    );
    assert_eq!(summary.matches("no such unit").count(), 2, "{summary}");
    assert!(summary.contains("Broker: throwing 1.2"), "{summary}");
}
