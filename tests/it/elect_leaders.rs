//! Spreads the preferred leaders over the nodes, and returns a partition to its preferred leader on request.

use std::collections::BTreeSet;

use chronik_client::Connection;
use chronik_client::admin::{BrokerAddresses, NewTopic};
use chronik_model::NodeId;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{ElectLeadersRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;

const ELECTION_NOT_NEEDED: i16 = 84;
const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;

/// Asks a broker to elect the preferred leader of `orders/0`. Returns the error code.
async fn elect(cluster: &Cluster, node: NodeId) -> i16 {
    let topic = TopicPartitions::default()
        .with_topic(TopicName(StrBytes::from_static_str("orders")))
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default()
        .with_topic_partitions(Some(vec![topic]))
        .with_timeout_ms(SOON.as_millis() as i32);
    let connection = Connection::connect(&cluster.kafka(node), SOON).await;
    let answer = connection.unwrap().call(request, SOON * 2).await.unwrap();
    answer.replica_election_results[0].partition_result[0].error_code
}

#[tokio::test]
async fn elect_leaders_sent_to_any_broker_restores_the_preferred_leader() {
    // Otherwise the cluster returns the partition by itself.
    let by_hand = "auto.leader.rebalance.enable=false";
    let cluster = Cluster::up_with(Data::Ephemeral, &[by_hand]).await;
    cluster.create_topic("orders", 1).await;
    let view = cluster.view(NODES[0]).await.unwrap();
    let preferred = view.topic("orders").unwrap().partitions[0].replicas[0];
    assert_eq!(elect(&cluster, preferred).await, ELECTION_NOT_NEEDED);
    for asked in others(preferred) {
        cluster.run(&format!("kill {preferred}")).await;
        let of = ("orders", 0);
        cluster
            .leader_other_than(Some(preferred), of, &others(preferred))
            .await;
        assert_eq!(elect(&cluster, asked).await, PREFERRED_LEADER_NOT_AVAILABLE);
        cluster.run(&format!("start {preferred}")).await;
        cluster.in_sync("orders").await;
        // The other nodes need a moment until they receive all pings of the started node.
        until("the partition is returned", async || {
            match elect(&cluster, asked).await {
                0 => Ok(()),
                code => Err(format!("error {code}")),
            }
        })
        .await;
        let view = cluster.view(asked).await.unwrap();
        assert_eq!(view.leader("orders", 0), Some(preferred));
    }
}

#[tokio::test]
async fn the_topics_of_one_request_get_different_preferred_leaders() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let names = ["north", "east", "south"];
    let topics = names.map(|name| NewTopic {
        name: name.to_owned(),
        partitions: Some(1),
        replication_factor: Some(3),
        configs: Vec::new(),
    });
    let brokers = BrokerAddresses::Direct(cluster.bootstrap());
    let admin = brokers.connect().await.unwrap();
    admin.create_missing(topics.into()).await.unwrap();

    let view = cluster.view(NODES[0]).await.unwrap();
    let preferred = names.map(|name| view.topic(name).unwrap().partitions[0].replicas[0]);
    assert_eq!(BTreeSet::from(preferred), BTreeSet::from(NODES));
}
