//! Lost and damaged disks while the other replicas lag behind or do not exist.
//!
//! Invariants: no acked record is replaced by a new one. The cluster serves again as soon as the
//! nodes that have the records run.

use std::fs;
use std::path::{Path, PathBuf};

use chronik_model::NodeId;
use chronik_supervisor::{Fault, ProcessFault};

use crate::produce;
use crate::support::cluster::{Cluster, Data, SOON, others};
use crate::support::user::User;
use crate::support::wait::until;

/// So many that a new leader's first probe is far from the end of its log.
const RECORDS: i64 = 20_000;

/// Creates a partition whose records only `leader` and `wiped` have. Then `wiped` loses its disk.
async fn disk_lost_while_another_was_behind(cluster: &Cluster) -> (NodeId, NodeId, NodeId) {
    cluster.create_topic("orders", 1).await;
    let leader = cluster.leader("orders", 0).await;
    let wiped = others(leader)[0];
    let behind = others(leader)[1];
    cluster.run(&format!("stop {behind}")).await;
    cluster
        .run(&format!("produce orders --count {RECORDS} --size 1000"))
        .await;
    for other in [wiped, behind] {
        // Slows down the replication from the leader to the other nodes.
        cluster
            .run(&format!("net slow {} {} 200ms", leader.0, other.0))
            .await;
    }
    let data = cluster.node(wiped).await.data_dir;
    cluster.run("kill all").await;
    fs::remove_dir_all(data).expect("the data of a dead node can be removed");
    (leader, wiped, behind)
}

#[tokio::test]
async fn an_election_after_a_disk_loss_loses_no_acked_records() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let (leader, wiped, behind) = disk_lost_while_another_was_behind(&cluster).await;
    cluster.run("start all").await;
    cluster
        .inject(Fault::Process(leader, ProcessFault::Kill))
        .await;
    for node in [wiped, behind] {
        let acked = produce::one(&cluster.kafka(node), ("orders", 0), b"early", SOON).await;
        let lost = acked.clone().is_ok_and(|offset| offset < RECORDS);
        assert!(
            !lost,
            "{node} acked {acked:?}, where {RECORDS} records were"
        );
    }
    cluster.heal_links().await;
    cluster.run(&format!("start {leader}")).await;
    cluster.in_sync("orders").await;
    let words = format!("consume orders --from-beginning --max {RECORDS}");
    let read = cluster.run(&words).await;
    let records = read["messages"].as_array();
    assert_eq!(records.map(Vec::len), Some(RECORDS as usize));
}

/// The first `max` records of a topic with one partition.
fn lines(user: &User, topic: &str, max: usize) -> Vec<String> {
    let max = max.to_string();
    let read = user.ok(&["consume", topic, "--from-beginning", "--max", &max]);
    read.lines().map(str::to_owned).collect()
}

fn every_file(root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(every_file(&path));
        } else if path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    files
}

#[test]
fn a_two_node_cluster_recovers_from_the_loss_of_one_disk() {
    let user = User::new();
    let up = user.up(&["--nodes", "2"]);
    let data = up["nodes"][1]["data_dir"].as_str().unwrap().to_owned();
    user.ok(&["topic", "create", "orders", "--partitions", "1"]);
    user.ok(&["produce", "orders", "--count", "100"]);
    user.ok(&["down"]);
    fs::remove_dir_all(data).unwrap();
    user.ok(&["up", "-d"]);
    user.ok(&["produce", "orders", "--count", "1"]);
    assert_eq!(lines(&user, "orders", 101).len(), 101);
}

#[test]
fn a_single_node_with_a_corrupt_wal_record_recovers_the_records_before_it() {
    let user = User::new();
    let up = user.up(&["--nodes", "1"]);
    let data = PathBuf::from(up["nodes"][0]["data_dir"].as_str().unwrap());
    user.ok(&["topic", "create", "orders", "--partitions", "1"]);
    for value in ["first\n", "second\n", "third\n"] {
        user.run_with(&["produce", "orders"], value.as_bytes());
    }
    user.ok(&["kill", "1"]);
    let wal = every_file(&data.join("wal"));
    let flipped = wal.iter().find(|path| {
        let mut bytes = fs::read(path).unwrap();
        let at = bytes.windows(6).position(|window| window == b"second");
        at.inspect(|at| bytes[*at] ^= 1).is_some() && fs::write(path, &bytes).is_ok()
    });
    assert!(flipped.is_some(), "the record is in {wal:?}");
    user.ok(&["start", "1"]);
    assert_eq!(lines(&user, "orders", 1), ["first"]);
    user.run_with(&["produce", "orders"], b"fourth\n");
    assert_eq!(lines(&user, "orders", 2), ["first", "fourth"]);
}

#[test]
fn losing_a_majority_of_disks_blocks_startup_until_the_user_accepts_the_data_loss() {
    let user = User::new();
    let up = user.up(&[]);
    user.ok(&["topic", "create", "orders", "--partitions", "1"]);
    user.ok(&["produce", "orders", "--count", "100"]);
    user.ok(&["topic", "create", "wide", "--partitions", "10"]);
    user.ok(&["down"]);
    for node in [1, 2] {
        fs::remove_dir_all(up["nodes"][node]["data_dir"].as_str().unwrap()).unwrap();
    }
    // The files of a repair that was killed just now must not permit this loss.
    for node in ["node-1", "node-2", "node-3"] {
        let data = user.cluster().join(node).join("data");
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("accept-loss"), "").unwrap();
    }
    let (code, refused) = user.json(&["up", "-d"]);
    assert_eq!((code, &refused["error"]["code"]), (3, &"NOT_READY".into()));
    let hints = refused["error"]["hints"].to_string();
    assert!(hints.contains("chronik-dev repair"), "{refused:#}");
    user.ok(&["up", "-d", "--wait", "none"]);
    let lost = user.data(&["repair"]);
    assert_eq!(lost["accepted"], false);
    assert_eq!(lost["groups"][0]["group"], "metadata", "{lost:#}");
    let repaired = user.data(&["repair", "--accept-loss"]);
    assert_eq!(repaired["accepted"], true);
    let status = user.ok(&["status"]);
    assert_eq!(status.matches("had no complete replica").count(), 10);
    assert!(status.contains("11 partitions may have lost"), "{status}");
    assert_eq!(lines(&user, "orders", 100).len(), 100);
    user.ok(&["produce", "orders", "--count", "1"]);
    assert_eq!(
        user.data(&["repair"])["groups"].as_array().unwrap().len(),
        0
    );
}

#[tokio::test]
async fn a_repair_fails_if_the_node_with_the_only_copy_is_killed_and_a_second_repair_keeps_all_records()
 {
    let user = User::new();
    user.up(&[]);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.ok(&["produce", "orders", "--count", "100"]);
    user.ok(&["down"]);
    user.up(&[]);
    user.ok(&["kill", "1,2"]);
    for node in ["node-1", "node-2"] {
        fs::remove_dir_all(user.cluster().join(node).join("data")).unwrap();
    }
    user.ok(&["up", "-d", "--wait", "none"]);
    assert!(user.ok(&["repair"]).contains("lost entries"));
    // The pause keeps the repair from finishing before the kill.
    user.ok(&["pause", "3"]);
    assert_eq!(user.data(&["repair"])["unanswered"][0], 3);
    user.fails(
        &["repair", "--accept-loss", "--without", "1"],
        5,
        "resume 3",
    );
    let mut repair = user.spawn(&["repair", "--accept-loss"]);
    until("the repair has begun", async || {
        fs::metadata(user.cluster().join("node-3/data/accept-loss"))
            .map_err(|error| error.to_string())
    })
    .await;
    user.ok(&["kill", "3"]);
    assert_eq!(repair.child.wait().unwrap().code(), Some(3));
    let error = repair.stderr.next().unwrap().unwrap();
    assert!(error.contains("not finished: node-3 is down"), "{error}");
    assert!(!user.cluster().join("node-3/data/accept-loss").exists());

    user.ok(&["up", "-d", "--wait", "none"]);
    assert_eq!(user.data(&["repair", "--accept-loss"])["accepted"], true);
    assert_eq!(lines(&user, "orders", 100).len(), 100);
}

#[test]
fn all_records_stay_readable_after_repair_discards_the_data_of_a_damaged_node() {
    let user = User::new();
    let up = user.up(&["--nodes", "2"]);
    let data = PathBuf::from(up["nodes"][0]["data_dir"].as_str().unwrap());
    user.ok(&["topic", "create", "orders", "--partitions", "1"]);
    user.ok(&["produce", "orders", "--count", "100"]);
    user.ok(&["kill", "1"]);
    for name in ["node.json", "node.json.copy"] {
        fs::write(data.join(name), "nothing").unwrap();
    }
    let (code, refused) = user.json(&["start", "1"]);
    assert_eq!(
        code, 4,
        "a node without an identity does not start: {refused:#}"
    );
    user.fails(&["repair", "--accept-loss"], 5, "--accept-loss --without 1");
    // Node 2 has the only usable copy, so a repair that is refused must not touch it.
    user.fails(
        &["repair", "--accept-loss", "--without", "2"],
        5,
        "node-1 is down",
    );
    user.ok(&["repair", "--accept-loss", "--without", "1"]);
    assert_eq!(lines(&user, "orders", 100).len(), 100);
    user.ok(&["produce", "orders", "--count", "1"]);
    assert!(data.with_extension("given-up-1").exists());
    let text = user.ok(&["repair", "--accept-loss", "--without", "1,2"]);
    assert!(text.contains("no topic is left"), "{text}");
}
