//! The relays between clients and nodes, and their faults. `compat/run applications` tests them with
//! other clients.

use std::time::{Duration, Instant};

use chronik_client::admin::{self, Admin, CoordinatorOf};
use chronik_client::producer::{Acks, now_ms, produce_request};
use chronik_client::{BrokerAddress, ClientError, Connection, ErrorCode};
use chronik_protocol::records::BatchBuilder;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::cluster::broker_at;
use crate::support::user::User;
use crate::support::wait::until;

const WITHIN: Duration = Duration::from_secs(20);

fn data(user: &User, command: &str) -> Value {
    user.data(&command.split(' ').collect::<Vec<_>>())
}

/// One node with the topics `a` and `b`, and the address of its relay.
fn cluster() -> (User, BrokerAddress) {
    let user = User::new();
    let status = user.up(&["--nodes", "1", "--client-links"]);
    data(&user, "topic create a --partitions 1");
    data(&user, "topic create b --partitions 1");
    (user, broker_at(status["bootstrap"].as_str().unwrap()))
}

fn produce(topic: &str) -> ProduceRequest {
    let mut batch = BatchBuilder::new();
    batch.push(now_ms(), None, Some(&rand::random::<[u8; 8]>()), &[]);
    produce_request(topic, [(0, batch.build())], Acks::All, WITHIN)
}

/// The topic, error code and offset of each result.
fn results(response: &ProduceResponse) -> Vec<(&str, i16, i64)> {
    response
        .responses
        .iter()
        .map(|topic| (topic.name.as_str(), &topic.partition_responses[0]))
        .map(|(topic, result)| (topic, result.error_code, result.base_offset))
        .collect()
}

fn verdict(user: &User) -> (i32, Value) {
    let (code, envelope) = user.json(&["verdict", "--settle", "0s"]);
    let findings = envelope["data"]["findings"].as_array().unwrap();
    (
        code,
        findings
            .iter()
            .map(|finding| finding["kind"].clone())
            .collect(),
    )
}

#[tokio::test]
async fn an_injected_produce_error_affects_only_the_selected_topic() {
    let (user, relay) = cluster();
    data(
        &user,
        "net fail produce NOT_ENOUGH_REPLICAS --topic a --count 2",
    );
    assert_eq!(
        data(&user, "status")["faults"][0]["fault"],
        "fail produce NOT_ENOUGH_REPLICAS --topic a --count 2"
    );
    let connection = Connection::open(&relay, WITHIN).await.unwrap();
    let mut both = produce("a");
    both.topic_data.extend(produce("b").topic_data);
    let pending = [produce("b"), produce("a"), both, produce("a")]
        .map(|request| connection.try_send(request).unwrap());
    let responses = futures::future::try_join_all(pending).await.unwrap();
    let all: Vec<_> = responses.iter().flat_map(results).collect();
    assert_eq!(
        all,
        [
            ("b", 0, 0),
            ("a", 19, -1),
            ("b", 0, 1),
            ("a", 19, -1),
            ("a", 0, 0)
        ]
    );
    assert_eq!(verdict(&user), (1, json!(["unacked", "no-idempotence"])));
}

#[tokio::test]
async fn clients_recover_from_errors_injected_into_metadata_and_coordinator_requests() {
    let (user, relay) = cluster();
    let admin = Admin::connect(&relay, WITHIN).await.unwrap();
    for api in [
        "metadata",
        "find-coordinator",
        "init-producer-id",
        "join-group",
    ] {
        data(
            &user,
            &format!("net fail {api} COORDINATOR_NOT_AVAILABLE --count 1"),
        );
    }
    let errors = [
        admin.metadata(None).await.unwrap().topics[0].error,
        admin
            .find_coordinator(CoordinatorOf::Group, "g")
            .await
            .unwrap_err()
            .code(),
        admin.init_producer_id().await.unwrap_err().code(),
    ];
    assert_eq!(errors, [Some(ErrorCode(15)); 3]);
    data(&user, "net fail fetch NOT_LEADER_OR_FOLLOWER --count 1");
    data(
        &user,
        "net fail offset-commit COORDINATOR_NOT_AVAILABLE --count 1",
    );
    data(&user, "produce a --count 3");
    assert_eq!(
        user.ok(&[
            "consume",
            "a",
            "--group",
            "g",
            "--from-beginning",
            "--max",
            "3"
        ])
        .lines()
        .count(),
        3
    );
    assert_eq!(data(&user, "verdict")["clients"][0]["consumed"], 3);
    assert_eq!(data(&user, "status")["faults"], json!([]));
}

#[tokio::test]
async fn a_non_idempotent_retry_after_a_lost_response_duplicates_the_record() {
    let (user, relay) = cluster();
    data(&user, "net lose-response produce");
    data(&user, "produce a --count 1");
    assert_eq!(verdict(&user), (0, json!([])));
    data(&user, "net lose-response produce");
    let request = produce("a");
    let send = async || {
        Connection::open(&relay, WITHIN)
            .await?
            .call(request.clone(), WITHIN)
            .await
    };
    assert!(matches!(send().await, Err(ClientError::Closed { .. })));
    assert_eq!(results(&send().await.unwrap()), [("a", 0, 2)]);
    assert_eq!(verdict(&user), (0, json!(["duplicate", "no-idempotence"])));
}

#[tokio::test]
async fn the_net_command_can_delay_cut_and_reset_the_connections_of_selected_clients() {
    let (user, relay) = cluster();
    data(&user, "net cut client:another 1");
    data(&user, "net slow client leader 100ms");
    let began = Instant::now();
    let connection = Connection::open(&relay, WITHIN).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(200));
    data(&user, "net cut client:chronik-dev 1 --for 2s");
    assert!(matches!(
        connection.call(produce("a"), WITHIN).await,
        Err(ClientError::Closed { .. })
    ));
    data(&user, "net reset client all");
    assert!(Connection::open(&relay, WITHIN).await.is_err());
    data(&user, "heal");
    let connection = Connection::open(&relay, WITHIN).await.unwrap();
    assert_eq!(
        results(&connection.call(produce("a"), WITHIN).await.unwrap()),
        [("a", 0, 0)]
    );
}

#[tokio::test]
async fn the_client_relay_refuses_connections_while_the_node_is_down() {
    let (user, relay) = cluster();
    data(&user, "kill 1");
    until("the relay refuses connections", async || {
        TcpStream::connect(relay.socket)
            .await
            .err()
            .ok_or_else(String::new)
    })
    .await;
    data(&user, "start 1");
    let direct = format!(
        "127.0.0.1:{}",
        data(&user, "status")["nodes"][0]["ports"]["kafka"]
    );
    for address in [relay.clone(), broker_at(&direct)] {
        assert_eq!(
            admin::metadata(&address, None, WITHIN)
                .await
                .unwrap()
                .brokers[0]
                .addr,
            Some(relay.clone())
        );
    }
}

#[tokio::test]
async fn the_client_relay_closes_connections_that_send_non_kafka_traffic() {
    let (user, relay) = cluster();
    for bytes in [
        &b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03\0"[..],
        b"GET / HTTP/1.1\r\n",
        b"\0\0\0\x01\0",
    ] {
        let mut stream = TcpStream::connect(relay.socket).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        drop(
            tokio::time::timeout(WITHIN, stream.read_to_end(&mut Vec::new()))
                .await
                .unwrap(),
        );
    }
    data(&user, "produce a --count 1");
    assert_eq!(verdict(&user), (7, json!(["undecided"])));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn metadata_advertises_the_host_of_the_listener_that_the_client_connected_to() {
    let user = User::new();
    let status = user.up(&["--listen-containers=127.0.0.2"]);
    let port = &status["nodes"][0]["ports"]["kafka"];
    for host in ["127.0.0.1", "127.0.0.2"] {
        let address = format!("{host}:{port}");
        let view = admin::metadata(&broker_at(&address), None, WITHIN)
            .await
            .unwrap();
        assert_eq!(
            view.brokers
                .iter()
                .map(|broker| &*broker.host)
                .collect::<Vec<_>>(),
            [host; 3]
        );
        data(&user, &format!("topic create {host} --bootstrap {address}"));
        data(
            &user,
            &format!("produce {host} --count 9 --bootstrap {address}"),
        );
    }
}

#[tokio::test]
async fn the_relay_answers_a_too_new_api_versions_request_with_unsupported_version() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let user = User::new();
    let status = user.up(&["--nodes", "1", "--client-links"]);
    // A paused node shows that the relay itself answers.
    data(&user, "pause 1");
    let mut relay = tokio::net::TcpStream::connect(status["bootstrap"].as_str().unwrap())
        .await
        .unwrap();
    // The length, API 18, version 99, correlation id 7, and no client id.
    relay
        .write_all(&[0, 0, 0, 10, 0, 18, 0, 99, 0, 0, 0, 7, 255, 255])
        .await
        .unwrap();
    let mut response = [0; 10];
    tokio::time::timeout(WITHIN, relay.read_exact(&mut response))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(response[4..], [0, 0, 0, 7, 0, 35]);
}
