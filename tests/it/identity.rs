//! A cluster is its id, not its address: commands reach the cluster that they name, or none.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::support::user::{
    Foreground, User, base, describe_output, gone_within, pids, supervisor,
};

const SOON: Duration = Duration::from_secs(20);

fn kafka_port(status: &Value) -> String {
    status["nodes"][0]["ports"]["kafka"].to_string()
}

/// Stops `dev`, and starts `other` with the topic `orders` on its ports.
fn replace(user: &User, dev: &Value) {
    user.ok(&["down"]);
    user.ok(&[
        "up",
        "-d",
        "--cluster",
        "other",
        "--port-base",
        &kafka_port(dev),
    ]);
    user.ok(&["topic", "create", "orders", "--cluster", "other"]);
}

#[test]
fn commands_for_a_stopped_cluster_do_not_reach_another_cluster_on_the_same_ports() {
    let user = User::new();
    replace(&user, &user.up(&[]));
    for command in [
        "topic delete orders",
        "topic list",
        "produce orders --count 1",
        "consume orders",
        "search orders",
        "bench",
    ] {
        user.fails(&command.split(' ').collect::<Vec<_>>(), 6, "not running");
    }
    assert!(describe_output(&user.run(&["env"])).contains("is not running"));
    assert!(
        user.ok(&["topic", "list", "--cluster", "other"])
            .contains("orders")
    );
}

#[test]
fn the_consume_command_does_not_read_from_a_new_cluster_that_reuses_the_same_ports() {
    let user = User::new();
    let dev = user.up(&[]);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.run_with(&["produce", "orders"], b"first\n");
    let mut consumer = user.spawn(&[
        "consume",
        "orders",
        "--from-beginning",
        "--follow",
        "--timeout=3s",
    ]);
    assert_eq!(consumer.ready(), "first");
    consumer.signal(Signal::SIGSTOP);
    replace(&user, &dev);
    user.ok(&["produce", "orders", "--count", "100", "--cluster", "other"]);
    consumer.signal(Signal::SIGCONT);
    let within = Duration::from_secs(3) + SOON;
    gone_within(&[consumer.child.id().cast_signed()], within);
    assert_eq!(consumer.stdout.by_ref().count(), 0);
}

#[test]
fn a_new_cluster_leaves_the_ports_of_a_stopped_one_free() {
    let user = User::new();
    let dev = user.data(&["up", "-d", "--nodes", "1"]);
    user.ok(&["down"]);
    for more in [&["--cluster", "a"][..], &["--cluster", "b", "--ephemeral"]] {
        let other = user.data(&[&["up", "-d", "--nodes", "1"], more].concat());
        assert_ne!(kafka_port(&other), kafka_port(&dev));
    }
}

#[test]
fn an_ephemeral_cluster_does_not_use_the_default_ports() {
    let user = User::new();
    let mut command = user.command(&["up", "--ephemeral", "--until-stdin-closes", "--json"]);
    command.stdin(std::process::Stdio::piped());
    let mut up = Foreground::spawn(command);
    let ready: Value = serde_json::from_str(&up.ready()).unwrap();
    assert!(
        kafka_port(&ready["data"]).parse::<u16>().unwrap() >= 15_000,
        "{ready}"
    );
    user.ok(&["down"]);
}

#[test]
fn a_stopped_cluster_keeps_its_records_when_restarted_on_other_ports() {
    let user = User::new();
    let before = user.up(&[]);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.ok(&["produce", "orders", "--count", "10"]);
    user.fails(
        &["up", "-d", "--port-base", &base()],
        2,
        "only a stopped cluster can move",
    );
    user.ok(&["down"]);
    let moved = user.up(&[]);
    assert_ne!(kafka_port(&moved), kafka_port(&before));
    user.ok(&["down"]);
    assert_eq!(kafka_port(&user.data(&["up", "-d"])), kafka_port(&moved));
    let records = user.ok(&["consume", "orders", "--from-beginning", "--max", "10"]);
    assert_eq!(records.lines().count(), 10);
}

#[test]
fn commands_find_a_running_cluster_if_xdg_runtime_dir_is_unset_or_deleted() {
    let user = User::new();
    let status = user.up(&["--nodes", "1"]);
    let mut elsewhere = user.command(&["status"]);
    elsewhere.env_remove("XDG_RUNTIME_DIR").env_remove("TMPDIR");
    assert!(elsewhere.output().unwrap().status.success());
    for removed in ["run/chronik-dev", "run"] {
        std::fs::remove_dir_all(user.path(removed)).unwrap();
        user.ok(&["status"]);
    }
    std::fs::remove_file(user.cluster().join("control")).unwrap();
    user.ok(&["down"]);
    gone_within(&[supervisor(&status)], SOON);
}

#[test]
fn the_supervisor_exits_when_its_data_directory_disappears() {
    for more in [&[][..], &["--ephemeral"]] {
        let user = User::new();
        let status = user.up(more);
        std::fs::rename(user.path("data"), user.path("moved")).unwrap();
        gone_within(&[pids(&status), vec![supervisor(&status)]].concat(), SOON);
    }
}

#[test]
fn commands_for_a_deleted_cluster_do_not_affect_a_new_cluster_in_the_same_directory() {
    let user = User::new();
    let dir = user.path("chosen").display().to_string();
    user.up(&["--nodes", "1", "--data-dir", &dir]);
    user.ok(&["down"]);
    std::fs::remove_dir_all(&dir).unwrap();
    user.up(&["--nodes", "1", "--data-dir", &dir, "--cluster", "other"]);
    user.fails(&["topic", "list", "--cluster", "dev"], 6, "no cluster dev");
    user.ok(&["down", "--cluster", "other"]);
    user.run(&["down", "--wipe", "--cluster", "dev"]);
    let said =
        describe_output(&user.run(&["up", "-d", "--port-base", &base(), "--cluster", "dev"]));
    assert!(said.contains(&format!("no longer in {dir}")), "{said}");
    assert!(user.path("chosen/node-1/data").exists());
}

#[test]
fn wiping_a_cluster_keeps_unrelated_files_in_its_data_directory() {
    let user = User::new();
    let dir = user.path("project");
    user.up(&["--nodes", "1", "--data-dir", dir.to_str().unwrap()]);
    let added = ["cluster.json.bak", "node-01", "node-18", "node-modules"];
    for name in added {
        user.file(&format!("project/{name}"), "");
    }
    user.ok(&["down", "--wipe"]);
    let mut left: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    left.sort();
    assert_eq!(left, added);
}

#[tokio::test]
async fn a_running_cluster_recreates_its_dot_chronik_dev_file_if_the_file_is_deleted() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    let marker = user.cluster().join(".chronik-dev");
    std::fs::remove_file(&marker).unwrap();
    let is_back = async || std::fs::metadata(&marker).map_err(|error| error.to_string());
    crate::support::wait::until("the marker", is_back).await;
    user.ok(&["down"]);
}

#[test]
fn commands_on_a_copied_cluster_directory_do_not_affect_the_original_cluster() {
    let user = User::new();
    let before = pids(&user.up(&["--nodes", "1"]));
    let copy = user.cluster().with_file_name("backup");
    std::fs::create_dir(&copy).unwrap();
    for file in [".chronik-dev", "cluster.json", "control"] {
        std::fs::copy(user.cluster().join(file), copy.join(file)).unwrap();
    }
    user.fails(&["kill", "1", "--cluster", "backup"], 6, "not running");
    user.ok(&["down", "--wipe", "--cluster", "backup"]);
    assert_eq!(pids(&user.data(&["status", "--exit-code"])), before);
}

#[test]
fn cli_commands_do_not_reach_another_users_cluster_in_a_reused_data_directory() {
    let user = User::new();
    let other = User::new();
    let dir = user.path("chosen").display().to_string();
    user.up(&["--nodes", "1", "--data-dir", &dir]);
    other.ok(&["up", "-d", "--data-dir", &dir]);
    other.ok(&["down", "--wipe"]);
    other.up(&["--nodes", "1", "--data-dir", &dir]);
    user.run(&["down", "--wipe"]);
    user.fails(&["status"], 6, "no cluster dev");
    other.ok(&["status", "--exit-code"]);
    other.ok(&["down"]);
}

#[test]
fn the_up_command_rejects_a_data_dir_inside_a_node_directory_of_an_existing_cluster() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    let inner = user.cluster().join("node-1/inner").display().to_string();
    user.fails(
        &["up", "-d", "--cluster", "inner", "--data-dir", &inner],
        5,
        "inside the node directory",
    );
}

#[test]
fn a_cluster_starts_from_a_restored_backup_of_the_data_directory() {
    let user = User::new();
    let dir = user.path("chosen");
    let backup = user.path("backup");
    let words = ["--nodes", "1", "--data-dir", dir.to_str().unwrap()];
    user.up(&words);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.ok(&["down"]);
    std::fs::rename(&dir, &backup).unwrap();
    user.up(&words);
    user.ok(&["down"]);
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::rename(&backup, &dir).unwrap();
    user.up(&[]);
    assert!(user.ok(&["topic", "list"]).contains("orders"));
}

#[test]
fn topic_delete_fails_if_the_default_cluster_is_missing_even_if_another_is_running() {
    let user = User::new();
    user.up(&["--nodes", "1", "--cluster", "other"]);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.fails(&["topic", "delete", "orders"], 6, "no cluster dev");
}

#[test]
fn up_starts_a_new_cluster_in_a_directory_that_contains_only_a_ds_store_file() {
    let user = User::new();
    std::fs::create_dir_all(user.cluster()).unwrap();
    std::fs::write(user.cluster().join(".DS_Store"), "").unwrap();
    user.up(&["--nodes", "1"]);
}

#[test]
fn the_down_command_rejects_combining_the_all_and_cluster_flags() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    let refused = user.run(&["down", "--all", "--wipe", "--cluster", "other"]);
    assert_eq!(
        refused.status.code(),
        Some(2),
        "{}",
        describe_output(&refused)
    );
    user.ok(&["status"]);
    let script = "CHRONIK_CLUSTER=other chronik-dev down --all";
    assert!(user.shell(script).status().unwrap().success());
    user.fails(&["topic", "list"], 6, "not running");
}

#[test]
fn commands_in_error_hints_include_the_cluster_flag_that_the_user_passed() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    user.ok(&["down"]);
    for (words, hint) in [
        ("topic list", "up -d --cluster dev"),
        ("up -d --data-dir new", "down --wipe --cluster dev"),
    ] {
        let script = format!("CHRONIK_CLUSTER=other chronik-dev {words} --cluster dev");
        let said = describe_output(&user.shell(&script).output().unwrap());
        assert!(said.contains(hint), "{said}");
    }
}

#[test]
fn a_stored_cluster_of_an_older_format_is_refused_and_stays_unchanged_until_it_is_wiped() {
    let user = User::new();
    let directory = user.path("old");
    let data_dir = format!("--data-dir={}", directory.display());
    user.up(&["--nodes=1", &data_dir]);
    user.ok(&["down"]);
    let version = regex::Regex::new(r#"^\{"version":\d+"#).unwrap();
    for name in ["cluster.json", "cluster.json.copy"] {
        let text = std::fs::read_to_string(directory.join(name)).unwrap();
        std::fs::write(
            directory.join(name),
            &*version.replace(&text, r#"{"version":1"#),
        )
        .unwrap();
    }
    let files = || user.script("find old -type f -exec cksum {} + | sort");
    let before = files();
    for command in [&["up", "-d"][..], &["topic", "list"], &["env"]] {
        user.fails(command, 5, "down --wipe --cluster dev");
    }
    User::new().fails(&["up", "--dry-run", &data_dir], 5, "another version");
    let (_, other) = user.json(&["up", "-d", "--cluster=other", &data_dir]);
    assert!(
        other.to_string().contains("directory of cluster dev"),
        "{other}"
    );
    assert_eq!(user.data(&["ls"])[0]["state"], "incompatible");
    assert_eq!(files(), before);
    user.ok(&["down", "--wipe"]);
    user.up(&["--nodes=1", &data_dir]);
}
