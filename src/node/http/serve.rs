//! An HTTP server with a connection limit. At the limit, it closes idle connections first.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

/// Time for a client to send a complete request head, counted from the start of the connection or
/// from the previous response. After that the connection is closed.
const HEAD_DEADLINE: Duration = Duration::from_secs(5);
/// Limit of open connections per listener.
const MAX_CONNECTIONS: usize = 1024;
/// At the limit, a new connection waits this long for an idle one to close.
const SLOT_WAIT: Duration = Duration::from_millis(500);
/// Size of the read buffer of a connection. It also limits the request head.
const READ_BUFFER: usize = 64 << 10;
/// Response to a connection above the limit.
const FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: close\r\n\
                      content-length: 21\r\ncontent-type: text/plain\r\n\r\ntoo many connections\n";

/// Serves HTTP requests on `listener` forever. A failed accept is logged and retried. If too many connections are open,
/// closes the idle ones, and rejects the new one if that does not help.
pub async fn serve_router(listener: TcpListener, router: Router) {
    serve_at_most(MAX_CONNECTIONS, listener, router).await;
}

async fn serve_at_most(most: usize, listener: TcpListener, router: Router) {
    let permits = Arc::new(Semaphore::new(most));
    // Sends a signal when the limit is reached. Idle connections then close.
    let (limit_reached, _) = watch::channel(());
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = tokio::select! {
            accepted = chronik_ports::accept(std::slice::from_ref(&listener)) => accepted,
            Some(_) = connections.join_next() => continue,
        };
        match acquire_slot(&permits, &limit_reached).await {
            Some(permit) => {
                let close_idle = limit_reached.subscribe();
                connections.spawn(connection(stream, router.clone(), permit, close_idle));
            }
            None => drop(connections.spawn(reject_connection(stream))),
        }
    }
}

/// Waits for a free connection slot. At the limit, asks idle connections to close. Returns `None`
/// if no slot becomes free within [`SLOT_WAIT`].
async fn acquire_slot(
    permits: &Arc<Semaphore>,
    limit_reached: &watch::Sender<()>,
) -> Option<OwnedSemaphorePermit> {
    if let Ok(permit) = Arc::clone(permits).try_acquire_owned() {
        return Some(permit);
    }
    limit_reached.send_replace(());
    let permit = Arc::clone(permits).acquire_owned();
    let permit = tokio::time::timeout(SLOT_WAIT, permit).await;
    permit.ok().and_then(Result::ok)
}

/// Sends a 503 response, then reads what the client is still sending. Closing a socket with unread
/// data would reset the connection, and the client could lose the response.
async fn reject_connection(mut stream: TcpStream) {
    let rejected = async {
        stream.write_all(FULL).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    drop(tokio::time::timeout(SLOT_WAIT, rejected).await);
}

async fn connection(
    stream: TcpStream,
    router: Router,
    _permit: OwnedSemaphorePermit,
    mut close_idle: watch::Receiver<()>,
) {
    let service = TowerToHyperService::new(router);
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_DEADLINE)
        .max_buf_size(READ_BUFFER);
    let mut served = pin!(http.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        // Errors of a connection need no handling: the client sees them too.
        _ = served.as_mut() => return,
        _ = close_idle.changed() => {}
    }
    // An idle connection closes now, a busy one after its response.
    served.as_mut().graceful_shutdown();
    drop(served.await);
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::routing::get;
    use chronik_ports::ACCEPT_PAUSE;
    use tokio::io::AsyncReadExt;
    use tokio::sync::Notify;

    use super::*;

    /// A server with two routes. `/slow` responds after a notification through `go`.
    struct Served {
        addr: SocketAddr,
        go: Arc<Notify>,
        asked: watch::Receiver<usize>,
        _tasks: JoinSet<()>,
    }

    async fn served(most: usize) -> Served {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let go = Arc::new(Notify::new());
        let (counter, asked) = watch::channel(0);
        let waits = Arc::clone(&go);
        let slow = move || async move {
            counter.send_modify(|asked| *asked += 1);
            waits.notified().await;
            "slow"
        };
        let router = Router::new()
            .route("/", get(|| async { "soon" }))
            .route("/slow", get(slow));
        let mut tasks = JoinSet::new();
        tasks.spawn(serve_at_most(most, listener, router));
        Served {
            addr,
            go,
            asked,
            _tasks: tasks,
        }
    }

    async fn ask(addr: SocketAddr, path: &str) -> TcpStream {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream
    }

    /// Reads until `end`, or until the server closes the connection.
    async fn read_to(stream: &mut TcpStream, end: &str) -> String {
        let mut text = Vec::new();
        while !text.ends_with(end.as_bytes()) {
            match stream.read_u8().await {
                Ok(byte) => text.push(byte),
                Err(_) => break,
            }
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    #[tokio::test]
    async fn idle_connections_do_not_block_a_new_client() {
        let served = served(MAX_CONNECTIONS).await;
        let mut idle = Vec::new();
        for _ in 0..64 {
            let mut stream = ask(served.addr, "/").await;
            assert!(
                read_to(&mut stream, "soon")
                    .await
                    .starts_with("HTTP/1.1 200")
            );
            idle.push(stream);
        }
        let mut one_more = ask(served.addr, "/").await;
        assert!(
            read_to(&mut one_more, "soon")
                .await
                .starts_with("HTTP/1.1 200")
        );
        drop(idle);
    }

    #[tokio::test]
    async fn the_connection_limit_evicts_idle_connections_but_not_busy_ones() {
        let mut served = served(2).await;
        let mut idle = ask(served.addr, "/").await;
        read_to(&mut idle, "soon").await;
        let mut busy = ask(served.addr, "/slow").await;
        served.asked.wait_for(|asked| *asked == 1).await.unwrap();
        let mut third = ask(served.addr, "/slow").await;
        served.asked.wait_for(|asked| *asked == 2).await.unwrap();
        assert_eq!(read_to(&mut idle, "nothing").await, "", "it was closed");
        // Both connections are busy now, so neither closes.
        let mut fourth = ask(served.addr, "/").await;
        let refused = read_to(&mut fourth, "connections\n").await;
        assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
        served.go.notify_waiters();
        for stream in [&mut busy, &mut third] {
            let answer = read_to(stream, "slow").await;
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        }
        let mut last = ask(served.addr, "/").await;
        assert!(read_to(&mut last, "soon").await.starts_with("HTTP/1.1 200"));
    }

    /// Accepting on a socket that does not listen always fails, like accepting without free file
    /// descriptors.
    #[tokio::test]
    async fn the_http_server_does_not_busy_loop_when_accept_fails() {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
        let socket = socket.unwrap();
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        socket.bind(&any.into()).unwrap();
        socket.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(socket.into()).unwrap();
        let served = tokio::time::timeout(3 * ACCEPT_PAUSE, serve_router(listener, Router::new()));
        assert!(served.await.is_err());
        let metrics = tokio::runtime::Handle::current().metrics();
        let busy = metrics.worker_total_busy_duration(0);
        assert!(busy < ACCEPT_PAUSE, "busy for {busy:?}");
    }
}
