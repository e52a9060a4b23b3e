//! Restarts of one, most or all nodes.
//!
//! Invariants: no acked record, topic, config or committed offset is lost, and a majority of the
//! nodes is enough to start.

use chronik_client::CallError;
use chronik_client::admin::{Admin, ConfigEntry, NewTopic, TopicView};
use chronik_model::NodeId;
use kafka_protocol::messages::OffsetFetchResponse;

use crate::support::cluster::{Cluster, Data, NODES, SOON};
use crate::support::load::Loaded;
use crate::support::wait::until;
use crate::{offsets, produce};

const GROUP: &str = "accounting";

/// State that must be the same before and after a restart.
#[derive(Debug, PartialEq)]
struct Picture {
    cluster_id: Option<String>,
    topics: Vec<TopicView>,
    configs: Vec<Vec<ConfigEntry>>,
    committed: Vec<OffsetFetchResponse>,
}

/// Waits until all nodes return the same state.
async fn picture(cluster: &Cluster) -> Picture {
    until("all nodes return the same state", async || {
        let first = picture_of(cluster, NODES[0]).await?;
        for node in &NODES[1..] {
            let other = picture_of(cluster, *node).await?;
            if other != first {
                return Err(format!("node-1 has {first:?}, {node} has {other:?}"));
            }
        }
        Ok(first)
    })
    .await
}

async fn picture_of(cluster: &Cluster, node: NodeId) -> Result<Picture, String> {
    let words = |error: CallError| error.to_string();
    let admin = Admin::connect(&cluster.kafka(node), SOON)
        .await
        .map_err(|error| error.to_string())?;
    let view = admin.metadata(None).await.map_err(words)?;
    let coordinator = offsets::coordinator(&cluster.kafka(node), GROUP)
        .await
        .map_err(words)?
        .addr;
    let mut configs = Vec::new();
    let mut committed = Vec::new();
    for topic in view.topics.iter().filter(|topic| !topic.internal) {
        configs.push(admin.topic_configs(&topic.name).await.map_err(words)?);
        let partitions: Vec<u32> = topic
            .partitions
            .iter()
            .map(|partition| partition.index)
            .collect();
        let found = offsets::committed(&coordinator, GROUP, &topic.name, &partitions).await;
        committed.push(found.map_err(words)?);
    }
    let mut topics = view.topics;
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        // Leaders and in-sync replicas may change.
        partition.leader = None;
        partition.epoch = 0;
        partition.error = None;
        partition.isr.clear();
    }
    Ok(Picture {
        cluster_id: view.cluster_id,
        topics,
        configs,
        committed,
    })
}

/// Creates topics with configs, and commits offsets.
async fn furnish(cluster: &Cluster) {
    for number in 0..3_u16 {
        let name = format!("furniture-{number}");
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(u32::from(number) + 1),
            replication_factor: Some(3),
            configs: vec![(
                "retention.ms".into(),
                format!("{}", 100_000_000 + u32::from(number)),
            )],
        };
        cluster.create(topic).await;
        cluster.in_sync(&name).await;
    }
    until("an offset is committed for each topic", async || {
        for (number, offset) in (0..).zip([11, 22, 33]) {
            let topic = format!("furniture-{number}");
            let committed = commit(cluster, &topic, offset).await;
            committed.map_err(|error| error.to_string())?;
        }
        Ok(())
    })
    .await;
}

async fn commit(cluster: &Cluster, topic: &str, offset: i64) -> Result<(), CallError> {
    let coordinator = offsets::coordinator(&cluster.kafka(NODES[0]), GROUP).await?;
    offsets::commit(&coordinator.addr, GROUP, topic, offset).await
}

fn is_furnished(before: &Picture, after: &Picture) {
    assert_eq!(before, after);
    let mut offsets: Vec<i64> = after
        .committed
        .iter()
        .flat_map(|answer| &answer.topics)
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.committed_offset)
        .collect();
    offsets.retain(|offset| *offset >= 0);
    assert_eq!(offsets, [11, 22, 33], "the committed offsets");
    let kept: Vec<_> = after
        .configs
        .iter()
        .flatten()
        .filter(|entry| entry.name == "retention.ms")
        .filter_map(|entry| entry.value.as_deref())
        .collect();
    for value in ["100000000", "100000001", "100000002"] {
        assert!(
            kept.contains(&value),
            "retention.ms={value} is lost: {kept:?}"
        );
    }
}

#[tokio::test]
async fn killing_all_nodes_at_once_loses_no_record() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    furnish(&cluster).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    orders.for_a_moment().await;
    let before = picture(&cluster).await;
    orders
        .during(async {
            cluster.run("kill all").await;
            cluster.run("start all").await;
            cluster.in_sync("orders").await;
        })
        .await;
    orders.say_gap("all killed and started");
    is_furnished(&before, &picture(&cluster).await);
    orders.for_a_moment().await;
    orders.judge().await;
}

#[tokio::test]
async fn stopping_and_restarting_the_whole_cluster_loses_no_record() {
    let cluster = Cluster::up(Data::Kept).await;
    furnish(&cluster).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    orders.for_a_moment().await;
    let before = picture(&cluster).await;
    for _ in 0..2 {
        cluster.down().await;
        cluster.up_again().await;
        cluster.in_sync("orders").await;
        is_furnished(&before, &picture(&cluster).await);
        orders.for_a_moment().await;
    }
    orders.judge().await;
}

#[tokio::test]
async fn any_two_of_three_killed_nodes_can_restart_and_accept_records_without_the_third() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    orders.for_a_moment().await;
    for missing in NODES {
        let present: Vec<String> = (NODES.iter().filter(|node| **node != missing))
            .map(ToString::to_string)
            .collect();
        cluster.run("kill all").await;
        cluster.run(&format!("start {}", present.join(","))).await;
        orders.for_a_moment().await;
        cluster.run(&format!("start {missing}")).await;
        cluster.in_sync("orders").await;
    }
    orders.judge().await;
}

#[tokio::test]
async fn a_node_restarted_without_its_data_directory_rejoins_the_isr() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    orders.for_a_moment().await;
    let wiped = NODES[2];
    let data = cluster.node(wiped).await.data_dir;
    orders
        .during(async {
            cluster.run(&format!("kill {wiped}")).await;
            std::fs::remove_dir_all(&data).expect("the data of a dead node can be removed");
            cluster.run(&format!("start {wiped}")).await;
            cluster.in_sync("orders").await;
        })
        .await;
    orders.say_gap("a follower wiped");
    orders.judge().await;
}

#[tokio::test]
async fn a_topic_that_is_deleted_while_a_node_is_down_leaves_no_files_there() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    orders.for_a_moment().await;
    let down = NODES[2];
    let groups = std::path::Path::new(&cluster.node(down).await.data_dir).join("groups");
    let logs = || std::fs::read_dir(&groups).map_or(0, std::iter::Iterator::count);
    let before = logs();
    cluster.run(&format!("kill {down}")).await;
    cluster.run("topic delete orders").await;
    cluster.run(&format!("start {down}")).await;
    until("the partition's files are gone", async || {
        let now = logs();
        (now < before)
            .then_some(())
            .ok_or(format!("{now} logs, {before} before"))
    })
    .await;
}

#[tokio::test]
async fn every_partition_accepts_records_immediately_after_a_restart_of_all_nodes() {
    const PARTITIONS: u32 = 12;
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", PARTITIONS).await;
    for round in 0..5 {
        cluster.run("kill all").await;
        cluster.run("start all").await;
        for node in NODES {
            let view = cluster.view(node).await.unwrap();
            for partition in &view.topic("orders").unwrap().partitions {
                let leader = partition
                    .leader
                    .unwrap_or_else(|| panic!("{round}: {node}: {partition:?}"));
                let orders = ("orders", partition.index);
                let written = produce::one(&cluster.kafka(leader), orders, b"at once", SOON).await;
                written.unwrap_or_else(|error| panic!("{round}: {partition:?}: {error}"));
            }
        }
    }
}
