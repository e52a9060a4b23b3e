//! A slow or full disk affects its own node, but not the cluster.

use std::fs;
use std::time::{Duration, Instant};

use chronik_model::{NodeId, NodeStatus};

#[cfg(feature = "planted-bugs")]
use crate::support::cluster::NODES;
use crate::support::cluster::{Cluster, Data, others};
use crate::support::load::Loaded;
use crate::support::output::print_line;
use crate::support::user::User;
use crate::support::wait::until;

/// Time limit from the removal of the quota until all replicas are in sync.
const RECOVERY_TIMEOUT_S: u64 = 10;

async fn status_of(cluster: &Cluster, node: NodeId) -> NodeStatus {
    until("the node's status", async || {
        cluster.node_status(node).await
    })
    .await
}

/// The leader's disk quota is used up under load. Other nodes become leaders, and the node takes no
/// records until the quota is removed.
#[tokio::test]
async fn a_node_survives_a_full_disk_and_rejoins_the_isr_once_space_is_free() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    let full = cluster.leader("orders", 0).await;
    let boot = status_of(&cluster, full).await.boot;
    let quota = fs::canonicalize(cluster.node(full).await.data_dir).unwrap();
    let quota = quota.join("quota");
    let load = orders.during(async {
        fs::write(&quota, "1").unwrap();
        for partition in 0..3 {
            let of = ("orders", partition);
            cluster
                .leader_other_than(Some(full), of, &others(full))
                .await;
        }
        until("the full node is out of sync", async || {
            let view = cluster.view(others(full)[0]).await?;
            let orders = view.topic("orders").ok_or("no such topic")?;
            let left = orders.partitions.iter().all(|p| !p.isr.contains(&full));
            left.then_some(()).ok_or_else(|| format!("{orders:?}"))
        })
        .await;
        assert!(status_of(&cluster, full).await.disk_full);
        fs::remove_file(&quota).unwrap();
        let since = Instant::now();
        cluster.in_sync("orders").await;
        since.elapsed()
    });
    let took = Box::pin(load).await;
    orders.say_gap("a full disk");
    print_line(&format!("in sync {took:?} after the quota was removed"));
    assert!(took.as_secs() < RECOVERY_TIMEOUT_S, "{took:?}");
    let now = status_of(&cluster, full).await;
    assert_eq!((now.boot, now.disk_full), (boot, false), "it never exited");
    orders.judge().await;
}

#[tokio::test]
async fn a_cluster_with_only_full_disks_elects_a_leader_serves_reads_and_frees_space() {
    let user = User::new();
    user.up(&[]);
    user.script(
        "chronik-dev topic create orders --partitions 1
        chronik-dev produce orders --count 100 --size 20000
        for node in 1 2 3; do chronik-dev disk fill $node; done",
    );
    let mut produce = user.spawn(&["produce", "orders", "--count=1"]);
    let mut messages = produce.stderr.by_ref().map(Result::unwrap);
    assert!(messages.any(|line| line.contains("a fault has filled the disk")));
    assert!(messages.next().unwrap().contains("chronik-dev heal"));

    user.ok(&["kill", "leader:orders/0"]);
    let read = || user.ok(&["consume", "orders", "--from-beginning", "--format={offset}"]);
    assert_eq!(read().lines().count(), 100);
    user.ok(&["start", "all"]);

    let large_segments = || {
        user.script("find data -path '*/groups/*' -size +1000k || true")
            .lines()
            .count()
    };
    assert_eq!(large_segments(), 3);
    user.ok(&["topic", "truncate", "orders"]);
    until(
        "the open segments are deleted",
        async || match large_segments() {
            0 => Ok(()),
            left => Err(format!("{left} are left")),
        },
    )
    .await;
    user.ok(&["heal"]);
    assert!(produce.child.wait().unwrap().success());
    assert_eq!(read(), "100\n");
}

/// The followers' disks fill first, so the leader has a record that they have rejected.
#[tokio::test]
async fn a_record_in_flight_does_not_block_a_deletion_on_full_disks() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let leader = cluster.leader("orders", 0).await;
    let broker = cluster.kafka(leader);
    let produce = |timeout| crate::produce::one(&broker, ("orders", 0), b"value", timeout);
    produce(LONG).await.unwrap();
    for follower in others(leader) {
        cluster.run(&format!("disk fill {follower}")).await;
    }
    assert!(produce(Duration::from_secs(1)).await.is_err());
    cluster.run(&format!("disk fill {leader}")).await;
    cluster.run("topic truncate orders").await;
}

#[test]
fn a_verdict_fails_if_its_report_cannot_be_written_whole() {
    let user = User::new();
    user.up(&["--nodes=1", "--client-links"]);
    user.script(
        "chronik-dev topic create orders
        chronik-dev produce orders --count 10
        chronik-dev verdict
        mkdir -p report/junit.xml",
    );
    user.expect(
        "chronik-dev verdict --report report",
        5,
        "cannot write the report",
    );
    assert!(!user.path("report/report.html").exists());
}

/// Every segment read takes 300 ms, which is longer than the timeout that marks a peer as down.
#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn a_cold_read_causes_no_leader_change() {
    use chronik_client::Connection;
    use chronik_client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};

    use crate::support::terms::terms;

    const RECORDS: usize = 150;
    let cluster = Cluster::up(Data::Kept).await;
    let nodes = cluster.status().await.nodes;
    cluster.down().await;
    for node in nodes {
        let faults = std::path::Path::new(&node.data_dir).join("faults");
        fs::write(faults, "delay read 300").unwrap();
    }
    cluster.up_again().await;
    cluster.create_topic("old", 1).await;
    let leader = cluster.leader("old", 0).await;
    // More data than a node keeps in memory.
    for _ in 0..RECORDS {
        let value = vec![7; 60_000];
        let appended = crate::produce::one(&cluster.kafka(leader), ("old", 0), &value, LONG).await;
        appended.unwrap();
    }
    let before = terms(&cluster).await;
    let start = Position {
        partition: 0,
        offset: 0,
    };
    let options = FetchOptions {
        bytes: 1,
        wait: Duration::ZERO,
        most: FETCH_BYTES,
    };
    let connection = Connection::connect(&cluster.kafka(leader), LONG)
        .await
        .unwrap();
    let read = connection.call(fetch_request("old", &[start], options), LONG);
    tokio::pin!(read);
    let since = Instant::now();
    let answer = loop {
        tokio::select! {
            answer = &mut read => break answer.unwrap(),
            () = all_alive(&cluster) => {}
        }
    };
    let records = answer.responses[0].partitions[0].records.as_ref();
    let bytes = records.map_or(0, bytes::Bytes::len);
    print_line(&format!("{bytes} old bytes took {:?}", since.elapsed()));
    assert!(bytes > 0, "no record was returned");
    assert!(
        since.elapsed() > Duration::from_millis(300),
        "no file was read"
    );
    assert_eq!(terms(&cluster).await, before, "a leader was deposed");
}

const LONG: Duration = Duration::from_secs(30);

#[cfg(feature = "planted-bugs")]
async fn all_alive(cluster: &Cluster) {
    for node in NODES {
        let links = status_of(cluster, node).await.links;
        assert!(links.iter().all(|link| link.alive), "{node}: {links:?}");
    }
}
