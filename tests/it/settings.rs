//! Settings that an application can notice, and the defaults and answers that it expects from Kafka.

use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf, group_id, topic_name};
use chronik_client::transactions::init_request;
use chronik_model::defaults::FIRST_FRAME_DEADLINE;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    DeleteTopicsRequest, IncrementalAlterConfigsRequest, JoinGroupRequest, MetadataRequest,
    TransactionalId,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::cluster::{SOON, broker_at};
use crate::support::user::User;
use crate::support::wait::until;

async fn one_broker(user: &User, options: &[&str]) -> Admin {
    let status = user.up(&[&["--nodes", "1"], options].concat());
    let address = status["bootstrap"]
        .as_str()
        .map(broker_at)
        .expect("one node has one address");
    Admin::connect(&address, SOON)
        .await
        .expect("the node is ready")
}

#[tokio::test]
async fn settings_change_the_limits_of_transactions_and_consumer_groups() {
    let user = User::new();
    let broker = one_broker(&user, &["--set=transaction.max.timeout.ms=7200000,group.min.session.timeout.ms=5000,group.max.size=1"]).await;
    let init = async |hours| {
        broker
            .call(init_request(
                &TransactionalId("t".into()),
                Duration::from_hours(hours),
            ))
            .await
            .unwrap()
            .error_code
    };
    let join = async |ms| {
        let request = JoinGroupRequest::default()
            .with_group_id(group_id("g"))
            .with_session_timeout_ms(ms)
            .with_protocol_type("test".into())
            .with_protocols(vec![
                JoinGroupRequestProtocol::default().with_name("test".into()),
            ]);
        broker.call(request).await.unwrap().error_code
    };
    until("the coordinators accept the timeouts", async || {
        for kind in [CoordinatorOf::Group, CoordinatorOf::TransactionalId] {
            broker
                .find_coordinator(kind, "t")
                .await
                .map_err(|error| error.to_string())?;
        }
        (init(2).await == 0 && join(5000).await == ResponseError::MemberIdRequired.code())
            .then_some(())
            .ok_or("rejected".to_owned())
    })
    .await;
    assert_eq!(join(5000).await, ResponseError::GroupMaxSizeReached.code());
    assert_eq!(
        join(4999).await,
        ResponseError::InvalidSessionTimeout.code()
    );
    assert_eq!(
        init(3).await,
        ResponseError::InvalidTransactionTimeout.code()
    );
}

#[test]
fn a_record_of_fifty_megabytes_survives_the_kill_of_its_leader() {
    let user = User::new();
    user.up(&["--set", "message.max.bytes=50000000"]);
    user.script("chronik-dev topic create t; head -c 49000000 /dev/zero | chronik-dev produce t; chronik-dev kill leader:t/0");
    assert_eq!(
        user.script("chronik-dev consume t -o 0 | wc -c").trim(),
        "49000001"
    );
}

#[tokio::test]
async fn an_auto_created_topic_is_first_unknown_and_then_has_one_partition() {
    let user = User::new();
    let broker = one_broker(&user, &[]).await;
    let request = MetadataRequest::default().with_topics(Some(vec![
        MetadataRequestTopic::default().with_name(Some(topic_name("t"))),
    ]));
    let first = broker.call(request.clone()).await.unwrap();
    assert_eq!(
        first.topics[0].error_code,
        ResponseError::UnknownTopicOrPartition.code()
    );
    assert_eq!(
        broker.call(request).await.unwrap().topics[0]
            .partitions
            .len(),
        1
    );
}

#[tokio::test]
async fn a_setting_disables_the_deletion_of_topics() {
    let user = User::new();
    let broker = one_broker(&user, &["--set", "delete.topic.enable=False"]).await;
    user.script("chronik-dev topic create t");
    let twice = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("t"); 2]);
    let codes: Vec<_> = broker
        .call(twice)
        .await
        .unwrap()
        .responses
        .iter()
        .map(|result| result.error_code)
        .collect();
    assert_eq!(codes, [ResponseError::TopicDeletionDisabled.code()]);

    user.script("chronik-dev reset --cluster dev; chronik-dev topic create t");
    user.expect("chronik-dev topic delete t", 5, "delete.topic.enable");
}

#[tokio::test]
async fn a_connection_stays_open_while_quiet_and_its_acl_request_gets_security_disabled() {
    let user = User::new();
    let relay = one_broker(&user, &["--client-links"]).await.addr();
    let mut connection = TcpStream::connect(relay).await.unwrap();
    let closed = tokio::time::timeout(FIRST_FRAME_DEADLINE * 6 / 5, connection.read_u8()).await;
    assert!(closed.is_err(), "{closed:?}");
    let describe_acls =
        b"\0\0\0\x14\0\x1d\0\x01\0\0\0\x07\xff\xff\x01\xff\xff\x01\xff\xff\xff\xff\x01\x01";
    connection.write_all(describe_acls).await.unwrap();
    // The length, the correlation id and the throttle time.
    connection.read_exact(&mut [0; 12]).await.unwrap();
    assert_eq!(
        connection.read_i16().await.unwrap(),
        ResponseError::SecurityDisabled.code()
    );
}

#[test]
fn a_node_logs_debug_lines_only_if_the_setting_is_on() {
    for is_on in [false, true] {
        let user = User::new();
        user.up(&[&format!("--set=node.debug={is_on}")]);
        user.ok(&["kill", "leader"]);
        user.ok(&["down"]);
        let log = user.ok(&["logs"]);
        assert_eq!(log.contains("DEBUG lost the connection to the peer"), is_on);
    }
}

#[test]
fn a_node_runs_with_the_number_of_threads_that_is_set() {
    for threads in [1, 3] {
        let user = User::new();
        user.up(&["--nodes=1", &format!("--set=node.threads={threads}")]);
        user.ok(&["down"]);
        user.expect("chronik-dev logs", 0, &format!("runtime threads={threads}"));
    }
}

#[test]
fn up_and_status_show_each_remembered_setting_that_differs_from_its_default() {
    let user = User::new();
    let options =
        "--nodes 1 --like kafka --sasl --tls --schema-registry --no-search --data-dir kept";
    let settings = "--set num.partitions=4,auto.create.topics.enable=true";
    let base = crate::support::user::base();
    user.script(&format!(
        "chronik-dev up -d --port-base {base} {options} {settings}; chronik-dev down"
    ));
    let line = "kept, --no-search, --schema-registry, --sasl, --tls, \
        election.delay.ms=9000 (--like kafka), num.partitions=4\n";
    for command in ["up -d", "up -d", "status"] {
        user.expect(&format!("chronik-dev {command}"), 0, line);
    }
    user.expect("chronik-dev status", 0, "remembered settings: --data-dir /");
    user.ok(&["down"]);
    user.expect(
        "chronik-dev up -d --set election.delay.ms=0",
        0,
        "--tls, num.partitions=4\n",
    );
}

#[tokio::test]
async fn up_and_status_show_a_broker_config_that_a_client_has_set() {
    const BROKER: i8 = 4;
    let user = User::new();
    let status = user.up(&["--nodes=1"]);
    let broker = broker_at(status["bootstrap"].as_str().unwrap());
    let config = AlterableConfig::default()
        .with_name("message.max.bytes".into())
        .with_value(Some("2000".into()));
    let all_brokers = AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![all_brokers]);
    let admin = Admin::connect(&broker, SOON).await.unwrap();
    assert_eq!(
        admin.call(request).await.unwrap().responses[0].error_code,
        0
    );
    user.ok(&["down"]);
    for command in ["chronik-dev up -d", "chronik-dev status"] {
        user.expect(command, 0, "message.max.bytes=2000 (set by a client)");
    }
}

#[test]
fn a_cluster_with_the_defaults_shows_no_settings() {
    for options in [&["--nodes=1"][..], &["--nodes=1", "--ephemeral"]] {
        let user = User::new();
        assert!(user.up(options)["settings"].is_null());
        assert!(!user.ok(&["status"]).contains("settings"));
    }
}
