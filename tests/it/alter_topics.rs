//! Changes of existing topics, and of the configs of brokers, which are the defaults of topics.

use chronik_client::Connection;
use chronik_client::admin::{Admin, ConfigSource};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::StrBytes;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;
use crate::{consume, produce};

const ORDERS: (&str, u32) = ("orders", 0);

#[tokio::test]
async fn partitions_added_to_a_topic_accept_records_at_once_and_keep_them_after_a_restart() {
    let cluster = Cluster::up(Data::Kept).await;
    cluster.create_topic("orders", 2).await;
    cluster.run("topic alter orders --partitions 5").await;
    for node in NODES {
        let view = cluster.view(node).await.unwrap();
        for partition in 0..5 {
            let leader = view
                .leader("orders", partition)
                .unwrap_or_else(|| panic!("{node}: orders/{partition} has no leader"));
            let addr = cluster.kafka(leader);
            let sent = produce::one(&addr, ("orders", partition), b"new", SOON).await;
            assert!(sent.is_ok(), "{node}: orders/{partition}: {sent:?}");
        }
    }
    cluster.in_sync("orders").await;
    cluster.down().await;
    cluster.up_again().await;
    assert_eq!(consume::all(&cluster, "orders", 4).await.len(), NODES.len());
}

#[tokio::test]
async fn an_altered_topic_config_applies_to_the_next_produce_request() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let leader = cluster.leader("orders", 0).await;
    let produce_one = async || produce::one(&cluster.kafka(leader), ORDERS, &[7; 2000], SOON).await;
    assert_eq!(produce_one().await, Ok(0));
    let alter = async |change: &str| cluster.run(&format!("topic alter orders {change}")).await;
    alter("--config max.message.bytes=1000").await;
    assert_eq!(produce_one().await, Err("error 10".to_owned()));
    alter("--config min.insync.replicas=3 --reset max.message.bytes").await;
    assert_eq!(produce_one().await, Ok(1));
    cluster.run(&format!("stop {}", others(leader)[0])).await;
    until("two of three replicas are not enough", async || {
        let sent = produce_one().await;
        let is_refused = sent == Err("error 19".to_owned());
        is_refused.then_some(()).ok_or(format!("{sent:?}"))
    })
    .await;
    alter("--config min.insync.replicas=2").await;
    let sent = produce_one().await;
    assert!(sent.is_ok(), "{sent:?}");
}

/// Sets `message.max.bytes` for all brokers, or deletes it. Returns the error code.
async fn limit_messages(cluster: &Cluster, bytes: Option<&'static str>) -> i16 {
    const BROKER: i8 = 4;
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str("message.max.bytes"))
        .with_config_operation(i8::from(bytes.is_none()))
        .with_value(bytes.map(StrBytes::from_static_str));
    let resource = AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let connection = Connection::connect(&cluster.kafka(NODES[0]), SOON).await;
    let answer = connection.unwrap().call(request, SOON).await.unwrap();
    answer.responses[0].error_code
}

#[tokio::test]
async fn a_cluster_wide_broker_config_applies_to_topics_and_survives_a_restart() {
    let cluster = Cluster::up(Data::Kept).await;
    cluster.create_topic("orders", 1).await;
    let produced = async |expected: Result<i64, String>| {
        until("the limit applies", async || {
            let leader = cluster.leader("orders", 0).await;
            let sent = produce::one(&cluster.kafka(leader), ORDERS, &[7; 2000], SOON).await;
            (sent == expected)
                .then_some(())
                .ok_or_else(|| format!("{sent:?}"))
        })
        .await;
    };
    let too_large = || Err("error 10".to_owned());
    assert_eq!(limit_messages(&cluster, Some("12")).await, 42);
    assert_eq!(limit_messages(&cluster, Some("1024")).await, 0);
    produced(too_large()).await;
    cluster.down().await;
    cluster.up_again().await;
    produced(too_large()).await;
    assert_eq!(limit_messages(&cluster, None).await, 0);
    produced(Ok(0)).await;
}

#[tokio::test]
async fn concurrent_changes_to_two_configs_of_a_topic_both_take_effect() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let [first, second] = [NODES[0], NODES[1]].map(|node| cluster.kafka(node));
    let set = async |addr, key: &str| {
        let admin = Admin::connect(addr, SOON).await.unwrap();
        let change = [(key.to_owned(), Some("7000".to_owned()))];
        admin.alter_configs("orders", change).await.unwrap();
    };
    tokio::join!(set(&first, "retention.ms"), set(&second, "segment.ms"));
    for node in NODES {
        let admin = Admin::connect(&cluster.kafka(node), SOON).await.unwrap();
        let mut configs = admin.topic_configs("orders").await.unwrap();
        configs.retain(|config| config.source == ConfigSource::Topic);
        let names: Vec<&str> = configs.iter().map(|config| &*config.name).collect();
        assert_eq!(names, ["retention.ms", "segment.ms"], "{node}");
    }
}
