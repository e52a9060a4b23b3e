//! The one port through which the forwarders of a compose network reach the cluster.
//!
//! ```text
//! service ──▶ kafka:29092 ──▶ gateway ──▶ relay or Schema Registry, on loopback
//!             (a forwarder)   (on the bridge)
//! ```
//!
//! A forwarder begins each connection with a request of SOCKS 4, because socat can send that. The request has the port
//! that the service has dialed, and the forwarder's key as the user id.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_model::{ClientListener, ClusterSpec, Forwarder};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::state_dir::forwarder_dir::ForwarderDir;

/// Version 4, and the command CONNECT.
const CONNECT: [u8; 2] = [4, 1];
const GRANTED: [u8; 8] = [0, 90, 0, 0, 0, 0, 0, 0];
const REJECTED: [u8; 8] = [0, 91, 0, 0, 0, 0, 0, 0];
/// A key is a UUID of 36 characters.
const MAX_KEY_BYTES: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Gateway {
    directory: ForwarderDir,
    /// The port on loopback for each port in the compose network.
    targets: BTreeMap<u16, u16>,
}

struct ConnectRequest {
    port: u16,
    key: String,
}

impl Gateway {
    /// Tells the forwarders the way to this gateway. Fails if their directory cannot be written.
    pub(super) fn announce(spec: &ClusterSpec, forwarder: &Forwarder) -> io::Result<Self> {
        let targets: BTreeMap<_, _> = spec
            .containers
            .iter()
            .flat_map(|listener| targets_of(listener, spec))
            .collect();

        // The health check of a forwarder uses the first port, so that one must work while any node runs.
        let is_bootstrap = |target| {
            spec.containers
                .iter()
                .any(|listener| listener.bootstrap_port == Some(target))
        };
        let mut ports: Vec<_> = targets.keys().copied().collect();
        ports.sort_by_key(|port| !is_bootstrap(targets[port]));
        let directory = ForwarderDir::new(&forwarder.directory);
        directory.write_route(forwarder, &ports)?;
        Ok(Self { directory, targets })
    }

    /// Serves one connection of a forwarder until it ends. Rejects it if its key is unknown, or its node is down.
    pub(super) async fn forward(&self, mut client: TcpStream) -> io::Result<()> {
        let request = timeout(REQUEST_TIMEOUT, read_request(&mut client)).await??;
        let Some(mut server) = self.connect(&request).await else {
            return client.write_all(&REJECTED).await;
        };
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        client.write_all(&GRANTED).await?;
        copy_bidirectional(&mut client, &mut server).await.map(drop)
    }

    async fn connect(&self, request: &ConnectRequest) -> Option<TcpStream> {
        let port = *self.targets.get(&request.port)?;
        if !self.directory.has_key(&request.key).await {
            return None;
        }
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.ok()
    }
}

/// The part of [`Gateway::targets`] that belongs to one listener.
fn targets_of(listener: &ClientListener, spec: &ClusterSpec) -> BTreeMap<u16, u16> {
    let Some(forwarder) = &listener.forwarder else {
        return BTreeMap::new();
    };
    let dialed = &listener.dialed;
    let bootstrap = dialed
        .kafka
        .iter()
        .filter_map(|address| Some((address.port, listener.bootstrap_port?)));
    let registry = dialed
        .schema_registry
        .iter()
        .filter_map(|address| Some((address.port, spec.ports.nodes[0].registry?)));
    let nodes = forwarder
        .node_ports
        .iter()
        .copied()
        .zip(listener.ports.iter().copied());
    registry.chain(bootstrap).chain(nodes).collect()
}

async fn read_request(client: &mut TcpStream) -> io::Result<ConnectRequest> {
    if client.read_u16().await?.to_be_bytes() != CONNECT {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let port = client.read_u16().await?;
    let _address = client.read_u32().await?;
    let mut key = String::new();
    while key.len() < MAX_KEY_BYTES {
        match client.read_u8().await? {
            0 => return Ok(ConnectRequest { port, key }),
            byte => key.push(byte.into()),
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}
