//! A stored cluster costs as much after a long history as after a short one.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use chronik_client::admin::{BrokerAddresses, ClusterAdmin, NewTopic};
use chronik_client::{CallError, ErrorCode};
use chronik_platform::ProcessInfo;
use chronik_protocol::records::BatchBuilder;
use futures::future::try_join_all;

use crate::TURN;
use crate::support::cluster::{Cluster, Data, NODES};

/// Each step adds this many topics, groups, idempotent producers and transactional ids.
const PER_STEP: usize = 100;
const STEPS: usize = 200;
const KILL_EVERY_STEPS: usize = 25;
const RETRY_TIMEOUT: Duration = Duration::from_mins(1);
/// Longer than the expiry of an offset, a compaction, and the expiry of its tombstone together.
const EXPIRY_TIMEOUT: Duration = Duration::from_mins(6);
const SETTINGS: [&str; 6] = [
    "offsets.retention.minutes=1",
    "offsets.retention.check.interval.ms=1000",
    "producer.id.expiration.ms=20000",
    "transactional.id.expiration.ms=20000",
    "log.retention.ms=20000",
    "log.retention.check.interval.ms=1000",
];

#[derive(Debug, Clone, Copy)]
struct Costs {
    memory_mib: u64,
    disk_kib: u64,
}

#[tokio::test]
#[ignore = "a soak of several minutes"]
async fn a_second_history_adds_at_most_a_tenth_to_memory_and_disk() {
    let _turn = TURN.lock().await;
    let cluster = Cluster::up_with(Data::Kept, &SETTINGS).await;
    cluster.create_topic("orders", 1).await;
    let first = age(&cluster, 0).await;
    let second = age(&cluster, STEPS).await;
    eprintln!("after the first history: {first:?}; after the second: {second:?}");
    assert!(
        second.memory_mib * 10 <= first.memory_mib * 11,
        "{first:?}, then {second:?}"
    );
    assert!(
        second.disk_kib * 10 <= first.disk_kib * 11,
        "{first:?}, then {second:?}"
    );
}

/// Node 1 and the supervisor are never killed, so their memory shows whatever a process fails to forget.
async fn age(cluster: &Cluster, first_step: usize) -> Costs {
    let brokers = BrokerAddresses::Direct(cluster.bootstrap());
    for step in first_step..first_step + STEPS {
        let victim = NODES[1 + step / KILL_EVERY_STEPS % 2];
        match step % KILL_EVERY_STEPS {
            5 => drop(cluster.run(&format!("kill {victim}")).await),
            10 => drop(cluster.run(&format!("start {victim}")).await),
            _ => {}
        }
        brokers
            .retry(RETRY_TIMEOUT, async |admin| add_history(admin, step).await)
            .await
            .unwrap();
    }
    wait_for_expiry(&brokers).await;
    measure(cluster).await
}

async fn add_history(admin: &ClusterAdmin, step: usize) -> Result<(), CallError> {
    let names: Vec<String> = (0..PER_STEP)
        .map(|number| format!("test-{step}-{number}"))
        .collect();
    let topics = names.iter().map(|name| NewTopic {
        name: name.clone(),
        partitions: Some(1),
        replication_factor: Some(2),
        configs: Vec::new(),
    });
    admin.create_missing(topics.collect()).await?;
    let controller = admin.controller().await?;
    try_join_all(names.iter().map(async |name| {
        admin
            .commit(name, "orders", &BTreeMap::from([(0, 0)]))
            .await?;
        let producer = controller.init_producer_id().await?;
        let mut batch = BatchBuilder::new().producer(producer.id, producer.epoch, 0);
        batch.push(
            chronik_client::producer::now_ms(),
            None,
            Some(b"order"),
            &[],
        );
        admin.append("orders", 0, batch.build()).await?;
        admin.init_transactional_id(name, RETRY_TIMEOUT).await?;
        match controller.delete_topic(name).await {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC) => Ok(()),
            result => result,
        }
    }))
    .await
    .map(drop)
}

async fn wait_for_expiry(brokers: &BrokerAddresses) {
    let deadline = Instant::now() + EXPIRY_TIMEOUT;
    loop {
        let admin = brokers.connect().await.unwrap();
        let groups = admin.groups().await.map(|groups| groups.len());
        let records = admin.offset_range("orders", 0).await;
        if matches!(groups, Ok(0)) && records.as_ref().is_ok_and(std::ops::Range::is_empty) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "groups: {groups:?}, records: {records:?}"
        );
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

async fn measure(cluster: &Cluster) -> Costs {
    let status = cluster.status().await;
    let nodes = status.nodes.iter().map(|node| node.pid.unwrap());
    Costs {
        memory_mib: nodes
            .chain([status.supervisor_pid])
            .map(|pid| ProcessInfo::of(pid).unwrap().resident_mib())
            .sum(),
        disk_kib: bytes_in(Path::new(&status.directory)) >> 10,
    }
}

/// A file that is deleted meanwhile counts as empty.
fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}
