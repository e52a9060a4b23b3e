//! Accepts connections, on a socket of the system or on one of the simulation.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chronik_model::{Limit, Service};
use chronik_platform::host::net;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use crate::peers::is_served;
use crate::{BindError, report_limit};

/// Pause after a failed accept, for example when no file descriptor is free.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub trait Listener {
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Returns the next connection that may be served, with the peer's address.
    fn poll_connection(&self, cx: &mut Context<'_>)
    -> Poll<io::Result<(Self::Stream, SocketAddr)>>;
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    fn poll_connection(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        loop {
            let (stream, peer) = ready!(self.poll_accept(cx))?;
            if is_served(self, peer) {
                return Poll::Ready(Ok((stream, peer)));
            }
            // This fails only if the connection has ended already.
            drop(stream.set_zero_linger());
        }
    }
}

#[cfg(simulation)]
impl Listener for net::TcpListener {
    type Stream = net::TcpStream;

    fn poll_connection(
        &self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<(Self::Stream, SocketAddr)>> {
        self.poll_accept(cx)
    }
}

/// Binds the listeners of a node's `service` to `port`, on each loopback address that the service uses. Must be called
/// within a tokio runtime. Fails unless the port is free, or reserved by a supervisor that runs as the same user.
#[cfg(not(simulation))]
pub fn bind_for_node(service: Service, port: u16) -> Result<Vec<net::TcpListener>, BindError> {
    crate::loopback::families_of(service, crate::families())
        .iter()
        .map(|family| crate::bind_listener(port, *family))
        .collect()
}

/// Binds one listener on the current simulated machine. Fails if the simulation has had too many listeners.
#[cfg(simulation)]
pub fn bind_for_node(_: Service, port: u16) -> Result<Vec<net::TcpListener>, BindError> {
    let address = crate::Family::V4.address(port);
    let listener = net::TcpListener::bind(port).map_err(|source| BindError { address, source })?;
    Ok(vec![listener])
}

/// Accepts the next connection on any of `listeners`, and returns it with the peer's address. After an error, such as a
/// lack of file descriptors, pauses and retries. It is safe to cancel this call and repeat it, which skips the pause.
///
/// Resets the connections of other machines, unless the listener is bound to 0.0.0.0. So every listener for containers must
/// accept its connections with this function.
pub async fn accept<L: Listener>(listeners: &[L]) -> (L::Stream, SocketAddr) {
    loop {
        let accepted = std::future::poll_fn(|cx| {
            listeners
                .iter()
                .map(|listener| listener.poll_connection(cx))
                .find(Poll::is_ready)
                .unwrap_or(Poll::Pending)
        });
        let error = match accepted.await {
            Ok(connection) => return connection,
            Err(error) => error,
        };
        if error.raw_os_error() == Some(nix::libc::EMFILE) {
            report_limit(Limit::OpenFiles(chronik_platform::open_file_limit()));
        }
        tracing::warn!(%error, "cannot accept a connection; will retry");
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}
