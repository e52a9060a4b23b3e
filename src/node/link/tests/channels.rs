//! Requests and one-way messages over open connections.

use futures::future::join_all;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_answers_requests_on_each_of_the_two_connections_from_a_peer() {
    let plan = Plan::new(3);
    let nodes = plan.start_all().await;
    for channel in [Channel::Control, Channel::Bulk] {
        for (from, to) in [(1, 2), (2, 1), (3, 1), (1, 3)] {
            let answer = nodes[from - 1].call(to, channel, b"hi").await;
            let expected = format!("node-{from}:hi");
            assert_eq!(
                answer,
                Ok(Bytes::from(expected)),
                "{from} to {to}, {channel:?}"
            );
        }
    }
}

#[tokio::test]
async fn an_rpc_that_the_peer_refuses_returns_the_peers_error_to_the_caller() {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    let answer = nodes[0].call(2, Channel::Control, b"refuse").await;
    let refused = LinkError::Refused(NodeId(2), PeerError::Starting);
    assert_eq!(answer, Err(refused));
}

#[tokio::test]
async fn one_way_messages_arrive_in_order_and_keep_their_raft_group_id() {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    for number in 0..100_u32 {
        let payload = Bytes::copy_from_slice(&number.to_be_bytes());
        let to = NodeId(2);
        nodes[0]
            .links
            .send_one_way(to, PeerMethod::Gossip, group(number), payload);
    }
    let all = async {
        while nodes[1].handler.messages.lock().unwrap().len() < 100 {
            nodes[1].handler.message_received.notified().await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, all).await.unwrap();
    let messages = nodes[1].handler.messages.lock().unwrap();
    for (number, (from, method, to, payload)) in (0_u32..).zip(messages.iter()) {
        assert_eq!((*from, *method), (NodeId(1), PeerMethod::Gossip));
        assert_eq!(*to, group(number));
        assert_eq!(&payload[..], number.to_be_bytes());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_of_one_raft_group_reach_a_peer_in_send_order_under_load() {
    let plan = Plan::new(3);
    let nodes = plan.start_all().await;
    let calls = (0..3000_u32).map(|number| {
        let payload = Bytes::from([&number.to_be_bytes()[..], &[7; 1024]].concat());
        let from = &nodes[number as usize % 2].links;
        from.call(
            NodeId(3),
            Channel::Control,
            PeerMethod::Append,
            group(number % 5),
            payload,
            WAIT_TIMEOUT,
        )
    });
    for answer in join_all(calls).await {
        assert_eq!(answer.unwrap().len(), "node-1:".len() + 4 + 1024);
    }
    let requests = nodes[2].handler.requests.lock().unwrap();
    let mut last: BTreeMap<(NodeId, GroupId), Bytes> = BTreeMap::new();
    for (from, _, group, payload) in requests.iter() {
        let number = payload.slice(..4);
        if let Some(before) = last.insert((*from, *group), number.clone()) {
            assert!(before < number, "{group} of {from}");
        }
    }
    assert_eq!(requests.len(), 3000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_between_nodes_is_rejected_only_if_its_payload_exceeds_the_size_limit() {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    let large = vec![3; 40 << 20];
    let answer = nodes[0].call(2, Channel::Bulk, &large).await.unwrap();
    assert_eq!(answer.len(), "node-1:".len() + large.len());
    let answer = nodes[0].call(2, Channel::Bulk, &vec![3; 64 << 20]).await;
    assert!(matches!(answer, Err(LinkError::Refused(NodeId(2), _))));
    assert_eq!(
        nodes[0].call(2, Channel::Bulk, b"hi").await.unwrap(),
        "node-1:hi"
    );
}

#[tokio::test]
async fn a_call_to_a_peer_times_out_if_no_response_arrives() {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    let timeout = Duration::from_millis(20);
    let to = NodeId(2);
    let payload = Bytes::from_static(b"hang");
    let call = nodes[0].links.call(
        to,
        Channel::Control,
        PeerMethod::Vote,
        group(1),
        payload,
        timeout,
    );
    assert_eq!(call.await, Err(LinkError::Timeout(to)));
    assert_eq!(
        nodes[0].call(2, Channel::Control, b"hi").await.unwrap(),
        "node-1:hi"
    );
}

#[tokio::test]
async fn an_rpc_to_an_unknown_node_fails_with_a_node_down_error() {
    let plan = Plan::new(2);
    let nodes = plan.start_all().await;
    for stranger in [1, 9] {
        let answer = nodes[0].call(stranger, Channel::Control, b"hi").await;
        assert_eq!(answer, Err(LinkError::Down(NodeId(stranger))));
    }
    nodes[0]
        .links
        .send_one_way(NodeId(9), PeerMethod::Gossip, group(1), Bytes::new());
}
