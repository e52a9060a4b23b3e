//! Deletes records on request, then kills the leader and restarts nodes.
//!
//! Invariant: the log start of a partition never moves back, and no record before it can be read.

use chronik_client::Connection;
use chronik_client::admin::{Admin, NewTopic, OffsetSpec};
use chronik_client::consumer::{FetchOptions, Position, fetch_request};
use chronik_client::producer::{Acks, now_ms, produce_request};
use chronik_model::NodeId;
use chronik_protocol::records::BatchBuilder;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{DeleteRecordsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::produce;
use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;

const ORDERS: (&str, u32) = ("orders", 0);
const RECORDS: i64 = 10;
const OFFSET_OUT_OF_RANGE: i16 = 1;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;

/// Deletes the records of `orders/0` before an offset. Returns the new log start or the error code.
async fn delete(cluster: &Cluster, node: NodeId, offset: i64) -> Result<i64, i16> {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(ORDERS.0)))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(SOON.as_millis() as i32);
    let connection = Connection::connect(&cluster.kafka(node), SOON).await;
    let answer = connection.unwrap().call(request, SOON * 2).await.unwrap();
    let found = &answer.topics[0].partitions[0];
    match found.error_code {
        0 => Ok(found.low_watermark),
        code => Err(code),
    }
}

/// The error code of a fetch from `orders/0`.
async fn fetch(cluster: &Cluster, node: NodeId, offset: i64) -> i16 {
    let options = FetchOptions {
        bytes: 1,
        wait: SOON / 10,
        most: 1,
    };
    let position = Position {
        partition: ORDERS.1,
        offset,
    };
    let connection = Connection::connect(&cluster.kafka(node), SOON).await;
    let request = fetch_request(ORDERS.0, &[position], options);
    let answer = connection.unwrap().call(request, SOON).await.unwrap();
    answer.responses[0].partitions[0].error_code
}

/// Checks the log start that the leader returns to clients.
async fn starts_at(cluster: &Cluster, leader: NodeId, log_start: i64) {
    let admin = Admin::connect(&cluster.kafka(leader), SOON).await.unwrap();
    let earliest = admin.list_offset(ORDERS.0, ORDERS.1, OffsetSpec::Earliest);
    assert_eq!(earliest.await.unwrap(), log_start, "on {leader}");
    let before = fetch(cluster, leader, log_start - 1).await;
    assert_eq!(before, OFFSET_OUT_OF_RANGE, "on {leader}");
    assert_eq!(fetch(cluster, leader, log_start).await, 0, "on {leader}");
}

/// Waits until the replicas on all nodes have this log start.
async fn all_start_at(cluster: &Cluster, log_start: i64) {
    until("all replicas have the log start", async || {
        for node in NODES {
            let status = cluster.node_status(node).await?;
            let found = (status.partitions.iter())
                .find(|partition| partition.topic == ORDERS.0)
                .map(|partition| partition.log_start);
            if found != Some(log_start) {
                return Err(format!("{node} has {found:?}"));
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn the_log_start_offset_set_by_delete_records_survives_failover_and_restarts() {
    let cluster = Cluster::up(Data::Kept).await;
    cluster.create_topic(ORDERS.0, 1).await;
    let leader = cluster.leader(ORDERS.0, ORDERS.1).await;
    for offset in 0..RECORDS {
        let put = produce::one(&cluster.kafka(leader), ORDERS, b"value", SOON).await;
        assert_eq!(put, Ok(offset));
    }
    let above = delete(&cluster, leader, RECORDS + 1).await;
    assert_eq!(above, Err(OFFSET_OUT_OF_RANGE));
    let follower = others(leader)[0];
    let elsewhere = delete(&cluster, follower, 7).await;
    assert_eq!(elsewhere, Err(NOT_LEADER_OR_FOLLOWER));
    assert_eq!(delete(&cluster, leader, 7).await, Ok(7));
    assert_eq!(delete(&cluster, leader, 3).await, Ok(7), "it stays");
    starts_at(&cluster, leader, 7).await;

    cluster.run(&format!("kill {leader}")).await;
    let of = (ORDERS.0, ORDERS.1);
    let next = cluster
        .leader_other_than(Some(leader), of, &others(leader))
        .await;
    starts_at(&cluster, next, 7).await;
    cluster.run(&format!("start {leader}")).await;
    cluster.in_sync(ORDERS.0).await;
    all_start_at(&cluster, 7).await;

    cluster.run("kill all").await;
    cluster.run("start all").await;
    cluster.in_sync(ORDERS.0).await;
    starts_at(&cluster, cluster.leader(ORDERS.0, ORDERS.1).await, 7).await;

    let leader = cluster.leader(ORDERS.0, ORDERS.1).await;
    assert_eq!(delete(&cluster, leader, -1).await, Ok(RECORDS));
    cluster.down().await;
    cluster.up_again().await;
    cluster.in_sync(ORDERS.0).await;
    let leader = cluster.leader(ORDERS.0, ORDERS.1).await;
    starts_at(&cluster, leader, RECORDS).await;
    let put = produce::one(&cluster.kafka(leader), ORDERS, b"value", SOON).await;
    assert_eq!(put, Ok(RECORDS));
}

#[tokio::test]
async fn retention_deletes_expired_records_even_if_the_first_segment_is_not_full() {
    let settings = [
        "log.retention.check.interval.ms=1000",
        "log.retention.ms=1000",
    ];
    let cluster = Cluster::up_with(Data::Ephemeral, &settings).await;
    cluster.create_topic("small", 1).await;
    cluster.run("produce small --count 10").await;
    for node in NODES {
        until("the log starts at its end", async || {
            let status = cluster.node_status(node).await?;
            let starts: Vec<i64> = status
                .partitions
                .iter()
                .map(|replica| replica.log_start)
                .collect();
            (starts == [10])
                .then_some(())
                .ok_or_else(|| format!("{starts:?}"))
        })
        .await;
    }
}

#[tokio::test]
async fn retention_advances_the_log_start_of_a_compact_delete_topic_under_continuous_writes() {
    let cluster =
        Cluster::up_with(Data::Ephemeral, &["log.retention.check.interval.ms=1000"]).await;
    let configs = [
        ("cleanup.policy", "compact,delete"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("retention.ms", "4000"),
        ("segment.bytes", "1048576"),
    ];
    let topic = NewTopic {
        name: "both".to_owned(),
        partitions: Some(1),
        replication_factor: Some(3),
        configs: configs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
    };
    cluster.create(topic).await;
    cluster.in_sync("both").await;
    let leader = cluster.leader("both", 0).await;
    let connection = Connection::connect(&cluster.kafka(leader), SOON)
        .await
        .unwrap();
    let mut keys = 0_u32..;
    until("the log start moves", async || {
        let mut batch = BatchBuilder::new();
        let key = keys.next().unwrap().to_be_bytes();
        batch.push(now_ms(), Some(&key), Some(&vec![0; 20_000]), &[]);
        let request = produce_request("both", [(0, batch.build())], Acks::All, SOON);
        let answer = connection
            .call(request, SOON)
            .await
            .map_err(|error| error.to_string())?;
        let written = &answer.responses[0].partition_responses[0];
        (written.log_start_offset > 0)
            .then_some(())
            .ok_or(format!("{written:?}"))
    })
    .await;
}
