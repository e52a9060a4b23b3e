//! Makes new connections wait until the setup of the project is complete, so that no client meets old ACLs or a part of
//! a seed.
//!
//! A running node never loses metadata that it has applied. So the gate opens only once, and needs no check for each request.

use std::time::Duration;

use chronik_platform::host::net::TcpStream;
use subtle::ConstantTimeEq;
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connection::CloseReason;
use super::limits::Limits;
use crate::cluster::{Cluster, is_set_up, wait_until_set_up};

/// Most clients give up after this time. The node does not read a waiting connection, so it needs a timeout to close it.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct SetupGate {
    cluster: Cluster,
    /// Waiting clients may take only half of the node's connections, because the setup needs connections too.
    waiting_slots: Semaphore,
}

impl SetupGate {
    pub(super) fn new(cluster: Cluster, limits: &Limits) -> Self {
        Self {
            cluster,
            waiting_slots: Semaphore::new(limits.max_connections() / 2),
        }
    }

    /// Returns when the node may serve this connection. Fails if the connection must be closed, which all clients answer
    /// with a new attempt.
    pub(super) async fn pass(&self, socket: &mut TcpStream) -> Result<(), CloseReason> {
        // The setup sends the secret with one small write on loopback, so it never arrives in parts.
        let secret = self.cluster.spec().secret.as_bytes();
        let mut first_bytes = vec![0; secret.len()];
        let count = socket.peek(&mut first_bytes).await?;
        if count == 0 {
            return Err(CloseReason::ByClient);
        }
        if first_bytes[..count].ct_eq(secret).into() {
            socket.read_exact(&mut first_bytes).await?;
            return Ok(());
        }
        if is_set_up(&self.cluster) {
            return Ok(());
        }
        let _slot = self.waiting_slots.try_acquire().map_err(|_none_left| {
            CloseReason::Rejected("too many clients wait for the setup of the project".into())
        })?;
        timeout(WAIT_TIMEOUT, wait_until_set_up(&self.cluster))
            .await
            .map_err(|_elapsed| CloseReason::Late("the setup of the project is not complete"))
    }
}
