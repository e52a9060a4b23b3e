//! Reads from brokers while leaders move and fail.

use super::*;
use crate::fake::FakeCluster;
use crate::producer::{NewRecord, Producer, ProducerSettings};

const SOON: Duration = Duration::from_secs(10);

async fn write(cluster: &FakeCluster, partition: u32, count: usize) {
    let settings = ProducerSettings::new(cluster.addrs(), "t");
    let mut producer = Producer::open(settings, SOON).await.unwrap();
    for number in 0..count {
        let value = number.to_string();
        let record = NewRecord {
            key: None,
            value: Some(value.as_bytes()),
            ..NewRecord::default()
        };
        producer.push(partition, record, Instant::now()).unwrap();
    }
    while producer.is_busy() {
        producer.next().await.unwrap();
    }
}

fn settings(cluster: &FakeCluster) -> ConsumerSettings {
    ConsumerSettings {
        bootstrap: cluster.addrs(),
        topic: "t".to_owned(),
        partitions: Partitions::All,
        start: Start::Earliest,
        end: End::Now,
        isolation: Isolation::ReadUncommitted,
        place_within: SOON,
        give_up_after: SOON,
    }
}

/// The offsets read, per partition.
async fn read(consumer: &mut Consumer) -> BTreeMap<u32, Vec<i64>> {
    let mut read: BTreeMap<u32, Vec<i64>> = BTreeMap::new();
    while let Some(consumed) = consumer.next().await.unwrap() {
        if let ConsumerEvent::Records { partition, records } = consumed {
            let offsets = records.iter().map(|record| record.offset);
            read.entry(partition).or_default().extend(offsets);
        }
    }
    read
}

#[tokio::test]
async fn the_consumer_reads_each_partition_up_to_the_end_offset_seen_at_startup() {
    let cluster = FakeCluster::start(3);
    cluster.create_topic("t", 3);
    for partition in 0..3 {
        write(&cluster, partition, 5).await;
    }
    let mut consumer = Consumer::open(settings(&cluster)).await.unwrap();
    write(&cluster, 0, 5).await;
    let read = read(&mut consumer).await;
    for partition in 0..3 {
        assert_eq!(read[&partition], [0, 1, 2, 3, 4]);
    }
}

#[tokio::test]
async fn the_consumer_can_start_in_the_middle_of_a_batch() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 2);
    write(&cluster, 1, 5).await;
    let mut settings = settings(&cluster);
    settings.partitions = Partitions::One(1);
    settings.start = Start::Offset(3);
    let mut consumer = Consumer::open(settings).await.unwrap();
    assert_eq!(read(&mut consumer).await[&1], [3, 4]);
    assert_eq!(consumer.positions().collect::<Vec<_>>(), [(1, 5)]);
}

#[tokio::test]
async fn the_consumer_reads_all_records_from_the_new_leader_after_the_old_one_is_killed() {
    let mut cluster = FakeCluster::start(2);
    cluster.create_topic("t", 1);
    write(&cluster, 0, 5).await;
    let mut consumer = Consumer::open(settings(&cluster)).await.unwrap();
    cluster.kill(1).await;
    let trouble = consumer.next().await.unwrap().unwrap();
    assert!(matches!(trouble, ConsumerEvent::Trouble(_)));
    cluster.move_leader("t", 0, 2);
    assert_eq!(read(&mut consumer).await[&0], [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn a_starting_consumer_retries_its_offset_lookup_after_a_leader_change() {
    let mut cluster = FakeCluster::start(3);
    cluster.create_topic("t", 3);
    for partition in 0..3 {
        write(&cluster, partition, 5).await;
    }
    // As right after a cluster start: the leader of partition 1 has moved, and the leader of
    // partition 2 is down.
    cluster.refuse_offsets("t", 1, &[6, 5, 6]);
    cluster.kill(3).await;
    let moving = async {
        while cluster.queued_offset_errors("t", 1) > 0 {
            tokio::task::yield_now().await;
        }
        cluster.move_leader("t", 2, 1);
    };
    let opening = Consumer::open(settings(&cluster));
    let (consumer, ()) = tokio::join!(opening, moving);
    let read = read(&mut consumer.unwrap()).await;
    for partition in 0..3 {
        assert_eq!(read[&partition], [0, 1, 2, 3, 4]);
    }
}

#[tokio::test]
async fn opening_a_consumer_times_out_if_a_partition_leader_stays_down() {
    let mut cluster = FakeCluster::start(2);
    cluster.create_topic("t", 2);
    cluster.kill(2).await;
    let mut settings = settings(&cluster);
    settings.place_within = Duration::from_millis(30);
    let error = Consumer::open(settings).await.err().unwrap();
    let unplaced = matches!(error, ConsumeError::OffsetsUnknown { partition: 1, .. });
    assert!(unplaced, "{error}");
}

#[tokio::test]
async fn the_consumer_does_not_retry_an_offset_lookup_after_an_authorization_error() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    // TOPIC_AUTHORIZATION_FAILED for the first request, then no error.
    cluster.refuse_offsets("t", 0, &[29]);
    let error = Consumer::open(settings(&cluster)).await.err().unwrap();
    let refused = matches!(error, ConsumeError::Offsets { partition: 0, .. });
    assert!(refused, "{error}");
}

#[tokio::test]
async fn the_consumer_gives_up_with_an_error_if_the_partition_leader_stays_down() {
    let mut cluster = FakeCluster::start(2);
    cluster.create_topic("t", 1);
    write(&cluster, 0, 5).await;
    let mut settings = settings(&cluster);
    settings.give_up_after = Duration::from_millis(30);
    let mut consumer = Consumer::open(settings).await.unwrap();
    cluster.kill(1).await;
    let error = loop {
        if let Err(error) = consumer.next().await {
            break error;
        }
    };
    let stuck = matches!(
        error,
        ConsumeError::Stuck {
            partition: 0,
            offset: 0,
            ..
        }
    );
    assert!(stuck, "{error}");
}

#[tokio::test]
async fn opening_a_consumer_fails_for_an_unknown_topic_or_partition() {
    let cluster = FakeCluster::start(1);
    let missing = Consumer::open(settings(&cluster)).await.err().unwrap();
    assert_eq!(missing.to_string(), "there is no topic \"t\"");
    cluster.create_topic("t", 2);
    let mut settings = settings(&cluster);
    settings.partitions = Partitions::One(2);
    let missing = Consumer::open(settings).await.err().unwrap();
    assert!(matches!(
        missing,
        ConsumeError::NoPartition { partitions: 2, .. }
    ));
}
