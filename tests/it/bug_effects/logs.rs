//! Bugs that store wrong data or lose it.

use std::time::Duration;

use chronik_client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};
use chronik_client::{CallError, Connection};
use chronik_model::NodeId;
use chronik_protocol::records::{BatchHeader, split};
use chronik_scenarios::Invariant;
use chronik_scenarios::checker::CheckReport;

use super::{ORDERS, check_during, infested, replace_leader};
use crate::support::cluster::{Cluster, NODES, SOON};
use crate::support::load::Loaded;
use crate::support::wait::until;
use crate::{offsets, produce};

const GROUP: &str = "accounting";

#[tokio::test]
async fn the_planted_bug_that_loses_producer_state_on_failover_duplicates_records() {
    let cluster = infested("dedupe-lost-on-failover").await;
    let report = check_during(&cluster, replace_leader(&cluster, "kill")).await;
    let duplicated = report.counts.duplicated;
    assert!(duplicated > Some(0), "no record is duplicated");
}

/// Runs a short load of idempotent producers on `orders`, and checks the logs.
async fn check_load(cluster: &Cluster, partitions: u32) -> CheckReport {
    let mut orders = Loaded::create(cluster, "orders", partitions).await;
    orders.for_a_moment().await;
    orders.check().await
}

/// Checks that the bug affected each 100th record.
fn is_each_hundredth(report: &CheckReport, affected: u64) {
    let hundredth = report.counts.acked.unwrap() / 100;
    let expected = hundredth.saturating_sub(2).max(1)..=hundredth + 1;
    assert!(expected.contains(&affected), "{affected} are affected");
}

#[tokio::test]
async fn the_planted_bug_that_drops_the_last_record_of_a_batch_loses_acked_records() {
    let cluster = infested("last-record-dropped").await;
    let report = check_load(&cluster, 1).await;
    is_each_hundredth(&report, report.counts.lost.unwrap());
}

#[tokio::test]
async fn the_checker_detects_the_record_values_that_a_planted_bug_corrupts() {
    let cluster = infested("value-corrupted").await;
    let report = check_load(&cluster, 1).await;
    is_each_hundredth(
        &report,
        report.invariant(Invariant::NoPhantomRecords).broken,
    );
}

#[tokio::test]
async fn the_checker_detects_the_planted_bug_that_puts_records_in_the_wrong_partition() {
    let cluster = infested("wrong-partition").await;
    let report = check_load(&cluster, 6).await;
    let astray = report.invariant(Invariant::NoPhantomRecords).broken;
    assert!(astray > 0, "every record is in its own partition");
}

#[tokio::test]
async fn the_planted_bug_that_corrupts_follower_records_fails_the_replica_comparison() {
    let cluster = infested("replica-diverges").await;
    let report = check_load(&cluster, 1).await;
    let differ = report.invariant(Invariant::ReplicasConverge).broken;
    assert!(differ > 0, "all replicas are equal");
}

#[tokio::test]
async fn the_planted_offset_rewind_bug_lowers_committed_offsets_after_a_restart() {
    let cluster = infested("group-offset-rewinds").await;
    cluster.create_topic("orders", 1).await;
    until("an offset is committed", async || {
        commit(&cluster, 33)
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(read_committed(&cluster).await, 33);
    cluster.run("kill all").await;
    cluster.run("start all").await;
    assert_eq!(read_committed(&cluster).await, 23);
}

async fn read_committed(cluster: &Cluster) -> i64 {
    until("the committed offset is read", async || {
        match committed(cluster).await {
            Ok(-1) => Err("nothing is committed".to_owned()),
            found => found.map_err(|error| error.to_string()),
        }
    })
    .await
}

async fn commit(cluster: &Cluster, offset: i64) -> Result<(), CallError> {
    let coordinator = offsets::coordinator(&cluster.kafka(NODES[0]), GROUP).await?;
    offsets::commit(&coordinator.addr, GROUP, "orders", offset).await
}

async fn committed(cluster: &Cluster) -> Result<i64, CallError> {
    let coordinator = offsets::coordinator(&cluster.kafka(NODES[0]), GROUP).await?;
    let answer = offsets::committed(&coordinator.addr, GROUP, "orders", &[0]).await?;
    Ok(answer.topics[0].partitions[0].committed_offset)
}

#[tokio::test]
async fn the_planted_topic_loss_bug_removes_a_topic_from_metadata_after_a_restart() {
    let cluster = infested("topic-lost-on-restart").await;
    cluster.create_topic("orders", 1).await;
    cluster.run("kill all").await;
    cluster.run("start all").await;
    for node in NODES {
        let view = until("a view", async || cluster.view(node).await).await;
        assert_eq!(view.topic("orders"), None, "{node} still knows the topic");
    }
    cluster.create_topic("orders", 1).await;
}

#[tokio::test]
async fn the_planted_leader_epoch_bug_keeps_the_epoch_at_1_after_a_failover() {
    let cluster = infested("epoch-stays").await;
    cluster.create_topic("orders", 1).await;
    let first = cluster.leader("orders", 0).await;
    let acked = produce::one(&cluster.kafka(first), ORDERS, b"first", SOON).await;
    assert_eq!(acked, Ok(0));
    replace_leader(&cluster, "kill").await;
    let second = cluster.leader("orders", 0).await;
    assert_ne!(first, second);
    until("the new leader acks", async || {
        produce::one(&cluster.kafka(second), ORDERS, b"second", SOON / 10).await
    })
    .await;
    let epochs = epochs(&cluster, second).await;
    assert!(epochs.len() > 1, "{epochs:?}");
    assert!(epochs.iter().all(|epoch| *epoch == 1), "{epochs:?}");
}

/// The leader epochs of the batches of `orders/0`, as one node returns them.
async fn epochs(cluster: &Cluster, node: NodeId) -> Vec<i32> {
    let connection = Connection::connect(&cluster.kafka(node), SOON).await;
    let start = Position {
        partition: 0,
        offset: 0,
    };
    let options = FetchOptions {
        bytes: 0,
        wait: Duration::ZERO,
        most: FETCH_BYTES,
    };
    let request = fetch_request("orders", &[start], options);
    let answer = connection.unwrap().call(request, SOON).await.unwrap();
    let records = answer
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .filter_map(|partition| partition.records);
    records
        .flat_map(|records| split(records).unwrap())
        .map(|batch| BatchHeader::parse(&batch).unwrap().leader_epoch)
        .collect()
}
