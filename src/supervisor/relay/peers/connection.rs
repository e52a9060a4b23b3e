//! Relays one connection: dials the other node and copies both directions until one side ends.
//!
//! 1. Wait until no fault blocks either direction. As on a real network, the dialed node does not
//!    see a connection attempt during a cut. Otherwise it would accept a connection whose first
//!    bytes are held back until the fault ends.
//! 2. Dial the other node. If it refuses, reset the accepted connection.
//! 3. When the first byte arrives, move the connection to the thread for data, unless it carries
//!    pings.
//! 4. Copy bytes until one side ends, then reset the other side. No connection stays half open,
//!    because a dead node must not look alive.
//!
//! Both sockets have a linger time of zero, so they end in a reset, however this task ends.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::edge::{Direction, EdgeState};
use super::stream_copier::{CopyEndpoints, StreamCopier};
use crate::api::LinkEffect;

/// Timeout for dialing. On loopback it matters only if the backlog of the dialed node is full.
const DIAL_DEADLINE: Duration = Duration::from_secs(5);

/// Where a connection goes, and the faults on the way.
#[derive(Debug, Clone)]
pub(super) struct Route {
    pub upstream: SocketAddr,
    pub state: watch::Receiver<EdgeState>,
    /// The value of [`EdgeState::resets`] when the connection began.
    pub resets_at_start: u64,
    /// The runtime for all connections that do not carry pings.
    pub data: Handle,
    pub held: broadcast::Sender<HeldConnection>,
}

/// A new connection that a relay delays, blocks or resets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HeldConnection {
    pub from: SocketAddr,
    pub effect: LinkEffect,
}

/// Forwards data between `client`, a connection from one node, and the target node of `route`. Network faults injected
/// on that route apply to the data. Returns when the connection ends or a fault resets it.
pub(super) async fn relay_connection(client: TcpStream, mut route: Route) {
    let EdgeState {
        forward: effect,
        resets,
        ..
    } = *route.state.borrow_and_update();
    route.resets_at_start = resets;
    if effect != LinkEffect::Pass
        && let Ok(from) = client.peer_addr()
    {
        // This fails only if no probe waits for it.
        let _ = route.held.send(HeldConnection { from, effect });
    }
    let interrupted = route.clone();
    tokio::select! {
        biased;
        () = reset_is_due(interrupted) => {}
        _ended = live(client, route) => {}
    }
}

/// Waits until a fault requires that this connection is reset.
async fn reset_is_due(mut route: Route) {
    let due = |state: &EdgeState| state.must_close_connection(route.resets_at_start);
    // This fails only if the relay itself has ended. Its connections end then too.
    let _relay_ended = route.state.wait_for(due).await;
}

async fn live(client: TcpStream, mut route: Route) -> io::Result<()> {
    let client = wait_until_open(client, &mut route.state).await?;
    let server = timeout(DIAL_DEADLINE, dial(route.upstream)?).await??;
    if carries_pings(&client, &server).await {
        exchange(&client, &server, route).await;
        return Ok(());
    }
    // Register the sockets with the runtime that copies their bytes.
    let client = client.into_std()?;
    let server = server.into_std()?;
    let data = route.data.clone();
    let copied = data.spawn(async move {
        let client = TcpStream::from_std(client)?;
        let server = TcpStream::from_std(server)?;
        exchange(&client, &server, route).await;
        Ok(())
    });
    AbortOnDropHandle::new(copied).await?
}

/// Waits for the first byte of either side, and returns whether it begins a ping connection. These
/// begin with a zero, HTTP/2 connections with a letter. The byte stays unread.
async fn carries_pings(client: &TcpStream, server: &TcpStream) -> bool {
    let mut from_client = [u8::MAX];
    let mut from_server = [0];
    tokio::select! {
        _ = client.peek(&mut from_client) => {}
        _ = server.peek(&mut from_server) => {}
    }
    from_client == [0]
}

/// Sets SO_LINGER to 0 on `client`, so that closing the socket sends a TCP reset. Also sets TCP_NODELAY. Fails if an
/// option cannot be set.
pub(super) fn set_socket_options(client: &TcpStream) -> io::Result<()> {
    client.set_zero_linger()?;
    client.set_nodelay(true)
}

fn dial(upstream: SocketAddr) -> io::Result<impl Future<Output = io::Result<TcpStream>>> {
    let socket = TcpSocket::new_v4()?;
    // Set this before dialing. If the task is cancelled while it dials, the connection is reset
    // too.
    socket.set_zero_linger()?;
    socket.set_nodelay(true)?;
    Ok(socket.connect(upstream))
}

/// Waits until no fault blocks either direction. Fails if the dialing node closes the connection
/// first.
async fn wait_until_open(
    client: TcpStream,
    state: &mut watch::Receiver<EdgeState>,
) -> io::Result<TcpStream> {
    let now = *state.borrow_and_update();
    if now.forward == LinkEffect::Pass && now.backward == LinkEffect::Pass {
        return Ok(client);
    }
    tokio::select! {
        gone = closed(&client) => return Err(gone),
        () = async {
            wait_until_passable(state, Direction::Forward).await;
            wait_until_passable(state, Direction::Backward).await;
        } => {}
    }
    // `closed` has cleared the socket's readiness. Registering the socket again restores it.
    TcpStream::from_std(client.into_std()?)
}

async fn wait_until_passable(state: &mut watch::Receiver<EdgeState>, direction: Direction) {
    loop {
        let fault = state.borrow_and_update().effect(direction);
        let late = async {
            match fault {
                LinkEffect::Pass => {}
                LinkEffect::Delay(delay) => sleep(delay).await,
                LinkEffect::Drop | LinkEffect::Reset => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = late => return,
            changed = state.changed() => if changed.is_err() { return },
        }
    }
}

/// Waits until the other side closes the connection, without reading.
async fn closed(socket: &TcpStream) -> io::Error {
    loop {
        match socket.ready(Interest::READABLE).await {
            Ok(ready) if ready.is_read_closed() => return ErrorKind::ConnectionReset.into(),
            Err(error) => return error,
            Ok(_) => {}
        }
        // The socket has unread bytes, which stay there. Mark it as not readable, so that `ready`
        // waits until more bytes arrive or the connection is closed.
        let _forgotten = socket.try_io(Interest::READABLE, || -> io::Result<()> {
            Err(ErrorKind::WouldBlock.into())
        });
    }
}

async fn exchange(client: &TcpStream, server: &TcpStream, mut route: Route) {
    let there = CopyEndpoints {
        source: client,
        sink: server,
    };
    let back = CopyEndpoints {
        source: server,
        sink: client,
    };
    let mut forward = StreamCopier::default();
    let mut backward = StreamCopier::default();
    loop {
        let now = *route.state.borrow_and_update();
        // A fault that dropped bytes may have ended since [`reset_is_due`] last checked. Check
        // again, because the stream must not continue with bytes missing.
        if now.must_close_connection(route.resets_at_start) {
            return;
        }
        tokio::select! {
            biased;
            changed = route.state.changed() => if changed.is_err() { return },
            _ended = forward.run(there, now.forward) => return,
            _ended = backward.run(back, now.backward) => return,
        }
    }
}
