//! Complete peer links in one process. Every test binds ports that the kernel chooses, and waits
//! for conditions on the peer table, never for time to pass.

mod channels;
mod hostile;
mod life;
mod pings;
mod relay;
mod rude;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;

use chronik_model::{ClusterId, NodePorts, Peer, Settings, TopicId};
use futures::FutureExt;
use socket2::{Domain, Socket, Type};
use uuid::Uuid;

use super::*;

/// The timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A port as the launcher reserves it: bound with SO_REUSEPORT, never listening. On a system
/// without such reservations, the port is only chosen.
struct Reservation {
    _socket: Option<Socket>,
    port: u16,
}

impl Reservation {
    fn new() -> Self {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_reuse_port(true).unwrap();
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        socket.bind(&any.into()).unwrap();
        let port = socket.local_addr().unwrap().as_socket().unwrap().port();
        Self {
            _socket: chronik_platform::HOLDS_PORTS.then_some(socket),
            port,
        }
    }

    fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }
}

/// The reserved ports of a cluster, from which the node specs are made.
struct Plan {
    ports: BTreeMap<NodeId, Reservation>,
    cluster: ClusterId,
}

impl Plan {
    fn new(nodes: u64) -> Self {
        Self {
            ports: (1..=nodes)
                .map(|id| (NodeId(id), Reservation::new()))
                .collect(),
            cluster: ClusterId(Uuid::from_u128(7)),
        }
    }

    fn spec(&self, node: u64) -> NodeSpec {
        let node = NodeId(node);
        let peers = self.ports.iter().filter(|(id, _)| **id != node);
        NodeSpec {
            cluster_name: "test".to_owned(),
            cluster_id: self.cluster,
            secret: "0123".repeat(16),
            awaited_setup: None,
            security: chronik_model::security::Security::default(),
            node,
            parent_pid: None,
            advertised_port: None,
            client_ports: Vec::new(),
            all_ports: Vec::new(),
            ports: NodePorts {
                kafka: 1,
                raft: self.ports[&node].port,
                metrics: Some(2),
                search: None,
                ..NodePorts::default()
            },
            peers: peers
                .map(|(id, reservation)| Peer {
                    id: *id,
                    dial: reservation.address(),
                    kafka_port: 1,
                })
                .collect(),
            data_dir: "/nonexistent".into(),
            settings: Settings::default(),
        }
    }

    fn address(&self, node: u64) -> SocketAddr {
        self.ports[&NodeId(node)].address()
    }

    fn start(&self, node: u64, boot: u64) -> Node {
        Node::start(&self.spec(node), boot)
    }

    async fn start_all(&self) -> Vec<Node> {
        let start = |id: &NodeId| self.start(id.0, id.0 * 10);
        let nodes: Vec<_> = self.ports.keys().map(start).collect();
        for node in &nodes {
            node.until("all nodes are linked", |table| {
                let others = self.ports.len() - 1;
                table
                    .peers
                    .values()
                    .all(|peer| peer.linked && peer.alive && peer.receives_from.len() == others + 1)
            })
            .await;
        }
        nodes
    }
}

/// A running node whose handler records what it receives.
struct Node {
    links: Links,
    handler: Arc<RecordingHandler>,
}

impl Node {
    fn start(spec: &NodeSpec, boot: u64) -> Self {
        let handler = Arc::new(RecordingHandler::default());
        let reader: Arc<dyn PeerHandler> = Arc::<RecordingHandler>::clone(&handler);
        let links = Links::start(spec, BootId(boot), reader).unwrap();
        Self { links, handler }
    }

    async fn until(&self, what: &str, condition: impl FnMut(&PeerTable) -> bool) -> PeerTable {
        let mut peers = self.links.peers();
        tokio::time::timeout(WAIT_TIMEOUT, peers.wait_for(condition))
            .await
            .map_or_else(
                |_| panic!("not in time: {what}; last {:?}", self.links.peers()),
                |met| met.unwrap().clone(),
            )
    }

    async fn call(&self, to: u64, channel: Channel, payload: &[u8]) -> Result<Bytes, LinkError> {
        let payload = Bytes::copy_from_slice(payload);
        self.links
            .call(
                NodeId(to),
                channel,
                PeerMethod::Vote,
                group(1),
                payload,
                WAIT_TIMEOUT,
            )
            .await
    }
}

/// The links of node 1 in a cluster of three nodes whose other nodes are down.
pub(crate) fn links_without_peers() -> Links {
    Plan::new(3).start(1, 1).links
}

fn group(partition: u32) -> GroupId {
    GroupId::partition(TopicId(Uuid::from_u128(1)), partition)
}

/// Records every message. Responds to a request with `from:payload`, but rejects the payload
/// `refuse` and never responds to `hang`.
#[derive(Default)]
struct RecordingHandler {
    requests: Mutex<Vec<(NodeId, PeerMethod, GroupId, Bytes)>>,
    messages: Mutex<Vec<(NodeId, PeerMethod, GroupId, Bytes)>>,
    message_received: tokio::sync::Notify,
}

impl PeerHandler for RecordingHandler {
    fn request(
        &self,
        from: NodeId,
        method: PeerMethod,
        group: GroupId,
        RequestBody { payload, .. }: RequestBody,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let note = (from, method, group, payload.clone());
        self.requests.lock().unwrap().push(note);
        match &payload[..] {
            b"refuse" => async { Err(PeerError::Starting) }.boxed(),
            b"hang" => std::future::pending().boxed(),
            _ => async move {
                Ok(Bytes::from(
                    [format!("{from}:").as_bytes(), &payload].concat(),
                ))
            }
            .boxed(),
        }
    }

    fn one_way(&self, from: NodeId, method: PeerMethod, group: GroupId, payload: Bytes) {
        self.messages
            .lock()
            .unwrap()
            .push((from, method, group, payload));
        self.message_received.notify_one();
    }
}
