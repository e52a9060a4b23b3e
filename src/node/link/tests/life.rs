//! Exits, restarts and shutdowns of nodes, as the peer table shows them.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_mark_a_node_down_after_it_closes_its_connections() {
    let plan = Plan::new(3);
    let nodes = plan.start_all().await;
    let (pending, ()) = tokio::join!(nodes[0].call(3, Channel::Control, b"hang"), async {
        let asked = || !nodes[2].handler.requests.lock().unwrap().is_empty();
        while !asked() {
            tokio::task::yield_now().await;
        }
        nodes[2].links.close().await;
    });
    assert_eq!(pending, Err(LinkError::Broken(NodeId(3))));
    for node in &nodes[..2] {
        let table = node
            .until("node-3 is down", |table| !table.peers[&NodeId(3)].alive)
            .await;
        let dead = &table.peers[&NodeId(3)];
        assert!(!dead.linked && dead.receives_from.is_empty() && dead.reason.is_some());
    }
    nodes[0]
        .until("node-2 reports no pings from node-3", |table| {
            !table.peers[&NodeId(2)].receives_from.contains(&NodeId(3))
        })
        .await;
    let answer = nodes[0].call(3, Channel::Control, b"hi").await;
    assert_eq!(answer, Err(LinkError::Down(NodeId(3))));
    let answer = nodes[0].call(3, Channel::Bulk, b"hi").await;
    assert_eq!(answer, Err(LinkError::Down(NodeId(3))));
}

#[tokio::test]
async fn a_node_marks_a_restarted_peer_as_alive_and_exchanges_requests_with_it_again() {
    let plan = Plan::new(2);
    let mut nodes = plan.start_all().await;
    let last = nodes.pop().unwrap();
    last.links.announce_shutdown();
    nodes[0]
        .until("node-2 is leaving", |table| table.peers[&NodeId(2)].leaving)
        .await;
    last.links.close().await;
    let dead = nodes[0]
        .until("node-2 is down", |table| !table.peers[&NodeId(2)].alive)
        .await;
    assert_eq!(dead.peers[&NodeId(2)].boot, Some(BootId(20)));
    let again = plan.start(2, 21);
    let table = nodes[0]
        .until("node-2 is back", |table| {
            let peer = &table.peers[&NodeId(2)];
            peer.linked && peer.receives_from.len() == 2
        })
        .await;
    let back = &table.peers[&NodeId(2)];
    assert!(back.alive && !back.leaving);
    assert_eq!(back.boot, Some(BootId(21)));
    assert_eq!(
        again.call(1, Channel::Control, b"hi").await.unwrap(),
        "node-2:hi"
    );
    assert_eq!(
        nodes[0].call(2, Channel::Control, b"hi").await.unwrap(),
        "node-1:hi"
    );
}

#[tokio::test]
async fn a_node_reports_why_it_cannot_connect_to_a_peer() {
    let plan = Plan::new(2);
    let node = plan.start(1, 1);
    assert_eq!(node.links.peers_and_silence()[0].2, None);
    let table = node
        .until("node-2 is down", |table| !table.peers[&NodeId(2)].alive)
        .await;
    let reason = table.peers[&NodeId(2)].reason.clone().unwrap();
    let expected = format!("connection refused ({})", plan.address(2));
    assert_eq!(reason, expected);
    let answer = node.call(2, Channel::Control, b"hi").await;
    assert_eq!(answer, Err(LinkError::Down(NodeId(2))));
}

#[tokio::test]
async fn a_node_tracks_the_time_since_the_last_ping_from_a_connected_peer() {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    let silence = nodes[0].links.peers_and_silence()[0].2.unwrap();
    assert!(silence < WAIT_TIMEOUT.as_millis() as u64);
}

#[tokio::test]
async fn closing_or_dropping_the_peer_connections_of_a_node_ends_their_background_tasks() {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    assert!(nodes[0].call(2, Channel::Bulk, b"hi").await.is_ok());
    nodes[0].links.close().await;
    assert_eq!(nodes[0].links.state.tasks.tracker.len(), 0);
    let tracker = nodes[1].links.state.tasks.tracker.clone();
    drop(nodes);
    tracker.close();
    tokio::time::timeout(WAIT_TIMEOUT, tracker.wait())
        .await
        .unwrap();
}

#[tokio::test]
async fn starting_the_peer_listener_fails_if_the_raft_port_is_in_use() {
    let plan = Plan::new(2);
    let held = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let mut spec = plan.spec(1);
    spec.ports.raft = held.local_addr().unwrap().port();
    let handler = Arc::new(RecordingHandler::default());
    let started = Links::start(&spec, BootId(1), handler);
    let error = started.err().unwrap();
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    let address = held.local_addr().unwrap();
    assert_eq!(error.to_string(), format!("cannot listen on {address}"));
}
