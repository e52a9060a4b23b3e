//! An injected error is one that Kafka could give: the cluster is in the state that the error reports.

use chronik_client::admin::{Admin, CoordinatorOf, ProducerIdentity};
use chronik_client::producer::{Acks, now_ms, produce_request};
use chronik_client::transactions::{TransactionProtocol, TransactionalProducer, init_request};
use chronik_client::{BrokerAddress, BrokerProfile};
use chronik_protocol::records::{BatchBuilder, TransactionResult};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, EndTxnRequest, GroupId,
    InitProducerIdResponse, MetadataRequest, OffsetCommitRequest, TopicName, TransactionalId,
};

use crate::support::cluster::{SOON, broker_at};
use crate::support::user::User;
use crate::support::wait::until;

/// One node with the topic `a`.
struct RelayedNode {
    user: User,
    relay: BrokerAddress,
    node: BrokerAddress,
}

impl RelayedNode {
    fn start() -> Self {
        let user = User::new();
        let status = user.up(&["--nodes", "1", "--client-links"]);
        user.script("chronik-dev topic create a --partitions 1");
        let port = status["nodes"][0]["ports"]["kafka"].as_u64().unwrap();
        Self {
            relay: broker_at(status["bootstrap"].as_str().unwrap()),
            node: BrokerProfile::anonymous().on_loopback(port as u16),
            user,
        }
    }

    async fn connect(&self) -> Admin {
        Admin::connect(&self.relay, SOON).await.unwrap()
    }

    fn fail_once(&self, request_and_error: &str) {
        self.user.script(&format!(
            "chronik-dev net fail {request_and_error} --count 1"
        ));
    }
}

async fn start_producer(broker: &Admin, id: &TransactionalId) -> InitProducerIdResponse {
    until("the producer has an id", async || {
        drop(
            broker
                .find_coordinator(CoordinatorOf::TransactionalId, id)
                .await,
        );
        let started = broker.call(init_request(id, SOON)).await.unwrap();
        (started.error_code == 0)
            .then(|| started.clone())
            .ok_or(format!("{started:?}"))
    })
    .await
}

#[tokio::test]
async fn a_relay_offers_the_same_request_versions_as_its_node() {
    let cluster = RelayedNode::start();
    let offered = async |address| {
        let broker = Admin::connect(address, SOON).await.unwrap();
        broker
            .call(ApiVersionsRequest::default())
            .await
            .unwrap()
            .api_keys
    };
    assert_eq!(offered(&cluster.relay).await, offered(&cluster.node).await);
}

#[tokio::test]
async fn a_write_is_stored_exactly_if_its_error_says_that_it_may_be() {
    let cluster = RelayedNode::start();
    let broker = cluster.connect().await;
    for (name, error) in [
        ("NOT_LEADER_OR_FOLLOWER", ResponseError::NotLeaderOrFollower),
        (
            "NOT_LEADER_OR_FOLLOWER/executed",
            ResponseError::NotLeaderOrFollower,
        ),
        ("NOT_ENOUGH_REPLICAS", ResponseError::NotEnoughReplicas),
        (
            "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
            ResponseError::NotEnoughReplicasAfterAppend,
        ),
    ] {
        cluster.fail_once(&format!("produce {name}"));
        let mut batch = BatchBuilder::new();
        batch.push(now_ms(), None, Some(name.as_bytes()), &[]);
        let request = produce_request("a", [(0, batch.build())], Acks::All, SOON);
        let response = broker.call(request).await.unwrap();
        let result = &response.responses[0].partition_responses[0];
        assert_eq!(result.error_code, error.code());
    }
    assert_eq!(
        cluster
            .user
            .script("chronik-dev consume a --from-beginning"),
        "NOT_LEADER_OR_FOLLOWER/executed\nNOT_ENOUGH_REPLICAS_AFTER_APPEND\n"
    );
}

#[tokio::test]
async fn the_leader_after_leader_not_available_has_a_higher_epoch() {
    let cluster = RelayedNode::start();
    let broker = cluster.connect().await;
    let partition = async || {
        let all_topics = MetadataRequest::default().with_topics(None);
        let metadata = broker.call(all_topics).await.unwrap();
        metadata.topics[0].partitions[0].clone()
    };
    cluster.fail_once("metadata LEADER_NOT_AVAILABLE");
    let without_leader = partition().await;
    let with_leader = partition().await;
    assert_eq!(without_leader.leader_id.0, -1);
    assert_eq!(with_leader.leader_id.0, 1);
    assert!(without_leader.leader_epoch < with_leader.leader_epoch);
}

/// Joins the group `g` with the protocol of KIP-848, and returns the member's next heartbeat.
async fn join_group(cluster: &RelayedNode, broker: &Admin) -> ConsumerGroupHeartbeatRequest {
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId("g".into()))
        .with_member_id("member".into())
        .with_rebalance_timeout_ms(30_000)
        .with_subscribed_topic_names(Some(vec![TopicName("a".into())]))
        .with_topic_partitions(Some(Vec::new()));
    let epoch = until("the member has joined", async || {
        cluster.user.run(&["group", "describe", "g"]);
        let joined = broker.call(join.clone()).await.unwrap();
        (joined.error_code == 0)
            .then_some(joined.member_epoch)
            .ok_or(format!("{joined:?}"))
    })
    .await;
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(join.group_id)
        .with_member_id(join.member_id)
        .with_member_epoch(epoch)
}

#[tokio::test]
async fn a_member_whose_epoch_is_said_to_be_stale_gets_a_new_one() {
    let cluster = RelayedNode::start();
    let broker = cluster.connect().await;
    let heartbeat = join_group(&cluster, &broker).await;
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName("a".into()))
        .with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(heartbeat.group_id.clone())
        .with_member_id(heartbeat.member_id.clone())
        .with_generation_id_or_member_epoch(heartbeat.member_epoch)
        .with_topics(vec![topic]);

    cluster.fail_once("offset-commit STALE_MEMBER_EPOCH");
    let refused = broker.call(commit).await.unwrap();
    assert_eq!(
        refused.topics[0].partitions[0].error_code,
        ResponseError::StaleMemberEpoch.code()
    );
    until("the member has a new epoch", async || {
        let response = broker.call(heartbeat.clone()).await.unwrap();
        (response.error_code == 0 && response.member_epoch > heartbeat.member_epoch)
            .then_some(())
            .ok_or(format!("{response:?}"))
    })
    .await;
    assert_eq!(broker.member_ids("g").await.unwrap(), ["member"]);
}

#[tokio::test]
async fn a_member_that_is_said_to_be_unknown_is_removed() {
    let cluster = RelayedNode::start();
    let broker = cluster.connect().await;
    let heartbeat = join_group(&cluster, &broker).await;
    let code = async || broker.call(heartbeat.clone()).await.unwrap().error_code;

    cluster.fail_once("consumer-group-heartbeat NOT_COORDINATOR");
    assert_eq!(
        [code().await, code().await],
        [ResponseError::NotCoordinator.code(), 0]
    );
    cluster.fail_once("consumer-group-heartbeat UNKNOWN_MEMBER_ID");
    assert_eq!(
        [code().await, code().await],
        [ResponseError::UnknownMemberId.code(); 2]
    );
}

#[tokio::test]
async fn a_producer_that_is_said_to_be_fenced_is_fenced() {
    let cluster = RelayedNode::start();
    let broker = cluster.connect().await;
    let id = TransactionalId("t".into());
    let producer = start_producer(&broker, &id).await;
    let commit = EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(true);
    let code = async || broker.call(commit.clone()).await.unwrap().error_code;

    assert_ne!(code().await, ResponseError::ProducerFenced.code());
    cluster.fail_once("end-txn PRODUCER_FENCED");
    assert_eq!(
        [code().await, code().await],
        [ResponseError::ProducerFenced.code(); 2]
    );
}

#[tokio::test]
async fn a_write_that_gets_not_enough_replicas_opens_its_transaction_only_with_kip_890() {
    let cluster = RelayedNode::start();
    let broker = cluster.connect().await;
    for (protocol, expected) in [
        (
            TransactionProtocol::Classic,
            ResponseError::InvalidTxnState.code(),
        ),
        (TransactionProtocol::NewEpochs, 0),
    ] {
        let id = TransactionalId("t".into());
        let started = start_producer(&broker, &id).await;
        let identity = ProducerIdentity {
            id: started.producer_id.0,
            epoch: started.producer_epoch,
        };
        let mut batch = BatchBuilder::new()
            .producer(identity.id, identity.epoch, 0)
            .transactional();
        batch.push(now_ms(), None, Some(b"order"), &[]);
        let write = produce_request("a", [(0, batch.build())], Acks::All, SOON);
        let producer = TransactionalProducer {
            id,
            protocol,
            identity,
        };

        cluster.fail_once("produce NOT_ENOUGH_REPLICAS");
        broker.call(producer.produce_request(write)).await.unwrap();
        // Only an open transaction can commit.
        let commit = producer.end_request(TransactionResult::Commit);
        assert_eq!(broker.call(commit).await.unwrap().error_code, expected);
    }
}
