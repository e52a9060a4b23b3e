//! The metadata log is purged, and nodes that have missed the purged entries catch up.

use std::path::Path;
use std::time::Duration;

use chronik_client::admin::{BrokerAddresses, NewTopic};
use chronik_model::{GroupId, NodeId};

use crate::produce;
use crate::support::cluster::{Cluster, Data, NODES, SOON, fetch_node_status};
use crate::support::user::{User, base};
use crate::support::wait::until;

/// The metadata log then gets a snapshot every few entries.
pub(crate) const SMALL_SEGMENTS: &str = "log.segment.bytes=1048576";

/// Creates and deletes topics that have their only replica on one of the running nodes.
async fn add_history(cluster: &Cluster, topics: usize) {
    let admin = BrokerAddresses::Bootstrap(cluster.bootstrap())
        .connect()
        .await
        .unwrap();
    let names: Vec<String> = (0..topics)
        .map(|number| format!("short-{number}"))
        .collect();
    for names in names.chunks(100) {
        let new = names.iter().map(|name| NewTopic {
            name: name.clone(),
            partitions: Some(1),
            replication_factor: Some(1),
            configs: Vec::new(),
        });
        admin.create_missing(new.collect()).await.unwrap();
        cluster
            .run(&format!("topic delete {}", names.join(" ")))
            .await;
    }
}

fn file_names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

pub(crate) async fn assert_topics(cluster: &Cluster, node: NodeId, expected: &[&str]) {
    until("the node has the present topics", async || {
        let topics = cluster.view(node).await?.topics;
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        (names == expected)
            .then_some(())
            .ok_or(format!("{names:?}"))
    })
    .await;
}

/// Node 3 misses so many deletions that the metadata no longer lists that of its topic.
#[tokio::test]
async fn a_node_that_was_down_during_purges_catches_up_and_removes_a_deleted_topic() {
    let cluster = Cluster::up_with(Data::Kept, &[SMALL_SEGMENTS, "storage.sync=simulated"]).await;
    cluster.create_topic("old", 1).await;
    cluster.run("stop 3").await;
    cluster.run("topic delete old").await;
    add_history(&cluster, 1000).await;
    cluster.run("topic create new --replication-factor 2").await;
    cluster.run("start 3").await;
    assert_topics(&cluster, NodeId(3), &["new"]).await;

    let groups = Path::new(&cluster.node(NodeId(3)).await.data_dir).join("groups");
    until(
        "the files of the deleted topic and of old entries are gone",
        async || {
            // The storage deletes files at a checkpoint, which a stop writes.
            cluster.run("restart 3").await;
            let logs = file_names(&groups);
            let metadata = file_names(&groups.join(GroupId::METADATA.to_string()));
            (logs.len() == 2 && metadata.len() < 30)
                .then_some(())
                .ok_or(format!("{logs:?} {metadata:?}"))
        },
    )
    .await;
}

#[tokio::test]
async fn a_node_that_was_killed_during_purges_gets_a_snapshot_as_soon_as_it_is_back() {
    let cluster = Cluster::up_with(Data::Ephemeral, &[SMALL_SEGMENTS]).await;
    cluster.run("kill 3").await;
    add_history(&cluster, 30).await;
    wait_for_purge(&cluster).await;
    // A pause of the leader's retries for a node that is down would take a minute.
    let started = tokio::time::timeout(Duration::from_secs(30), cluster.run("start 3"));
    started.await.unwrap();
    assert_topics(&cluster, NodeId(3), &[]).await;
}

async fn wait_for_purge(cluster: &Cluster) {
    let purged = async || {
        let metadata = cluster.node_status(NodeId(1)).await?.metadata;
        (metadata.log_start + 30 > metadata.applied)
            .then_some(())
            .ok_or(format!("{metadata:?}"))
    };
    until("the metadata log is purged", purged).await;
}

#[tokio::test]
async fn topics_and_records_survive_a_lost_disk_and_a_kill_after_purges() {
    let cluster = Cluster::up_with(Data::Kept, &[SMALL_SEGMENTS]).await;
    cluster.create_topic("orders", 1).await;
    for (offset, fault) in (0..).zip(["kill 2; disk lose 2 --accept-loss", "kill all"]) {
        let leader = cluster.kafka(cluster.leader("orders", 0).await);
        assert_eq!(
            produce::one(&leader, ("orders", 0), b"order", SOON).await,
            Ok(offset)
        );
        add_history(&cluster, 30).await;
        wait_for_purge(&cluster).await;
        for command in fault.split("; ").chain(["start all"]) {
            cluster.run(command).await;
        }
        for node in NODES {
            assert_topics(&cluster, node, &["orders"]).await;
        }
        cluster.in_sync("orders").await;
    }
}

/// A node purges its log once a second. Until then the log has all entries, and needs no snapshot.
async fn wait_until_each_node_needs_its_snapshots(user: &User) {
    let status = user.data(&["status"]);
    for node in status["nodes"].as_array().unwrap() {
        let port = node["ports"]["metrics"].as_u64().unwrap() as u16;
        until("the metadata log is purged", async || {
            let metadata = fetch_node_status(port).await?.metadata;
            (metadata.log_start > 1)
                .then_some(())
                .ok_or(format!("{metadata:?}"))
        })
        .await;
    }
}

#[tokio::test]
async fn repair_starts_without_topics_if_every_snapshot_of_the_metadata_is_damaged() {
    for nodes in [1, 3] {
        let user = User::new();
        let up = format!(
            "chronik-dev up -d --nodes {nodes} --port-base {} --set {SMALL_SEGMENTS}",
            base()
        );
        user.script(&format!(
            "{up}; for number in $(seq 25); do chronik-dev topic create old-$number; done"
        ));
        wait_until_each_node_needs_its_snapshots(&user).await;
        user.script("chronik-dev down");
        let snapshots = format!(
            "{}/node-*/data/groups/metadata/*.state*",
            user.cluster().display()
        );
        user.script(&format!(
            "for file in {snapshots}; do echo damage > $file; done"
        ));

        user.script(&format!("{up} --wait none"));
        user.expect(
            "chronik-dev repair",
            0,
            "missing from this metadata log will be lost",
        );
        user.expect("chronik-dev repair --accept-loss", 0, "no topic is left");
        user.script("chronik-dev topic create old-1; echo new | chronik-dev produce old-1");
        user.script(&format!("chronik-dev down; {up}"));
        assert_eq!(
            user.script("chronik-dev consume old-1 --from-beginning"),
            "new\n"
        );
    }
}
