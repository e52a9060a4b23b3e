//! Pings have a thread and a connection of their own.

use std::sync::mpsc::{Receiver, Sender, channel};

use futures::SinkExt;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use super::super::hello::LocalIdentity;
use super::*;

/// A node whose main thread the test can block.
struct BlockableNode {
    blockers: UnboundedSender<Receiver<()>>,
}

impl BlockableNode {
    fn start(spec: NodeSpec, boot: u64) -> Self {
        let (blockers, mut received) = unbounded_channel::<Receiver<()>>();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.unwrap().block_on(async {
                let _node = Node::start(&spec, boot);
                while let Some(blocker) = received.recv().await {
                    // Returns an error when the test drops the sender.
                    let _ = blocker.recv();
                }
            });
        });
        Self { blockers }
    }

    /// Blocks the node's main thread until the result is dropped.
    fn block(&self) -> Sender<()> {
        let (release, blocker) = channel();
        self.blockers.send(blocker).unwrap();
        release
    }
}

#[tokio::test]
async fn a_peer_with_a_blocked_async_runtime_is_marked_down_only_after_a_timeout() {
    let plan = Plan::new(2);
    let first = plan.start(1, 10);
    let second = BlockableNode::start(plan.spec(2), 20);
    let id = NodeId(2);
    let linked = |table: &PeerTable| table.reaches(NodeId(1), id) && table.peers[&id].linked;
    first.until("node-2 is linked", linked).await;

    let since = tokio::time::Instant::now();
    let release = second.block();
    first
        .until("node-2 is down", |table| !table.peers[&id].alive)
        .await;
    assert!(since.elapsed() >= tuning::STUCK_AFTER);
    drop(release);
    first.until("node-2 is up again", linked).await;
}

/// Whether node 1 closes a ping connection that carries these messages.
async fn closes(identity: impl FnOnce(&Plan) -> LocalIdentity, ping: &'static [u8]) -> bool {
    let plan = Plan::new(2);
    let _node = plan.start(1, 10);
    let stream = TcpStream::connect(plan.address(1)).await.unwrap();
    let mut messages = Framed::new(stream, LengthDelimitedCodec::new());
    let hello = identity(&plan).encode_hello(NodeId(1), Channel::Control, 0);
    messages.send(Bytes::from(hello)).await.unwrap();
    // The node may have closed the connection already.
    let _ = messages.send(Bytes::from_static(ping)).await;
    let closed = messages.get_mut().read_u8();
    tokio::time::timeout(Duration::from_millis(300), closed)
        .await
        .is_ok_and(|read| read.is_err())
}

#[tokio::test]
async fn a_malformed_ping_or_a_wrong_secret_closes_the_ping_connection() {
    let peer = |plan: &Plan| LocalIdentity::new(&plan.spec(2), BootId(20));
    let stranger = |plan: &Plan| {
        let mut spec = plan.spec(2);
        spec.secret = "feed".repeat(16);
        LocalIdentity::new(&spec, BootId(20))
    };
    assert!(!closes(peer, b"").await, "a valid ping");
    assert!(closes(peer, &[0xff; 9]).await, "a malformed ping");
    assert!(closes(stranger, b"").await, "a wrong secret");
}
