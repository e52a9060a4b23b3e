//! Hints must fit the problem, and their commands must work as printed.

use std::net::{Ipv4Addr, TcpListener};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regex::Regex;
use serde_json::Value;

use crate::support::user::{User, base, describe_output};

/// The arguments of the command in a hint.
fn typed(hint: &str) -> Vec<&str> {
    let words = hint
        .strip_prefix("chronik-dev ")
        .expect("a command of ours");
    words.split_whitespace().collect()
}

fn hints(envelope: &Value) -> Vec<&str> {
    let hints = envelope["error"]["hints"].as_array().unwrap();
    hints.iter().map(|hint| hint.as_str().unwrap()).collect()
}

/// Runs `command`, and then each command that its messages name. Returns the exit code of `command`.
fn follow_hints(user: &User, command: &str) -> i32 {
    let output = user.shell(command).output().unwrap();
    let messages = String::from_utf8(output.stderr).unwrap();
    let named =
        Regex::new(r"(chronik-dev .*?)(`|, |\n| (deletes|makes|shows|starts|stops) )").unwrap();
    let advice = messages.split("Usage:").next().unwrap();
    assert!(named.is_match(advice), "{command}: {messages}");
    for hint in named.captures_iter(advice) {
        user.script(&hint[1]);
    }
    output.status.code().unwrap()
}

#[test]
fn a_refused_command_works_after_the_commands_of_its_hints() {
    let user = User::new();
    // A hint that leaves out --cluster would reach this stopped cluster.
    user.up(&["--nodes", "1"]);
    user.ok(&["down"]);
    user.up(&["--cluster", "blue"]);
    let on_blue = |words| format!("chronik-dev {words} --cluster blue");
    for (cause, refused) in [
        ("status", "produce orders --count 1"),
        (
            "topic create kept -c cleanup.policy=compact",
            "topic truncate kept",
        ),
        ("pause 3", "start 3"),
        ("status", "schema list"),
        ("status", "net slow client 1 1ms"),
        ("down", "topic describe orders"),
        ("status", "disk lose 2 --accept-loss"),
    ] {
        user.script(&on_blue(cause));
        assert_ne!(follow_hints(&user, &on_blue(refused)), 0, "{refused}");
        user.script(&on_blue(refused));
    }
}

#[test]
fn the_hint_in_a_project_stops_the_default_cluster_that_holds_its_port() {
    let user = User::new();
    let port = user.up(&["--nodes", "1"])["nodes"][0]["ports"]["kafka"].take();
    user.file(
        "chronik.toml",
        &format!("name = 'shop'\nports = [{port}]\nnodes = 1"),
    );
    assert_eq!(follow_hints(&user, "chronik-dev up -d"), 5);
    user.script("chronik-dev up -d");
}

#[test]
fn the_hints_for_the_habits_of_compose_stop_start_and_delete_the_cluster() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["topic", "create", "orders"]);
    assert_eq!(follow_hints(&user, "chronik-dev stop"), 2);
    user.fails(&["status"], 6, "NOT_RUNNING");
    assert_eq!(follow_hints(&user, "chronik-dev start"), 2);
    user.script("chronik-dev down -v; chronik-dev up -d; chronik-dev topic describe orders");
    assert_eq!(follow_hints(&user, "chronik-dev down -v"), 0);
    user.fails(&["status"], 6, "NO_CLUSTER");
}

#[test]
fn error_hints_suggest_start_for_killed_nodes_and_up_for_a_stopped_cluster() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.ok(&["kill", "all"]);
    let (code, refused) = user.json(&["topic", "list"]);
    assert_eq!(code, 6, "{refused}");
    let advice = hints(&refused);
    let start = advice.iter().find(|hint| hint.contains("start")).unwrap();
    user.ok(&typed(start));
    user.ok(&["topic", "list"]);
    user.ok(&["down"]);
    for words in [
        &["topic", "list"][..],
        &["produce", "orders", "--count", "1"],
    ] {
        let (code, refused) = user.json(words);
        assert_eq!(code, 6, "{refused}");
        let message = refused["error"]["message"].as_str().unwrap();
        assert!(message.contains("is not running"), "{message}");
        assert_eq!(hints(&refused), ["chronik-dev up -d"]);
    }
}

#[test]
fn the_up_command_explains_how_to_apply_new_options_to_an_already_running_cluster() {
    let user = User::new();
    user.up(&[]);
    let wish = ["up", "-d", "--set", "num.partitions=7", "--client-links"];
    let (code, met) = user.json(&wish);
    assert_eq!(code, 0, "{met}");
    let warning = met["warnings"][0].as_str().unwrap();
    let advised: Vec<&str> = warning
        .split("; ")
        .nth(1)
        .unwrap()
        .split(", then ")
        .collect();
    for command in advised {
        user.ok(&typed(command));
    }
    user.ok(&["topic", "create", "wide"]);
    let wide = user.data(&["topic", "describe", "wide"]);
    assert_eq!(wide["partitions"].as_array().unwrap().len(), 7);
    let (_, met) = user.json(&wish);
    assert_eq!(met["warnings"], Value::from(Vec::<Value>::new()));
}

#[test]
fn restarting_a_cluster_whose_port_is_taken_fails_with_a_hint() {
    let user = User::new();
    let up = user.up(&["--nodes", "1"]);
    let base = up["nodes"][0]["ports"]["kafka"].to_string();
    user.ok(&["down"]);
    let other = ["up", "-d", "--cluster", "other", "--nodes", "1"];
    user.ok(&[&other[..], &["--port-base", &base]].concat());
    let (code, refused) = user.json(&["up", "-d"]);
    assert_eq!((code, &refused["error"]["code"]), (5, &"PORT_TAKEN".into()));
    let advice = hints(&refused);
    assert!(
        advice.iter().any(|hint| hint.contains("--port-base")),
        "{advice:?}"
    );
    let stop = advice.iter().find(|hint| hint.contains("other")).unwrap();
    let (command, _) = stop.split_once(" stops").unwrap();
    user.ok(&typed(command));
    user.ok(&["up", "-d"]);
}

#[test]
fn a_dry_run_checks_the_ports_and_starts_no_cluster() {
    let user = User::new();
    let base = base();
    let port = base.parse().unwrap();
    let holder = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    let asked = ["up", "--dry-run", "--nodes", "1", "--port-base", &base];
    let (code, refused) = user.json(&asked);
    assert_eq!(code, 5, "{refused}");
    assert_eq!(refused["error"]["details"]["port"], port);
    drop(holder);
    user.ok(&asked);
    // The default port is taken, by this listener or by another process, so it must not be planned.
    let default = TcpListener::bind((Ipv4Addr::LOCALHOST, 9092));
    let plan = user.data(&["up", "--dry-run"]);
    assert_ne!(plan["ports"][0]["port"], 9092, "{plan}");
    drop(default);
    assert_eq!(user.data(&["ls"]), Value::from(Vec::<Value>::new()));
}

#[test]
fn the_status_command_shows_how_a_node_died_and_how_to_restart_it() {
    let user = User::new();
    let up = user.up(&[]);
    let pid = i32::try_from(up["nodes"][1]["pid"].as_i64().unwrap()).unwrap();
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    let table = loop {
        let table = user.ok(&["status"]);
        if table.contains("died") {
            break table;
        }
    };
    let told = table.lines().last().unwrap();
    let words = "died: node-2: killed by SIGKILL; chronik-dev logs 2 --errors shows why";
    assert!(told.starts_with(words), "{told}");
    let found = user.data(&["doctor"]);
    let mut findings = found.as_array().unwrap().iter();
    assert!(
        findings.any(|finding| finding["check"] == "nodes"),
        "{found}"
    );
    // `start` reports the reason for a failed start in the same way as `up`.
    let data = user.cluster().join("node-2/data");
    std::fs::rename(&data, user.path("aside")).unwrap();
    std::fs::write(&data, "not a directory").unwrap();
    let (code, refused) = user.json(&["start", "2"]);
    assert!(matches!(code, 4 | 5), "{refused}");
    std::fs::remove_file(&data).unwrap();
    std::fs::rename(user.path("aside"), &data).unwrap();
    let (_, start) = told.rsplit_once("chronik-dev").unwrap();
    let (command, _) = start.split_once(" starts").unwrap();
    user.ok(&command.split_whitespace().collect::<Vec<_>>());
}

#[test]
fn the_produce_command_splits_messages_into_batches_that_fit_max_message_bytes() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    let limit = ["--config", "max.message.bytes=1000"];
    user.ok(&[
        &["topic", "create", "small", "--partitions", "1"][..],
        &limit,
    ]
    .concat());
    user.ok(&["produce", "small", "--count", "500", "--size", "20"]);
    let large = ["produce", "small", "--count", "1", "--size", "2000"];
    let (code, refused) = user.json(&large);
    assert_eq!(
        (code, &refused["error"]["code"]),
        (1, &"NOT_DELIVERED".into())
    );
    let message = refused["error"]["message"].as_str().unwrap();
    assert!(message.contains("max.message.bytes = 1000"), "{message}");
    assert!(message.contains("0 records acked before it"), "{message}");
    let read = user.ok(&["consume", "small", "--from-beginning"]);
    assert_eq!(read.lines().count(), 500);
}

#[test]
fn the_produce_command_delivers_the_input_lines_that_precede_an_oversized_line() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["topic", "create", "lines", "--partitions", "3"]);
    let mut input = "good\n".repeat(500).into_bytes();
    input.resize(input.len() + 1_500_000, b'x');
    let output = user.run_with(&["produce", "lines"], &input);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("line 501 has 1500000 bytes"), "{said}");
    assert!(said.contains("500 records acked before it"), "{said}");
}

#[test]
fn an_unwritable_report_path_is_rejected_before_any_scenario_runs() {
    let user = User::new();
    std::fs::write(user.path("file"), "").unwrap();
    let below_a_file = user.path("file/report");
    let words = [
        "scenario",
        "all",
        "--report",
        below_a_file.to_str().unwrap(),
    ];
    let (code, refused) = user.json(&words);
    assert_eq!((code, &refused["error"]["code"]), (5, &"SYSTEM".into()));
    assert_eq!(refused["data"], Value::Null, "nothing ran");
}

#[test]
fn commands_default_to_the_only_running_cluster() {
    let user = User::new();
    user.up(&["--cluster", "orders"]);
    let said = |words: &[&str]| {
        let output = user.run(words);
        assert!(output.status.success(), "{}", describe_output(&output));
        String::from_utf8(output.stderr).unwrap()
    };
    let using = "using cluster orders, the only one that is running\n";
    assert_eq!(said(&["status"]), using);
    assert_eq!(said(&["status", "--quiet"]), "");
    assert_eq!(said(&["status", "--json"]), "");
    assert_eq!(said(&["status", "--cluster", "orders"]), "");
    assert_eq!(user.data(&["status"])["cluster"], "orders");
    assert_eq!(user.json(&["status", "--cluster", "dev"]).0, 6);
    let (code, _) = user.json(&["down", "--wipe"]);
    assert_eq!(code, 6, "only a named cluster loses its data");
    user.up(&["--nodes", "1"]);
    assert_eq!(user.data(&["status"])["cluster"], "dev");
    user.ok(&["down"]);
    assert_eq!(user.json(&["status"]).0, 6, "a stopped dev still wins");
}

#[test]
fn a_mistyped_topic_name_gets_a_did_you_mean_hint() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    for words in [
        &["topic", "describe", "oders"][..],
        &["topic", "delete", "oders"],
        &["produce", "oders", "--count", "1"],
        &["consume", "oders"],
        &["consume", "oders", "--group", "g"],
        &["search", "oders"],
    ] {
        let (code, refused) = user.json(words);
        assert_eq!(code, 5, "{refused}");
        assert_eq!(hints(&refused)[0], "did you mean orders?", "{words:?}");
    }
}

#[test]
fn the_doctor_command_suggests_a_command_that_removes_a_leftover_supervisor_log() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    let logs = user.path("data/chronik-dev/supervisors");
    std::fs::write(logs.join("dev.log"), "a word").unwrap();
    user.ok(&["down", "--wipe"]);
    assert_eq!(std::fs::read_dir(&logs).unwrap().count(), 0);
    std::fs::write(logs.join("old.log"), "a word").unwrap();
    let found = user.data(&["doctor"]);
    let lone = found
        .as_array()
        .unwrap()
        .iter()
        .find(|finding| finding["check"] == "leftovers")
        .unwrap();
    user.ok(&typed(lone["cure"].as_str().unwrap()));
    assert_eq!(std::fs::read_dir(&logs).unwrap().count(), 0);
    assert_eq!(user.run(&["down", "--wipe"]).status.code(), Some(6));
}

#[test]
fn a_rejected_internal_topic_deletion_is_not_reported_as_quorum_loss() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.ok(&["produce", "orders", "--count", "1"]);
    let one = ["consume", "orders", "--from-beginning", "--max", "1"];
    user.ok(&[&one[..], &["--group", "g"]].concat());
    let (code, refused) = user.json(&["topic", "delete", "__consumer_offsets"]);
    assert_eq!(code, 5, "{refused}");
    let message = refused["error"]["message"].as_str().unwrap();
    assert!(message.contains("(42)"), "{message}");
    assert_eq!(hints(&refused), [""; 0]);
}
