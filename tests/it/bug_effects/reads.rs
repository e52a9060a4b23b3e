//! Bugs that return wrong data or wrong metadata to clients.

use chronik_client::admin::{Admin, NewTopic, OffsetSpec};
use chronik_model::NodeId;
use chronik_scenarios::history::TopicPartition;

use super::{ORDERS, ask, infested, replace_leader};
use crate::consume;
use crate::support::cluster::{Cluster, NODES, SOON, others};
use crate::support::load::Loaded;
use crate::support::wait::until;

const PARTITION: TopicPartition = TopicPartition(0, 0);

#[tokio::test]
async fn the_planted_bug_that_lets_a_new_leader_serve_too_early_lowers_the_high_watermark() {
    let cluster = infested("serve-before-own-commit").await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    let action = async {
        tokio::select! {
            went_back = high_watermark_goes_back(&cluster) => went_back,
            () = killing(&cluster) => None,
        }
    };
    let went_back = Box::pin(orders.during(action)).await;
    assert!(went_back.is_some(), "no high watermark went back");
}

async fn killing(cluster: &Cluster) {
    replace_leader(cluster, "kill").await;
}

/// Requests the latest offset from all nodes in turn, until one is lower than an earlier one.
async fn high_watermark_goes_back(cluster: &Cluster) -> Option<(i64, i64)> {
    let mut highest = 0;
    let mut known: [Option<Admin>; 3] = [None, None, None];
    loop {
        for (node, admin) in NODES.iter().zip(&mut known) {
            if admin.is_none() {
                *admin = ask(cluster, *node).await.ok();
            }
            let Some(asked) = admin else { continue };
            match asked.list_offset("orders", 0, OffsetSpec::Latest).await {
                Ok(latest) if latest < highest => return Some((highest, latest)),
                Ok(latest) => highest = latest,
                Err(_) => *admin = None,
            }
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_planted_bug_that_ignores_the_high_watermark_exposes_uncommitted_records() {
    let cluster = infested("fetch-past-high-watermark").await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    let alone = cluster.leader("orders", 0).await;
    let majority = others(alone);
    // The load leaves records on the isolated leader that are not committed.
    orders
        .during(async {
            let groups = format!("{alone} {},{}", majority[0], majority[1]);
            cluster.run(&format!("net partition {groups}")).await;
            cluster
                .leader_other_than(Some(alone), ORDERS, &majority)
                .await;
        })
        .await;
    let committed = orders
        .replica(alone, PARTITION)
        .log_end(0)
        .await
        .unwrap()
        .end;
    let beyond = committed..committed + 1;
    let replica = orders.replica(alone, PARTITION);
    let read = replica.read(beyond, SOON).await;
    assert!(read.end > committed, "no uncommitted record was read");
    cluster.run("heal").await;
}

#[tokio::test]
async fn a_planted_bug_lowers_the_high_watermark_in_every_50th_response() {
    let cluster = infested("high-watermark-regresses").await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    orders.for_a_moment().await;
    let end = consume::all(&cluster, "orders", 0).await.len() as i64;
    let replica = orders.replica(cluster.leader("orders", 0).await, PARTITION);
    let mut went_back = 0;
    for _ in 0..100 {
        let high_watermark = replica.log_end(0).await.unwrap().end;
        went_back += usize::from(high_watermark < end);
    }
    assert_eq!(went_back, 2, "each 50th value is lower");
}

#[tokio::test]
async fn the_planted_bug_that_skips_a_fetched_batch_makes_a_consumer_miss_records() {
    let cluster = infested("fetch-skips-a-batch").await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    orders.for_a_moment().await;
    let mut sizes = Vec::new();
    for _ in 0..6 {
        sizes.push(consume::all(&cluster, "orders", 0).await.len());
    }
    let least = sizes.iter().min();
    let most = sizes.iter().max();
    assert!(least < most, "every read is whole: {sizes:?}");
}

#[tokio::test]
async fn the_planted_metadata_bug_makes_one_node_report_too_few_replicas() {
    let cluster = infested("metadata-disagrees").await;
    let topic = NewTopic {
        name: "orders".to_owned(),
        partitions: Some(1),
        replication_factor: Some(3),
        configs: Vec::new(),
    };
    cluster.create(topic).await;
    let replicas = async |node: NodeId| {
        until("the node knows the topic", async || {
            let view = cluster.view(node).await?;
            let found = view
                .topic("orders")
                .and_then(|topic| topic.partition(0))
                .ok_or("no such topic yet")?;
            Ok(found.replicas.len())
        })
        .await
    };
    let told = [
        replicas(NODES[0]).await,
        replicas(NODES[1]).await,
        replicas(NODES[2]).await,
    ];
    assert_eq!(told, [3, 3, 2]);
}
