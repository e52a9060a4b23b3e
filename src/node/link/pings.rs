//! The ping connections, and the thread that serves them.
//!
//! Each node opens one ping connection to every peer, beside its control stream. The pings, the
//! timer of the failure detector and the Raft port's listener run on a thread of their own. So a
//! node whose main threads are busy for a moment still sends pings, and does not mark its peers as
//! down because it has not read theirs.
//!
//! If the main threads are stuck for longer, the node cannot serve clients, and stops sending
//! pings.
//!
//! A ping connection carries length-delimited messages: one HELLO, then pings. Its first byte is a
//! zero of the first length. An HTTP/2 connection begins with a letter instead.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{BootId, NodeId};
use chronik_platform::host::net::TcpStream;
use futures::{SinkExt, StreamExt};
use prost::Message;
use tokio::io::AsyncReadExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

use super::detector::PeerEvent;
use super::dialer::Backoff;
use super::generated::Ping;
use super::state::SharedLinks;
use super::{Channel, tuning};

/// Whether a peer opened the new connection `stream` to exchange pings. Decides by peeking at the first byte, without
/// consuming it. Fails if the connection ends or times out before that byte arrives.
pub(super) async fn is_ping_connection(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match timeout(tuning::HELLO_DEADLINE, stream.peek(&mut first)).await?? {
        0 => Err(ErrorKind::UnexpectedEof.into()),
        _ => Ok(first == [0]),
    }
}

/// Sends this node's failure detector pings to `peer` in an endless loop. Reconnects with a backoff when the connection
/// ends.
pub(super) async fn send(state: Arc<SharedLinks>, peer: NodeId) {
    let mut backoff = Backoff::default();
    loop {
        let since = Instant::now();
        let Err(error) = send_until_closed(&state, peer).await;
        tracing::debug!(%peer, %error, "lost the ping connection to the peer");
        tokio::time::sleep(backoff.reconnect_delay(since.elapsed())).await;
    }
}

async fn send_until_closed(
    state: &SharedLinks,
    peer: NodeId,
) -> io::Result<std::convert::Infallible> {
    let stream = TcpStream::connect(state.links[&peer].peer.dial).await?;
    stream.set_nodelay(true)?;
    let (mut reader, writer) = tokio::io::split(stream);
    let mut messages = FramedWrite::new(writer, LengthDelimitedCodec::new());
    let hello = state.identity.encode_hello(peer, Channel::Control, 0);
    messages.feed(Bytes::from(hello)).await?;
    let mut pings = state.ping.subscribe();
    loop {
        let ping = pings.borrow_and_update().clone();
        messages.send(ping).await?;
        tokio::select! {
            // This fails only if the state is dropped, which ends this task too.
            _ = pings.changed() => {}
            // The peer sends nothing, so a result means that the connection has ended.
            ended = reader.read_u8() => return Err(ended.err().unwrap_or(ErrorKind::InvalidData.into())),
        }
    }
}

/// Reads a peer's pings from `stream` and passes them to the failure detector. Returns when the connection ends, the
/// handshake fails, or a ping is malformed.
///
/// `permit` limits the number of unauthenticated connections. It is released after the handshake.
pub(super) async fn receive(
    state: Arc<SharedLinks>,
    stream: TcpStream,
    permit: OwnedSemaphorePermit,
) {
    let codec = LengthDelimitedCodec::builder()
        .max_frame_length(tuning::MAX_PING_BYTES)
        .new_codec();
    let mut messages = FramedRead::new(stream, codec);
    let Ok(Some(Ok(hello))) = timeout(tuning::HELLO_DEADLINE, messages.next()).await else {
        return;
    };
    let peer = match state.identity.check_request(&hello) {
        Ok(hello) => hello.node,
        Err(error) => return state.log_rejection(&error),
    };
    drop(permit);
    while let Some(Ok(message)) = messages.next().await {
        let Ok(ping) = Ping::decode(message) else {
            tracing::warn!(%peer, "closed the ping connection of a peer that sent a malformed ping");
            return;
        };
        if ping.in_use {
            state.stay_active(&mut state.detector());
        }
        state.apply(peer, event(ping));
    }
}

fn event(ping: Ping) -> PeerEvent {
    PeerEvent::Pinged {
        boot: BootId(ping.boot),
        leaving: ping.leaving,
        receives_from: ping.ping_senders.into_iter().map(NodeId).collect(),
        reaches: ping.reached.into_iter().map(NodeId).collect(),
        lateness: Duration::from_millis(ping.lateness_ms),
    }
}
