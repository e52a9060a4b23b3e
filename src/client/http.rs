//! A small HTTP client: GET for health, status and metrics, POST of JSON for search.
//!
//! Each request has a timeout, and the size of a response is limited. [`get`] and [`post`] open a
//! new connection for each request. An [`HttpConnection`] is reused until the first error. This
//! client does not follow redirects, reconnect or retry.

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use chronik_model::security::{OWN_MECHANISM, Secret, Security};
use chronik_platform::host::net::TcpStream;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::Request;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;

/// Maximum size of a response body, far above any `/metrics` page of a node.
pub(crate) const MAX_BODY: usize = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("cannot connect to {addr}: {source}")]
    Connect {
        addr: SocketAddr,
        source: std::io::Error,
    },
    #[error("{addr} did not answer within {after:?}")]
    Timeout { addr: SocketAddr, after: Duration },
    #[error("invalid path {path:?}: {source}")]
    Path {
        path: String,
        source: hyper::http::Error,
    },
    /// The connection broke, or the response is not HTTP.
    #[error("HTTP request to {addr} failed: {source}")]
    Exchange {
        addr: SocketAddr,
        source: hyper::Error,
    },
    #[error("the response of {addr} is larger than {MAX_BODY} bytes")]
    TooLarge { addr: SocketAddr },
}

#[derive(Debug, Clone)]
pub struct HttpServer {
    pub addr: SocketAddr,
    /// Sent with HTTP Basic authentication.
    token: Option<Secret>,
}

impl HttpServer {
    /// A loopback port of a cluster, such as that of `_search`, with the credentials of the built-in super user.
    pub fn of_cluster(port: u16, security: &Security) -> Self {
        Self {
            addr: (Ipv4Addr::LOCALHOST, port).into(),
            token: (!security.is_off()).then(|| security.token.clone()),
        }
    }
}

/// For the ports that never ask for credentials, such as that of the metrics.
impl From<SocketAddr> for HttpServer {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, token: None }
    }
}

/// Sends a GET request and returns the status code and the body. Fails on an invalid path, a connection
/// error, a timeout or an oversized body, but not on an error status.
pub async fn get(
    server: impl Into<HttpServer>,
    path: &str,
    timeout: Duration,
) -> Result<(u16, Bytes), HttpError> {
    let server = server.into();
    let request = request((Request::get(path), path), &server, ("close", Bytes::new()))?;
    within(server.addr, timeout, exchange(server.addr, request)).await
}

/// Sends JSON in a POST request and returns the status code and the body. Fails on an invalid path, a
/// connection error, a timeout or an oversized body, but not on an error status.
pub async fn post(
    server: impl Into<HttpServer>,
    path: &str,
    json: Bytes,
    timeout: Duration,
) -> Result<(u16, Bytes), HttpError> {
    send(server, ("POST", path), json, timeout).await
}

/// Like [`post`], with any method.
pub async fn send(
    server: impl Into<HttpServer>,
    (method, path): (&str, &str),
    json: Bytes,
    timeout: Duration,
) -> Result<(u16, Bytes), HttpError> {
    let builder = Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", "application/json");
    let server = server.into();
    let request = request((builder, path), &server, ("close", json))?;
    within(server.addr, timeout, exchange(server.addr, request)).await
}

fn request(
    (mut builder, path): (Builder, &str),
    server: &HttpServer,
    (connection, body): (&str, Bytes),
) -> Result<Request<Full<Bytes>>, HttpError> {
    if let Some(token) = &server.token {
        let credentials = BASE64_STANDARD.encode(format!("{OWN_MECHANISM}:{}", token.0));
        builder = builder.header("authorization", format!("Basic {credentials}"));
    }
    builder
        .header("host", server.addr.to_string())
        .header("connection", connection)
        .body(Full::new(body))
        .map_err(|source| HttpError::Path {
            path: path.to_owned(),
            source,
        })
}

async fn exchange(
    addr: SocketAddr,
    request: Request<Full<Bytes>>,
) -> Result<(u16, Bytes), HttpError> {
    let (mut sender, connection) = connect(addr).await?;
    let answer = ask(addr, &mut sender, request);
    drive(connection, answer).await
}

type Link = http1::Connection<TokioIo<TcpStream>, Full<Bytes>>;

async fn connect(addr: SocketAddr) -> Result<(SendRequest<Full<Bytes>>, Link), HttpError> {
    let stream = TcpStream::connect(addr)
        .await
        .map_err(|source| HttpError::Connect { addr, source })?;
    let shaken = http1::handshake(TokioIo::new(stream)).await;
    shaken.map_err(|source| HttpError::Exchange { addr, source })
}

async fn ask(
    addr: SocketAddr,
    sender: &mut SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
) -> Result<(u16, Bytes), HttpError> {
    let response = sender
        .send_request(request)
        .await
        .map_err(|source| HttpError::Exchange { addr, source })?;
    let status = response.status().as_u16();
    Ok((status, body(addr, response.into_body()).await?))
}

/// A keep-alive connection. It cannot be used after an error.
#[derive(Debug)]
pub struct HttpConnection {
    addr: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
    /// Drives the connection; aborted when this struct is dropped.
    _driver: JoinSet<()>,
}

impl HttpConnection {
    /// Opens a reusable HTTP connection. Fails if the connection is refused or times out.
    pub async fn open(addr: SocketAddr, timeout: Duration) -> Result<Self, HttpError> {
        let (sender, connection) = within(addr, timeout, connect(addr)).await?;
        let mut driver = JoinSet::new();
        // The error is ignored here, because the requests on this connection return it too.
        driver.spawn(async move { drop(connection.await) });
        Ok(Self {
            addr,
            sender,
            _driver: driver,
        })
    }

    /// Sends a GET request and returns the status code and the body. Fails on an invalid path, a connection
    /// error, a timeout or an oversized body, but not on an error status.
    pub async fn get(&mut self, path: &str, timeout: Duration) -> Result<(u16, Bytes), HttpError> {
        let addr = self.addr;
        let request = request(
            (Request::get(path), path),
            &addr.into(),
            ("keep-alive", Bytes::new()),
        )?;
        let exchange = async {
            let ready = self.sender.ready().await;
            ready.map_err(|source| HttpError::Exchange { addr, source })?;
            ask(addr, &mut self.sender, request).await
        };
        within(addr, timeout, exchange).await
    }
}

async fn within<T>(
    addr: SocketAddr,
    timeout: Duration,
    work: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    match tokio::time::timeout(timeout, work).await {
        Ok(done) => done,
        Err(_elapsed) => Err(HttpError::Timeout {
            addr,
            after: timeout,
        }),
    }
}

/// Drives the connection until the response is complete.
async fn drive<T>(
    connection: impl Future<Output = Result<(), hyper::Error>>,
    answer: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    tokio::pin!(connection, answer);
    tokio::select! {
        biased;
        answered = &mut answer => answered,
        // Before the connection ended, it passed the response or the error to `answer`.
        _ended = &mut connection => answer.await,
    }
}

async fn body(addr: SocketAddr, incoming: Incoming) -> Result<Bytes, HttpError> {
    match Limited::new(incoming, MAX_BODY).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(HttpError::TooLarge { addr }),
        Err(error) => match error.downcast::<hyper::Error>() {
            Ok(source) => Err(HttpError::Exchange {
                addr,
                source: *source,
            }),
            Err(_other) => Err(HttpError::TooLarge { addr }),
        },
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const SOON: Duration = Duration::from_secs(5);

    /// Sends `reply` to one request and closes. Returns the request and the client's result.
    async fn ask(path: &str, reply: &[u8]) -> (String, Result<(u16, Bytes), HttpError>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(b"\r\n\r\n") {
                assert_ne!(stream.read_buf(&mut asked).await.unwrap(), 0);
            }
            // The client may disconnect before it has read all of a response that is too large.
            let _ = stream.write_all(reply).await;
            String::from_utf8(asked).unwrap()
        };
        tokio::join!(serve, get(addr, path, SOON))
    }

    #[tokio::test]
    async fn the_http_client_returns_the_status_and_body_of_a_503_response() {
        let reply = b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 9\r\n\r\nnot ready";
        let (asked, answer) = ask("/health/ready", reply).await;
        assert!(asked.starts_with("GET /health/ready HTTP/1.1\r\nhost: 127.0.0.1:"));
        assert_eq!(answer.unwrap(), (503, Bytes::from("not ready")));
    }

    #[tokio::test]
    async fn a_json_post_has_content_type_and_content_length_headers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(b"{}") {
                assert_ne!(stream.read_buf(&mut asked).await.unwrap(), 0);
            }
            let reply = b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n1";
            stream.write_all(reply).await.unwrap();
            String::from_utf8(asked).unwrap()
        };
        let sent = post(addr, "/_search", Bytes::from("{}"), SOON);
        let (asked, answer) = tokio::join!(serve, sent);
        assert!(asked.starts_with("POST /_search HTTP/1.1\r\n"), "{asked}");
        assert!(
            asked.contains("content-type: application/json\r\n"),
            "{asked}"
        );
        assert!(asked.contains("content-length: 2\r\n"), "{asked}");
        assert_eq!(answer.unwrap(), (200, Bytes::from("1")));
    }

    #[tokio::test]
    async fn the_client_reads_until_eof_if_a_response_has_no_content_length() {
        let (_, answer) = ask("/", b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nabc").await;
        assert_eq!(answer.unwrap(), (200, Bytes::from("abc")));
    }

    #[tokio::test]
    async fn a_request_fails_if_the_response_body_is_shorter_than_its_content_length() {
        let (_, answer) = ask("/", b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nabc").await;
        assert!(matches!(answer, Err(HttpError::Exchange { .. })));
    }

    #[tokio::test]
    async fn the_http_client_rejects_a_response_body_larger_than_16_mib() {
        let mut reply = b"HTTP/1.1 200 OK\r\ncontent-length: 16777217\r\n\r\n".to_vec();
        reply.resize(reply.len() + MAX_BODY + 1, b'x');
        let (_, answer) = ask("/", &reply).await;
        assert!(matches!(answer, Err(HttpError::TooLarge { .. })));
    }

    #[tokio::test]
    async fn a_request_to_an_unresponsive_server_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let answer = get(addr, "/", Duration::from_millis(20)).await;
        assert!(matches!(answer, Err(HttpError::Timeout { .. })));
    }

    #[tokio::test]
    async fn a_request_to_a_closed_port_fails_with_a_connect_error() {
        // The kernel never assigns this port, so no other test can listen on it.
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let answer = get(addr, "/", SOON).await;
        assert!(matches!(answer, Err(HttpError::Connect { .. })));
        let answer = get(addr, "not a path", SOON).await;
        assert!(matches!(answer, Err(HttpError::Path { .. })));
    }

    #[tokio::test]
    async fn a_keep_alive_connection_is_reused_until_the_server_closes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            for reply in [&b"one"[..], b"two"] {
                let mut asked = Vec::new();
                while !asked.ends_with(b"\r\n\r\n") {
                    assert_ne!(stream.read_buf(&mut asked).await.unwrap(), 0);
                }
                let head = b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n";
                stream.write_all(&[head, reply].concat()).await.unwrap();
            }
        };
        let converse = async {
            let mut conversation = HttpConnection::open(addr, SOON).await.unwrap();
            for reply in ["one", "two"] {
                let (_, body) = conversation.get("/", SOON).await.unwrap();
                assert_eq!(body, reply);
            }
            conversation
        };
        let ((), mut conversation) = tokio::join!(serve, converse);
        let ended = conversation.get("/", SOON).await;
        assert!(matches!(ended, Err(HttpError::Exchange { .. })));
    }

    #[tokio::test]
    async fn a_keep_alive_request_to_an_unresponsive_server_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let mut conversation = HttpConnection::open(addr, SOON).await.unwrap();
        let answer = conversation.get("/", Duration::from_millis(20)).await;
        assert!(matches!(answer, Err(HttpError::Timeout { .. })));
    }
}
