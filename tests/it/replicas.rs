//! Topics with fewer than three replicas, and partitions that return to their preferred leaders.

use chronik_client::admin::NewTopic;
use chronik_client::http;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;
use crate::{consume, produce};

const PARTITIONS: u32 = 3;

#[tokio::test]
async fn a_topic_with_two_replicas_keeps_all_acked_records_when_each_node_is_killed_in_turn() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let topic = NewTopic {
        name: "pairs".to_owned(),
        partitions: Some(PARTITIONS),
        replication_factor: Some(2),
        configs: Vec::new(),
    };
    cluster.create(topic).await;
    let mut acked = vec![Vec::new(); PARTITIONS as usize];
    for killed in NODES {
        cluster.in_sync("pairs").await;
        cluster.run(&format!("kill {killed}")).await;
        for partition in 0..PARTITIONS {
            let pairs = ("pairs", partition);
            let value = format!("without {killed}").into_bytes();
            until("a record is acked", async || {
                let others = others(killed);
                let leader = cluster.leader_other_than(Some(killed), pairs, &others);
                produce::one(&cluster.kafka(leader.await), pairs, &value, SOON).await
            })
            .await;
            acked[partition as usize].push(value);
        }
        cluster.run(&format!("start {killed}")).await;
    }
    cluster.in_sync("pairs").await;
    for (partition, acked) in (0..).zip(&acked) {
        let log = consume::all(&cluster, "pairs", partition).await;
        let mut stored: Vec<_> = log
            .iter()
            .filter_map(|record| record.value.as_deref())
            .collect();
        // A record that is stored although its request failed is sent again.
        stored.dedup();
        assert_eq!(stored, *acked, "partition {partition}");
    }
    let view = cluster.view(NODES[0]).await.unwrap();
    for partition in &view.topic("pairs").unwrap().partitions {
        assert_eq!(partition.replicas.len(), 2, "clients see two replicas");
    }
}

#[tokio::test]
async fn a_preferred_leader_leads_its_partitions_again_after_a_kill_and_restart() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", PARTITIONS).await;
    let killed = cluster.leader("orders", 0).await;
    cluster.run(&format!("kill {killed}")).await;
    cluster
        .leader_other_than(Some(killed), ("orders", 0), &others(killed))
        .await;
    cluster.run(&format!("start {killed}")).await;
    until("each partition is led by its first replica", async || {
        let view = cluster.view(killed).await?;
        let orders = view.topic("orders").ok_or("no such topic")?;
        let returned = |one: &chronik_client::admin::PartitionView| {
            one.leader == one.replicas.first().copied()
        };
        if orders.partitions.iter().all(returned) {
            return Ok(());
        }
        Err(format!("{:?}", orders.partitions))
    })
    .await;
}

#[tokio::test]
async fn the_readiness_endpoint_lists_leaderless_partitions_but_still_returns_200() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let topic = NewTopic {
        name: "single".to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        configs: Vec::new(),
    };
    cluster.create(topic).await;
    let killed = cluster.leader("single", 0).await;
    cluster.run(&format!("kill {killed}")).await;
    let other = cluster.metrics(others(killed)[0]);
    until("the response names the partition", async || {
        let answer = http::get(other, "/health/ready", SOON).await;
        let (code, body) = answer.map_err(|error| error.to_string())?;
        let body = String::from_utf8_lossy(&body).into_owned();
        let expected = "ready\nno leader for single/0: 0 of 1 voters run\n";
        if (code, body.as_str()) == (200, expected) {
            return Ok(());
        }
        Err(format!("{code}: {body}"))
    })
    .await;
}

#[tokio::test]
async fn a_partition_accepts_records_after_its_preferred_leader_restarts_with_an_empty_disk() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let preferred = cluster.leader("orders", 0).await;
    let orders = ("orders", 0);
    cluster.run(&format!("kill {preferred}")).await;
    let others = others(preferred);
    let leader = cluster
        .leader_other_than(Some(preferred), orders, &others)
        .await;
    cluster.run(&format!("start {preferred}")).await;
    cluster.in_sync("orders").await;
    let data = cluster.node(preferred).await.data_dir;
    cluster.run(&format!("kill {preferred}")).await;
    std::fs::remove_dir_all(data).expect("the data of a dead node can be removed");
    // The empty replica needs a report from every other voter before it can lead.
    let third = if others[0] == leader {
        others[1]
    } else {
        others[0]
    };
    cluster.run(&format!("pause {third} --for 10s")).await;
    // Returns after the pause. By then the leader would have returned the partition.
    cluster.run(&format!("start {preferred}")).await;
    until("a record is acked", async || {
        let leader = cluster.leader_other_than(None, orders, &NODES).await;
        produce::one(&cluster.kafka(leader), orders, b"value", SOON).await
    })
    .await;
    cluster.in_sync("orders").await;
}
