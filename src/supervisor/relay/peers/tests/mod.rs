mod cluster;

use std::future::Future;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::edge::{Relay, RelayControl};
use super::*;
use crate::api::LinkEffect::{Delay, Drop, Pass, Reset};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
/// Not a multiple of any buffer size, so that a lost or doubled piece is noticed.
const BLOCK: usize = 1_000_003;

async fn soon<T>(condition: impl Future<Output = T>) -> T {
    timeout(Duration::from_mins(1), condition)
        .await
        .expect("in time")
}

/// One relay, its control, and the listener to which it connects.
struct Stage {
    relay: Relay,
    control: RelayControl,
    upstream: TcpListener,
}

impl Stage {
    async fn new() -> Self {
        let upstream = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (relay, control) = {
            let address = upstream.local_addr().unwrap();
            Relay::start(([127, 0, 0, 1], 0).into(), address, &Handle::current()).unwrap()
        };
        Self {
            relay,
            control,
            upstream,
        }
    }

    async fn dial(&self) -> TcpStream {
        soon(TcpStream::connect(self.relay.address()))
            .await
            .unwrap()
    }

    async fn accept(&self) -> TcpStream {
        soon(self.upstream.accept()).await.unwrap().0
    }

    async fn connected(&self) -> (TcpStream, TcpStream) {
        let client = self.dial().await;
        (client, self.accept().await)
    }
}

async fn write_text(socket: &mut TcpStream, text: &str) {
    soon(socket.write_all(text.as_bytes())).await.unwrap();
}

async fn expect_text(socket: &mut TcpStream, text: &str) {
    let mut received = vec![0; text.len()];
    soon(socket.read_exact(&mut received)).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&received), text);
}

async fn is_reset(socket: &mut TcpStream) {
    let mut rest = Vec::new();
    let error = soon(socket.read_to_end(&mut rest)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

/// Nothing arrives for a short time. If that time is too short, a bug can go unnoticed, but the
/// test never fails without one.
async fn is_silent(socket: &mut TcpStream) {
    let mut one = [0];
    let received = timeout(Duration::from_millis(30), socket.read(&mut one)).await;
    assert!(received.is_err(), "received {received:?}");
}

async fn until(condition: impl Fn() -> bool) {
    soon(async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// Lets all tasks that can run take some turns. It does not wait for a fixed time.
async fn a_moment() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

fn block() -> Vec<u8> {
    let mut state = 0x9E37_79B9_u32;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..BLOCK).map(|_| next()).collect()
}

async fn send(socket: &mut (impl AsyncWriteExt + Unpin), block: &[u8], times: usize) {
    let sizes = [1, 100, 5000, 70_000, 300_000];
    for _ in 0..times {
        let mut rest = block;
        for size in sizes.iter().cycle() {
            let (piece, later) = rest.split_at((*size).min(rest.len()));
            socket.write_all(piece).await.unwrap();
            rest = later;
            if rest.is_empty() {
                break;
            }
        }
    }
}

async fn receive(socket: &mut (impl AsyncReadExt + Unpin), block: &[u8], times: usize) {
    let mut received = vec![0; block.len()];
    for _ in 0..times {
        socket.read_exact(&mut received).await.unwrap();
        assert!(received == block, "bytes were changed on their way");
    }
}

#[tokio::test]
async fn the_relay_forwards_fifty_megabytes_intact_in_both_directions_at_once() {
    let stage = Stage::new().await;
    let (mut client, mut server) = stage.connected().await;
    let block = block();
    let (mut client_in, mut client_out) = client.split();
    let (mut server_in, mut server_out) = server.split();
    soon(async {
        tokio::join!(
            send(&mut client_out, &block, 50),
            send(&mut server_out, &block, 50),
            receive(&mut client_in, &block, 50),
            receive(&mut server_in, &block, 50),
        )
    })
    .await;
}

#[tokio::test]
async fn the_relay_forwards_bytes_unchanged_while_delays_are_turned_on_and_off() {
    let stage = Stage::new().await;
    let (mut client, mut server) = stage.connected().await;
    let block = block();

    let late = Delay(Duration::from_millis(2));
    let states = [(late, Pass), (Pass, late), (late, late)];
    let weather = async {
        for (forward, backward) in states.into_iter().cycle() {
            stage.control.set(forward, backward);
            a_moment().await;
            stage.control.set(Pass, Pass);
            a_moment().await;
        }
    };
    let (mut client_in, mut client_out) = client.split();
    let (mut server_in, mut server_out) = server.split();
    let talk = async {
        tokio::join!(
            send(&mut client_out, &block, 10),
            send(&mut server_out, &block, 10),
            receive(&mut client_in, &block, 10),
            receive(&mut server_in, &block, 10),
        )
    };
    soon(async {
        tokio::select! {
            () = weather => {}
            _done = talk => {}
        }
    })
    .await;
}

#[tokio::test]
async fn the_relay_resets_the_client_connection_if_the_target_port_is_closed() {
    // The kernel never assigns this port, so no other test can listen on it.
    let closed = ([127, 0, 0, 1], 1).into();
    let (relay, _control) =
        Relay::start(([127, 0, 0, 1], 0).into(), closed, &Handle::current()).unwrap();
    let mut client = soon(TcpStream::connect(relay.address())).await.unwrap();
    is_reset(&mut client).await;
}

#[tokio::test]
async fn a_relay_resets_a_connection_when_either_end_closes() {
    let stage = Stage::new().await;
    let (mut client, server) = stage.connected().await;
    drop(server);
    is_reset(&mut client).await;

    let (mut client, mut server) = stage.connected().await;
    write_text(&mut client, "last words").await;
    drop(client);
    expect_text(&mut server, "last words").await;
    is_reset(&mut server).await;

    let (mut client, mut server) = stage.connected().await;
    soon(client.shutdown()).await.unwrap();
    is_reset(&mut server).await;
    is_reset(&mut client).await;
    until(|| !stage.control.has_connections()).await;
}

#[tokio::test]
async fn a_relay_resets_its_connections_when_a_packet_drop_fault_is_healed() {
    let stage = Stage::new().await;
    let (mut client, mut server) = stage.connected().await;
    stage.control.set(Drop, Pass);
    write_text(&mut client, "lost").await;
    write_text(&mut server, "the other way").await;
    expect_text(&mut client, "the other way").await;
    is_silent(&mut server).await;

    stage.control.set(Pass, Pass);
    is_reset(&mut client).await;
    is_reset(&mut server).await;
    let (mut client, mut server) = stage.connected().await;
    write_text(&mut client, "anew").await;
    expect_text(&mut server, "anew").await;
}

#[tokio::test]
async fn a_connection_opened_while_the_relay_drops_traffic_is_reset_when_the_fault_ends() {
    let stage = Stage::new().await;
    for (forward, backward) in [(Drop, Pass), (Pass, Drop)] {
        stage.control.set(forward, backward);
        let mut client = stage.dial().await;
        write_text(&mut client, "hello").await;
        is_silent(&mut client).await;
        let dialed = timeout(Duration::from_millis(30), stage.upstream.accept()).await;
        assert!(dialed.is_err(), "the dialed node saw the dial");
        stage.control.set(Pass, Pass);
        is_reset(&mut client).await;
    }
}

#[tokio::test]
async fn the_relay_cleans_up_a_closed_connection_while_dropping_traffic() {
    let stage = Stage::new().await;
    stage.control.set(Pass, Drop);
    let mut client = stage.dial().await;
    write_text(&mut client, "hello").await;
    until(|| stage.control.has_connections()).await;
    drop(client);
    until(|| !stage.control.has_connections()).await;
}

#[tokio::test]
async fn a_relay_does_not_forward_a_connection_close_while_dropping_traffic() {
    let stage = Stage::new().await;
    let (mut client, server) = stage.connected().await;
    stage.control.set(Drop, Drop);
    drop(server);
    write_text(&mut client, "anybody?").await;
    is_silent(&mut client).await;
    stage.control.set(Pass, Pass);
    is_reset(&mut client).await;
}

#[tokio::test]
async fn a_relay_with_a_delay_forwards_bytes_in_order_after_that_delay() {
    let stage = Stage::new().await;
    let (mut client, mut server) = stage.connected().await;
    let delay = Duration::from_millis(40);
    stage.control.set(Delay(delay), Delay(delay));
    let begun = Instant::now();
    for word in ["a", "b", "c"] {
        write_text(&mut client, word).await;
    }
    expect_text(&mut server, "abc").await;
    assert!(begun.elapsed() >= delay);
    write_text(&mut server, "back").await;
    expect_text(&mut client, "back").await;
    assert!(begun.elapsed() >= 2 * delay);

    let begun = Instant::now();
    drop(server);
    is_reset(&mut client).await;
    assert!(begun.elapsed() >= delay, "the end is late too");
}

#[tokio::test]
async fn the_relay_delivers_queued_bytes_at_once_when_a_network_delay_is_removed() {
    let stage = Stage::new().await;
    let (mut client, mut server) = stage.connected().await;
    stage.control.set(Delay(Duration::from_mins(10)), Pass);
    write_text(&mut client, "slow ").await;
    is_silent(&mut server).await;
    stage.control.set(Pass, Pass);
    write_text(&mut client, "fast").await;
    expect_text(&mut server, "slow fast").await;
}

#[tokio::test]
async fn the_relay_aborts_both_open_and_new_connections_during_a_reset_fault() {
    let stage = Stage::new().await;
    let (mut client, mut server) = stage.connected().await;
    stage.control.set(Reset, Pass);
    is_reset(&mut client).await;
    is_reset(&mut server).await;
    let mut refused = stage.dial().await;
    is_reset(&mut refused).await;
    stage.control.set(Pass, Pass);
    let (mut client, mut server) = stage.connected().await;
    write_text(&mut client, "anew").await;
    expect_text(&mut server, "anew").await;
}

#[tokio::test]
async fn stopping_a_relay_resets_its_connections() {
    let stage = Stage::new().await;
    let (mut client, mut server) = stage.connected().await;
    drop(stage);
    is_reset(&mut client).await;
    is_reset(&mut server).await;
}
