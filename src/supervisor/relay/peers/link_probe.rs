//! Probes whether bytes pass from one node to another, through the relay between them.
//!
//! The probe connects to the relay and sends a greeting in the nodes' protocol. If bytes pass in both
//! directions, the other node answers at once. Otherwise there is no answer or a reset.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chronik_model::engine::PeerProtocol;
use chronik_model::{Engine, NodeId, NodeSpec, unseal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::broadcast;
use tokio::time::{Instant, timeout};

use super::connection::HeldConnection;
use crate::api::LinkEffect;
use crate::probe::loopback;
use crate::state_dir::ClusterDir;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// An ApiVersions request of version 0.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\0\0\0";

/// How long a relay may take to report a probe, on a busy machine.
const RELAY_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a probe that a relay has reported must get no answer. Working links answer in a few ms.
const SILENT_FOR: Duration = Duration::from_millis(40);

#[derive(Debug, thiserror::Error)]
pub enum LinkProbeError {
    #[error("no answer within {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("the probe was answered")]
    Answered,
    #[error("the relay did not report the probe")]
    NotHeld,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Proves the faults of one relay.
#[derive(Debug, Clone)]
pub(crate) struct RelayProbe {
    /// The node that dials, and the node that is dialed.
    pub edge: (NodeId, NodeId),
    pub address: SocketAddr,
    pub greeting: &'static [u8],
    pub held: broadcast::Sender<HeldConnection>,
}

impl RelayProbe {
    /// Checks that an injected network fault is in effect, by opening a test connection through the relay. Fails if the
    /// relay does not confirm that it applies the `expected` effect to that connection. Also fails if a response
    /// arrives that should have been blocked or delayed.
    pub(crate) async fn confirm(&self, expected: LinkEffect) -> Result<(), LinkProbeError> {
        let mut reports = self.held.subscribe();
        let began = Instant::now();
        // The address is needed even if a reset makes `connect` fail.
        let socket = TcpSocket::new_v4()?;
        socket.bind(loopback(0))?;
        let own = socket.local_addr()?;
        let reported = async {
            let stream = socket.connect(self.address).await;
            let is_proof = |held: HeldConnection| {
                held.from == own && held.effect.combine(expected) == held.effect
            };
            while !reports.recv().await.is_ok_and(is_proof) {}
            stream
        };
        let stream = timeout(RELAY_REPORT_TIMEOUT, reported)
            .await
            .map_err(|_elapsed| LinkProbeError::NotHeld)?;
        let answer = timeout(SILENT_FOR, async { greet(stream?, self.greeting).await }).await;
        let is_due = matches!(expected, LinkEffect::Delay(delay) if began.elapsed() >= delay);
        match answer {
            Ok(Ok(())) if !is_due => Err(LinkProbeError::Answered),
            _ => Ok(()),
        }
    }
}

/// Returns the bytes that a connectivity probe sends to get a response from a node's peer port. They are an ApiVersions
/// request if the nodes use the Kafka protocol between them, and the HTTP/2 preface otherwise.
pub(crate) fn probe_bytes(engine: &Engine) -> &'static [u8] {
    match engine.file().and_then(|file| file.links.as_ref()) {
        Some(links) if links.protocol == PeerProtocol::Kafka => API_VERSIONS,
        _ => PREFACE,
    }
}

/// Returns what is needed to test the link from node `from` to node `to`: the address to connect to, and bytes that
/// trigger a response. The address is the one that `from` itself uses, normally that of a fault-injecting relay.
///
/// Fails if the configuration of `from` cannot be read, or does not list `to` as a peer.
pub(crate) async fn target(
    dir: &ClusterDir,
    from: NodeId,
    to: NodeId,
) -> io::Result<(SocketAddr, &'static [u8])> {
    let path = dir.clone();
    let cluster = tokio::task::spawn_blocking(move || path.load_spec()).await;
    if let Ok(Ok(Some(cluster))) = cluster
        && cluster
            .engine
            .file()
            .is_some_and(|file| file.links.is_some())
    {
        let (address, _) = super::routes(&cluster.ports, &cluster.engine, (from, to))[0];
        return Ok((address, probe_bytes(&cluster.engine)));
    }
    let path = dir.node_spec_path(from);
    let text = tokio::fs::read_to_string(&path)
        .await
        .map_err(|error| io::Error::other(format!("cannot read {}: {error}", path.display())))?;
    let spec: NodeSpec = unseal(&text).map_err(io::Error::other)?;
    let peer = spec
        .peers
        .iter()
        .find(|peer| peer.id == to)
        .ok_or_else(|| io::Error::other(format!("{to} is not a peer of {from}")))?;
    Ok((peer.dial, PREFACE))
}

/// Checks that the server at `address` responds to `request`. Fails on a connection error, or if no response arrives
/// within `max_wait`.
pub(crate) async fn check_responds(
    address: SocketAddr,
    request: &[u8],
    max_wait: Duration,
) -> Result<(), LinkProbeError> {
    let answer = async { greet(TcpStream::connect(address).await?, request).await };
    Ok(timeout(max_wait, answer)
        .await
        .map_err(|_elapsed| LinkProbeError::Silent(max_wait))??)
}

async fn greet(mut stream: TcpStream, greeting: &[u8]) -> io::Result<()> {
    stream.write_all(greeting).await?;
    match stream.read(&mut [0; 9]).await? {
        0 => Err(io::Error::other("the connection was closed")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const SOON: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn confirming_a_link_cut_fails_if_a_response_still_crosses_the_link() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = RelayProbe {
            edge: (NodeId(1), NodeId(2)),
            address: listener.local_addr().unwrap(),
            greeting: PREFACE,
            held: broadcast::channel(1).0,
        };
        let effect = LinkEffect::Drop;
        let leak = async {
            let (mut stream, from) = listener.accept().await.unwrap();
            stream.write_all(b"settings").await.unwrap();
            probe.held.send(HeldConnection { from, effect }).unwrap();
            stream
        };
        let (proof, _stream) = tokio::join!(probe.confirm(effect), leak);
        assert!(matches!(proof, Err(LinkProbeError::Answered)), "{proof:?}");
    }

    #[tokio::test]
    async fn a_connectivity_check_fails_if_the_peer_is_silent_or_refuses_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let silent = check_responds(addr, PREFACE, SOON).await.unwrap_err();
        assert_eq!(silent.to_string(), "no answer within 50 ms");
        let (mut held, _) = listener.accept().await.unwrap();
        drop(held.shutdown().await);
        let greet = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"settings").await.unwrap();
            // Keep the connection open until the probe closes it.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        };
        let (answered, ()) = tokio::join!(check_responds(addr, PREFACE, SOON), greet);
        answered.unwrap();
        // The kernel never assigns this port, so no other test can listen on it.
        let closed = ([127, 0, 0, 1], 1).into();
        assert!(check_responds(closed, PREFACE, SOON).await.is_err());
    }
}
