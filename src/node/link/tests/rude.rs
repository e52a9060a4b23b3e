//! Authenticated peers that violate the protocol: the node closes only their connection.

use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::{Code, Request, Status, Streaming};

use super::super::generated::peer_client::PeerClient;
use super::super::generated::{Batch, Frame, Kind};
use super::super::hello::LocalIdentity;
use super::super::state::TaskSpawner;
use super::super::{frame, tuning};
use super::*;

/// A hand-written client with the cluster secret: it acts as node 2 while only node 1 runs.
struct RawPeer {
    client: PeerClient<Sender>,
    identity: LocalIdentity,
    node: Node,
    _close_on_drop: DropGuard,
    _plan: Plan,
}

type Sender = tower::util::BoxCloneService<
    tonic::codegen::http::Request<tonic::body::Body>,
    tonic::codegen::http::Response<hyper::body::Incoming>,
    hyper::Error,
>;

impl RawPeer {
    async fn new() -> Self {
        let plan = Plan::new(2);
        let node = plan.start(1, 10);
        let stream = TcpStream::connect(plan.address(1)).await.unwrap();
        let tasks = TaskSpawner::new();
        let (sender, connection) = tuning::client_builder(tasks.clone())
            .handshake(TokioIo::new(stream))
            .await
            .unwrap();
        tasks.spawn(async move {
            connection.await.ok();
        });
        let service = tower::service_fn(move |request| sender.clone().send_request(request));
        let service = Sender::new(service);
        let origin = tonic::codegen::http::Uri::from_static("http://peer.chronik");
        Self {
            client: PeerClient::with_origin(service, origin),
            identity: LocalIdentity::new(&plan.spec(2), BootId(20)),
            node,
            _close_on_drop: tasks.cancel.drop_guard(),
            _plan: plan,
        }
    }

    /// Sends a HELLO and then `frames`.
    async fn send_frames(
        &mut self,
        channel: Channel,
        frames: Vec<Frame>,
    ) -> Result<Streaming<Batch>, Status> {
        let batches = tokio_stream::StreamExt::chain(
            tokio_stream::once(Batch { frames }),
            tokio_stream::pending(),
        );
        let mut request = Request::new(batches);
        let metadata = request.metadata_mut();
        self.identity.add_hello(NodeId(1), channel, 1, metadata);
        Ok(self.client.link(request).await?.into_inner())
    }

    /// Whether node 1 closes the stream after these frames and keeps running.
    async fn gets_cut_off(mut self, channel: Channel, frames: Vec<Frame>) -> bool {
        let mut answers = self.send_frames(channel, frames).await.unwrap();
        let ended = async { while let Ok(Some(_)) = answers.message().await {} };
        let ended = tokio::time::timeout(WAIT_TIMEOUT, ended).await.is_ok();
        self.node
            .until("the rude peer is unlinked", |table| {
                !table.peers[&NodeId(2)].linked
            })
            .await;
        ended
    }
}

fn request() -> Frame {
    let payload = Bytes::from_static(b"hi");
    frame::message(Kind::Request, 1, PeerMethod::Vote, group(1), payload)
}

#[tokio::test]
async fn a_node_responds_to_a_valid_request_frame_from_a_raw_grpc_client() {
    let mut rude = RawPeer::new().await;
    let mut answers = rude
        .send_frames(Channel::Control, vec![request()])
        .await
        .unwrap();
    let batch = answers.message().await.unwrap().unwrap();
    assert_eq!(batch.frames[0].payload, "node-2:hi");
}

#[tokio::test]
async fn a_peer_request_for_an_unknown_rpc_service_closes_the_connection() {
    let mut frame = request();
    frame.method = 99;
    assert!(
        RawPeer::new()
            .await
            .gets_cut_off(Channel::Control, vec![frame])
            .await
    );
}

#[tokio::test]
async fn a_node_disconnects_a_peer_that_sends_a_frame_of_an_unknown_kind() {
    let mut frame = request();
    frame.kind = 99;
    assert!(
        RawPeer::new()
            .await
            .gets_cut_off(Channel::Control, vec![frame])
            .await
    );
}

#[tokio::test]
async fn a_node_closes_the_connection_if_a_peer_sends_an_unsolicited_response() {
    let frame = frame::reply(1, Bytes::new());
    assert!(
        RawPeer::new()
            .await
            .gets_cut_off(Channel::Control, vec![frame])
            .await
    );
}

#[tokio::test]
async fn a_node_closes_the_connection_of_a_peer_that_sends_an_oversized_message() {
    let large = Frame {
        kind: Kind::OneWay as i32,
        payload: Bytes::from(vec![0; frame::MAX_MESSAGE_BYTES + 1]),
        ..request()
    };
    assert!(
        RawPeer::new()
            .await
            .gets_cut_off(Channel::Bulk, vec![large])
            .await
    );
}

#[tokio::test]
async fn a_node_rejects_a_peer_rpc_that_lacks_the_hello_handshake() {
    let mut rude = RawPeer::new().await;
    let nothing = Request::new(tokio_stream::pending::<Batch>());
    let status = rude.client.link(nothing).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(status.message(), "invalid HELLO: it is missing");
}

#[tokio::test]
async fn a_peer_cannot_reuse_a_connection_for_a_second_grpc_stream() {
    let mut rude = RawPeer::new().await;
    let mut request = Request::new(tokio_stream::empty::<Batch>());
    let metadata = request.metadata_mut();
    rude.identity
        .add_hello(NodeId(1), Channel::Control, 1, metadata);
    let mut answers = rude.client.link(request).await.unwrap().into_inner();
    while let Ok(Some(_)) = answers.message().await {}
    assert!(rude.send_frames(Channel::Control, vec![]).await.is_err());
}

#[tokio::test]
async fn a_node_keeps_only_the_newest_connection_from_a_peer() {
    let plan = Plan::new(2);
    let link = PeerLink::new(plan.spec(1).peers[0].clone());
    let hello = |boot, attempt| super::super::hello::PeerHello {
        node: NodeId(2),
        boot: BootId(boot),
        channel: Channel::Control,
        attempt,
    };
    let token = tokio_util::sync::CancellationToken::new;
    let first = token();
    let second = token();
    let third = token();
    link.replace_incoming_stream(hello(1, 5), first.clone())
        .unwrap();
    assert!(
        link.replace_incoming_stream(hello(1, 4), second.clone())
            .is_err()
    );
    assert!(!first.is_cancelled());
    link.replace_incoming_stream(hello(1, 6), second.clone())
        .unwrap();
    assert!(first.is_cancelled() && !second.is_cancelled());
    link.remove_incoming_stream(hello(1, 5));
    assert!(
        link.replace_incoming_stream(hello(1, 5), third.clone())
            .is_err()
    );
    link.replace_incoming_stream(hello(2, 1), third.clone())
        .unwrap();
    assert!(second.is_cancelled());
    link.remove_incoming_stream(hello(2, 1));
    link.replace_incoming_stream(hello(2, 1), token()).unwrap();
    assert!(!third.is_cancelled());
}
