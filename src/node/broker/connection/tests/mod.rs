//! Tests with real sockets and a service that ends requests when the test says so.

mod limits;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chronik_model::Settings;
use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::super::server;
use super::super::stats::BrokerStats;
use super::*;

/// The first byte of a request selects what the service does.
const ECHO: u8 = b'e';
const PIPELINED: u8 = b'p';
const HELD: u8 = b'h';
const SILENT: u8 = b's';
const FATAL: u8 = b'f';
const GARBAGE: u8 = b'g';
const PANIC: u8 = b'!';

/// Returns each frame as its response. Held requests wait for [`Held::release`].
#[derive(Debug, Default)]
struct Echo {
    held: Arc<Held>,
}

#[derive(Debug, Default)]
struct Held {
    started: Mutex<VecDeque<(Bytes, oneshot::Sender<()>)>>,
    changed: tokio::sync::Notify,
}

impl Held {
    /// Waits until `count` held requests have been started and are still held.
    async fn wait_for(&self, count: usize) {
        loop {
            let changed = self.changed.notified();
            let running = |(_, held): &&(Bytes, oneshot::Sender<()>)| !held.is_closed();
            if self.started.lock().unwrap().iter().filter(running).count() == count {
                return;
            }
            changed.await;
        }
    }

    /// Ends the held request at `index`.
    fn release(&self, index: usize) {
        let (_, held) = self.started.lock().unwrap().remove(index).unwrap();
        held.send(()).unwrap();
    }

    fn bodies(&self) -> Vec<Bytes> {
        let started = self.started.lock().unwrap();
        started.iter().map(|(body, _)| body.clone()).collect()
    }
}

/// Notifies the test when a held request ends, for any reason.
struct Notifies(Arc<Held>);

impl Drop for Notifies {
    fn drop(&mut self) {
        self.0.changed.notify_waiters();
    }
}

impl FrameHandler for Echo {
    fn admit<'a>(
        &'a self,
        socket: &'a mut TcpStream,
        client: SocketAddr,
    ) -> BoxFuture<'a, Result<(Stream<'a>, Session), CloseReason>> {
        let session = Session::new(client, chronik_model::acl::Principal::anonymous());
        Box::pin(async { Ok((Box::new(socket) as Stream<'a>, session)) })
    }

    fn is_request(&self, head: [u8; 4]) -> bool {
        head[0] != GARBAGE
    }

    fn pipelining(&self, frame: &[u8]) -> Pipelining {
        match frame.first() {
            Some(&PIPELINED | &SILENT) => Pipelining::Pipelined,
            _ => Pipelining::Exclusive,
        }
    }

    fn start(
        &self,
        _session: &Arc<Session>,
        frame: Bytes,
        _order: &mut AppendOrder,
    ) -> Result<BoxFuture<'static, Reply>, CloseReason> {
        match frame.first() {
            Some(&GARBAGE) | None => Err(CloseReason::Rejected("garbage".to_owned())),
            Some(&FATAL) => Ok(async { Reply::Close("asked to".to_owned()) }.boxed()),
            Some(&PANIC) => Ok(async move { panic_if_contained(&frame) }.boxed()),
            Some(&SILENT) => Ok(async { Reply::Nothing }.boxed()),
            Some(&ECHO) => Ok(async move { answer(&frame) }.boxed()),
            Some(_) => Ok(self.hold(frame)),
        }
    }
}

impl Echo {
    fn hold(&self, frame: Bytes) -> BoxFuture<'static, Reply> {
        let (release, released) = oneshot::channel();
        let notifies = Notifies(Arc::clone(&self.held));
        self.held
            .started
            .lock()
            .unwrap()
            .push_back((frame.clone(), release));
        self.held.changed.notify_waiters();
        async move {
            let _notifies = notifies;
            let _released_or_dropped = released.await;
            answer(&frame)
        }
        .boxed()
    }
}

/// Without `contain`, this handler responds, and the test fails. In a real node, such a panic would end the process.
fn panic_if_contained(body: &[u8]) -> Reply {
    assert!(!chronik_ports::panics::is_contained(), "a bug in a handler");
    answer(body)
}

fn answer(body: &[u8]) -> Reply {
    Reply::Response(EncodedResponse::new(vec![framed(body).into()], None))
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut bytes = (body.len() as u32).to_be_bytes().to_vec();
    bytes.extend(body);
    bytes
}

struct Bench {
    address: SocketAddr,
    held: Arc<Held>,
    stats: Arc<BrokerStats>,
    shutdown: CancellationToken,
    server: JoinSet<()>,
}

fn default_limits() -> Limits {
    Limits::new(&Settings::default())
}

async fn bench(limits: Limits) -> Bench {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = Echo::default();
    let held = Arc::clone(&service.held);
    let shutdown = CancellationToken::new();
    let stats = Arc::new(BrokerStats::default());
    let shared = Arc::new(ConnectionContext {
        service,
        budget: MemoryBudget::new(limits.budget_bytes),
        limits,
        shutdown: shutdown.clone(),
    });
    let mut running = JoinSet::new();
    running.spawn(server::serve(vec![listener], shared, Arc::clone(&stats)));
    Bench {
        address,
        held,
        stats,
        shutdown,
        server: running,
    }
}

impl Bench {
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }
}

async fn send(stream: &mut TcpStream, body: &[u8]) {
    stream.write_all(&framed(body)).await.unwrap();
}

async fn receive(stream: &mut TcpStream) -> Vec<u8> {
    let size = stream.read_u32().await.unwrap();
    let mut body = vec![0; size as usize];
    stream.read_exact(&mut body).await.unwrap();
    body
}

/// Whether the other side has closed the connection, with or without a reset.
async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut rest = Vec::new();
    stream
        .read_to_end(&mut rest)
        .await
        .map_or(true, |_| rest.is_empty())
}

#[tokio::test]
async fn a_panic_in_a_handler_closes_only_its_connection() {
    let bench = bench(default_limits()).await;
    let mut other = bench.connect().await;
    let mut client = bench.connect().await;
    send(&mut client, &[PANIC]).await;
    assert!(client.read_u8().await.is_err());
    send(&mut other, b"e1").await;
    assert_eq!(receive(&mut other).await, b"e1");
}

#[tokio::test]
async fn responses_are_sent_in_request_order() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    for body in [b"e1".as_slice(), b"p2", b"p3", b"e4", b"e5"] {
        send(&mut client, body).await;
    }
    assert_eq!(receive(&mut client).await, b"e1");
    bench.held.wait_for(2).await;
    bench.held.release(1);
    bench.held.release(0);
    for body in [b"p2", b"p3", b"e4", b"e5"] {
        assert_eq!(receive(&mut client).await, body);
    }
}

#[tokio::test]
async fn a_request_that_must_run_alone_waits_for_earlier_requests_on_its_connection() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    for body in [b"p1", b"p2", b"p3", b"h4", b"p5"] {
        send(&mut client, body).await;
    }
    bench.held.wait_for(3).await;
    assert_eq!(bench.held.bodies(), [b"p1".as_slice(), b"p2", b"p3"]);
    for _ in 0..3 {
        bench.held.release(0);
    }
    bench.held.wait_for(1).await;
    assert_eq!(bench.held.bodies(), [b"h4".as_slice()]);
    bench.held.release(0);
    bench.held.wait_for(1).await;
    assert_eq!(bench.held.bodies(), [b"p5".as_slice()]);
}

#[tokio::test]
async fn a_request_beyond_the_in_flight_limit_of_a_connection_waits_for_an_earlier_one() {
    let bench = bench(Limits {
        pipeline: 2,
        ..default_limits()
    })
    .await;
    let mut client = bench.connect().await;
    for body in [b"p1", b"p2", b"p3"] {
        send(&mut client, body).await;
    }
    bench.held.wait_for(2).await;
    bench.held.release(0);
    assert_eq!(receive(&mut client).await, b"p1");
    bench.held.wait_for(2).await;
    assert_eq!(bench.held.bodies(), [b"p2".as_slice(), b"p3"]);
}

#[tokio::test]
async fn the_broker_closes_a_connection_only_when_a_request_handler_reports_a_fatal_error() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    for body in [b"s1", b"e2", b"f3"] {
        send(&mut client, body).await;
    }
    assert_eq!(receive(&mut client).await, b"e2");
    assert!(is_closed(&mut client).await);
}

#[tokio::test]
async fn a_frame_received_byte_by_byte_is_reassembled() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    for byte in framed(b"e-slow") {
        client.write_all(&[byte]).await.unwrap();
        client.flush().await.unwrap();
    }
    assert_eq!(receive(&mut client).await, b"e-slow");
}

#[tokio::test]
async fn a_broker_connection_transfers_a_3_mib_request_and_response_intact() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    send(&mut client, b"e").await;
    receive(&mut client).await;
    let large: Vec<u8> = std::iter::once(ECHO)
        .chain((0..=255).cycle().take(3 << 20))
        .collect();
    let (mut reader, mut writer) = client.split();
    let frame = framed(&large);
    let mut found = vec![0; 4 + large.len()];
    let (sent, read) = tokio::join!(writer.write_all(&frame), reader.read_exact(&mut found));
    sent.unwrap();
    read.unwrap();
    assert_eq!(found[4..], large);
}

#[tokio::test]
async fn the_broker_closes_a_connection_that_sends_http_tls_or_an_invalid_frame() {
    let bench = bench(default_limits()).await;
    let too_large = (chronik_model::defaults::MAX_FRAME_BYTES as u32 + 1).to_be_bytes();
    for garbage in [
        too_large.as_slice(),
        &[&(1_u32 << 20).to_be_bytes()[..], &[GARBAGE; 4]].concat(),
        b"GET / HTTP/1.1\r\n\r\n",
        &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01],
        &[0xff; 64],
        &framed(b"g"),
        &framed(b""),
    ] {
        let mut client = bench.connect().await;
        client.write_all(garbage).await.unwrap();
        assert!(is_closed(&mut client).await, "{garbage:?}");
    }
}

/// Clients that know a broker's API versions send no ApiVersions request on a new connection.
#[tokio::test]
async fn a_connection_accepts_a_first_request_of_1_mib() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    let large = vec![ECHO; 1 << 20];
    send(&mut client, &large).await;
    assert_eq!(receive(&mut client).await.len(), large.len());
}

#[tokio::test]
async fn a_connection_is_closed_if_its_first_request_is_not_complete_in_time() {
    let bench = bench(Limits {
        first_frame_deadline: Duration::from_millis(20),
        ..default_limits()
    })
    .await;
    let mut silent = bench.connect().await;
    let mut halfway = bench.connect().await;
    halfway.write_all(&framed(b"e-half")[..5]).await.unwrap();
    assert!(is_closed(&mut halfway).await);
    // The silent connection is older, and is still served.
    silent.write_all(&framed(&[ECHO; 8])).await.unwrap();
    silent.read_u32().await.unwrap();
}

#[tokio::test]
async fn the_broker_closes_idle_and_stalled_connections() {
    let bench = bench(Limits {
        frame_deadline: Duration::from_millis(20),
        idle: Duration::from_millis(60),
        ..default_limits()
    })
    .await;
    let mut slow = bench.connect().await;
    let mut idle = bench.connect().await;
    for client in [&mut slow, &mut idle] {
        send(client, b"e").await;
        receive(client).await;
    }
    slow.write_all(&framed(b"e-half")[..5]).await.unwrap();
    assert!(is_closed(&mut slow).await);
    assert!(is_closed(&mut idle).await);
}

#[tokio::test]
async fn a_long_running_request_does_not_trigger_the_idle_timeout() {
    let bench = bench(Limits {
        idle: Duration::from_millis(20),
        ..default_limits()
    })
    .await;
    let mut long = bench.connect().await;
    let mut idle = bench.connect().await;
    send(&mut long, b"h").await;
    send(&mut idle, b"e").await;
    receive(&mut idle).await;
    assert!(
        is_closed(&mut idle).await,
        "the same limit has passed for both"
    );
    bench.held.wait_for(1).await;
    bench.held.release(0);
    assert_eq!(receive(&mut long).await, b"h");
}

#[tokio::test]
async fn a_client_disconnect_cancels_its_long_poll() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    send(&mut client, b"h").await;
    bench.held.wait_for(1).await;
    drop(client);
    bench.held.wait_for(0).await;
}

#[tokio::test]
async fn a_half_closed_connection_still_gets_its_responses() {
    let bench = bench(default_limits()).await;
    let mut client = bench.connect().await;
    for body in [b"p1", b"p2"] {
        send(&mut client, body).await;
    }
    client.shutdown().await.unwrap();
    bench.held.wait_for(2).await;
    bench.held.release(1);
    bench.held.release(0);
    assert_eq!(receive(&mut client).await, b"p1");
    assert_eq!(receive(&mut client).await, b"p2");
    assert!(is_closed(&mut client).await);
}
