//! The server loop of all HTTP ports: metrics, search, the browser page and the Schema Registry.
//!
//! The loop limits the number of connections and the size and time of each request, and checks who may send one
//! ([`Access`]). `axum::serve` does none of that.

mod access;
mod workers;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::Response;
use chronik_model::Limit;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

pub use self::access::{Access, Login};
pub use self::workers::{WorkerError, WorkerThreads};
use crate::Listener;
use crate::panics::contain_async;

/// Time for a client to send a complete request head, counted from the start of the connection or
/// from the previous response. After that the connection is closed.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Asks clients to stop using an idle connection before [`HEAD_TIMEOUT`] closes it under their next request.
const KEEP_ALIVE: HeaderValue = HeaderValue::from_static("timeout=4");
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Enough for the largest schema, 1 MiB, when it is quoted as a JSON string.
pub const MAX_BODY_BYTES: usize = 2 << 20;
/// Limit of open connections per server.
const MAX_CONNECTIONS: usize = 1024;
/// At the limit, a new connection waits this long for an idle one to close.
const SLOT_WAIT: Duration = Duration::from_millis(500);
/// Size of the read buffer of a connection. It also limits the request head.
const READ_BUFFER: usize = 64 << 10;
/// Response to a connection above the limit.
const FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: close\r\n\
                      content-length: 21\r\ncontent-type: text/plain\r\n\r\ntoo many connections\n";

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the body is larger than {MAX_BODY_BYTES} bytes")]
    TooLarge,
    #[error("the body is incomplete, or did not arrive within {BODY_TIMEOUT:?}")]
    Incomplete,
}

impl BodyError {
    pub fn status(&self) -> StatusCode {
        match self {
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Incomplete => StatusCode::REQUEST_TIMEOUT,
        }
    }
}

/// Reads the body of a request. Each API calls this itself, so that it can report the error in its own format.
pub async fn read_body(body: Body) -> Result<Bytes, BodyError> {
    let reading = Limited::new(body, MAX_BODY_BYTES).collect();
    match tokio::time::timeout(BODY_TIMEOUT, reading).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(BodyError::TooLarge),
        Ok(Err(_)) | Err(_) => Err(BodyError::Incomplete),
    }
}

/// Serves `routes` on the listeners forever, to the clients that `access` allows. A failed accept is logged and
/// retried. If too many connections are open, closes the idle ones, and rejects the new one if that does not help.
pub async fn serve(listeners: Vec<impl Listener>, routes: Router, access: Access) {
    let guarded = routes
        .layer(from_fn_with_state(Arc::new(access), access::check))
        .layer(map_response(announce_idle_timeout));
    serve_at_most(MAX_CONNECTIONS, listeners, guarded).await;
}

async fn announce_idle_timeout(mut response: Response) -> Response {
    response.headers_mut().insert("keep-alive", KEEP_ALIVE);
    response
}

async fn serve_at_most(most: usize, listeners: Vec<impl Listener>, router: Router) {
    let permits = Arc::new(Semaphore::new(most));
    // Sends a signal when the limit is reached. Idle connections then close.
    let (limit_reached, _) = watch::channel(());
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = tokio::select! {
            accepted = crate::accept(&listeners) => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let Some(permit) = acquire_slot(&permits, &limit_reached).await else {
            crate::report_limit(Limit::HttpConnections(most));
            connections.spawn(contain_async(reject_connection(stream)));
            continue;
        };
        let close_idle = limit_reached.subscribe();
        let served = connection(stream, router.clone(), permit, close_idle);
        connections.spawn(contain_async(served));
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
async fn reject_connection(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let rejected = async {
        stream.write_all(FULL).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    drop(tokio::time::timeout(SLOT_WAIT, rejected).await);
}

async fn connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    _permit: OwnedSemaphorePermit,
    mut close_idle: watch::Receiver<()>,
) {
    let service = TowerToHyperService::new(router);
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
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
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::Notify;

    use super::*;
    use crate::ACCEPT_PAUSE;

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
        tasks.spawn(serve_at_most(most, vec![listener], router));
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

    #[tokio::test(start_paused = true)]
    async fn the_server_closes_a_connection_whose_request_head_stays_incomplete() {
        let served = served(MAX_CONNECTIONS).await;
        let mut stream = TcpStream::connect(served.addr).await.unwrap();
        stream
            .write_all(b"GET / HTTP/1.1\r\nHost: loc")
            .await
            .unwrap();
        assert!(!read_to(&mut stream, "soon").await.contains("200 OK"));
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
        let serving = serve(vec![listener], Router::new(), Access::default());
        let served = tokio::time::timeout(3 * ACCEPT_PAUSE, serving);
        assert!(served.await.is_err());
        let metrics = tokio::runtime::Handle::current().metrics();
        let busy = metrics.worker_total_busy_duration(0);
        assert!(busy < ACCEPT_PAUSE, "busy for {busy:?}");
    }
}
