//! The limits on connections and on request memory, and the shutdown.

use super::*;

#[tokio::test]
async fn a_broker_at_its_connection_limit_refuses_new_clients_until_one_disconnects() {
    let bench = bench(Limits {
        connections: 1,
        ..default_limits()
    })
    .await;
    let mut first = bench.connect().await;
    send(&mut first, b"e").await;
    receive(&mut first).await;
    assert!(is_closed(&mut bench.connect().await).await);
    assert_eq!(bench.stats.refused.get(), 1);
    drop(first);
    loop {
        let mut next = bench.connect().await;
        next.write_all(&framed(b"e")).await.unwrap();
        if next.read_u32().await.is_ok() {
            break;
        }
    }
}

#[tokio::test]
async fn a_request_waits_while_another_connection_uses_up_the_brokers_request_memory() {
    let bench = bench(Limits {
        budget_bytes: 2048,
        small_request_bytes: 0,
        ..default_limits()
    })
    .await;
    let mut body = vec![0; 2000];
    body[0] = HELD;
    let mut first = bench.connect().await;
    let mut second = bench.connect().await;
    send(&mut first, &body).await;
    bench.held.wait_for(1).await;
    body[1] = 2;
    send(&mut second, &body).await;
    bench.held.release(0);
    receive(&mut first).await;
    bench.held.wait_for(1).await;
    assert_eq!(bench.held.bodies()[0][1], 2);
    bench.held.release(0);
    assert_eq!(receive(&mut second).await, body);
}

#[tokio::test]
async fn a_small_request_is_served_even_if_the_request_memory_limit_is_reached() {
    let bench = bench(Limits {
        budget_bytes: 32 << 10,
        ..default_limits()
    })
    .await;
    let mut large = bench.connect().await;
    let mut small = bench.connect().await;
    send(&mut large, &vec![HELD; 32 << 10]).await;
    bench.held.wait_for(1).await;
    send(&mut small, b"e").await;
    assert_eq!(receive(&mut small).await, b"e");
}

#[tokio::test]
async fn the_broker_closes_a_connection_whose_stalled_request_fills_the_memory_budget() {
    let bench = bench(Limits {
        budget_bytes: 32 << 10,
        stall_deadline: Duration::from_millis(20),
        first_frame_deadline: Duration::from_hours(1),
        frame_deadline: Duration::from_hours(1),
        ..default_limits()
    })
    .await;
    let mut stalled = bench.connect().await;
    let frame = framed(&vec![ECHO; 32 << 10]);
    stalled.write_all(&frame[..100]).await.unwrap();
    assert!(is_closed(&mut stalled).await);
}

#[tokio::test]
async fn shutdown_finishes_in_flight_requests_and_starts_no_new_ones() {
    let mut bench = bench(default_limits()).await;
    let mut busy = bench.connect().await;
    let mut idle = bench.connect().await;
    send(&mut busy, b"p1").await;
    bench.held.wait_for(1).await;
    bench.shutdown.cancel();
    assert!(is_closed(&mut idle).await);
    send(&mut busy, b"p2").await;
    bench.held.release(0);
    assert_eq!(receive(&mut busy).await, b"p1");
    assert!(is_closed(&mut busy).await);
    bench.server.join_next().await.unwrap().unwrap();
    assert!(TcpStream::connect(bench.address).await.is_err());
}

#[tokio::test]
async fn the_broker_closes_a_busy_connection_when_the_shutdown_grace_period_ends() {
    let mut bench = bench(Limits {
        drain: Duration::from_millis(20),
        ..default_limits()
    })
    .await;
    let mut client = bench.connect().await;
    send(&mut client, b"h").await;
    bench.held.wait_for(1).await;
    bench.shutdown.cancel();
    bench.server.join_next().await.unwrap().unwrap();
    assert!(is_closed(&mut client).await);
}
