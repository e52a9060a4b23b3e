//! Flips one bit on the disk of a stopped follower.
//!
//! Invariants: the node logs the damage and fetches the replica again, no acked record is lost, and
//! no node panics.

use std::fs;
use std::path::{Path, PathBuf};

use chronik_model::NodeId;

use crate::produce;
use crate::support::cluster::{Cluster, Data, SOON, others};
use crate::support::load::Loaded;
use crate::support::output::print_line;

/// How the follower is stopped.
#[derive(Debug, Clone, Copy)]
enum End {
    /// SIGTERM. The checkpoint then covers the whole log.
    Stop,
    /// SIGKILL. The next start has to replay the write-ahead log.
    Kill,
}

/// All files below `dir` that have `word` in their path.
pub(crate) fn files(dir: &Path, word: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("the directory can be read") {
        let path = entry.expect("the directory can be read").path();
        if path.is_dir() {
            found.extend(files(&path, word));
        } else if path.to_string_lossy().contains(word) {
            found.push(path);
        }
    }
    found
}

/// Flips one bit in the last occurrence of `bytes`, in the first file that contains them.
pub(crate) fn flip(files: &[PathBuf], bytes: &[u8]) -> PathBuf {
    for path in files {
        let mut content = fs::read(path).expect("the file can be read");
        let found = content
            .windows(bytes.len())
            .rposition(|window| window == bytes);
        if let Some(at) = found {
            content[at + bytes.len() / 2] ^= 1;
            fs::write(path, content).expect("the file can be written");
            return path.clone();
        }
    }
    panic!(
        "{:?} is in none of {files:?}",
        String::from_utf8_lossy(bytes)
    );
}

/// Checks that the node reports the damage in its log, after the first `said_before` bytes.
fn is_reported(cluster: &Cluster, damaged: NodeId, said_before: usize) {
    let log = cluster.log(damaged).split_off(said_before);
    let reported = log.lines().find(|line| line.contains("damaged log"));
    assert!(
        reported.is_some(),
        "{damaged} does not report the damage: {log}"
    );
    print_line(&format!("{damaged} says: {}", reported.unwrap_or_default()));
}

async fn flipped(end: End, word: &str) {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    orders.for_a_moment().await;
    let leader = cluster.leader("orders", 0).await;
    let damaged: NodeId = others(leader)[0];
    let view = cluster.node(damaged).await;
    match end {
        End::Stop => cluster.run(&format!("stop {damaged}")).await,
        End::Kill => cluster.run(&format!("kill {damaged}")).await,
    };
    // Far before the log end, so that recovery cannot mistake it for a torn tail.
    let record = orders.value(50);
    let path = flip(&files(Path::new(&view.data_dir), word), &record);
    print_line(&format!("flipped a bit in {}", path.display()));
    let said_before = cluster.log(damaged).len();
    orders
        .during(async {
            cluster.run(&format!("start {damaged}")).await;
            cluster.in_sync("orders").await;
        })
        .await;
    is_reported(&cluster, damaged, said_before);
    orders.judge().await;
}

#[tokio::test]
async fn a_node_detects_a_flipped_bit_in_a_segment_and_restores_the_records_from_its_peers() {
    Box::pin(flipped(End::Stop, "/groups/")).await;
}

#[tokio::test]
async fn a_node_restores_its_records_from_peers_after_a_bit_flips_in_its_write_ahead_log() {
    Box::pin(flipped(End::Kill, "/wal/")).await;
}

#[tokio::test]
async fn a_damaged_replica_and_a_lagging_replica_cannot_form_a_write_quorum() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    orders.for_a_moment().await;
    let leader = cluster.leader("orders", 0).await;
    let damaged = others(leader)[0];
    let behind = others(leader)[1];
    cluster.run(&format!("stop {behind}")).await;
    // Only the leader and `damaged` have these records.
    orders.for_a_moment().await;
    let data = cluster.node(damaged).await.data_dir;
    cluster.run("kill all").await;
    let record = orders.value(50);
    flip(&files(Path::new(&data), "/wal/"), &record);
    let said_before = cluster.log(damaged).len();
    cluster.run(&format!("start {damaged},{behind}")).await;
    is_reported(&cluster, damaged, said_before);
    for node in [damaged, behind] {
        let acked = produce::one(&cluster.kafka(node), ("orders", 0), b"early", SOON).await;
        assert!(
            acked.is_err(),
            "{node} acked offset {acked:?} without the only whole log"
        );
    }
    cluster.run(&format!("start {leader}")).await;
    cluster.in_sync("orders").await;
    orders.for_a_moment().await;
    orders.judge().await;
}
