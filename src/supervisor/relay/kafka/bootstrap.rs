//! Forwards a connection to a bootstrap port to a node that runs.
//!
//! Many clients know only one address, which must work after a kill. Metadata never names a bootstrap port, so clients use
//! it only to find the brokers, as they use a load balancer in production.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_client::relay_header::RelayHeader;
use chronik_model::security::Secret;
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::connection::{self, ClientRoute};

/// A paused node delays a new client by this time.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// If no node has answered the first probes, the machine may be busy. So the timeout doubles up to this value.
/// From then on, nodes that are not ready are probed too.
const MAX_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after all nodes have failed their probes. A node that starts needs about that long to open its port.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a connection waits for nodes that are starting or paused. This is the request timeout of most clients.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// The way from a bootstrap port to one node.
#[derive(Debug, Clone)]
pub(super) enum BootstrapTarget {
    /// The node's Kafka port. The bytes pass unchanged, so TLS and SASL end at the node.
    Node {
        port: u16,
        /// For the [`RelayHeader`], because an ACL may name the client's host. `None` if the node expects no header.
        token: Option<Secret>,
    },
    /// The connection gets the faults and the recording of the node's relay.
    Relay(Box<ClientRoute>),
}

impl BootstrapTarget {
    fn kafka_port(&self) -> u16 {
        match self {
            Self::Node { port, .. } => *port,
            Self::Relay(route) => route.kafka_port,
        }
    }
}

/// Serves `client` through the first of `targets` whose node runs. Closes the connection if none does in time.
pub(super) async fn forward(
    client: TcpStream,
    targets: Vec<BootstrapTarget>,
    ready_ports: watch::Receiver<Vec<u16>>,
) {
    match timeout(NODE_TIMEOUT, first_running(&targets, &ready_ports)).await {
        // The client sees the error too, and reconnects.
        Ok(BootstrapTarget::Node { port, token }) => drop(copy(client, *port, token.clone()).await),
        Ok(BootstrapTarget::Relay(route)) => {
            connection::relay(client, ClientRoute::clone(route)).await;
        }
        Err(_elapsed) => {}
    }
}

/// Prefers the nodes that are ready. Another node may be isolated, and then lists old topics.
async fn first_running<'a>(
    targets: &'a [BootstrapTarget],
    ready_ports: &watch::Receiver<Vec<u16>>,
) -> &'a BootstrapTarget {
    let mut limit = FIRST_PROBE_TIMEOUT;
    loop {
        let ready = ready_ports.borrow().clone();
        let accepts_any = ready.is_empty() || limit == MAX_PROBE_TIMEOUT;
        for target in targets {
            let port = target.kafka_port();
            if (accepts_any || ready.contains(&port))
                && let Ok(Ok(())) = timeout(limit, probe(port)).await
            {
                return target;
            }
        }
        limit = MAX_PROBE_TIMEOUT.min(2 * limit);
        sleep(RETRY_PAUSE).await;
    }
}

/// The kernel also accepts connections for a paused node, but only a running one closes its side.
async fn probe(port: u16) -> io::Result<()> {
    let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    node.shutdown().await?;
    node.peek(&mut [0]).await.map(drop)
}

async fn copy(mut client: TcpStream, port: u16, token: Option<Secret>) -> io::Result<()> {
    let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    if let Some(token) = token {
        let header = RelayHeader {
            token,
            client_address: client.peer_addr()?,
            admission: None,
        };
        header.write(&mut node).await?;
    }
    copy_bidirectional(&mut client, &mut node).await.map(drop)
}
