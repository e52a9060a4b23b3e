//! Cuts links between nodes under load.
//!
//! Invariants: one broken link changes the leader of each group at most once. A minority acks
//! nothing. After the heal, all logs are equal and have every acked record.

use std::time::{Duration, Instant};

use chronik_client::admin::Admin;
use chronik_model::NodeId;

use crate::produce;
use crate::support::cluster::{Cluster, Data, SOON, others};
use crate::support::load::Loaded;
use crate::support::output::print_line;
use crate::support::terms::terms;
use crate::support::wait::until;

const ORDERS: (&str, u32) = ("orders", 0);
/// Number of records sent to the isolated leader while the majority serves.
const ATTEMPTS: usize = 5;
/// Leaders check every second which followers are in sync.
const CHECKS: Duration = Duration::from_secs(3);

/// Waits until both nodes report the link between them as down. This proves that it is cut.
async fn both_noticed(cluster: &Cluster, a: NodeId, b: NodeId) {
    until("both ends notice the cut", async || {
        for (node, peer) in [(a, b), (b, a)] {
            let links = cluster.node_status(node).await?.links;
            let link = links.into_iter().find(|link| link.peer == peer);
            if link.as_ref().is_none_or(|link| link.alive) {
                return Err(format!("{node} says {link:?}"));
            }
        }
        Ok(())
    })
    .await;
}

async fn one_edge(a: NodeId, b: NodeId) {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    let before = terms(&cluster).await;
    let load = orders.during(async {
        let ends = format!("{a},{b}");
        // With both nodes at each end, one fault cuts both directions. The command may wait for most of that time.
        let cut = format!("net cut {ends} {ends} --for 3s");
        tokio::join!(cluster.run(&cut), both_noticed(&cluster, a, b));
        cluster.healed().await;
    });
    Box::pin(load).await;
    orders.say_gap(&format!("edge {a} {b}"));
    cluster.in_sync("orders").await;
    let after = terms(&cluster).await;
    for (group, (term, leader)) in &before {
        let (now, successor) = after[group];
        assert!(
            now <= term + 1,
            "{group}: {leader:?} in term {term} before the cut, {successor:?} in term {now} after"
        );
    }
    print_line(&format!("edge {a} {b}: {before:?} became {after:?}"));
    orders.judge().await;
}

#[tokio::test]
async fn cutting_the_link_between_nodes_1_and_2_changes_each_raft_leader_at_most_once() {
    Box::pin(one_edge(NodeId(1), NodeId(2))).await;
}

#[tokio::test]
async fn cutting_the_link_between_nodes_1_and_3_changes_each_raft_leader_at_most_once() {
    Box::pin(one_edge(NodeId(1), NodeId(3))).await;
}

#[tokio::test]
async fn cutting_the_link_between_nodes_2_and_3_moves_each_leader_at_most_once() {
    Box::pin(one_edge(NodeId(2), NodeId(3))).await;
}

#[tokio::test]
async fn a_follower_behind_a_slow_link_stays_in_sync() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    let leader = cluster.leader("orders", 0).await;
    let load = orders.during(async {
        let slow = others(leader)[0];
        cluster
            .run(&format!("net slow {leader} {slow} 100ms"))
            .await;
        let since = Instant::now();
        until("leaders have checked their followers", async || {
            let view = cluster.view(leader).await?;
            let isr = &view.topic("orders").ok_or("no such topic")?.partitions[0].isr;
            assert!(isr.contains(&slow), "{slow} is not in {isr:?}");
            let passed = since.elapsed();
            (passed > CHECKS).then_some(()).ok_or(format!("{passed:?}"))
        })
        .await;
        cluster.run("heal").await;
    });
    Box::pin(load).await;
    orders.judge().await;
}

#[tokio::test]
async fn an_isolated_node_closes_a_connection_that_keeps_asking_for_a_leader() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let _orders = Loaded::create(&cluster, "orders", 1).await;
    let alone = cluster.leader("orders", 0).await;
    let client = Admin::connect(&cluster.kafka(alone), SOON).await.unwrap();
    let tool = Admin::connect(&cluster.kafka(alone), SOON).await.unwrap();
    cluster.isolate(alone).await;
    until("the connection is closed", async || {
        tool.metadata(None).await.unwrap();
        match client.metadata(Some(&["orders"])).await {
            Ok(_) => Err("the node still answers".to_owned()),
            Err(_) => Ok(()),
        }
    })
    .await;
    tool.metadata(None).await.unwrap();
}

#[tokio::test]
async fn an_isolated_leader_acks_no_records_while_the_other_nodes_resume_acking() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    let recorder = orders.recorder();
    orders
        .during(Box::pin(async {
            let alone = cluster.leader("orders", 0).await;
            let majority = others(alone);
            cluster.isolate(alone).await;
            // The first request arrives before the leader can notice that it is isolated.
            for attempt in 0..ATTEMPTS {
                let value = format!("sent to the minority: {attempt}").into_bytes();
                let acked = produce::one(&cluster.kafka(alone), ORDERS, &value, SOON).await;
                assert!(acked.is_err(), "{alone} alone acked offset {acked:?}");
                cluster
                    .leader_other_than(Some(alone), ORDERS, &majority)
                    .await;
            }
            let before = recorder.acked_count();
            until("the majority serves", async || {
                let acked = recorder.acked_count() - before;
                (acked > 0)
                    .then_some(())
                    .ok_or_else(|| "no acks".to_owned())
            })
            .await;
            cluster.run("heal").await;
            cluster.healed().await;
            cluster.in_sync("orders").await;
        }))
        .await;
    orders.say_gap("partition");
    orders.judge().await;
}
