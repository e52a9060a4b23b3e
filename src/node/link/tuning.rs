//! Timeouts, limits and HTTP/2 settings of the peer link.

use std::time::Duration;

use hyper::{client, server};

use super::state::TaskSpawner;

/// Time limit for the HELLOs of both nodes on a new connection. On loopback they take less than a
/// millisecond. The limit can be long, because the ping timeout detects a stopped peer earlier.
pub(super) const HELLO_DEADLINE: Duration = Duration::from_secs(2);
/// Limit for incoming connections that have not sent a valid HELLO yet. A cluster of 100 nodes
/// needs fewer.
pub(super) const MAX_UNAUTHENTICATED: usize = 256;
/// The pause after the first failed connection attempt. It doubles with each further failure.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// The longest pause between connection attempts. Each attempt wakes this node, which costs CPU
/// time for as long as the peer is down. A peer that comes back does not wait for the next attempt:
/// its own HELLO ends the pause.
pub(super) const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// The pause after a rejected HELLO. Attempts fail until somebody corrects the configuration.
pub(super) const REJECTED_PAUSE: Duration = Duration::from_secs(1);
/// If a stream was open for this long, or an attempt took this long to fail, the next attempt
/// starts at once. An attempt that hangs before it fails often means that a network cut has just
/// ended.
pub(super) const NO_PAUSE_AFTER: Duration = Duration::from_millis(100);
/// A node logs a warning when a timer on its main threads fires this late.
pub(super) const NOTED_LATENESS: Duration = Duration::from_millis(100);
/// Limit for a message on a ping connection. A ping lists the ids of up to all nodes twice.
pub(super) const MAX_PING_BYTES: usize = 64 << 10;
/// A node sends no pings after its main threads have been stuck for this long.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(2);
/// Pings report for this long that their sender was used.
pub(super) const IN_USE_FOR: Duration = Duration::from_secs(1);
/// A bulk connection without a call for this long is closed.
pub(super) const BULK_IDLE: Duration = Duration::from_secs(30);
/// Limit for the concurrent requests of one connection. Further requests are rejected.
pub(super) const MAX_IN_FLIGHT: usize = 16_384;
/// Limit for the total size of the concurrent requests of one connection.
pub(super) const MAX_IN_FLIGHT_BYTES: usize = 128 << 20;
/// Limit for the unanswered append requests of all partitions to one peer. Further requests wait, and their timeout
/// starts only when they are sent. Otherwise a write to thousands of partitions makes all requests time out, and their
/// retries keep the peer overloaded.
pub(super) const MAX_UNANSWERED_APPENDS: usize = 512;

/// Flow-control window of one stream. hyper's default of 1-2 MiB stalls a large batch.
const STREAM_WINDOW: u32 = 8 << 20;
/// Flow-control window of one connection. It is larger than the window of its only stream, so it
/// never limits that stream.
const CONNECTION_WINDOW: u32 = 16 << 20;
/// Larger HTTP/2 frames mean fewer headers and wake-ups for a large batch.
const FRAME_BYTES: u32 = 1 << 20;
/// Bytes buffered for one stream before they go to the socket.
const SEND_BYTES: usize = 1 << 20;
/// Limit for the request headers. They carry the HELLO, which needs a few hundred bytes.
const HEADER_BYTES: u32 = 16 << 10;

/// Returns the HTTP/2 client builder for outgoing peer connections. `tasks` runs their background tasks.
pub(super) fn client_builder(tasks: TaskSpawner) -> client::conn::http2::Builder<TaskSpawner> {
    let mut builder = client::conn::http2::Builder::new(tasks);
    builder
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .adaptive_window(false)
        .max_frame_size(FRAME_BYTES)
        .max_header_list_size(HEADER_BYTES)
        .max_send_buf_size(SEND_BYTES);
    builder
}

/// Returns the HTTP/2 server builder for connections from other nodes. The server spawns its background tasks on
/// `tasks`.
pub(super) fn server(tasks: TaskSpawner) -> server::conn::http2::Builder<TaskSpawner> {
    let mut builder = server::conn::http2::Builder::new(tasks);
    builder
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .adaptive_window(false)
        .max_frame_size(FRAME_BYTES)
        .max_header_list_size(HEADER_BYTES)
        .max_send_buf_size(SEND_BYTES)
        .max_concurrent_streams(1)
        .auto_date_header(false);
    builder
}
