//! A topic is deleted and created again while one node does not get the changes.

use std::time::Duration;

use chronik_client::Connection;
use chronik_client::admin::{Admin, Coordinator, topic_name};
use chronik_client::group::offsets::committed_offsets as offsets_in;
use chronik_model::NodeId;
use chronik_supervisor::{Fault, LinkFault};
use kafka_protocol::messages::DeleteTopicsRequest;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;
use crate::{offsets, produce};

const CREATE: &str = "topic create orders --partitions 3 --replication-factor 1";
const UNKNOWN_TOPIC: i16 = 3;

/// The command `net` would return only when another node is the controller, and no metadata is stale any more.
async fn break_link(cluster: &Cluster, fault: &str, from: NodeId, to: NodeId) {
    if fault == "cut" {
        return cluster.cut(from, to).await;
    }
    let reset = LinkFault::Reset {
        a: [from].into(),
        b: [to].into(),
    };
    cluster.inject(Fault::Link(reset)).await;
}

/// Has the only replica of `partition`, and a faulty link to the controller.
struct StaleNode {
    cluster: Cluster,
    leader: NodeId,
    node: NodeId,
    partition: u32,
}

impl StaleNode {
    async fn after(fault: &str) -> Self {
        let cluster = Cluster::up(Data::Ephemeral).await;
        cluster.run(CREATE).await;
        let view = cluster.view(NODES[0]).await.unwrap();
        let leader = view.controller.unwrap();
        let node = others(leader)[0];
        let partition = (0..3).find(|partition| view.leader("orders", *partition) == Some(node));
        break_link(&cluster, fault, leader, node).await;
        Self {
            cluster,
            leader,
            node,
            partition: partition.unwrap(),
        }
    }

    /// Returns the error code.
    async fn delete_within(&self, timeout: Duration) -> i16 {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name("orders")])
            .with_timeout_ms(timeout.as_millis() as i32);
        let connection = Connection::connect(&self.cluster.kafka(self.leader), SOON)
            .await
            .unwrap();
        connection
            .call(request, timeout + SOON)
            .await
            .unwrap()
            .responses[0]
            .error_code
    }

    async fn is_acked(&self) -> bool {
        let partition = ("orders", self.partition);
        produce::one(&self.cluster.kafka(self.node), partition, b"late", SOON)
            .await
            .is_ok()
    }
}

#[tokio::test]
async fn a_node_cut_off_from_the_metadata_leader_does_not_ack_writes_to_a_deleted_topic() {
    for fault in ["cut", "reset"] {
        let stale = StaleNode::after(fault).await;
        assert_eq!(stale.delete_within(2 * SOON).await, 0);
        assert!(!stale.is_acked().await, "after a {fault}");
    }
}

#[tokio::test]
async fn a_node_with_stale_metadata_does_not_ack_a_produce_to_a_deleted_topic() {
    let stale = StaleNode::after("cut").await;
    stale.delete_within(Duration::ZERO).await;
    assert_eq!(stale.delete_within(SOON).await, UNKNOWN_TOPIC);
    assert!(!stale.is_acked().await);
}

#[tokio::test]
async fn a_node_with_stale_metadata_loses_no_acked_record_of_a_recreated_topic() {
    let stale = StaleNode::after("cut").await;
    stale.delete_within(Duration::ZERO).await;
    stale
        .cluster
        .run("topic create orders --partitions 1 --replication-factor 3")
        .await;
    let is_acked = stale.is_acked().await;
    stale.cluster.run("heal").await;
    let read = stale.cluster.run("consume orders --from-beginning").await;
    assert!(!is_acked || read.to_string().contains("late"), "{read}");
}

#[tokio::test]
async fn delete_topics_succeeds_on_a_node_whose_stale_metadata_lacks_the_topic() {
    let StaleNode {
        cluster,
        leader,
        node,
        ..
    } = StaleNode::after("cut").await;
    cluster.run("topic create new --partitions 3").await;
    let stale = Admin::connect(&cluster.kafka(node), 2 * SOON)
        .await
        .unwrap();
    stale.delete_topic("new").await.unwrap();
    until("the topic is gone", async || {
        let view = cluster.view(leader).await?;
        view.topic("new")
            .map_or(Ok(()), |topic| Err(format!("{topic:?}")))
    })
    .await;
}

/// A group whose coordinator is not the controller.
async fn group_on_other_node(cluster: &Cluster, leader: NodeId) -> (&'static str, Coordinator) {
    for group in ["a", "b", "c"] {
        let find = async || {
            offsets::coordinator(&cluster.kafka(leader), group)
                .await
                .map_err(|why| why.to_string())
        };
        let found = until("the group has a coordinator", find).await;
        if found.node != leader {
            return (group, found);
        }
    }
    panic!("each node coordinates one of the groups");
}

#[tokio::test]
async fn an_offset_commit_succeeds_while_the_coordinator_is_cut_off_from_the_metadata_leader() {
    for fault in ["cut", "reset"] {
        let cluster = Cluster::up(Data::Ephemeral).await;
        cluster.run("topic create orders --partitions 3").await;
        let leader = cluster.view(NODES[0]).await.unwrap().controller.unwrap();
        let (group, coordinator) = group_on_other_node(&cluster, leader).await;
        let commit = async |offset| {
            offsets::commit(&coordinator.addr, group, "orders", offset)
                .await
                .map_err(|why| why.to_string())
        };
        until("the group commits", async || commit(7).await).await;
        break_link(&cluster, fault, leader, coordinator.node).await;
        assert_eq!(commit(8).await, Ok(()), "after a {fault}");
    }
}

#[tokio::test]
async fn a_coordinator_with_stale_metadata_returns_no_offset_of_a_deleted_topic() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.run("topic create orders --partitions 3").await;
    let leader = cluster.view(NODES[0]).await.unwrap().controller.unwrap();
    let (group, coordinator) = group_on_other_node(&cluster, leader).await;
    let commit = async |offset| {
        offsets::commit(&coordinator.addr, group, "orders", offset)
            .await
            .map_err(|why| why.to_string())
    };
    let committed = async || {
        let answer = offsets::committed(&coordinator.addr, group, "orders", &[0]).await;
        Ok(offsets_in(&answer.map_err(|why| why.to_string())?, "orders").unwrap()[&0])
    };
    until("the group commits", async || commit(7).await).await;
    cluster.cut(leader, coordinator.node).await;
    cluster.run("topic delete orders").await;
    cluster.run("topic create orders --partitions 3").await;
    let commit_at_once = until("the group commits", async || commit(3).await);
    let (first, ()) = tokio::join!(until("the coordinator answers", committed), commit_at_once);
    assert_ne!(first, Some(7));
    cluster.run("heal").await;
    assert_eq!(until("the coordinator answers", committed).await, Some(3));
}
