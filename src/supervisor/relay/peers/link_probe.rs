//! Probes whether bytes pass from one node to another, through the relay between them.
//!
//! The probe connects to the relay and sends a greeting in the nodes' protocol. If bytes pass in both
//! directions, the other node answers at once. Otherwise there is no answer or a reset.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::model::engine::PeerProtocol;
use crate::model::{NodeId, NodeSpec, unseal};
use crate::supervisor::state_dir::ClusterDir;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// An ApiVersions request of version 0.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\0\0\0";

/// The address at which `from` dials `to`, normally that of a relay, and the greeting to send there.
pub async fn target(
    dir: &ClusterDir,
    from: NodeId,
    to: NodeId,
) -> Result<(SocketAddr, &'static [u8]), String> {
    let path = dir.clone();
    let cluster = tokio::task::spawn_blocking(move || path.load_spec()).await;
    if let Ok(Ok(Some(cluster))) = cluster
        && let Some(links) = cluster.engine.file().and_then(|file| file.links.as_ref())
    {
        let (address, _) = super::routes(&cluster.ports, &cluster.engine, (from, to))[0];
        return Ok(match links.protocol {
            PeerProtocol::Kafka => (address, API_VERSIONS),
            PeerProtocol::Http2 => (address, PREFACE),
        });
    }
    let path = dir.node_spec(from);
    let text = tokio::fs::read_to_string(&path).await;
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let spec: NodeSpec = unseal(&text).map_err(|error| error.to_string())?;
    let peer = spec.peers.iter().find(|peer| peer.id == to);
    let peer = peer.ok_or_else(|| format!("{to} is not a peer of {from}"))?;
    Ok((peer.dial, PREFACE))
}

/// Sends a probe and waits for the answer; an error says what happened instead.
pub async fn answers(address: SocketAddr, greeting: &[u8], within: Duration) -> Result<(), String> {
    let answer = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(greeting).await?;
        match stream.read(&mut [0; 9]).await? {
            0 => Err(io::Error::other("the connection was closed")),
            _ => Ok(()),
        }
    };
    match tokio::time::timeout(within, answer).await {
        Ok(answered) => answered.map_err(|error| error.to_string()),
        Err(_elapsed) => Err(format!("no answer within {} ms", within.as_millis())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    const SOON: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn silence_and_refusal_are_told_apart_from_an_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let silent = answers(addr, PREFACE, SOON).await.unwrap_err();
        assert_eq!(silent, "no answer within 50 ms");
        let (mut held, _) = listener.accept().await.unwrap();
        drop(held.shutdown().await);
        let greet = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"settings").await.unwrap();
            // Keep the connection open until the probe closes it.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        };
        let (answered, ()) = tokio::join!(answers(addr, PREFACE, SOON), greet);
        assert_eq!(answered, Ok(()));
        drop(listener);
        assert!(answers(addr, PREFACE, SOON).await.is_err());
    }
}
