//! Compaction of a topic that is written and read, while a leader is killed and a disk is lost.
//!
//! Invariants: no acked record is lost if it is the newest of its key. A consumer never reads an older
//! value after a newer one. All replicas have the same records.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use chronik_client::admin::{Admin, BrokerAddresses, NewTopic, OffsetSpec, topic_name};
use chronik_client::consumer::{Position, fetch};
use chronik_client::producer::{NewRecord, Producer, ProducerEvent, ProducerSettings, PushError};
use chronik_client::{Connection, InVersion};
use chronik_model::NodeId;
use chronik_protocol::records::{BatchBuilder, Record};
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tokio::time::Instant;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::output::print_line;
use crate::support::wait::until;

const ACCOUNTS: (&str, u32) = ("accounts", 0);
const KEYS: u64 = 1000;
const UPDATES: u64 = 1_000_000;
/// The entries of all updates have more than 30 MB.
const COMPACTED_BYTES: u64 = 10 << 20;
/// The errors of a log that cannot be read: OFFSET_OUT_OF_RANGE and KAFKA_STORAGE_ERROR.
const BROKEN: [i16; 2] = [1, 56];

async fn create(cluster: &Cluster, configs: &[(&str, &str)]) {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let topic = NewTopic {
        name: ACCOUNTS.0.to_owned(),
        partitions: Some(1),
        replication_factor: Some(3),
        configs: configs.iter().map(owned).collect(),
    };
    cluster.create(topic).await;
    cluster.in_sync(ACCOUNTS.0).await;
}

/// Updates the keys in turn. Each value is the number of its update.
async fn update(cluster: &Cluster, updates: std::ops::Range<u64>) {
    let settings = ProducerSettings::new(cluster.bootstrap(), ACCOUNTS.0);
    let mut producer = Producer::open(settings, SOON).await.unwrap();
    let mut next = updates.start;
    let mut acked = updates.start;
    while acked < updates.end {
        while next < updates.end {
            let key = format!("key {}", next % KEYS);
            let value = next.to_string();
            let record = NewRecord {
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                ..NewRecord::default()
            };
            match producer.push(ACCOUNTS.1, record, Instant::now()) {
                Ok(_) => next += 1,
                Err(PushError::Full) => break,
                Err(error) => panic!("{error}"),
            }
        }
        match producer.next().await {
            Some(ProducerEvent::Acked(batch)) => acked += u64::from(batch.range.records),
            Some(ProducerEvent::GaveUp(failed)) => panic!("{failed:?}"),
            _ => {}
        }
    }
}

/// Reads the partition from one node, as far as that node has committed records.
async fn read(cluster: &Cluster, node: NodeId) -> Result<Vec<Record>, String> {
    let connection = Connection::connect(&cluster.kafka(node), SOON)
        .await
        .map_err(|error| error.to_string())?;
    let mut offset = 0;
    let mut records = Vec::new();
    loop {
        let partition = ACCOUNTS.1;
        let fetched = fetch(&connection, ACCOUNTS.0, &[Position { partition, offset }]).await;
        let found = fetched.map_err(|error| error.to_string())?.remove(0);
        if let Some(error) = found.error {
            assert!(!BROKEN.contains(&error.0), "offset {offset}: {error}");
            return Err(error.to_string());
        }
        records.extend(found.records);
        offset = found.next;
        if offset >= found.high_watermark {
            return Ok(records);
        }
    }
}

fn number(record: &Record) -> u64 {
    let value = record.value.as_deref().unwrap();
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

/// Reads the partition again and again until a deadline. The values of each key must rise.
async fn read_on(cluster: &Cluster, done: &std::cell::Cell<bool>) -> u64 {
    let mut reads = 0;
    while !done.get() {
        for node in NODES {
            // A node that was killed does not answer.
            let Ok(records) = read(cluster, node).await else {
                continue;
            };
            let mut newest = BTreeMap::new();
            for record in records {
                let value = number(&record);
                let before = newest.insert(record.key, value);
                assert!(before < Some(value), "{before:?} before {value} on {node}");
            }
            reads += 1;
        }
    }
    reads
}

/// Waits until a node has one record for each key, the newest one. Returns them.
async fn compacted(cluster: &Cluster, node: NodeId) -> Vec<Record> {
    let what = format!("{node} has one record for each key");
    until(&what, async || {
        let records = read(cluster, node).await?;
        if records.len() as u64 == KEYS {
            return Ok(records);
        }
        Err(format!("{} records", records.len()))
    })
    .await
}

fn bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).unwrap().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    };
    entries.map(size).sum()
}

#[tokio::test]
async fn compaction_leaves_one_record_per_key_after_a_million_updates() {
    let cluster = Cluster::up_with(Data::Ephemeral, &["log.segment.bytes=1048576"]).await;
    create(&cluster, &[("cleanup.policy", "compact")]).await;
    let done = std::cell::Cell::new(false);
    let began = Instant::now();
    let write = async {
        update(&cluster, 0..UPDATES / 2).await;
        let leader = cluster.leader(ACCOUNTS.0, ACCOUNTS.1).await;
        let killed = async {
            until("the second half is being written", async || {
                let status = cluster.node_status(leader).await?;
                let end = status
                    .partitions
                    .iter()
                    .find(|partition| partition.topic == ACCOUNTS.0)
                    .map_or(0, |partition| partition.log_end);
                let is_written = end > (UPDATES / 2 + KEYS) as i64;
                is_written
                    .then_some(())
                    .ok_or(format!("the log ends at {end}"))
            })
            .await;
            cluster.run(&format!("kill {leader}")).await;
        };
        tokio::join!(update(&cluster, UPDATES / 2..UPDATES), killed);
        cluster.run(&format!("start {leader}")).await;
        done.set(true);
    };
    let (reads, ()) = tokio::join!(read_on(&cluster, &done), write);
    let seconds = began.elapsed().as_secs_f64();
    print_line(&format!(
        "{UPDATES} updates and {reads} reads in {seconds:.1} s"
    ));
    // Seals the last segment, so that its records are compacted, too.
    let seal = "topic alter accounts --config segment.ms=1 --config min.cleanable.dirty.ratio=0";
    cluster.run(seal).await;
    let expected: Vec<u64> = (UPDATES - KEYS..UPDATES).collect();
    let mut replicas = Vec::new();
    for node in NODES {
        let records = compacted(&cluster, node).await;
        assert_eq!(records.iter().map(number).collect::<Vec<_>>(), expected);
        replicas.push(records);
    }
    assert!(replicas.iter().all(|records| *records == replicas[0]));

    let leader = cluster.leader(ACCOUNTS.0, ACCOUNTS.1).await;
    let wiped = others(leader)[0];
    for node in NODES {
        let groups = Path::new(&cluster.node(node).await.data_dir).join("groups");
        until("the compacted entries are deleted", async || {
            let found = bytes(&groups);
            let is_small = found < COMPACTED_BYTES;
            is_small.then_some(()).ok_or(format!("{found} bytes"))
        })
        .await;
    }
    let data = cluster.node(wiped).await.data_dir;
    cluster.run(&format!("kill {wiped}")).await;
    fs::remove_dir_all(data).unwrap();
    cluster.run(&format!("start {wiped}")).await;
    assert_eq!(compacted(&cluster, wiped).await, replicas[0]);
    // A background thread writes the log.
    until("the node has logged the copy", async || {
        let log = cluster.log(wiped);
        let has_line = log.contains("copied the leader's compacted segments");
        has_line.then_some(()).ok_or(log)
    })
    .await;
}

/// The offset of the record with the largest timestamp (KIP-734).
async fn offset_of_max_timestamp(admin: &Admin) -> i64 {
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(ACCOUNTS.0))
        .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(-3)]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    let response = admin
        .call(InVersion {
            version: 7,
            request,
        })
        .await
        .unwrap();
    response.topics[0].partitions[0].offset
}

#[tokio::test]
async fn a_search_by_time_continues_after_a_batch_whose_records_are_compacted_or_deleted() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let configs = [
        ("cleanup.policy", "compact,delete"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("retention.ms", "-1"),
    ];
    create(&cluster, &configs).await;
    let (topic, partition) = ACCOUNTS;
    let writer = BrokerAddresses::Bootstrap(cluster.bootstrap())
        .connect()
        .await
        .unwrap();
    for (timestamp, keys) in [(2000, &["a", "b"][..]), (1000, &["b"])] {
        let mut batch = BatchBuilder::new();
        for key in keys {
            batch.push(timestamp, Some(key.as_bytes()), Some(b"value"), &[]);
        }
        writer
            .append(topic, partition, batch.build())
            .await
            .unwrap();
    }
    let leader = cluster.leader(topic, partition).await;
    until(
        "compaction has removed the end of the first batch",
        async || {
            let records = read(&cluster, leader).await?;
            let offsets: Vec<i64> = records.iter().map(|record| record.offset).collect();
            (offsets == [0, 2])
                .then_some(())
                .ok_or(format!("{offsets:?}"))
        },
    )
    .await;
    let admin = Admin::connect(&cluster.kafka(leader), SOON).await.unwrap();
    admin.delete_records(topic, partition, 1).await.unwrap();
    for (time, expected) in [(0, 2), (2000, -1)] {
        let found = admin.list_offset(topic, partition, OffsetSpec::Time(time));
        assert_eq!(found.await.unwrap(), expected, "timestamp {time}");
    }
    assert_eq!(offset_of_max_timestamp(&admin).await, 2);
}
