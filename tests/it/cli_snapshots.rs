//! Snapshots of the command line's help, errors and JSON output.
//!
//! Scripts depend on them, so each change must be visible. Values that differ between two runs are
//! redacted: ports, times, pids, ids and paths.

use std::path::Path;
use std::process::Output;

use assert_cmd::Command;
use insta::{assert_json_snapshot, assert_snapshot};
use regex::Regex;
use serde_json::{Value, json};

use crate::support::user::{User, subcommands};

/// Runs a command in an environment that is the same on every machine.
fn run(home: &Path, words: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chronik-dev"));
    command.env_clear().env("PATH", "/usr/bin:/bin");
    command.env("XDG_DATA_HOME", home.join("data"));
    command.env("XDG_RUNTIME_DIR", home.join("run"));
    command.env("TMPDIR", home.join("tmp")).current_dir(home);
    command.args(words.split_whitespace()).output().unwrap()
}

fn stdout(output: Output) -> String {
    String::from_utf8(output.stdout).unwrap()
}

/// The command, its stderr and its exit code.
fn told(home: &Path, words: &str) -> String {
    let output = run(home, words);
    let said = String::from_utf8(output.stderr).unwrap();
    let code = output.status.code().unwrap();
    format!(
        "$ chronik-dev {words}\n{}[exit code {code}]\n",
        redacted(home, &said)
    )
}

fn redacted(home: &Path, said: &str) -> String {
    let said = said.replace(home.to_str().unwrap(), "[home]");
    let pairs = [
        (r"process \d+ \([^)]*\)", "process [pid] ([name])"),
        (r"127\.0\.0\.1:\d{4,5}", "127.0.0.1:[port]"),
        (r"\bport \d{4,5}\b", "port [port]"),
        (r"\bbase \d{4,5}\b", "base [port]"),
        (r"\b[0-9a-f]{32}\b", "[id]"),
        (r"os error \d+", "os error [n]"),
    ];
    pairs.into_iter().fold(said, |said, (pattern, word)| {
        let pattern = Regex::new(pattern).unwrap();
        pattern.replace_all(&said, word).into_owned()
    })
}

/// The long help of a command and its subcommands, without blank lines and the options that all commands share.
fn help_section(home: &Path, command: &str) -> String {
    let help = stdout(run(home, &format!("{command} --help")));
    let shared =
        Regex::new(r"(?m)^Output:\n( .*\n|\n)*|^  -(h, --help|V, --version)\n.*\n").unwrap();
    let own = if command.is_empty() {
        help.as_str().into()
    } else {
        shared.replace_all(&help, "")
    };
    let lines: Vec<&str> = own
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.is_empty())
        .collect();
    let title = format!("chronik-dev {command}");
    let mut sections = format!(
        "\n## {}\n\n```text\n{}\n```\n",
        title.trim_end(),
        lines.join("\n")
    );
    sections.extend(
        subcommands(&help).map(|name| help_section(home, format!("{command} {name}").trim())),
    );
    sections
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the page is updated like a snapshot"
)]
fn the_command_reference_matches_the_help() {
    let home = tempfile::tempdir().unwrap();
    let mut page = String::from(
        "# Commands\n\nGenerated from `--help`. Every command also takes the output options of the first section.\n",
    );
    page.push_str(&help_section(home.path(), ""));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/cli.md");
    if std::env::var("INSTA_UPDATE").is_ok_and(|when| when == "always") {
        std::fs::write(path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page,
        "the help differs from docs/cli.md: run this test with INSTA_UPDATE=always"
    );
}

#[test]
fn the_short_help_matches_its_snapshot() {
    let home = tempfile::tempdir().unwrap();
    assert_snapshot!("help", stdout(run(home.path(), "-h")));
}

#[test]
fn every_short_help_fits_a_screen_of_24_lines_and_80_columns() {
    let user = User::new();
    let mut commands = vec![String::from("chronik-dev")];
    let mut too_large = Vec::new();
    while let Some(command) = commands.pop() {
        let long = user.script(&format!("{command} --help"));
        commands.extend(subcommands(&long).map(|name| format!("{command} {name}")));
        let short = user.script(&format!("COLUMNS=80 {command} -h"));
        if short.lines().count() > 24 || short.lines().any(|line| line.chars().count() > 80) {
            too_large.push(short);
        }
    }
    assert!(too_large.is_empty(), "{}", too_large.join("\n"));
}

#[test]
fn every_command_is_in_the_help_and_in_every_shells_completions() {
    let home = tempfile::tempdir().unwrap();
    let help = stdout(run(home.path(), "--help"));
    let known: Vec<&str> = subcommands(&help).collect();
    assert!(known.contains(&"up"), "{help}");
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let script = stdout(run(home.path(), &format!("completions {shell}")));
        for command in &known {
            assert!(script.contains(command), "{command} is not in {shell}'s");
        }
        assert!(
            !script.contains("supervise"),
            "{shell} offers a hidden command"
        );
    }
}

#[test]
fn cli_error_messages_match_the_snapshot_when_no_cluster_is_running() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("foreign")).unwrap();
    std::fs::write(home.path().join("foreign/letter.txt"), "dear").unwrap();
    std::fs::write(home.path().join("bad.json"), "{").unwrap();
    let typed = [
        "status",
        "kill 1",
        "kill node-x",
        "kill 1 --for soon",
        "kill leader:orders",
        "pause coordinator",
        "topic list",
        "produce orders --acks 2",
        "consume orders --bootstrap 127.0.0.1:1",
        "consume orders --bootstrap nowhere",
        "consume orders --group g --partition 1",
        "search orders failed",
        "net cut 1 clients",
        "net slow 1 2",
        "up --nodes 0",
        "up --cluster a/b",
        "up --set foo",
        "up --set num.partitions=x",
        "up --port-base 40000",
        "up --data-dir foreign",
        "up --data-dir bad.json",
        "run",
        "node --spec nope.json",
        "node --spec bad.json",
        "verdict nope",
        "verdict bad.json",
        "verdict bad.json --strict",
        "verdict bad.json --cluster dev",
        "ui",
        "ui --json",
        "up --ui --cluster orders",
        "up --ui -d",
        "statsu",
        "start",
        "stop --cluster orders",
        "scenario",
        "down --volumes",
        "consume orders -o soon",
    ];
    let told: Vec<String> = typed.iter().map(|words| told(home.path(), words)).collect();
    assert_snapshot!("errors_without_a_cluster", told.join("\n"));
}

#[test]
fn the_error_output_of_invalid_commands_on_a_running_cluster_matches_the_snapshot() {
    let user = User::new();
    user.up(&[]);
    user.ok(&["topic", "create", "orders"]);
    user.ok(&["pause", "3"]);
    let home = user.path("data").parent().unwrap().to_owned();
    let typed = [
        "kill 9",
        "kill leader:orders/9",
        "start 3",
        "resume 1",
        "net partition 1 9",
        "net partition 1 1",
        "net partition all",
        "net cut 1 1",
        "net cut client client",
        "disk lose all --accept-loss",
        "up -d --nodes 5",
        "up -d --port-base 9999",
        "up -d --ephemeral",
        "up -d --data-dir elsewhere",
        "up -d --cluster other --data-dir data/chronik-dev/clusters/dev",
        "topic create orders",
        "topic create a/b",
        "topic create many --partitions 99999",
        "topic create wide --replication-factor 9",
        "topic create odd --config no.such.thing=1",
        "topic alter orders --partitions 1",
        "topic alter orders --reset retention.m",
        "topic describe nope",
        "topic delete nope",
        "consume nope",
        "consume nope --group g",
        "search nope failed",
        "search orders failed^2",
        "consume orders --partition 9",
        "produce nope",
        "produce orders --partition 9",
        "logs 9",
        "topic delete orders nope",
        "schema list",
    ];
    let told: Vec<String> = typed.iter().map(|words| told(&home, words)).collect();
    assert_snapshot!("errors_of_a_running_cluster", told.join("\n"));
}

#[test]
fn the_json_output_of_commands_matches_the_snapshots() {
    let user = User::new();
    let base = crate::support::user::base();
    let home = user.path("data").parent().unwrap().to_owned();
    let show = |name: &str, words: &[&str]| {
        let (_, mut envelope) = user.json(words);
        redact(&home, &mut envelope);
        assert_json_snapshot!(name, envelope);
    };
    show("json_up", &["up", "-d", "--port-base", &base]);
    show("json_kill", &["kill", "3"]);
    show("json_status_degraded", &["status"]);
    show("json_start", &["start", "3"]);
    show("json_stop", &["stop", "2"]);
    show("json_error", &["up", "-d", "--nodes", "5"]);
}

/// Replaces values that differ between runs with a placeholder. Null stays null.
fn redact(home: &Path, value: &mut Value) {
    let Value::Object(fields) = value else {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| redact(home, item)),
            Value::String(text) => *text = redacted(home, text),
            _ => {}
        }
        return;
    };
    for (key, value) in fields {
        // There is only an election if the node was a leader.
        if key == "election_ms" || (varies(key) && !value.is_null()) {
            *value = json!(format!("[{key}]"));
        } else {
            redact(home, value);
        }
    }
}

/// Whether the value of a key differs between two runs, such as leaders, durations and ids.
fn varies(key: &str) -> bool {
    const KEYS: [&str; 17] = [
        "kafka",
        "raft",
        "metrics",
        "search",
        "page_port",
        "pid",
        "supervisor_pid",
        "ms",
        "term",
        "applied",
        "role",
        "leader",
        "old_leader",
        "new_leader",
        "cluster_id",
        "waiting_for",
        "load",
    ];
    key.ends_with("_ms") || KEYS.contains(&key)
}
