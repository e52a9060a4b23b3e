//! The transaction APIs over a real shard and a log in memory, at every supported version.

use std::sync::Arc;

use chronik_model::{NodeId, TopicId};
use chronik_protocol::api::supported_api;
use chronik_protocol::frame::{RequestHead, decode_response, encode_response};
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnResponse, ApiKey, DescribeTransactionsRequest, EndTxnRequest,
    InitProducerIdRequest, ListTransactionsRequest, ProducerId, ResponseKind, TopicName,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::coordinator::CoordinatorShard;
use crate::coordinator::memory_log::MemoryLog;
use crate::metadata::{MetadataImage, PartitionImage, Reassignment, RecordLoss, TopicImage};
use crate::transactions::api::{add_partitions, describe, end, init};
use crate::transactions::coordinators::CoordinatorLookup;

type Shard = Arc<CoordinatorShard<TransactionTable, MemoryLog>>;

/// A shard that leads, with an empty log.
fn leading() -> Shard {
    let log = Arc::new(MemoryLog::default());
    log.lead(1);
    over(log)
}

fn over(log: Arc<MemoryLog>) -> Shard {
    let shard = CoordinatorShard::new(
        log,
        || TransactionTable::new(&Settings::default()),
        Arc::default(),
    );
    let shard = Arc::new(shard);
    TaskTracker::new().spawn(Arc::clone(&shard).run(CancellationToken::new()));
    shard
}

#[expect(
    clippy::unnecessary_wraps,
    reason = "the form in which requests find it"
)]
fn lookup(shard: &Shard) -> CoordinatorLookup<MemoryLog> {
    Ok(Arc::clone(shard))
}

fn id(id: &'static str) -> TransactionalId {
    TransactionalId(StrBytes::from_static_str(id))
}

fn versions(key: ApiKey) -> impl Iterator<Item = i16> {
    let row = supported_api(key as i16).expect("the API is served");
    row.min..=row.max
}

/// Encodes a response and decodes it as a client does.
fn through_the_wire(key: ApiKey, version: i16, body: &ResponseKind) -> ResponseKind {
    let head = RequestHead {
        api_key: key as i16,
        api_version: version,
        correlation_id: 7,
    };
    let frame = encode_response(&head, body)
        .unwrap_or_else(|error| panic!("{key:?} v{version} does not encode: {error}"));
    decode_response(key, version, frame.slice(4..)).unwrap().1
}

/// Metadata with the topic "a" of two partitions.
fn image() -> MetadataImage {
    let partition = PartitionImage {
        extra_voter: None,
        replicas: vec![NodeId(1)],
        initializer: NodeId(1),
        added_at: 0,
        loss: RecordLoss::default(),
        reassignment: Reassignment::default(),
    };
    let topic = TopicImage {
        name: "a".to_owned(),
        id: TopicId::random(),
        partitions: vec![partition; 2],
        created_at: 0,
        next_producer_id: 0,
        configs: [].into(),
    };
    let mut image = MetadataImage::default();
    image.topics.insert(topic);
    image
}

const INIT: init::InitContext = init::InitContext {
    new_id: 9,
    max_timeout: chronik_model::defaults::MAX_TRANSACTION_TIMEOUT,
};

async fn session(shard: &Shard) -> Producer {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id("t")))
        .with_transaction_timeout_ms(TIMEOUT_MS);
    init::init(lookup(shard), 5, &request, INIT).await.unwrap()
}

fn partitions(producer: Producer, indexes: &[i32]) -> AddPartitionsToTxnTransaction {
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(TopicName(StrBytes::from_static_str("a")))
        .with_partitions(indexes.to_vec());
    AddPartitionsToTxnTransaction::default()
        .with_transactional_id(id("t"))
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic])
}

/// Adds partitions. Returns the error code of each, as a client of this version reads it.
async fn add(shard: &Shard, version: i16, asked: AddPartitionsToTxnTransaction) -> Vec<i16> {
    let result = add_partitions::add(lookup(shard), &image(), version, asked).await;
    let response = add_partitions::build_response(version, vec![result]);
    let body = ResponseKind::AddPartitionsToTxn(response);
    let ResponseKind::AddPartitionsToTxn(read) =
        through_the_wire(ApiKey::AddPartitionsToTxn, version, &body)
    else {
        panic!("another kind");
    };
    let AddPartitionsToTxnResponse {
        results_by_transaction,
        results_by_topic_v3_and_below: topics,
        ..
    } = read;
    results_by_transaction
        .into_iter()
        .flat_map(|transaction| transaction.topic_results)
        .chain(topics)
        .flat_map(|topic| topic.results_by_partition)
        .map(|result| result.partition_error_code)
        .collect()
}

fn end_context() -> end::EndContext {
    end::EndContext {
        new_id: -1,
        image: Arc::default(),
    }
}

fn ending(producer: Producer) -> EndTxnRequest {
    EndTxnRequest::default()
        .with_transactional_id(id("t"))
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_committed(true)
}

#[tokio::test]
async fn end_txn_commits_a_transaction_at_every_api_version() {
    for version in versions(ApiKey::EndTxn) {
        let shard = leading();
        let producer = session(&shard).await;
        let added = add(&shard, version, partitions(producer, &[0, 1])).await;
        assert_eq!(added, [0, 0]);
        let response = end::handle(
            lookup(&shard),
            version,
            &ending(producer),
            Ok(end_context()),
        )
        .await;
        let body = ResponseKind::EndTxn(response);
        let ResponseKind::EndTxn(read) = through_the_wire(ApiKey::EndTxn, version, &body) else {
            panic!("another kind");
        };
        assert_eq!(read.error_code, 0);
        if version >= 5 {
            assert_eq!((read.producer_id.0, read.producer_epoch), (producer.id, 1));
        }
        let unsent = shard
            .run_maintenance(|table, _| table.take_pending_markers())
            .unwrap();
        assert_eq!(unsent[0].marker.coordinator_epoch, 1);
        assert_eq!(unsent[0].partitions.len(), 2);
    }
}

/// A marker task ends when the node takes no appends. The coordinator may not notice such an
/// interruption before it is over, and has to start the task again all the same.
#[tokio::test]
async fn pending_transaction_markers_are_resent_when_the_coordinator_regains_leadership() {
    let log = Arc::new(MemoryLog::default());
    log.lead(1);
    let shard = over(Arc::clone(&log));
    let producer = session(&shard).await;
    add(&shard, 3, partitions(producer, &[0])).await;
    end::handle(lookup(&shard), 5, &ending(producer), Ok(end_context())).await;
    let unsent = || shard.run_maintenance(|table, _| table.take_pending_markers());
    assert_eq!(unsent().unwrap().len(), 1);
    log.become_follower();
    assert_eq!(unsent(), None);
    log.lead(1);
    let sent_again = async {
        while unsent().is_none_or(|unsent| unsent.is_empty()) {
            tokio::task::yield_now().await;
        }
    };
    let sent_again = tokio::time::timeout(Duration::from_secs(10), sent_again);
    sent_again.await.unwrap();
}

#[tokio::test]
async fn producer_fenced_replaces_invalid_producer_epoch_from_api_version_2_on() {
    let shard = leading();
    let old = session(&shard).await;
    session(&shard).await;
    for version in versions(ApiKey::AddPartitionsToTxn) {
        let code = if version < 2 { 47 } else { 90 };
        assert_eq!(add(&shard, version, partitions(old, &[0])).await, [code]);
        let ended = end::handle(lookup(&shard), version, &ending(old), Ok(end_context())).await;
        assert_eq!(ended.error_code, code);
    }
}

#[tokio::test]
async fn add_partitions_to_txn_adds_no_partition_if_one_is_unknown() {
    let shard = leading();
    let producer = session(&shard).await;
    let added = add(&shard, 3, partitions(producer, &[0, 2, -1])).await;
    assert_eq!(added, [55, 3, 3]);
    let verify = |indexes: &[i32]| partitions(producer, indexes).with_verify_only(true);
    assert_eq!(add(&shard, 5, verify(&[0])).await, [120]);
    add(&shard, 3, partitions(producer, &[1])).await;
    assert_eq!(add(&shard, 5, verify(&[0, 1])).await, [120, 0]);
}

#[test]
fn the_first_error_of_an_add_partitions_to_txn_response_skips_operation_not_attempted() {
    let codes = [0, 55, 3]
        .map(|code| AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code));
    let topic = AddPartitionsToTxnTopicResult::default().with_results_by_partition(codes.to_vec());
    let result = AddPartitionsToTxnResult::default().with_topic_results(vec![topic]);
    let response = add_partitions::build_response(5, vec![result]);
    // Producers retry this error, but not OPERATION_NOT_ATTEMPTED.
    let missing = Err(ResponseError::UnknownTopicOrPartition);
    assert_eq!(add_partitions::first_error(&response), missing);
}

#[tokio::test]
async fn invalid_transaction_requests_get_kafkas_error_codes() {
    let shard = leading();
    let request = |name: &str, timeout| {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(StrBytes::from_string(name.into()))))
            .with_transaction_timeout_ms(timeout)
    };
    for (name, timeout, code) in [
        ("", 1, 42),
        (&*"x".repeat(40_000), 1, 42),
        ("t", 0, 50),
        ("t", -1, 50),
        ("t", 900_001, 50),
    ] {
        let refused = init::init(lookup(&shard), 5, &request(name, timeout), INIT).await;
        assert_eq!(refused.unwrap_err().code(), code, "{timeout}");
    }
    let unknown = Producer { id: 1, epoch: 0 };
    assert_eq!(add(&shard, 3, partitions(unknown, &[0])).await, [49]);
    let ended = end::handle(lookup(&shard), 3, &ending(unknown), Ok(end_context())).await;
    assert_eq!(ended.error_code, 49);
    let nowhere: CoordinatorLookup<MemoryLog> = Err(ResponseError::NotCoordinator);
    let ended = end::handle(nowhere, 3, &ending(unknown), Ok(end_context())).await;
    assert_eq!(ended.error_code, 16);
}

#[tokio::test]
async fn describe_and_list_transactions_both_report_an_ongoing_transaction() {
    let shard = leading();
    let producer = session(&shard).await;
    add(&shard, 3, partitions(producer, &[1])).await;
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![
        id("t"),
        id("unknown"),
        id(""),
    ]);
    let described = describe::describe(|_| lookup(&shard), request).await;
    let body = ResponseKind::DescribeTransactions(described);
    let ResponseKind::DescribeTransactions(read) =
        through_the_wire(ApiKey::DescribeTransactions, 0, &body)
    else {
        panic!("another kind");
    };
    let states = read.transaction_states;
    assert_eq!(&*states[0].transaction_state, "Ongoing");
    assert_eq!(states[0].topics[0].partitions, [1]);
    assert_eq!((states[1].error_code, states[2].error_code), (105, 42));

    let text = StrBytes::from_static_str;
    for version in versions(ApiKey::ListTransactions) {
        for (states, pattern, found) in [
            (vec![], None, 1),
            (vec![text("Ongoing")], None, 1),
            (vec![text("Empty"), text("Odd")], None, 0),
            (vec![], Some(text("t|x")), 1),
            (vec![], Some(text("x")), 0),
        ] {
            let odd = usize::from(states.len() == 2);
            let request = ListTransactionsRequest::default()
                .with_state_filters(states)
                .with_transactional_id_pattern(pattern);
            let listed = describe::list(vec![Arc::clone(&shard)], request).await;
            assert_eq!(listed.transaction_states.len(), found);
            assert_eq!(listed.unknown_state_filters.len(), odd);
            through_the_wire(ApiKey::ListTransactions, version, &listed.into());
        }
    }
    let broken = ListTransactionsRequest::default().with_transactional_id_pattern(Some(text("(")));
    let refused = describe::list(vec![shard], broken).await;
    assert_eq!(refused.error_code, 128);
}

#[tokio::test]
async fn a_replaced_coordinator_does_not_answer_a_commit_from_its_old_state() {
    let log = Arc::new(MemoryLog::default());
    log.lead(1);
    let shard = over(Arc::clone(&log));
    let request = ending(session(&shard).await);
    let commit = || end::handle(lookup(&shard), 5, &request, Ok(end_context()));
    assert_eq!(
        commit().await.error_code,
        ResponseError::InvalidTxnState.code()
    );

    log.lose_leadership_silently();
    assert_eq!(
        commit().await.error_code,
        ResponseError::NotCoordinator.code()
    );
}
