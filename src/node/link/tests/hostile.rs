//! Invalid input on the Raft port, and nodes that are not part of the cluster.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

/// Starts node 2 with a spec that `change` made wrong. Returns why it cannot connect to node 1.
async fn refusal(change: impl FnOnce(&mut NodeSpec)) -> String {
    let plan = Plan::new(2);
    let _first = plan.start(1, 10);
    let mut spec = plan.spec(2);
    change(&mut spec);
    let second = Node::start(&spec, 20);
    let to = *second.links.peers().borrow().peers.keys().next().unwrap();
    let table = second
        .until("a reason for the rejection", |table| {
            let reason = table.peers[&to].reason.as_deref();
            reason.is_some_and(|words| !words.contains("dialed yet"))
        })
        .await;
    assert!(!table.peers[&to].linked);
    table.peers[&to].reason.clone().unwrap()
}

#[tokio::test]
async fn a_peer_with_the_wrong_cluster_id_is_rejected_with_an_error_that_names_both_ids() {
    let theirs = ClusterId(Uuid::from_u128(8));
    let reason = refusal(|spec| spec.cluster_id = theirs).await;
    let ours = ClusterId(Uuid::from_u128(7));
    assert_eq!(
        reason,
        format!("cluster id mismatch: node-1 is in cluster {ours}, node-2 is in cluster {theirs}")
    );
}

#[tokio::test]
async fn a_peer_with_the_wrong_cluster_secret_gets_an_error_that_reveals_no_secret() {
    let reason = refusal(|spec| spec.secret = "feed".repeat(16)).await;
    assert_eq!(
        reason,
        "wrong secret: node-2 does not have the cluster secret of node-1"
    );
}

#[tokio::test]
async fn a_connection_to_the_wrong_node_is_rejected_with_the_expected_and_actual_node_id() {
    let reason = refusal(|spec| spec.peers[0].id = NodeId(3)).await;
    assert_eq!(
        reason,
        "node id mismatch: node-2 connected to node-1 instead of node-3"
    );
}

#[tokio::test]
async fn a_node_rejects_a_peer_connection_from_a_node_id_that_is_not_in_the_cluster() {
    let reason = refusal(|spec| spec.node = NodeId(5)).await;
    assert_eq!(reason, "node-5 is not a peer of node-1");
}

/// Whether node 1 closes an unauthenticated connection that sent `input`.
async fn closes(input: &[u8]) -> bool {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    let mut stranger = TcpStream::connect(plan.address(1)).await.unwrap();
    // The node may close the connection before all bytes are written.
    let _ = stranger.write_all(input).await;
    let mut received = Vec::new();
    let closed = tokio::time::timeout(WAIT_TIMEOUT, stranger.read_to_end(&mut received)).await;
    assert!(
        received.len() < 4096,
        "an unauthenticated peer gets little data"
    );
    assert_eq!(
        nodes[1].call(1, Channel::Control, b"hi").await.unwrap(),
        "node-2:hi"
    );
    let table = nodes[1].links.peers().borrow().clone();
    assert!(
        table.peers[&NodeId(1)].linked,
        "healthy peers stay connected"
    );
    closed.is_ok()
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

#[tokio::test]
async fn the_raft_port_closes_a_connection_that_sends_an_http1_request() {
    assert!(closes(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n").await);
}

#[tokio::test]
async fn the_peer_port_closes_a_connection_that_starts_a_tls_handshake() {
    let hello = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[0x5a; 512]].concat();
    assert!(closes(&hello).await);
}

#[tokio::test]
async fn a_connection_that_sends_garbage_is_closed() {
    assert!(closes(&vec![0xff; 65_536]).await);
}

#[tokio::test]
async fn a_connection_that_sends_an_oversized_frame_is_closed() {
    let huge = [PREFACE, SETTINGS, &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]].concat();
    assert!(closes(&huge).await);
}

#[tokio::test]
async fn a_connection_that_sends_nothing_is_closed() {
    assert!(closes(b"").await);
}

#[tokio::test]
async fn a_node_closes_an_http2_connection_that_sends_no_peer_handshake() {
    assert!(closes(&[PREFACE, SETTINGS].concat()).await);
}
