//! Broken connections. A small relay per direction takes the place of the supervisor's relays.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::*;

/// Copies bytes in both directions. While `drop_forward` is true, it discards what the dialing
/// side sends; while `drop_backward` is true, what the accepting side sends.
struct Relay {
    address: SocketAddr,
    drop_forward: Arc<AtomicBool>,
    drop_backward: Arc<AtomicBool>,
    _tasks: JoinSet<()>,
}

impl Relay {
    async fn to(upstream: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let drop_forward = Arc::<AtomicBool>::default();
        let drop_backward = Arc::<AtomicBool>::default();
        let mut tasks = JoinSet::new();
        let cuts = (Arc::clone(&drop_forward), Arc::clone(&drop_backward));
        tasks.spawn(async move {
            let mut pipes = JoinSet::new();
            loop {
                let (near, _) = listener.accept().await.unwrap();
                // Connect upstream first: if that is refused, the dialer sees its connection end.
                let Ok(far) = TcpStream::connect(upstream).await else {
                    continue;
                };
                let (near_in, near_out) = near.into_split();
                let (far_in, far_out) = far.into_split();
                let drop_forward = Arc::clone(&cuts.0);
                let drop_backward = Arc::clone(&cuts.1);
                pipes.spawn(async move {
                    tokio::select! {
                        () = pipe(near_in, far_out, drop_forward) => {}
                        () = pipe(far_in, near_out, drop_backward) => {}
                    }
                });
            }
        });
        Self {
            address,
            drop_forward,
            drop_backward,
            _tasks: tasks,
        }
    }
}

async fn pipe(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, cut: Arc<AtomicBool>) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        if cut.load(Ordering::SeqCst) {
            continue;
        }
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}

/// Two nodes with a relay on each outgoing connection: node i + 1 connects through `relays[i]`.
async fn pair() -> (Plan, [Relay; 2], Vec<Node>) {
    let plan = Plan::new(2);
    let relays = [
        Relay::to(plan.address(2)).await,
        Relay::to(plan.address(1)).await,
    ];
    let mut nodes = Vec::new();
    for (relay, id) in relays.iter().zip(1..) {
        let mut spec = plan.spec(id);
        spec.peers[0].dial = relay.address;
        nodes.push(Node::start(&spec, id * 10));
    }
    for (node, other) in nodes.iter().zip([NodeId(2), NodeId(1)]) {
        node.until("linked through relays", |table| {
            table.peers[&other].linked && table.peers[&other].receives_from.len() == 2
        })
        .await;
    }
    (plan, relays, nodes)
}

#[tokio::test]
async fn nodes_exchange_rpcs_through_relays() {
    let (_plan, _relays, nodes) = pair().await;
    for channel in [Channel::Control, Channel::Bulk] {
        assert_eq!(nodes[0].call(2, channel, b"hi").await.unwrap(), "node-1:hi");
        assert_eq!(nodes[1].call(1, channel, b"hi").await.unwrap(), "node-2:hi");
    }
}

#[tokio::test]
async fn a_one_way_cut_is_detected_by_the_receiver_and_reported_to_the_sender() {
    let (_plan, relays, nodes) = pair().await;
    let one = NodeId(1);
    let two = NodeId(2);
    // Drop every byte from node 1 to node 2, on both connections.
    relays[0].drop_forward.store(true, Ordering::SeqCst);
    relays[1].drop_backward.store(true, Ordering::SeqCst);
    nodes[1]
        .until("node-1 is down", |table| !table.peers[&one].alive)
        .await;
    let table = nodes[0]
        .until("node-2 reports no pings from node-1", |table| {
            !table.peers[&two].receives_from.contains(&one)
        })
        .await;
    assert!(
        table.peers[&two].alive,
        "node-1 receives the pings of node-2"
    );
    assert!(!table.reaches(one, two), "one direction is not enough");
    let to = two;
    let payload = Bytes::from_static(b"hi");
    let timeout = Duration::from_millis(50);
    let links = &nodes[0].links;
    let call = links.call(
        to,
        Channel::Control,
        PeerMethod::Vote,
        group(1),
        payload,
        timeout,
    );
    assert_eq!(call.await, Err(LinkError::Timeout(two)));
}

#[tokio::test]
async fn a_stopped_node_behind_a_relay_is_marked_down_at_once() {
    let (_plan, _relays, nodes) = pair().await;
    let two = NodeId(2);
    nodes[1].links.close().await;
    let table = nodes[0]
        .until("node-2 is down", |table| !table.peers[&two].alive)
        .await;
    assert!(!table.peers[&two].linked);
}

#[tokio::test]
async fn a_peer_is_marked_down_if_the_handshake_times_out() {
    let mute = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let plan = Plan::new(2);
    let mut spec = plan.spec(1);
    spec.peers[0].dial = mute.local_addr().unwrap();
    let node = Node::start(&spec, 1);
    let two = NodeId(2);
    let table = node
        .until("node-2 is down, with a reason", |table| {
            let peer = &table.peers[&two];
            !peer.alive && peer.reason.as_deref() != Some("not dialed yet")
        })
        .await;
    let reason = table.peers[&two].reason.clone();
    assert_eq!(reason.as_deref(), Some("no HELLO within 2s"));
}
