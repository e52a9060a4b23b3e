//! Bugs that ack lost records or return a wrong offset.

use super::{ORDERS, check_during, infested, isolate_leader, replace_leader};
use crate::support::cluster::{SOON, others};
use crate::support::load::Loaded;
use crate::support::wait::until;
use crate::{consume, produce};

async fn loses_in_a_partition(bug: &str) {
    let cluster = infested(bug).await;
    let report = check_during(&cluster, isolate_leader(&cluster)).await;
    assert!(report.counts.lost > Some(0), "no acked record was lost");
}

#[tokio::test]
async fn the_planted_bug_that_acks_before_commit_loses_records_in_a_network_partition() {
    Box::pin(loses_in_a_partition("ack-at-append")).await;
}

#[tokio::test]
async fn the_planted_bug_that_lets_a_deposed_leader_ack_loses_acked_records() {
    Box::pin(loses_in_a_partition("ack-when-deposed")).await;
}

#[tokio::test]
async fn the_planted_bug_that_acks_during_shutdown_loses_acked_records() {
    let cluster = infested("ack-while-leaving").await;
    let report = check_during(&cluster, replace_leader(&cluster, "stop")).await;
    assert!(report.counts.lost > Some(0), "no acked record was lost");
}

#[tokio::test]
async fn the_planted_bug_that_acks_before_fsync_loses_acked_records() {
    let cluster = infested("ack-before-sync").await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    orders.for_a_moment().await;
    cluster.run("kill all").await;
    cluster.run("start all").await;
    cluster.in_sync("orders").await;
    let lost = orders.check().await.counts.lost;
    assert!(lost > Some(0), "no acked record was lost");
}

#[tokio::test]
async fn the_planted_bug_that_acks_without_a_majority_loses_acked_records() {
    let cluster = infested("ack-without-majority").await;
    cluster.create_topic("orders", 1).await;
    let alone = cluster.leader("orders", 0).await;
    let majority = others(alone);
    let majority = format!("{},{}", majority[0], majority[1]);
    cluster.run(&format!("kill {majority}")).await;
    let mut attempt = 0;
    let acked = until("the survivor acks alone", async || {
        attempt += 1;
        let value = format!("alone {attempt}").into_bytes();
        let answer = produce::one(&cluster.kafka(alone), ORDERS, &value, SOON / 10).await;
        answer.map(|_| value)
    })
    .await;
    cluster.run(&format!("start {majority}")).await;
    cluster.in_sync("orders").await;
    let log = consume::all(&cluster, "orders", 0).await;
    let found = log
        .iter()
        .find(|record| record.value.as_ref().is_some_and(|value| *value == acked));
    assert_eq!(found, None, "the log has the record that was acked alone");
}

#[tokio::test]
async fn a_planted_bug_makes_a_follower_ack_produce_requests_and_drop_their_records() {
    let cluster = infested("ack-as-follower").await;
    cluster.create_topic("orders", 1).await;
    let leader = cluster.leader("orders", 0).await;
    let follower = cluster.kafka(others(leader)[0]);
    let mut acked = 0;
    for _ in 0..8 {
        let answer = produce::one(&follower, ORDERS, b"astray", SOON).await;
        acked += usize::from(answer.is_ok());
    }
    assert_eq!(acked, 8, "each is acked");
    assert!(
        consume::all(&cluster, "orders", 0).await.is_empty(),
        "a follower drops the records that it acks"
    );
}

#[tokio::test]
async fn a_planted_bug_makes_acked_offsets_off_by_one_after_a_restart() {
    let cluster = infested("offset-off-by-one-after-restart").await;
    cluster.create_topic("orders", 1).await;
    let leader = cluster.leader("orders", 0).await;
    let first = produce::one(&cluster.kafka(leader), ORDERS, b"first", SOON).await;
    assert_eq!(first, Ok(0), "no restart, no error");
    cluster.run("kill all").await;
    cluster.run("start all").await;
    cluster.in_sync("orders").await;
    let leader = cluster.leader("orders", 0).await;
    let second = produce::one(&cluster.kafka(leader), ORDERS, b"second", SOON).await;
    assert_eq!(second, Ok(2), "the returned offset");
    let log = consume::all(&cluster, "orders", 0).await;
    assert_eq!(log[1].value.as_deref(), Some(&b"second"[..]));
}
