//! Moves the replicas of a partition from node to node while records are written, and kills its
//! leader and the whole cluster in between.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_client::admin::{Admin, NewTopic};
use chronik_model::NodeId;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;
use crate::{consume, offsets, produce};

const ORDERS: (&str, u32) = ("orders", 0);

async fn reassign(cluster: &Cluster, replicas: &[NodeId]) -> Result<(), String> {
    request(cluster, Some(replicas)).await
}

/// `None` cancels the move.
async fn request(cluster: &Cluster, replicas: Option<&[NodeId]>) -> Result<(), String> {
    let admin = Admin::connect(&cluster.kafka(NODES[0]), SOON)
        .await
        .map_err(|error| error.to_string())?;
    let answer = admin.reassign(ORDERS.0, ORDERS.1, replicas).await;
    answer.map_err(|error| error.to_string())
}

/// Waits until exactly these nodes have the partition, in sync, and no other node has its files.
async fn has_moved(cluster: &Cluster, replicas: &[NodeId]) {
    until("the replicas have moved", async || {
        let view = cluster.view(NODES[0]).await?;
        let partition = &view.topic(ORDERS.0).ok_or("no topic")?.partitions[0];
        if partition.replicas != replicas || partition.isr.len() != replicas.len() {
            return Err(format!("{partition:?}"));
        }
        for node in NODES {
            let status = cluster.node_status(node).await?;
            let has = status
                .partitions
                .iter()
                .any(|replica| replica.topic == ORDERS.0);
            // The third copy of a partition with two replicas is on the remaining node.
            if has != (replicas.len() == 2 || replicas.contains(&node)) {
                return Err(format!("{node} has a replica: {has}"));
            }
        }
        Ok(())
    })
    .await;
}

/// Writes numbered records until `stop` is set. Counts and returns the acknowledged ones.
async fn write(cluster: &Cluster, stop: &AtomicBool, count: &AtomicUsize) -> Vec<Vec<u8>> {
    let mut acked = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let value = format!("{}", acked.len()).into_bytes();
        for node in NODES {
            let put = produce::one(&cluster.kafka(node), ORDERS, &value, SOON).await;
            if put.is_ok() {
                acked.push(value);
                count.fetch_add(1, Ordering::Relaxed);
                break;
            }
        }
    }
    acked
}

async fn move_replicas(cluster: &Cluster, count: &AtomicUsize) {
    let [one, two, three] = NODES;
    let targets = [
        &[two][..],
        &[three],
        &[one, two, three],
        &[three, one],
        &[two],
        &NODES,
    ];
    for replicas in targets {
        until("the move begins", async || {
            reassign(cluster, replicas).await
        })
        .await;
        has_moved(cluster, replicas).await;
        let goal = count.load(Ordering::Relaxed) + 20;
        until("the new replicas take records", async || {
            let now = count.load(Ordering::Relaxed);
            (now >= goal)
                .then_some(())
                .ok_or(format!("{now} of {goal}"))
        })
        .await;
    }
    // The next leader has to continue the move.
    let leader = cluster.leader(ORDERS.0, ORDERS.1).await;
    let remaining = others(leader);
    reassign(cluster, &remaining).await.unwrap();
    cluster.run(&format!("kill {leader}")).await;
    cluster.run(&format!("start {leader}")).await;
    has_moved(cluster, &remaining).await;
}

#[tokio::test]
async fn reassigning_replicas_under_load_loses_no_acked_record() {
    let cluster = Cluster::up(Data::Kept).await;
    let topic = NewTopic {
        name: ORDERS.0.to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        configs: Vec::new(),
    };
    cluster.create(topic).await;
    let stop = AtomicBool::new(false);
    let count = AtomicUsize::new(0);
    let (acked, ()) = tokio::join!(write(&cluster, &stop, &count), async {
        move_replicas(&cluster, &count).await;
        stop.store(true, Ordering::Relaxed);
    });

    cluster.run("kill all").await;
    cluster.run("start all").await;
    cluster.in_sync(ORDERS.0).await;
    let log = consume::all(&cluster, ORDERS.0, ORDERS.1).await;
    let mut stored: Vec<_> = log
        .iter()
        .filter_map(|record| record.value.as_deref())
        .collect();
    // A record that is stored although its request failed is sent again.
    stored.dedup();
    assert!(acked.len() > 100, "only {} records", acked.len());
    // The last record may be stored without an acknowledgement.
    assert_eq!(stored[..acked.len()], acked);
    assert!(stored.len() <= acked.len() + 1);
}

/// A cluster with one record in a partition that has moved to these nodes.
async fn moved_to(replicas: &[NodeId]) -> Cluster {
    let cluster = Cluster::up(Data::Kept).await;
    cluster.create_topic(ORDERS.0, 1).await;
    cluster.run("produce orders --count 1").await;
    until("the move begins", async || {
        reassign(&cluster, replicas).await
    })
    .await;
    has_moved(&cluster, replicas).await;
    cluster
}

#[tokio::test]
async fn a_reassignment_to_a_node_that_is_down_can_be_canceled() {
    let [one, two, three] = NODES;
    let cluster = moved_to(&[one, two]).await;
    cluster.run("kill 3").await;
    until("the move begins", async || {
        reassign(&cluster, &[three]).await
    })
    .await;
    until("status names the move", async || {
        let retries = cluster.status().await.retries;
        let found: Vec<_> = retries
            .iter()
            .map(|retry| (&*retry.what, &*retry.why))
            .collect();
        let is_named = found == [("move the replicas of orders/0", "node-3 is down")];
        is_named.then_some(()).ok_or(format!("{found:?}"))
    })
    .await;
    request(&cluster, None).await.unwrap();
    cluster.run("start 3").await;
    has_moved(&cluster, &[one, two]).await;
    until("no move is left", async || {
        match request(&cluster, None).await {
            Err(error) if error.contains("no replica of partition 0 is moving") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert_eq!(cluster.status().await.retries, []);
    assert_eq!(consume::all(&cluster, ORDERS.0, ORDERS.1).await.len(), 1);
}

#[tokio::test]
async fn a_partition_reassigned_to_one_node_accepts_records_after_that_node_loses_its_disk() {
    let two = NODES[1];
    let cluster = moved_to(&[two]).await;
    let data = cluster.node(two).await.data_dir;
    cluster.run("kill 2").await;
    std::fs::remove_dir_all(data).unwrap();
    cluster.run("start 2").await;
    until("the partition accepts a record", async || {
        let acked = produce::one(&cluster.kafka(two), ORDERS, b"new", SOON).await;
        acked.map_err(|error| format!("{error:?}"))
    })
    .await;
    has_moved(&cluster, &[two]).await;
    let losses = cluster.status().await.losses;
    let lost: Vec<_> = losses
        .iter()
        .map(|loss| (&*loss.partition, loss.offset))
        .collect();
    assert_eq!(lost, [("orders/0", 0)]);
}

#[tokio::test]
async fn the_leader_epoch_increases_after_the_only_replica_loses_its_disk() {
    let two = NODES[1];
    let cluster = moved_to(&[two]).await;
    let epoch = async || {
        let view = cluster.controller().await.metadata(None).await.unwrap();
        view.topic(ORDERS.0).unwrap().partitions[0].epoch
    };
    let before = epoch().await;
    let data = cluster.node(two).await.data_dir;
    cluster.down().await;
    std::fs::remove_dir_all(data).unwrap();
    cluster.up_again().await;
    has_moved(&cluster, &[two]).await;
    assert!(epoch().await > before);
}

#[tokio::test]
async fn a_sole_replica_recovers_from_log_corruption_after_a_reassignment() {
    let one = NODES[0];
    let cluster = moved_to(&[one]).await;
    let data = cluster.node(one).await.data_dir;
    cluster.down().await;
    for group in std::fs::read_dir(format!("{data}/groups"))
        .unwrap()
        .flatten()
    {
        let segments = std::fs::read_dir(group.path())
            .unwrap()
            .flatten()
            .filter(|file| file.path().extension().is_some_and(|kind| kind == "log"));
        for segment in segments.filter(|_| group.file_name() != "metadata") {
            std::fs::write(segment.path(), b"damaged").unwrap();
        }
    }
    cluster.up_again().await;
    has_moved(&cluster, &[one]).await;
    cluster.run("produce orders --count 1").await;
}

#[tokio::test]
async fn offset_commits_succeed_after_consumer_offsets_moves_to_another_node_and_back() {
    const OFFSETS: &str = "__consumer_offsets";
    let cluster = Cluster::up_with(Data::Ephemeral, &["offsets.topic.num.partitions=1"]).await;
    cluster.create_topic(ORDERS.0, 1).await;
    let commit = async |offset| {
        let found = offsets::coordinator(&cluster.kafka(NODES[0]), "billing").await?;
        offsets::commit(&found.addr, "billing", ORDERS.0, offset).await
    };
    let admin = cluster.controller().await;
    for offset in 0..4 {
        until("the group commits", async || {
            commit(offset).await.map_err(|error| error.to_string())
        })
        .await;
        for node in [NODES[1], NODES[0]] {
            until("the partition moves", async || {
                let sent = admin.reassign(OFFSETS, 0, Some(&[node])).await;
                sent.map_err(|error| error.to_string())
            })
            .await;
            until("the move ends", async || {
                match admin.reassignments().await {
                    Ok(moving) if moving.is_empty() => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        }
    }
    until("the group commits", async || {
        commit(4).await.map_err(|error| error.to_string())
    })
    .await;
}
