//! Typed calls against responses that the test writes.

use bytes::{Bytes, BytesMut};
use chronik_model::NodeId;
use chronik_protocol::frame::{decode_request, encode_response};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiVersionsResponse, BrokerId, CreateTopicsResponse, MetadataResponse, RequestKind,
    ResponseKind,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{BrokerAddress, BrokerProfile};

const SOON: Duration = Duration::from_secs(5);

/// Answers ApiVersions, and sends `reply`'s response to the next request.
async fn serve(listener: TcpListener, reply: impl FnOnce(RequestKind) -> ResponseKind) {
    let (mut stream, _) = listener.accept().await.unwrap();
    answer(&mut stream, |_| ApiVersionsResponse::default().into()).await;
    answer(&mut stream, reply).await;
    // Keeps the connection open until the client closes it.
    let _ = stream.read(&mut [0]).await;
}

async fn answer(stream: &mut TcpStream, reply: impl FnOnce(RequestKind) -> ResponseKind) {
    let length = stream.read_i32().await.unwrap();
    let mut frame = BytesMut::zeroed(usize::try_from(length).unwrap());
    stream.read_exact(&mut frame).await.unwrap();
    let request = decode_request(frame.freeze()).unwrap();
    let answer: Bytes = encode_response(&request.head, &reply(request.body)).unwrap();
    stream.write_all(&answer).await.unwrap();
}

async fn listen() -> (TcpListener, BrokerAddress) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    (listener, BrokerProfile::anonymous().at(addr))
}

fn described() -> MetadataResponse {
    let broker = |id, port| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(id))
            .with_host(StrBytes::from_static_str("127.0.0.1"))
            .with_port(port)
    };
    let partition = MetadataResponsePartition::default()
        .with_partition_index(0)
        .with_leader_id(BrokerId(-1))
        .with_leader_epoch(4)
        .with_error_code(5)
        .with_replica_nodes(vec![BrokerId(1), BrokerId(2)])
        .with_isr_nodes(vec![BrokerId(2)]);
    let topic = MetadataResponseTopic::default()
        .with_name(Some(topic_name("orders")))
        .with_partitions(vec![partition]);
    MetadataResponse::default()
        .with_cluster_id(Some(StrBytes::from_static_str("c")))
        .with_controller_id(BrokerId(2))
        .with_brokers(vec![broker(2, 9192), broker(1, 9092)])
        .with_topics(vec![topic])
}

#[tokio::test]
async fn the_admin_client_reads_controller_brokers_and_partitions_from_a_metadata_response() {
    let (listener, addr) = listen().await;
    let serving = serve(listener, |request| {
        let RequestKind::Metadata(asked) = request else {
            panic!("not a Metadata request");
        };
        assert!(!asked.allow_auto_topic_creation);
        assert_eq!(asked.topics.unwrap().len(), 1);
        ResponseKind::Metadata(described())
    });
    let (view, ()) = tokio::join!(metadata(&addr, Some(&["orders"]), SOON), serving);
    let view = view.unwrap();
    assert_eq!(view.controller, Some(NodeId(2)));
    assert_eq!(
        view.addr(NodeId(1)),
        Some(BrokerProfile::anonymous().on_loopback(9092))
    );
    assert_eq!(view.leader("orders", 0), None);
    let partition = view.topic("orders").unwrap().partition(0).unwrap();
    assert_eq!(partition.epoch, 4);
    assert_eq!(partition.isr, [NodeId(2)]);
    assert_eq!(partition.error, Some(ErrorCode(5)));
}

#[tokio::test]
async fn a_rejected_topic_creation_returns_the_brokers_error_code_and_message() {
    let (listener, addr) = listen().await;
    let serving = serve(listener, |request| {
        let RequestKind::CreateTopics(asked) = request else {
            panic!("not a CreateTopics request");
        };
        assert_eq!(asked.topics[0].num_partitions, -1);
        assert_eq!(asked.topics[0].replication_factor, 3);
        let refused = CreatableTopicResult::default()
            .with_error_code(36)
            .with_error_message(Some(StrBytes::from_static_str("there is one")));
        ResponseKind::CreateTopics(CreateTopicsResponse::default().with_topics(vec![refused]))
    });
    let topic = NewTopic {
        name: "orders".to_owned(),
        replication_factor: Some(3),
        ..NewTopic::default()
    };
    let creating = async { Admin::connect(&addr, SOON).await?.create_topic(topic).await };
    let (created, ()) = tokio::join!(creating, serving);
    let error: CallError = created.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::TOPIC_EXISTS));
    assert!(error.to_string().ends_with("(36): there is one"));
}

#[tokio::test]
async fn the_admin_client_rejects_a_create_topics_response_that_omits_the_requested_topic() {
    let (listener, addr) = listen().await;
    let serving = serve(listener, |_| {
        ResponseKind::CreateTopics(CreateTopicsResponse::default())
    });
    let creating = async {
        let admin = Admin::connect(&addr, SOON).await?;
        admin.create_topic(NewTopic::default()).await
    };
    let (created, ()) = tokio::join!(creating, serving);
    let error = created.unwrap_err();
    assert!(matches!(
        error,
        CallError::Client(ClientError::Malformed { .. })
    ));
}
