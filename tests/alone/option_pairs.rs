//! Every command works with every pair of a cluster's options.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::process::Stdio;
use std::sync::RwLock;

use ClusterOption::{ClientLinks, OneNode, ProjectFile, Registry, Sasl, Tls};
use Refusal::{Never, With, Without};
use chronik_client::http;
use chronik_model::NodePorts;

use crate::TURN;
use crate::support::user::{SINK, User, base, describe_output, subcommands};
use crate::support::wait::DEADLINE;

#[derive(Debug, Clone, Copy, PartialEq)]
enum ClusterOption {
    Sasl,
    Tls,
    Registry,
    ClientLinks,
    ProjectFile,
    OneNode,
}

const CLUSTERS: [&[ClusterOption]; 6] = [
    &[Sasl, Tls, Registry, ClientLinks, ProjectFile],
    &[Sasl, Tls],
    &[Sasl, Registry, ProjectFile, OneNode],
    &[Tls, ClientLinks, OneNode],
    &[Registry, ClientLinks],
    &[ProjectFile, OneNode],
];

/// The clusters for which a command fails, with a part of its error.
#[derive(Clone, Copy)]
enum Refusal {
    Never,
    With(ClusterOption, &'static str),
    Without(ClusterOption, &'static str),
}

const NO_REGISTRY: Refusal = Without(Registry, "--schema-registry");
const NO_LINKS: Refusal = Without(ClientLinks, "--client-links");
const NO_PEER: Refusal = With(OneNode, "node-2");

const SCHEMA: &str = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;

/// The arguments, in the order in which they run, and a part of the output.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str, Refusal)] = &[
    ("up -d $OPTIONS $UP_OPTIONS", "READY", Never),
    ("up -d $OPTIONS $UP_OPTIONS", "READY", Never),
    ("status", "ready", Never),
    ("env", "BOOTSTRAP_SERVERS", Never),
    ("ls", "ready", Never),
    ("ports", "node-1", Never),
    ("doctor", "", Never),
    ("topic create t --partitions 1", "created", Never),
    ("topic alter t --config retention.ms=86400000", "", Never),
    ("topic describe t", "86400000", Never),
    ("topic list --json", "\"t\"", Never),
    ("produce t < record", "acked", Never),
    ("consume t --group billing --from-beginning --max 1", "apple", Never),
    ("search t apple", "pie", Never),
    ("group list", "billing", Never),
    ("group describe billing", "billing", Never),
    ("ui", "billing", Never),
    ("verdict --settle 1s", "PASS", NO_LINKS),
    ("group reset billing --to start", "billing", Never),
    ("group delete billing", "billing", Never),
    ("schema list", "orders-value", NO_REGISTRY),
    ("schema show orders-value", "decimal", NO_REGISTRY),
    ("topic create orders", "created", Never),
    ("produce orders < amount", "acked", Never),
    ("consume orders --from-beginning", "12.50", Never),
    ("logs leader:t/0", "", Never),
    ("metrics leader:t/0", "ready", Never),
    ("bench --messages 100", "100", Never),
    ("scenario clean-startup --cluster dev --report history", "PASS", Never),
    ("verdict history/history.jsonl", "pass", Never),
    ("kill leader:t/0", "node-", Never),
    ("up -d", "READY", Never),
    ("restart leader:t/0", "node-", Never),
    ("pause 1", "node-1", Never),
    ("status", "pause node-1", Never),
    ("resume 1", "node-1", Never),
    ("net slow 1 2 10ms", "slow", NO_PEER),
    ("net reset 1 2", "reset", NO_PEER),
    ("heal", "", Never),
    ("net cut 1 2", "cut", NO_PEER),
    ("net partition 2", "partition", NO_PEER),
    ("net lose-response produce", "lose-response", NO_LINKS),
    ("net deliver-late end-txn", "deliver-late", NO_LINKS),
    ("net fail fetch NOT_LEADER_OR_FOLLOWER", "fail", NO_LINKS),
    ("heal", "", Never),
    ("disk slow 1 1ms", "node-1", Never),
    ("heal", "", Never),
    ("disk fill 1", "node-1", Never),
    ("heal", "", Never),
    ("stop 1", "node-1", Never),
    ("start 1", "node-1", Never),
    ("kill 2", "node-2", NO_PEER),
    ("disk damage 2 --accept-loss", "node-2", NO_PEER),
    ("disk lose 2 --accept-loss", "node-2", NO_PEER),
    ("up -d", "READY", Never),
    ("repair", "", Never),
    ("down", "", Never),
    ("up -d", "READY", Never),
    ("consume t --from-beginning", "apple", Never),
    ("topic truncate t", "emptied", Never),
    ("topic delete t", "deleted", Never),
    ("reset", "", Without(ProjectFile, "chronik.toml")),
    ("down --wipe", "", Never),
    ("run $OPTIONS -- chronik-dev topic create t", "created", Never),
    ("scenario clean-startup $OPTIONS", "PASS", Never),
    ("crash-test $OPTIONS --feed a --expect 'a -> exec:cat ids' --only no-fault -- ./sink", "PASS", Never),
];

/// These take neither a cluster nor the options of one.
const WITHOUT_CLUSTER: [&str; 4] = ["init", "engine show", "node", "completions"];

/// Writes the project file, and returns the shell variables with the options that it does not have.
fn configure(user: &User, cluster: &[ClusterOption]) -> String {
    let mut flags = Vec::new();
    let mut keys = vec!["name = 'dev'"];
    for option in cluster {
        let (flag, key) = match option {
            Sasl => ("--sasl", "security.users.alice = 'sesame'"),
            Tls => ("--tls", "security.tls = true"),
            Registry => (
                "--schema-registry",
                "schemas.orders-value.file = 'order.avsc'",
            ),
            OneNode => ("--nodes 1", "nodes = 1"),
            ClientLinks | ProjectFile => continue,
        };
        flags.push(flag);
        keys.push(key);
    }
    if cluster.contains(&ProjectFile) {
        user.file("chronik.toml", &keys.join("\n"));
        user.file("order.avsc", SCHEMA);
        flags.clear();
    }
    let links = if cluster.contains(&ClientLinks) {
        "--client-links"
    } else {
        ""
    };
    format!(
        "OPTIONS='{}' UP_OPTIONS='--port-base {} {links}'",
        flags.join(" "),
        base()
    )
}

#[tokio::main(flavor = "current_thread")]
async fn register_schema(user: &User) {
    let ports: NodePorts =
        serde_json::from_value(user.data(&["status"])["nodes"][0]["ports"].take()).unwrap();
    let registry = std::net::SocketAddr::from(([127, 0, 0, 1], ports.registry.unwrap()));
    let body = serde_json::json!({"schema": SCHEMA}).to_string();
    let response = http::post(
        registry,
        "/subjects/orders-value/versions",
        body.into(),
        DEADLINE,
    )
    .await;
    assert_eq!(response.unwrap().0, 200);
}

/// Runs the dashboard on a pseudo-terminal until it draws `text`.
fn dashboard_shows(user: &User, text: &str) -> bool {
    user.file(
        "dashboard",
        "#!/bin/sh\nstty rows 50 cols 160\nTERM=xterm exec chronik-dev ui",
    );
    let script = if cfg!(target_os = "macos") {
        "exec script -q /dev/null ./dashboard"
    } else {
        "exec script -qc ./dashboard /dev/null"
    };
    let mut child = user
        .shell(script)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut screen = child.stdout.take().unwrap();
    let (found, is_found) = std::sync::mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let mut drawn = String::new();
            let mut chunk = [0; 4096];
            while let Ok(length @ 1..) = screen.read(&mut chunk) {
                drawn += &String::from_utf8_lossy(&chunk[..length]);
                if drawn.contains(text) {
                    found.try_send(()).unwrap_or_default();
                }
            }
        });
        let shows = is_found.recv_timeout(DEADLINE).is_ok();
        child.stdin.as_mut().unwrap().write_all(b"q").unwrap();
        child.wait().unwrap();
        shows
    })
}

/// The clusters run side by side, because most commands only wait. But a scenario needs the cores for its time limits.
fn with_cores_for<T>(command: &str, run: impl FnOnce() -> T) -> T {
    static CORES: RwLock<()> = RwLock::new(());
    if command.starts_with("scenario") {
        let _all = CORES.write();
        run()
    } else {
        let _shared = CORES.read();
        run()
    }
}

fn failures(cluster: &[ClusterOption]) -> Vec<String> {
    let user = User::new();
    let variables = configure(&user, cluster);
    user.file("record", "apple pie\n");
    user.file("amount", r#""12.50""#);
    user.file("ids", "");
    user.file("sink", &format!("#!/bin/sh\nBIN=chronik-dev\n{SINK}"));
    let check = |&(command, text, refusal): &(&str, &str, Refusal)| {
        if command == "ui" {
            return (!dashboard_shows(&user, text))
                .then(|| format!("{cluster:?}: ui lacks {text:?}"));
        }
        if command == "schema list" && cluster.contains(&Registry) {
            register_schema(&user);
        }
        let error = match refusal {
            With(option, error) if cluster.contains(&option) => Some(error),
            Without(option, error) if !cluster.contains(&option) => Some(error),
            _ => None,
        };
        let output = user
            .shell(&format!("{variables}; chronik-dev {command}"))
            .output()
            .unwrap();
        let printed = describe_output(&output);
        let is_right =
            output.status.success() == error.is_none() && printed.contains(error.unwrap_or(text));
        (!is_right).then(|| format!("{cluster:?}: {command}: {printed}"))
    };
    COMMANDS
        .iter()
        .filter_map(|row| with_cores_for(row.0, || check(row)))
        .collect()
}

#[test]
fn every_command_works_with_every_cluster() {
    let _turn = TURN.blocking_lock();
    let failures: Vec<_> = std::thread::scope(|scope| {
        CLUSTERS
            .map(|cluster| scope.spawn(|| failures(cluster)))
            .into_iter()
            .flat_map(|run| run.join().unwrap())
            .collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn each_pair_of_options_occurs_in_all_four_combinations() {
    let options = CLUSTERS.concat();
    for one in &options {
        for other in options.iter().filter(|other| *other != one) {
            let combinations =
                CLUSTERS.map(|cluster| [cluster.contains(one), cluster.contains(other)]);
            assert_eq!(
                BTreeSet::from(combinations).len(),
                4,
                "{one:?} and {other:?}"
            );
        }
    }
}

#[test]
fn the_table_has_every_command() {
    let _turn = TURN.blocking_lock();
    let user = User::new();
    let mut commands = vec![String::new()];
    while let Some(command) = commands.pop() {
        let help = user.script(&format!("chronik-dev {command} --help"));
        let nested: Vec<_> = subcommands(&help)
            .map(|name| format!("{command}{name} "))
            .collect();
        let mut listed = COMMANDS.iter().map(|row| row.0).chain(WITHOUT_CLUSTER);
        assert!(
            !nested.is_empty() || listed.any(|row| format!("{row} ").starts_with(&command)),
            "add {command}to COMMANDS"
        );
        commands.extend(nested);
    }
}
