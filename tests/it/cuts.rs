//! One-way cuts and isolated nodes, as seen by clients.
//!
//! Invariants: a partition accepts records while two of its replicas reach each other in both
//! directions. A node without a majority redirects clients and returns no data that may be
//! outdated.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use chronik_client::admin::NewTopic;
use chronik_client::http;
use chronik_model::NodeId;
use chronik_supervisor::{Fault, ProcessFault};
use futures::stream::{FuturesUnordered, StreamExt};

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::load::Loaded;
use crate::support::output::print_line;
use crate::support::wait::until;
use crate::{offsets, produce};

const PARTITIONS: u32 = 3;
/// Time limit for a partition to accept records again after the links changed.
const SERVING_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for clients of an isolated node to continue with the other nodes.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout of one attempt on one node. A leader that cannot commit does not respond.
const ATTEMPT: Duration = Duration::from_millis(600);

type Edge = (NodeId, NodeId);

/// The directed edges between the three nodes.
fn edges() -> Vec<Edge> {
    NODES
        .iter()
        .flat_map(|from| others(*from).into_iter().map(|to| (*from, to)))
        .collect()
}

/// Whether two nodes still reach each other in both directions.
fn leaves_a_pair(cuts: &[Edge]) -> bool {
    let works = |edge: Edge| !cuts.contains(&edge);
    edges()
        .into_iter()
        .any(|(a, b)| works((a, b)) && works((b, a)))
}

async fn cut(cluster: &Cluster, cuts: &[Edge]) {
    for (from, to) in cuts {
        cluster.cut(*from, *to).await;
    }
}

/// Waits until some node acknowledges a record for the partition.
async fn takes_a_record(cluster: &Cluster, partition: u32) {
    until("a node takes a record", async || {
        let mut attempts: FuturesUnordered<_> = NODES
            .map(|node| async move {
                let of = ("orders", partition);
                let taken = produce::one(&cluster.kafka(node), of, b"here", ATTEMPT).await;
                taken.map_err(|error| format!("{node}: {error}"))
            })
            .into_iter()
            .collect();
        let mut refused = Vec::new();
        while let Some(taken) = attempts.next().await {
            match taken {
                Ok(_offset) => return Ok(()),
                Err(error) => refused.push(error),
            }
        }
        Err(format!("orders/{partition}: {refused:?}"))
    })
    .await;
}

#[tokio::test]
async fn every_partition_accepts_writes_as_long_as_two_nodes_can_reach_each_other() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", PARTITIONS).await;
    let edges = edges();
    let mut slowest = (Duration::ZERO, Vec::new());
    for set in 0..1_u32 << edges.len() {
        let is_cut = |(bit, edge): (usize, &Edge)| (set & (1 << bit) != 0).then_some(*edge);
        let cuts: Vec<Edge> = edges.iter().enumerate().filter_map(is_cut).collect();
        cluster.heal_links().await;
        cut(&cluster, &cuts).await;
        if !leaves_a_pair(&cuts) {
            continue;
        }
        let began = Instant::now();
        let partitions = (0..PARTITIONS).map(|partition| takes_a_record(&cluster, partition));
        futures::future::join_all(partitions).await;
        slowest = slowest.max((began.elapsed(), cuts));
    }
    let (took, cuts) = slowest;
    print_line(&format!("the slowest cuts {cuts:?} took {took:?}"));
    assert!(took < SERVING_TIMEOUT, "{cuts:?} took {took:?}");
}

async fn is_ready(cluster: &Cluster, node: NodeId) -> Result<bool, String> {
    let answer = http::get(cluster.metrics(node), "/health/ready", SOON).await;
    Ok(answer.map_err(|error| error.to_string())?.0 == 200)
}

async fn search(addr: SocketAddr) -> Result<serde_json::Value, String> {
    let answer = http::get(addr, "/orders/_search", SOON * 3).await;
    let (_, body) = answer.map_err(|error| error.to_string())?;
    serde_json::from_slice(&body).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_deposed_leader_that_can_receive_but_not_send_reports_not_ready() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let old = cluster.leader("orders", 0).await;
    let [next, last] = others(old)[..] else {
        unreachable!("three nodes")
    };
    cut(&cluster, &[(old, next), (old, last), (next, old)]).await;
    cluster
        .leader_other_than(Some(old), ("orders", 0), &[next, last])
        .await;
    takes_a_record(&cluster, 0).await;
    until("the old leader reports not ready", async || {
        let ready = is_ready(&cluster, old).await?;
        let ready = ready.then(|| format!("{old} is ready"));
        ready.map_or(Ok(()), Err)
    })
    .await;
    // Its search reads from the new leader, not from its own log, which lacks the record.
    let answer = search(cluster.search(old)).await.unwrap();
    assert_eq!(answer["hits"]["total"]["value"], 1, "{answer}");
}

/// Commits an offset of group `g` and returns its coordinator, which must be one of `asked`.
async fn commit(cluster: &Cluster, asked: &[NodeId], offset: i64) -> NodeId {
    until("an offset is committed", async || {
        let found = offsets::coordinator(&cluster.kafka(asked[0]), "g")
            .await
            .map_err(|error| error.to_string())?;
        if !asked.contains(&found.node) {
            return Err(format!("the coordinator is {}", found.node));
        }
        let done = offsets::commit(&found.addr, "g", "orders", offset).await;
        done.map(|()| found.node).map_err(|error| error.to_string())
    })
    .await
}

#[tokio::test]
async fn a_coordinator_without_a_majority_rejects_offset_fetch() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let old = commit(&cluster, &NODES, 100).await;
    let majority = others(old);
    cluster.isolate(old).await;
    commit(&cluster, &majority, 200).await;
    until(
        "the old coordinator refuses",
        async || match offsets::committed(&cluster.kafka(old), "g", "orders", &[0]).await {
            Err(error) if error.is_retriable() => Ok(()),
            other => Err(format!("{old} answers {other:?}")),
        },
    )
    .await;
}

/// Runs a command that must succeed within [`FAILOVER_TIMEOUT`].
async fn goes_on(cluster: &Cluster, words: &str) {
    let began = Instant::now();
    cluster.run(words).await;
    let took = began.elapsed();
    print_line(&format!("{words}: {took:?}"));
    assert!(took < FAILOVER_TIMEOUT, "{words} took {took:?}");
}

#[tokio::test]
async fn clients_of_an_isolated_node_fail_over_to_the_majority() {
    let no_delay = "group.initial.rebalance.delay.ms=0";
    let cluster = Cluster::up_with(Data::Ephemeral, &[no_delay]).await;
    let mut orders = Loaded::create(&cluster, "orders", PARTITIONS).await;
    let before = cluster.view(NODES[0]).await.unwrap();
    let alone = NODES[0];
    orders
        .during(async {
            cluster.isolate(alone).await;
            until("the isolated node names no leader of its own", async || {
                let view = cluster.view(alone).await?;
                assert_eq!(view.brokers.len(), NODES.len(), "{view:?}");
                for partition in 0..PARTITIONS {
                    let was = before
                        .leader("orders", partition)
                        .filter(|was| *was != alone);
                    if view.leader("orders", partition) != was {
                        return Err(format!("{view:?}"));
                    }
                }
                Ok(())
            })
            .await;
            for partition in 0..PARTITIONS {
                takes_a_record(&cluster, partition).await;
            }
            goes_on(&cluster, "topic create late --partitions 3").await;
            goes_on(&cluster, "produce late --count 10").await;
            goes_on(&cluster, "consume late --from-beginning --max 10").await;
            goes_on(&cluster, "consume late --group g --from-beginning --max 10").await;
        })
        .await;
    orders.say_gap("isolated");
    let gap = orders.last_gap();
    assert!(gap < FAILOVER_TIMEOUT, "a producer got no ack for {gap:?}");
}

#[tokio::test]
async fn creating_a_topic_succeeds_while_a_follower_node_is_paused() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let leader = cluster
        .status()
        .await
        .leader
        .expect("a ready cluster has one");
    let follower = NODES
        .into_iter()
        .find(|node| node.to_string() != leader)
        .expect("three nodes");
    cluster
        .inject(Fault::Process(follower, ProcessFault::Pause))
        .await;
    goes_on(&cluster, "topic create t --partitions 3").await;
}

#[tokio::test]
async fn the_pause_command_does_not_hang_on_a_brief_pause_of_the_metadata_leader() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    goes_on(&cluster, "pause leader --for 150ms").await;
}

#[tokio::test]
async fn cli_commands_report_a_leaderless_partition_by_name() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let topic = NewTopic {
        name: "lone".to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        configs: Vec::new(),
    };
    cluster.create(topic).await;
    let leader = cluster.leader("lone", 0).await;
    cluster.run(&format!("kill {leader}")).await;
    until("status names the partition", async || {
        let found = cluster.status().await.leaderless_partitions;
        let names = found
            .iter()
            .any(|replica| replica.topic == "lone" && replica.replicas == [leader]);
        names.then_some(()).ok_or_else(|| format!("{found:?}"))
    })
    .await;
    let wanted = format!("no leader for lone/0 (replicas {leader})");
    for (words, code) in [
        ("produce lone --count 1", 1),
        ("consume lone --from-beginning", 3),
    ] {
        let began = Instant::now();
        let ran = cluster.try_run(words).await;
        print_line(&format!("{words}: {:?}", began.elapsed()));
        assert_eq!(ran.code, Some(code), "{ran}");
        assert!(ran.to_string().contains(&wanted), "{ran}");
    }
}

#[tokio::test]
async fn an_isolated_node_rejects_produce_requests_even_with_replication_factor_one() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster
        .run("topic create orders --partitions 1 --replication-factor 1")
        .await;
    let alone = cluster.leader("orders", 0).await;
    cluster.run(&format!("net partition {alone}")).await;
    until(
        "the node returns NOT_LEADER_OR_FOLLOWER",
        async || match produce::one(&cluster.kafka(alone), ("orders", 0), b"here", SOON).await {
            Err(error) if error == "error 6" => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    cluster.run("heal").await;
    takes_a_record(&cluster, 0).await;
}

#[tokio::test]
async fn a_node_that_is_cut_from_the_metadata_leader_still_learns_of_new_topics() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let leader = cluster.view(NODES[0]).await.unwrap().controller.unwrap();
    let cut_off = others(leader)[0];
    cut(&cluster, &[(leader, cut_off)]).await;
    until("the node between the two leads", async || {
        let seen = cluster.view(cut_off).await?.controller;
        (seen == Some(others(leader)[1]))
            .then_some(())
            .ok_or(format!("{seen:?} leads"))
    })
    .await;
    cluster.run("topic create orders --partitions 3").await;
    until("the node lists the topic", async || {
        let view = cluster.view(cut_off).await?;
        view.topic("orders").map(drop).ok_or(format!("{view:?}"))
    })
    .await;
}
