//! Invalid and unauthenticated input on the Kafka port, the peer port and the metrics port.
//!
//! Invariants: the node closes the connection or rejects the request, and keeps running. A healthy
//! client is not affected.

use std::net::SocketAddr;

use chronik_client::Connection;
use chronik_client::producer::{Acks, produce_request};
use chronik_protocol::records::{BatchBuilder, Compression};
use chronik_scenarios::workload::LoadProfile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::cluster::{Cluster, Data, NODES, SOON};
use crate::support::load::Loaded;
use crate::support::terms::terms;
use crate::support::wait::until;

const TLS_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 and then random bytes";
const HTTP: &[u8] = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00";
/// The second kind has a long timeout, so that a busy machine causes no error.
const HEALTHY: [LoadProfile; 2] = [LoadProfile::Idempotent, LoadProfile::LongTimeout];
/// Bytes that are valid in no protocol.
const GARBAGE: &[u8] = b"\xff\xfe\xfd\xfc\x00\x01\x02\x03garbage, garbage, garbage, garbage";

/// Input that a Kafka broker must reject, with a description.
fn kafka_words() -> Vec<(&'static str, Vec<u8>)> {
    let frame = |body: &[u8]| {
        let mut frame = (body.len() as i32).to_be_bytes().to_vec();
        frame.extend(body);
        frame
    };
    vec![
        ("garbage", GARBAGE.to_vec()),
        ("a TLS hello", TLS_HELLO.to_vec()),
        ("HTTP", HTTP.to_vec()),
        ("a length below zero", vec![0xff; 8]),
        (
            "the largest length",
            [&i32::MAX.to_be_bytes()[..], b"xx"].concat(),
        ),
        (
            "a large first frame",
            [&(1_i32 << 20).to_be_bytes()[..], &[0; 64]].concat(),
        ),
        ("an empty frame", frame(b"")),
        (
            "an unknown api",
            frame(b"\x7f\x00\x00\x00\x00\x00\x00\x01\xff\xff"),
        ),
        (
            "produce without a body",
            frame(b"\x00\x00\x00\x09\x00\x00\x00\x01\xff\xff\x00"),
        ),
        (
            "metadata of two billion topics",
            frame(b"\x00\x03\x00\x01\x00\x00\x00\x01\xff\xff\x7f\xff\xff\xff"),
        ),
        (
            "a client id longer than its frame",
            frame(b"\x00\x03\x00\x01\x00\x00\x00\x01\x7f\xff"),
        ),
    ]
}

/// Sends `words` and returns everything received until the node closes the connection.
async fn say(addr: SocketAddr, words: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(addr).await.expect("the port listens");
    // The node may close the connection before it has read everything.
    let _ = stream.write_all(words).await;
    let mut answer = Vec::new();
    // A reset closes the connection, too.
    let _ = stream.read_to_end(&mut answer).await;
    answer
}

/// Like [`say`], but closes the sending direction in the middle of a message.
async fn break_off(addr: SocketAddr, words: &[u8]) {
    let mut stream = TcpStream::connect(addr).await.expect("the port listens");
    stream
        .write_all(words)
        .await
        .expect("the first bytes are taken");
    stream.shutdown().await.expect("a half can be closed");
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
}

async fn hurt_nobody(cluster: &Cluster) {
    let nodes = cluster.status().await.nodes;
    for node in &nodes {
        assert!(
            node.is_ready() && node.restarts == 0 && !node.died,
            "{node:?}"
        );
    }
}

#[tokio::test]
async fn invalid_traffic_on_the_kafka_port_causes_no_errors_for_other_clients() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let orders = Loaded::create(&cluster, "orders", 3).await;
    let mut orders = orders.by(&HEALTHY);
    orders
        .during(async {
            for addr in cluster.bootstrap() {
                for (what, words) in kafka_words() {
                    let ended = tokio::time::timeout(SOON * 6, say(addr.socket, &words));
                    let answer = ended
                        .await
                        .unwrap_or_else(|_| panic!("{what}: {addr} does not close"));
                    assert!(
                        answer.len() < 1000,
                        "{what}: the response has {} bytes",
                        answer.len()
                    );
                }
                for half in [
                    &b"\x00"[..],
                    b"\x00\x00\x00\x20",
                    b"\x00\x00\x00\x20\x00\x12\x00",
                ] {
                    break_off(addr.socket, half).await;
                }
            }
        })
        .await;
    assert_eq!(orders.failures(), [], "a healthy client had errors");
    hurt_nobody(&cluster).await;
    orders.judge().await;
}

#[tokio::test]
async fn a_node_closes_connections_that_send_garbage_to_its_raft_port() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let orders = Loaded::create(&cluster, "orders", 3).await;
    let mut orders = orders.by(&HEALTHY);
    let before = terms(&cluster).await;
    orders
        .during(async {
            for addr in NODES.map(|node| cluster.raft(node)) {
                for words in [GARBAGE, TLS_HELLO, HTTP, &[0xff; 64], &[0; 64]] {
                    let ended = tokio::time::timeout(SOON * 6, say(addr, words));
                    ended
                        .await
                        .unwrap_or_else(|_| panic!("{addr} does not close after {words:?}"));
                }
                break_off(addr, HTTP2).await;
            }
        })
        .await;
    assert_eq!(orders.failures(), [], "a healthy client had errors");
    assert_eq!(terms(&cluster).await, before, "a leader changed");
    hurt_nobody(&cluster).await;
    orders.judge().await;
}

#[tokio::test]
async fn the_metrics_port_returns_403_for_a_non_local_host_or_origin_header() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let get = |path: &str, headers: &str| {
        format!("GET {path} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n").into_bytes()
    };
    let status = async |addr, words: Vec<u8>| {
        let answer = String::from_utf8_lossy(&say(addr, &words).await).into_owned();
        answer.split_whitespace().nth(1).map(str::to_owned)
    };
    for addr in NODES.map(|node| cluster.metrics(node)) {
        for path in ["/metrics", "/status", "/health/ready"] {
            for host in [
                "evil.example",
                "localhost.evil.example",
                "127.0.0.1.nip.io:9094",
            ] {
                let words = get(path, &format!("Host: {host}\r\n"));
                assert_eq!(
                    status(addr, words).await.as_deref(),
                    Some("403"),
                    "{path} for {host}"
                );
            }
            let foreign = "Host: localhost\r\nOrigin: http://evil.example\r\n";
            assert_eq!(
                status(addr, get(path, foreign)).await.as_deref(),
                Some("403"),
                "{path}"
            );
            let own = get(path, &format!("Host: {addr}\r\n"));
            assert_eq!(status(addr, own).await.as_deref(), Some("200"), "{path}");
        }
        for words in [GARBAGE, TLS_HELLO] {
            let ended = tokio::time::timeout(SOON * 6, say(addr, words));
            ended
                .await
                .unwrap_or_else(|_| panic!("{addr} does not close after {words:?}"));
        }
    }
    until("all nodes still answer", async || {
        for node in NODES {
            cluster.node_status(node).await?;
        }
        Ok(())
    })
    .await;
    hurt_nobody(&cluster).await;
}

#[tokio::test]
async fn compressed_and_uncompressed_batches_on_one_connection_are_stored_in_send_order() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("mixed", 1).await;
    let leader = cluster.kafka(cluster.leader("mixed", 0).await);
    let connection = Connection::connect(&leader, SOON).await.unwrap();
    let mut responses = Vec::new();
    for (codec, size) in [
        (Compression::Zstd, 32 << 20),
        (Compression::None, 1),
        (Compression::Gzip, 1),
    ] {
        let mut batch = BatchBuilder::new().compression(codec);
        batch.push(0, None, Some(&vec![0; size]), &[]);
        let request = produce_request("mixed", [(0, batch.build())], Acks::All, SOON);
        responses.push(connection.send(request).await.unwrap());
    }
    for (offset, response) in (0..).zip(responses) {
        let answer = response.wait(SOON).await.unwrap();
        let written = &answer.responses[0].partition_responses[0];
        assert_eq!((written.error_code, written.base_offset), (0, offset));
    }
}
