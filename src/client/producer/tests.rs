//! Tests the producer against brokers that move leaders, return errors, stop or hang.

use super::*;
use crate::fake::FakeCluster;

const SOON: Duration = Duration::from_secs(10);

async fn open(cluster: &FakeCluster, change: impl FnOnce(&mut ProducerSettings)) -> Producer {
    let mut settings = ProducerSettings::new(cluster.addrs(), "t");
    settings.retry_pause = Duration::from_millis(1);
    change(&mut settings);
    Producer::open(settings, SOON).await.unwrap()
}

fn push(producer: &mut Producer, partition: u32, count: usize) {
    for _ in 0..count {
        let record = NewRecord {
            key: None,
            value: Some(b"value"),
            ..NewRecord::default()
        };
        producer.push(partition, record, Instant::now()).unwrap();
    }
}

/// All events of a producer until it was idle.
#[derive(Default)]
struct Outcome {
    /// For each partition, the offset of each record.
    acked: Vec<Vec<Option<i64>>>,
    failed: Vec<String>,
    gave_up: Vec<RecordRange>,
    unreachable: usize,
}

impl Outcome {
    fn note(&mut self, event: ProducerEvent) {
        match event {
            ProducerEvent::Acked(ack) => {
                let partition = ack.range.partition as usize;
                self.acked
                    .resize(self.acked.len().max(partition + 1), Vec::new());
                let offsets = &mut self.acked[partition];
                assert_eq!(ack.range.first, offsets.len() as u64, "acks come in order");
                assert_eq!(
                    ack.due.iter().map(|due| due.records).sum::<u32>(),
                    ack.range.records
                );
                for record in 0..ack.range.records {
                    offsets.push(ack.base_offset.map(|base| base + i64::from(record)));
                }
            }
            ProducerEvent::Failed(failed) => self.failed.push(failed.error.to_string()),
            ProducerEvent::GaveUp(range) => self.gave_up.push(range),
            ProducerEvent::Unreachable(_) => self.unreachable += 1,
            ProducerEvent::Moved { .. } => {}
        }
    }

    fn offsets(&self, partition: usize) -> Vec<i64> {
        self.acked[partition]
            .iter()
            .map(|offset| offset.unwrap())
            .collect()
    }
}

async fn drain(producer: &mut Producer) -> Outcome {
    drain_after(producer, &[]).await
}

/// Like [`drain`]. `before` is the number of records of each partition that were acked earlier.
async fn drain_after(producer: &mut Producer, before: &[usize]) -> Outcome {
    let mut outcome = Outcome {
        acked: before.iter().map(|count| vec![None; *count]).collect(),
        ..Outcome::default()
    };
    let draining = async {
        while producer.is_busy() {
            outcome.note(
                producer
                    .next()
                    .await
                    .expect("a busy producer waits for something"),
            );
        }
    };
    tokio::time::timeout(SOON, draining).await.unwrap();
    assert!(producer.unacked == 0, "all is accounted for");
    outcome
}

fn dense(count: i64) -> Vec<i64> {
    (0..count).collect()
}

#[tokio::test]
async fn queued_records_form_one_batch_per_partition() {
    let cluster = FakeCluster::start(3);
    cluster.create_topic("t", 3);
    let mut producer = open(&cluster, |_| ()).await;
    assert_eq!(producer.partition_count(), 3);
    for partition in 0..3 {
        push(&mut producer, partition, 10);
    }
    let outcome = drain(&mut producer).await;
    for partition in 0..3 {
        assert_eq!(outcome.offsets(partition), dense(10));
    }
    assert_eq!(cluster.batch_record_counts(), [10, 10, 10]);
    assert_eq!(outcome.failed, [] as [String; 0]);
}

#[tokio::test]
async fn the_producer_delivers_a_100_kb_record() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |_| ()).await;
    let value = vec![b'x'; 100_000];
    let record = NewRecord {
        key: None,
        value: Some(&value),
        ..NewRecord::default()
    };
    producer.push(0, record, Instant::now()).unwrap();
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.offsets(0), [0]);
    assert_eq!(outcome.failed, [] as [String; 0]);
}

#[tokio::test]
async fn records_beyond_the_batch_size_start_a_new_batch() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |s| s.max_batch = 200).await;
    push(&mut producer, 0, 20);
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.offsets(0), dense(20));
    assert!(cluster.batch_record_counts().len() > 1);
}

#[tokio::test]
async fn a_leader_change_neither_loses_nor_duplicates_records() {
    let cluster = FakeCluster::start(3);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |s| s.max_batch = 200).await;
    cluster.move_leader("t", 0, 3);
    push(&mut producer, 0, 20);
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.offsets(0), dense(20));
    assert!(
        outcome
            .failed
            .iter()
            .all(|error| error == "NotLeaderOrFollower (6)")
    );
    assert_ne!(outcome.failed, [] as [String; 0]);
}

#[tokio::test]
async fn a_batch_retried_after_the_broker_appended_it_keeps_its_original_offset() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |_| ()).await;
    cluster.append_and_refuse("t", 0, 20);
    push(&mut producer, 0, 4);
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.offsets(0), dense(4));
    assert_eq!(outcome.failed, ["NotEnoughReplicasAfterAppend (20)"]);
}

#[tokio::test]
async fn the_producer_keeps_records_in_order_when_it_retries_a_rejected_batch() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |s| s.max_batch = 200).await;
    // The first batch is rejected, so that the others have a gap before them.
    cluster.reject_next_produces("t", 0, &[19]);
    push(&mut producer, 0, 20);
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.offsets(0), dense(20));
    assert_eq!(outcome.failed[0], "NotEnoughReplicas (19)");
    assert!(
        outcome.failed[1..]
            .iter()
            .all(|error| error == "OutOfOrderSequenceNumber (45)")
    );
}

#[tokio::test]
async fn the_producer_retries_and_loses_no_record_when_the_partition_leader_is_killed() {
    let mut cluster = FakeCluster::start(3);
    cluster.create_topic("t", 3);
    let mut producer = open(&cluster, |_| ()).await;
    push(&mut producer, 0, 5);
    let first = drain(&mut producer).await;
    assert_eq!(first.offsets(0), dense(5));
    cluster.kill(1).await;
    push(&mut producer, 0, 5);
    push(&mut producer, 1, 5);
    let mut outcome = Outcome {
        acked: vec![vec![None; 5]],
        ..Outcome::default()
    };
    // The other brokers still name the stopped leader. The leadership moves only after that.
    while outcome.unreachable == 0 {
        outcome.note(producer.next().await.unwrap());
    }
    cluster.move_leader("t", 0, 2);
    while producer.is_busy() {
        outcome.note(producer.next().await.unwrap());
    }
    assert_eq!(outcome.offsets_from(0, 5), [5, 6, 7, 8, 9]);
    assert_eq!(outcome.offsets(1), dense(5));
    assert_eq!(outcome.gave_up, []);
}

impl Outcome {
    fn offsets_from(&self, partition: usize, from: usize) -> Vec<i64> {
        self.acked[partition][from..]
            .iter()
            .map(|offset| offset.unwrap())
            .collect()
    }
}

#[tokio::test]
async fn the_producer_switches_from_an_unresponsive_leader_to_the_new_one() {
    let cluster = FakeCluster::start(2);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |s| s.attempt_timeout = Duration::from_millis(60)).await;
    push(&mut producer, 0, 1);
    assert_eq!(drain(&mut producer).await.offsets(0), [0]);
    cluster.hang(1);
    push(&mut producer, 0, 3);
    let failed = producer.next().await.unwrap();
    let ProducerEvent::Failed(Failed {
        error: AttemptError::Client(error),
        ..
    }) = failed
    else {
        panic!("a timeout was due: {failed:?}");
    };
    assert!(matches!(error, super::super::ClientError::Timeout { .. }));
    cluster.move_leader("t", 0, 2);
    let outcome = drain_after(&mut producer, &[1]).await;
    assert_eq!(outcome.offsets_from(0, 1), [1, 2, 3]);
}

#[tokio::test]
async fn the_producer_gives_up_on_a_rejected_batch_if_retries_are_disabled() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |s| s.give_up_after = Duration::ZERO).await;
    cluster.reject_next_produces("t", 0, &[19]);
    push(&mut producer, 0, 3);
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.failed.len(), 1);
    assert_eq!(
        outcome.gave_up,
        [RecordRange {
            partition: 0,
            first: 0,
            records: 3
        }]
    );
    // With a new producer id there is no gap in the sequence.
    push(&mut producer, 0, 2);
    let outcome = drain_after(&mut producer, &[3]).await;
    assert_eq!(outcome.offsets_from(0, 3), [0, 1]);
}

#[tokio::test]
async fn the_producer_reports_out_of_order_sequence_if_the_broker_loses_its_producer_state() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |_| ()).await;
    push(&mut producer, 0, 3);
    drain(&mut producer).await;
    cluster.forget_producers("t", 0);
    push(&mut producer, 0, 2);
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.failed, ["OutOfOrderSequenceNumber (45)"]);
    assert_eq!(outcome.gave_up.len(), 1);
}

#[tokio::test]
async fn the_producer_gives_up_on_records_for_a_partition_that_has_no_leader() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    cluster.move_leader("t", 0, -1);
    let mut producer = open(&cluster, |s| {
        s.give_up_after = Duration::ZERO;
        s.attempt_timeout = Duration::from_millis(30);
    })
    .await;
    push(&mut producer, 0, 3);
    let outcome = drain(&mut producer).await;
    assert_eq!(
        outcome.gave_up,
        [RecordRange {
            partition: 0,
            first: 0,
            records: 3
        }]
    );
    assert!(outcome.failed.is_empty(), "no attempt was made");
}

#[tokio::test]
async fn the_producer_rejects_a_record_that_would_exceed_its_limit_on_unacked_bytes() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    let mut producer = open(&cluster, |s| s.max_unacked = 100).await;
    push(&mut producer, 0, 2);
    let record = NewRecord {
        key: None,
        value: Some(&[0; 64]),
        ..NewRecord::default()
    };
    let refused = producer.push(0, record, Instant::now());
    assert_eq!(refused, Err(PushError::Full));
    assert_eq!(
        producer.push(9, record, Instant::now()),
        Err(PushError::NoPartition(9))
    );
}

#[tokio::test]
async fn opening_a_producer_for_an_unknown_topic_fails() {
    let cluster = FakeCluster::start(1);
    let settings = ProducerSettings::new(cluster.addrs(), "nope");
    let opened = Producer::open(settings, SOON).await;
    assert!(matches!(opened.err(), Some(OpenError::NoTopic(_))));
}

#[tokio::test]
async fn a_producer_reports_why_it_could_not_get_a_producer_id() {
    let mut cluster = FakeCluster::start(2);
    cluster.create_topic("t", 1);
    cluster.refuse_producer_ids();
    cluster.kill(2).await;
    let mut settings = ProducerSettings::new(cluster.addrs(), "t");
    settings.attempt_timeout = Duration::from_millis(20);
    // The stopped broker is asked as well, but the running broker's error says more.
    let opened = Producer::open(settings.clone(), Duration::from_millis(60)).await;
    assert!(matches!(opened.err(), Some(OpenError::NoIdentity(_))));
    cluster.kill(1).await;
    let opened = Producer::open(settings, Duration::ZERO).await;
    assert!(matches!(opened.err(), Some(OpenError::Unreachable(_))));
}

#[tokio::test]
async fn the_producer_splits_and_resends_a_batch_that_the_broker_rejects_as_too_large() {
    for idempotence in [Idempotence::On, Idempotence::Off] {
        let cluster = FakeCluster::start(1);
        cluster.create_topic("t", 1);
        cluster.limit_batch_size("t", 200);
        let mut producer = open(&cluster, |s| s.idempotence = idempotence).await;
        push(&mut producer, 0, 500);
        let outcome = drain(&mut producer).await;
        assert_eq!(outcome.offsets(0), dense(500));
        assert!(outcome.failed.contains(&"MessageTooLarge (10)".to_owned()));
        let refused = outcome.failed.len();
        // The producer remembers the limit: later batches are not rejected first.
        push(&mut producer, 0, 500);
        let outcome = drain_after(&mut producer, &[500]).await;
        assert_eq!(outcome.offsets_from(0, 500).len(), 500);
        assert!(
            outcome.failed.len() < refused.min(5),
            "{:?}",
            outcome.failed
        );
    }
}

#[tokio::test]
async fn an_oversized_record_fails_without_failing_earlier_records() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    cluster.limit_batch_size("t", 200);
    let mut producer = open(&cluster, |_| ()).await;
    push(&mut producer, 0, 9);
    let record = NewRecord {
        key: None,
        value: Some(&[b'x'; 300]),
        ..NewRecord::default()
    };
    producer.push(0, record, Instant::now()).unwrap();
    let outcome = drain(&mut producer).await;
    assert_eq!(outcome.offsets(0), dense(9));
    assert_eq!(
        outcome.gave_up,
        [RecordRange {
            partition: 0,
            first: 9,
            records: 1
        }]
    );
}

#[tokio::test]
async fn without_retries_an_oversized_batch_is_not_split() {
    let cluster = FakeCluster::start(1);
    cluster.create_topic("t", 1);
    cluster.limit_batch_size("t", 200);
    let mut producer = open(&cluster, |s| s.give_up_after = Duration::ZERO).await;
    push(&mut producer, 0, 50);
    let outcome = drain(&mut producer).await;
    assert_eq!((outcome.failed.len(), outcome.gave_up.len()), (1, 1));
}
