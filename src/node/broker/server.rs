//! Accepts connections on several listeners, up to a limit, and serves each in its own task.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_platform::host::HashMap;
use chronik_platform::host::net::{TcpListener, TcpStream};
use chronik_ports::panics::contain_async;
use futures::FutureExt;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};
use tracing::{debug, info};

use super::connection::{self, CloseReason, ConnectionContext, FrameHandler};
use super::stats::BrokerStats;

/// After shutdown, connections end on their own within [`Limits::drain`](super::limits::Limits).
/// Connections that are still open this much later are aborted.
const DRAIN_SLACK: Duration = Duration::from_millis(100);
/// Minimum time between two log lines with the same reason for closing a connection. Some clients
/// reconnect thousands of times a second.
const LOG_PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of reasons that are logged within [`LOG_PAUSE`].
const LOGGED_REASONS: usize = 100;

/// Accepts and serves Kafka connections until `shared.shutdown` is canceled. Then gives the open connections a grace
/// period to finish, and closes the rest. An error or a panic on one connection does not stop the server.
pub(super) async fn serve<S: FrameHandler>(
    listeners: Vec<TcpListener>,
    shared: Arc<ConnectionContext<S>>,
    stats: Arc<BrokerStats>,
) {
    let mut connections = JoinSet::new();
    let mut log = ConnectionLog::default();
    loop {
        tokio::select! {
            biased;
            () = shared.shutdown.cancelled() => break,
            Some(ended) = connections.join_next() => log.report(ended),
            (stream, client) = chronik_ports::accept(&listeners) => {
                if let Some(limit) = shared.limits.refusing_limit(connections.len()) {
                    stats.refused.add(1);
                    chronik_ports::report_limit(limit);
                    continue;
                }
                stats.accepted.add(1);
                let shared = Arc::clone(&shared);
                let stats = Arc::clone(&stats);
                let served = serve_one(stream, client, shared, stats);
                connections.spawn(contain_async(served).map(Option::flatten));
            }
        }
    }
    drop(listeners);
    let all_ended = async {
        while let Some(ended) = connections.join_next().await {
            log.report(ended);
        }
    };
    let grace = shared.limits.drain + DRAIN_SLACK;
    if timeout(grace, all_ended).await.is_err() {
        connections.shutdown().await;
    }
}

/// A client whose connection was closed because of an error, and the reason.
type FaultyClient = (SocketAddr, String);

async fn serve_one<S: FrameHandler>(
    mut stream: TcpStream,
    client: SocketAddr,
    shared: Arc<ConnectionContext<S>>,
    stats: Arc<BrokerStats>,
) -> Option<FaultyClient> {
    let _open = ConnectionGuard::new(&stats);
    if let Err(error) = stream.set_nodelay(true) {
        debug!(%client, %error, "connection closed before its first request");
        return None;
    }
    let ended = connection::run(&mut stream, client, &shared).await;
    match ended {
        CloseReason::TooLarge(_) | CloseReason::Rejected(_) | CloseReason::Late(_) => {
            stats.faulty.add(1);
            Some((client, ended.to_string()))
        }
        CloseReason::ByClient | CloseReason::ByShutdown | CloseReason::Socket(_) => None,
    }
}

/// Counts a connection as long as it is open.
struct ConnectionGuard<'a>(&'a BrokerStats);

impl<'a> ConnectionGuard<'a> {
    fn new(stats: &'a BrokerStats) -> Self {
        stats.connections.add(1);
        Self(stats)
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.connections.subtract(1);
    }
}

/// Logs closed connections, and the same reason at most once in [`LOG_PAUSE`].
#[derive(Default)]
struct ConnectionLog {
    logged: HashMap<String, Instant>,
}

impl ConnectionLog {
    fn report(&mut self, ended: Result<Option<FaultyClient>, JoinError>) {
        if let Ok(Some((client, reason))) = ended
            && self.is_due(&reason, Instant::now())
        {
            info!(%client, reason, "closed the connection of a client");
        }
    }

    fn is_due(&mut self, reason: &str, now: Instant) -> bool {
        self.logged.retain(|_, at| now - *at < LOG_PAUSE);
        let due = !self.logged.contains_key(reason) && self.logged.len() < LOGGED_REASONS;
        if due {
            self.logged.insert(reason.to_owned(), now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_log_messages_are_rate_limited() {
        let mut log = ConnectionLog::default();
        let now = Instant::now();
        assert!(log.is_due("a", now) && log.is_due("b", now));
        assert!(!log.is_due("a", now + LOG_PAUSE / 2));
        assert!(log.is_due("a", now + LOG_PAUSE));
        for number in 0..LOGGED_REASONS {
            log.is_due(&number.to_string(), now + LOG_PAUSE);
        }
        assert!(!log.is_due("c", now + LOG_PAUSE));
    }
}
