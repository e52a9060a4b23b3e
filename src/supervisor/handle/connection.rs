//! A connection to a supervisor's control socket.

use std::io;

use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use crate::process::lines::Lines;

/// A status lists each partition that has no leader or has lost records, with up to 400 bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

pub(super) fn peer_pid(stream: &UnixStream) -> Option<i32> {
    stream.peer_cred().ok()?.pid()
}

/// Whether another attempt to connect may succeed a moment later.
pub(super) fn is_temporary(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
    )
}

#[derive(Debug)]
pub(super) struct Connection {
    pub responses: Lines<OwnedReadHalf>,
    pub requests: OwnedWriteHalf,
}

impl Connection {
    pub(super) fn new(stream: UnixStream) -> Self {
        let (read, requests) = stream.into_split();
        Self {
            responses: Lines::with_limit(read, MAX_RESPONSE_BYTES),
            requests,
        }
    }
}
