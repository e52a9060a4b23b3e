//! The header with which a relay begins its connection to a node, as a load balancer does with the PROXY protocol.
//!
//! A node has one Kafka port, and all other listeners are relays. Such a relay ends TLS, so only the header tells the
//! node who the client is, and which SASL mechanisms its listener has. The bootstrap port sends only the client's address.
//!
//! ```text
//! 0xff │ length, 4 bytes │ JSON
//! ```

use std::io;
use std::net::SocketAddr;

use chronik_model::acl::Principal;
use chronik_model::security::{Mechanism, Secret};
use chronik_platform::host::net::TcpStream;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Neither a Kafka frame nor a TLS handshake begins with this byte.
const MARKER: u8 = 0xff;
/// Far more than the subject of a certificate needs.
const MAX_BYTES: u32 = 16 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub struct RelayHeader {
    /// The token of the cluster, which shows that a relay has sent the header.
    pub token: Secret,
    pub client_address: SocketAddr,
    /// `None` if the relay passes the bytes on unchanged, as the bootstrap port of the main listener does.
    pub admission: Option<RelayAdmission>,
}

/// What a relay with its own listener knows about a client, and what that listener still requires.
#[derive(Debug, Serialize, Deserialize)]
pub struct RelayAdmission {
    /// The client's principal after TLS. SASL replaces it.
    pub principal: Principal,
    /// Empty for a listener without SASL.
    pub mechanisms: Vec<Mechanism>,
}

impl RelayHeader {
    /// Fails if the connection has ended.
    pub async fn write(&self, node: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        let length = (json.len() as u32).to_be_bytes();
        node.write_all(&[&[MARKER], &length[..], &json].concat())
            .await
    }

    /// Waits for the first byte of a connection, and reads the header if there is one. Fails if the header is malformed,
    /// or lacks the cluster's `token`.
    pub async fn read(socket: &mut TcpStream, token: &Secret) -> io::Result<Option<Self>> {
        let mut first = [0];
        socket.peek(&mut first).await?;
        if first != [MARKER] {
            return Ok(None);
        }
        socket.read_u8().await?;
        let mut json = vec![0; socket.read_u32().await?.min(MAX_BYTES) as usize];
        socket.read_exact(&mut json).await?;
        let header: Self = serde_json::from_slice(&json)?;
        if !token.matches(header.token.0.as_bytes()) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(Some(header))
    }
}
