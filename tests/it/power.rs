//! Repeated power loss on all nodes at once. Unsynced data is lost or torn, and unsynced changes of
//! file names may be undone.
//!
//! Invariants: no replica loses an acked record, and no node reports a damaged log. With the
//! feature `planted-bugs`, two more tests skip a sync and expect a failure.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::metadata_purge::{SMALL_SEGMENTS, assert_topics};
use crate::support::cluster::{Cluster, Data, NODES};
use crate::support::load::Loaded;
use crate::support::output::print_line;

const CUTS: u64 = 100;
/// Duration of the load before each power loss and after each start.
const AROUND: Duration = Duration::from_millis(80);
/// Maximum random delay of a power loss, so that each one hits the nodes in another state.
const LATER_MS: u64 = 40;

/// A cluster whose nodes record in a ledger file which data was synced.
async fn with_ledgers(faults: &str, settings: &[&str]) -> Cluster {
    let cluster = Cluster::up_with(Data::Kept, settings).await;
    let dirs = data_dirs(&cluster).await;
    cluster.down().await;
    for dir in dirs {
        fs::write(dir.join("ledger"), b"").expect("the data directory can be written");
        fs::write(dir.join("faults"), faults).expect("the data directory can be written");
    }
    cluster.up_again().await;
    cluster
}

async fn data_dirs(cluster: &Cluster) -> Vec<PathBuf> {
    let nodes = cluster.status().await.nodes;
    nodes.into_iter().map(|node| node.data_dir.into()).collect()
}

/// Each node's seed determines the data that it loses.
async fn cut_power(cluster: &Cluster, dirs: &[PathBuf], seeds: [u64; 3]) {
    cluster.run("kill all").await;
    for (dir, seed) in dirs.iter().zip(seeds) {
        fs::write(dir.join("power-cut"), seed.to_string())
            .expect("the data directory can be written");
    }
    cluster.run("start all").await;
}

/// Simulates `cuts` power losses under load. `seed` determines their times and the lost data.
async fn lose_power(cluster: &Cluster, seed: u64, cuts: u64) -> Loaded<'_> {
    let dirs = data_dirs(cluster).await;
    let mut rng = StdRng::seed_from_u64(seed);
    let orders = Loaded::create(cluster, "orders", 3).await;
    let mut orders = orders.around(AROUND);
    for _ in 0..cuts {
        let later = Duration::from_millis(rng.random_range(0..LATER_MS));
        let seeds = NODES.map(|_| rng.random());
        let load = orders.during(async {
            tokio::time::sleep(later).await;
            cut_power(cluster, &dirs, seeds).await;
            cluster.in_sync("orders").await;
        });
        Box::pin(load).await;
    }
    orders.print_gaps("power lost and back");
    orders
}

#[tokio::test]
async fn ten_power_cuts_lose_no_acked_record() {
    assert_no_loss(CUTS / 10).await;
}

#[tokio::test]
#[ignore = "it takes minutes: see .ci/full"]
async fn a_hundred_power_cuts_lose_no_acked_record() {
    assert_no_loss(CUTS).await;
}

/// The metadata log gets a snapshot in most rounds, and each start purges it.
#[tokio::test]
async fn power_cuts_between_purges_of_the_metadata_log_bring_no_deleted_topic_back() {
    let cluster = with_ledgers("", &[SMALL_SEGMENTS]).await;
    let dirs = data_dirs(&cluster).await;
    let seed = rand::random();
    print_line(&format!("seed of the power losses: {seed}"));
    let mut rng = StdRng::seed_from_u64(seed);
    for cut in 0..CUTS / 10 {
        let kept = format!("kept-{cut}");
        cluster.run(&format!("topic create a b {kept}")).await;
        let older = format!("kept-{}", cut.wrapping_sub(1));
        cluster
            .run(&format!("topic delete --if-exists a b {older}"))
            .await;
        cut_power(&cluster, &dirs, NODES.map(|_| rng.random())).await;
        for node in NODES {
            assert_topics(&cluster, node, &[&kept]).await;
        }
    }
    assert!(
        cluster
            .node_status(NODES[0])
            .await
            .unwrap()
            .metadata
            .log_start
            > 0
    );
    assert_eq!(damaged_log(&cluster), None, "seed {seed}");
}

async fn assert_no_loss(cuts: u64) {
    let cluster = with_ledgers("", &[]).await;
    let seed = rand::random();
    print_line(&format!("seed of the power losses: {seed}"));
    let orders = lose_power(&cluster, seed, cuts).await;
    assert_eq!(damaged_log(&cluster), None, "seed {seed}");
    orders.judge().await;
}

/// The first line in which a node reports that synced data is missing.
fn damaged_log(cluster: &Cluster) -> Option<String> {
    let logs = NODES.map(|node| cluster.log(node)).concat();
    logs.lines()
        .find(|line| line.contains("damaged log"))
        .map(String::from)
}

/// Proves that the check of the records can fail.
#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn a_skipped_sync_before_the_ack_loses_acked_records() {
    use chronik_model::Invariant;

    let cluster = with_ledgers("", &["bug=ack-before-sync"]).await;
    let report = lose_power(&cluster, 1, 1).await.check().await;
    let is_lost = report
        .violations()
        .any(|violation| violation.invariant == Invariant::AckedIsDurable);
    assert!(is_lost, "{report:#?}");
}

/// Proves that the check of the node logs can fail. A node with a hole in its log may never become ready.
#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn a_skipped_sync_of_the_write_ahead_log_is_reported_as_damage() {
    let cluster = with_ledgers("forget wal\n", &[]).await;
    let damage = async {
        let mut polls = tokio::time::interval(AROUND);
        while damaged_log(&cluster).is_none() {
            polls.tick().await;
        }
    };
    let cuts = lose_power(&cluster, 1, CUTS / 10);
    futures::future::select(Box::pin(damage), Box::pin(cuts)).await;
    assert!(damaged_log(&cluster).is_some());
}
