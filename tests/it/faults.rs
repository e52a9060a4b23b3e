//! The table of faults: their ids, preconditions and ends.

use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::wait::until;

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn active(user: &User) -> Value {
    let faults = user.data(&["status"])["faults"].take();
    faults
        .as_array()
        .unwrap()
        .iter()
        .map(|fault| fault["id"].clone())
        .collect()
}

#[test]
fn the_heal_command_ends_one_fault_by_id_or_all_faults() {
    let user = User::new();
    user.up(&["--client-links"]);
    for command in [
        "disk fill 1",
        "kill 3",
        "pause 2",
        "net cut 1 2",
        "net cut 1 3",
        "net slow client 1 5ms",
    ] {
        user.ok(&words(command));
    }
    let mut left = vec![1, 2, 3, 4, 5, 6];
    for id in [4, 6, 3] {
        assert_eq!(user.data(&["heal", &id.to_string()])["ended"][0]["id"], id);
        left.retain(|other| *other != id);
        assert_eq!(active(&user), json!(left));
    }
    user.fails(&["heal", "4"], 5, "no active fault has the id 4");
    user.ok(&["heal"]);
    assert_eq!(active(&user), json!([]));
    user.ok(&words("topic create orders --partitions 3"));
    user.ok(&words("produce orders --count 10"));
}

#[tokio::test]
async fn every_kind_of_timed_fault_ends_when_its_duration_expires() {
    let user = User::new();
    user.up(&["--client-links"]);
    for command in [
        "disk fill 1",
        "net reset 1 2",
        "net cut client 1",
        "pause 2",
        "kill 3",
    ] {
        user.ok(&words(&format!("{command} --for 200ms")));
    }
    user.ok(&words("net cut 1 2 --for 1ms"));
    until("all faults have ended", async || {
        let left = active(&user);
        (left == json!([])).then_some(()).ok_or(left.to_string())
    })
    .await;
    assert!(!user.cluster().join("node-1/data/quota").exists());
}

#[test]
fn a_new_network_fault_is_rejected_if_64_are_already_active() {
    let user = User::new();
    user.up(&["--nodes", "2"]);
    for _ in 0..64 {
        user.ok(&words("net slow 1 2 1ms"));
    }
    user.fails(&words("net cut 1 2"), 5, "64 faults are already active");
}

#[test]
fn the_disk_lose_command_requires_the_accept_loss_flag_and_a_stopped_node() {
    let user = User::new();
    user.up(&[]);
    let data = user.cluster().join("node-2/data");
    user.fails(&words("disk lose 2 --accept-loss"), 5, "chronik-dev kill 2");
    user.ok(&words("kill 2"));
    user.fails(&words("disk lose 2"), 5, "--accept-loss");
    user.fails(&words("disk fill 2"), 5, "node-2 is not ready");
    assert!(data.exists());
    user.ok(&words("disk lose 2 --accept-loss"));
    assert!(!data.exists());
    user.ok(&["heal"]);
}

#[test]
fn a_full_disk_fault_does_not_survive_a_cluster_restart() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    assert_eq!(
        user.data(&words("disk fill 1"))["proof"],
        "node-1 reports a full disk"
    );
    for command in [
        "down",
        "up -d",
        "topic create orders --partitions 3",
        "produce orders --count 10",
    ] {
        user.ok(&words(command));
    }
}

#[test]
fn ending_a_disk_full_fault_restores_the_disk_quota_that_the_user_had_set() {
    let user = User::new();
    user.up(&["--nodes", "1"]);
    let quota = user.cluster().join("node-1/data/quota");
    std::fs::write(&quota, "9000000000").unwrap();
    user.ok(&words("disk fill 1"));
    user.ok(&["heal"]);
    assert_eq!(std::fs::read_to_string(quota).unwrap(), "9000000000");
}

#[test]
fn a_slow_disk_delays_the_ack_whether_syncs_are_real_or_simulated() {
    let clusters: [(&[&str], _); 3] = [
        (&[], "always"),
        (&["--ephemeral"], "simulated"),
        (&["--ephemeral", "--set=storage.sync=always"], "always"),
    ];
    for (options, mode) in clusters {
        let user = User::new();
        assert_eq!(
            user.up(&[options, &["--nodes=1"]].concat())["storage_sync"],
            mode
        );
        user.ok(&["topic", "create", "orders"]);
        user.ok(&["disk", "slow", "1", "500ms"]);
        let began = std::time::Instant::now();
        user.ok(&["produce", "orders", "--count=1"]);
        assert!(began.elapsed().as_millis() >= 500, "{mode}");
        user.ok(&["heal"]);
        assert!(!user.cluster().join("node-1/data/sync-delay").exists());
    }
}
