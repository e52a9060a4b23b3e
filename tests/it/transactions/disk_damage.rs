//! Transactions whose logs are damaged on disk.

use super::*;

/// Restarts the cluster with a flipped bit in the last occurrence of `bytes` on the first node.
async fn restart_with_damage(cluster: &Cluster, bytes: &[u8]) {
    let data = cluster.node(NODES[0]).await.data_dir;
    cluster.down().await;
    damage::flip(
        &damage::files(&Path::new(&data).join("groups"), ".log"),
        bytes,
    );
    cluster.up_again().await;
}

#[tokio::test]
async fn a_transaction_stays_aborted_after_disk_damage_destroys_the_abort_marker() {
    let cluster = Cluster::up(Data::Kept).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    keep_one_replica(&cluster, TOPIC).await;
    let mut producer = Producer::start(&cluster).await;
    producer.write_to(0, "aborted").await.unwrap();
    let leader = cluster.kafka(NODES[0]);
    produce::one(&leader, (TOPIC, 0), b"damage here", SOON)
        .await
        .unwrap();
    producer.end(false).await.unwrap();
    let mut next = Producer::start(&cluster).await;
    restart_with_damage(&cluster, b"damage here").await;
    next.write("committed").await.unwrap();
    next.end(true).await.unwrap();
    shows(&cluster, &["committed"]).await;
}

#[tokio::test]
async fn an_open_transaction_is_aborted_if_the_coordinator_log_is_damaged() {
    let settings = ["transaction.state.log.num.partitions=1"];
    let cluster = Cluster::up_with(Data::Kept, &settings).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    let mut producer = Producer::start(&cluster).await;
    keep_one_replica(&cluster, STATE_TOPIC).await;
    producer.write("first").await.unwrap();
    producer.end(true).await.unwrap();
    producer.write("open").await.unwrap();
    restart_with_damage(&cluster, ID.as_bytes()).await;
    let mut next = Producer::start(&cluster).await;
    assert_ne!(next.id, producer.id);
    next.write("second").await.unwrap();
    next.end(true).await.unwrap();
    shows(&cluster, &["first", "second"]).await;
}

#[tokio::test]
async fn committing_a_transaction_fails_after_disk_damage_to_one_of_its_partitions() {
    let cluster = Cluster::up(Data::Kept).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    keep_one_replica(&cluster, TOPIC).await;
    let mut producer = Producer::start(&cluster).await;
    producer.write("partly lost").await.unwrap();
    let leader = cluster.kafka(NODES[0]);
    produce::one(&leader, (TOPIC, 0), b"damage here", SOON)
        .await
        .unwrap();
    restart_with_damage(&cluster, b"damage here").await;
    assert_eq!(producer.end(true).await, Err(TRANSACTION_ABORTABLE));
    producer.end(false).await.unwrap();
    producer.write("next").await.unwrap();
    producer.end(true).await.unwrap();
    shows(&cluster, &["next"]).await;
}
