use bytes::BytesMut;
use chronik_model::NodeId;
use chronik_protocol::records::{BatchBuilder, patch};
use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::messages::{ApiKey, BrokerId, ResponseKind, TopicName};

use super::super::fixture::{Fixture, encodes_at_all_versions};
use super::super::text;
use super::super::view::LeaderHint;
use super::*;
use crate::cluster::Leadership;
use crate::partition::AbortedTransaction;

/// A batch of `count` records at an offset.
fn batch(base_offset: i64, count: usize) -> Bytes {
    let mut builder = BatchBuilder::new();
    for _ in 0..count {
        builder.push(1, None, Some(b"value"), &[]);
    }
    let mut bytes = BytesMut::from(&builder.build()[..]);
    patch(&mut bytes, base_offset, 3);
    bytes.freeze()
}

fn found(records: Bytes, high_watermark: i64) -> FetchPartitionData {
    let offsets = Offsets {
        log_start: 1,
        last_stable: high_watermark,
        high_watermark,
        log_end: high_watermark + 5,
        tombstones_upto: 0,
    };
    FetchPartitionData::new(records, offsets)
}

fn asks(partitions: usize) -> FetchRequest {
    let partitions = (0..partitions as i32).map(|index| {
        FetchPartition::default()
            .with_partition(index)
            .with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default()
        .with_topic(TopicName(text("a")))
        .with_topic_id(TopicId::random().0)
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_min_bytes(1)
        .with_topics(vec![topic])
}

fn answers() -> Vec<PartitionResult> {
    let parted = FetchPartitionData {
        diverging: Some((2, 7)),
        ..FetchPartitionData::new(Bytes::new(), Offsets::default())
    };
    vec![
        Ok(found(batch(5, 2), 7)),
        Err(ResponseError::NotLeaderOrFollower),
        Ok(parted),
    ]
}

fn hint() -> Option<LeaderHint> {
    let leadership = Leadership {
        leader: Some(NodeId(2)),
        epoch: 9,
        isr: Vec::new(),
    };
    LeaderHint::of(&Fixture::new().spec, &leadership)
}

#[test]
fn the_fetch_response_can_be_encoded_in_every_api_version() {
    encodes_at_all_versions(ApiKey::Fetch, |version| {
        let request = asks(3);
        let committed = request.clone().with_isolation_level(1);
        let error = ResponseError::FetchSessionIdNotFound;
        vec![
            ResponseKind::Fetch(respond::respond(version, &request, answers(), |_, _| {
                hint()
            })),
            ResponseKind::Fetch(respond::respond(version, &committed, answers(), |_, _| {
                None
            })),
            ResponseKind::Fetch(respond::error_response(version, &request, error)),
        ]
    });
}

#[test]
fn a_fetch_response_has_topic_ids_instead_of_topic_names_from_version_13() {
    let request = asks(3);
    let by_name = respond::respond(12, &request, answers(), |_, _| None);
    assert_eq!(by_name.responses[0].topic.as_str(), "a");
    assert!(by_name.responses[0].topic_id.is_nil());
    let by_id = respond::respond(13, &request, answers(), |_, _| None);
    assert_eq!(by_id.responses[0].topic.as_str(), "");
    assert_eq!(by_id.responses[0].topic_id, request.topics[0].topic_id);
}

#[test]
fn only_a_read_committed_fetch_lists_aborted_transactions() {
    let aborted = |data: FetchPartitionData| {
        let mut response = respond::respond(12, &asks(1), vec![Ok(data)], |_, _| None);
        let data = response.responses.remove(0).partitions.remove(0);
        let aborted = data.aborted_transactions?;
        Some(
            aborted
                .iter()
                .map(|transaction| (transaction.producer_id.0, transaction.first_offset))
                .collect::<Vec<_>>(),
        )
    };
    let transaction = AbortedTransaction {
        producer_id: 7,
        first_offset: 3,
        last_offset: 9,
    };
    let data = found(batch(5, 2), 9);
    assert_eq!(aborted(data.clone()), None);
    let below = |end| {
        assert_eq!(end, 7);
        vec![transaction]
    };
    let committed = data.clone().with_aborted_transactions(5, below, || 5);
    assert_eq!(aborted(committed.unwrap()), Some(vec![(7, 3)]));
    let nothing = found(Bytes::new(), 9).with_aborted_transactions(5, below, || 5);
    assert_eq!(aborted(nothing.unwrap()), Some(Vec::new()));
    // Retention has deleted the first record meanwhile, and with it perhaps the transaction.
    let deleted = data.with_aborted_transactions(5, |_| Vec::new(), || 6);
    assert_eq!(deleted, Err(ResponseError::OffsetOutOfRange));
}

#[test]
fn a_read_committed_fetch_waits_for_more_data_at_the_last_stable_offset() {
    let mut data = found(batch(5, 2), 9);
    data.offsets.last_stable = 7;
    let request = asks(1).with_min_bytes(1 << 20).with_max_bytes(i32::MAX);
    assert!(is_complete(&request, &[Ok(data.clone())]));
    let committed = data.with_aborted_transactions(5, |_| Vec::new(), || 0);
    assert!(!is_complete(&request, &[committed]));
}

#[test]
fn the_response_has_the_offsets_or_the_error_of_each_partition() {
    let response = respond::respond(16, &asks(3), answers(), |_, _| hint());
    let [found, lost, parted] = &response.responses[0].partitions[..] else {
        panic!("three partitions")
    };
    assert_eq!((found.high_watermark, found.last_stable_offset), (7, 7));
    assert_eq!(
        (found.log_start_offset, found.preferred_read_replica.0),
        (1, -1)
    );
    assert_eq!((lost.error_code, lost.high_watermark), (6, -1));
    assert_eq!(
        (
            lost.current_leader.leader_id.0,
            lost.current_leader.leader_epoch
        ),
        (2, 9)
    );
    assert_eq!(lost.records, Some(Bytes::new()));
    assert_eq!(found.current_leader.leader_id, -1);
    assert_eq!(
        (
            parted.diverging_epoch.epoch,
            parted.diverging_epoch.end_offset
        ),
        (2, 7)
    );
    assert_eq!(response.node_endpoints.len(), 1);
    assert_eq!(response.session_id, 0);
    let older = respond::respond(15, &asks(3), answers(), |_, _| hint());
    assert_eq!(older.node_endpoints, []);
}

#[test]
fn a_fetch_response_names_the_current_leader_only_for_leadership_errors() {
    let named = |error, hint: Option<LeaderHint>| {
        let response = respond::respond(16, &asks(1), vec![Err(error)], |_, _| hint.clone());
        let leader = &response.responses[0].partitions[0].current_leader;
        let nodes = response.node_endpoints.iter().map(|node| node.node_id.0);
        (leader.leader_id.0, nodes.collect::<Vec<i32>>())
    };
    let fenced = ResponseError::FencedLeaderEpoch;
    assert_eq!(named(fenced, hint()), (2, vec![2]));
    assert_eq!(named(fenced, None), (-1, vec![]));
    assert_eq!(named(ResponseError::OffsetOutOfRange, hint()), (-1, vec![]));
}

#[test]
fn fetches_with_a_replica_id_are_rejected() {
    let request = asks(1);
    assert!(is_from_consumer(12, &request));
    let replica = request.clone().with_replica_id(BrokerId(2));
    assert!(!is_from_consumer(12, &replica));
    let state = ReplicaState::default().with_replica_id(BrokerId(2));
    let replica = request.clone().with_replica_state(state);
    assert!(!is_from_consumer(15, &replica));
    let refused = respond::error_response(4, &request, ResponseError::ClusterAuthorizationFailed);
    assert_eq!(refused.responses[0].partitions[0].error_code, 31);
}

#[test]
fn a_fetch_completes_when_min_bytes_are_available_or_a_partition_fails() {
    let request = asks(2).with_min_bytes(100);
    let small = || Ok(found(batch(5, 1), 6));
    assert!(!is_complete(
        &request,
        &[small(), Ok(found(Bytes::new(), 6))]
    ));
    assert!(is_complete(
        &request,
        &[small(), Err(ResponseError::FencedLeaderEpoch)]
    ));
    assert!(is_complete(&request, &[Ok(found(batch(5, 20), 25))]));
    assert!(is_complete(
        &request.clone().with_min_bytes(0),
        &[Ok(found(Bytes::new(), 6))]
    ));
    assert!(is_complete(&request, &[]));
}

#[test]
fn a_fetch_truncated_by_max_bytes_does_not_wait_for_min_bytes() {
    let request = asks(1).with_min_bytes(1 << 20);
    assert!(is_complete(&request, &[Ok(found(batch(5, 1), 7))]));
    assert!(!is_complete(&request, &[Ok(found(batch(5, 2), 7))]));
    let two = Bytes::from([batch(5, 1), batch(6, 3)].concat());
    assert!(!is_complete(&request, &[Ok(found(two.clone(), 9))]));
    assert!(is_complete(&request, &[Ok(found(two, 10))]));
}

#[test]
fn a_fetch_returns_once_max_bytes_is_reached_even_if_min_bytes_is_larger() {
    let request = asks(1).with_min_bytes(i32::MAX).with_max_bytes(50);
    assert!(is_complete(&request, &[Ok(found(batch(5, 1), 6))]));
}

#[test]
fn only_the_first_batch_of_a_fetch_response_can_exceed_the_size_limit() {
    let mut budget = FetchBudget::new(100);
    let large = Bytes::from(vec![0; 150]);
    assert_eq!(budget.limit(0), Some(0));
    assert_eq!(budget.accept(large.clone(), 0).len(), 150);
    assert_eq!(budget.limit(1 << 20), None);
    let mut budget = FetchBudget::new(100);
    assert!(budget.accept(Bytes::new(), 60).is_empty());
    assert_eq!(budget.accept(large.slice(..60), 60).len(), 60);
    assert_eq!(budget.limit(60), Some(40));
    assert!(budget.accept(large.slice(..30), 20).is_empty());
    assert_eq!(budget.accept(large.slice(..40), 60).len(), 40);
    assert_eq!(budget.limit(60), None);
}

#[test]
fn a_fetch_reads_no_more_partitions_once_a_batch_does_not_fit_in_the_response() {
    let records = batch(0, 1);
    let most = i32::MAX;
    let mut budget = FetchBudget::new(records.len() + 1);
    assert_eq!(budget.accept(records.clone(), most), records);
    assert_eq!(budget.limit(most), Some(1));
    assert!(budget.accept(records, most).is_empty());
    assert_eq!(budget.limit(most), None);
}

#[test]
fn a_fetch_past_the_end_of_its_last_fetched_epoch_returns_where_the_logs_diverge() {
    let requested = FetchPartition::default().with_fetch_offset(10);
    let judge = |epoch, end: (i32, i64)| {
        let requested = requested.clone().with_last_fetched_epoch(epoch);
        diverging_epoch(&requested, || end).map_err(|error| error.code())
    };
    assert_eq!(judge(-1, (-1, -1)), Ok(None));
    assert_eq!(judge(3, (3, 10)), Ok(None));
    assert_eq!(judge(3, (3, 9)), Ok(Some((3, 9))));
    assert_eq!(judge(3, (2, 20)), Ok(Some((2, 20))));
    assert_eq!(judge(3, (-1, -1)), Err(1));
}

#[test]
fn the_max_wait_ms_of_a_fetch_is_capped_at_the_connection_idle_timeout() {
    let wait = |millis| wait_of(&FetchRequest::default().with_max_wait_ms(millis));
    assert_eq!(wait(-1), Duration::ZERO);
    assert_eq!(wait(500), Duration::from_millis(500));
    assert_eq!(wait(i32::MAX), defaults::CONNECTION_IDLE);
}

#[test]
fn a_read_committed_fetch_stops_at_the_first_batch_after_a_missing_abort_marker() {
    use chronik_protocol::records::{BatchBuilder, patch};

    use crate::partition::AbortedTransaction;

    let batch_at = |offset, mut builder: BatchBuilder| {
        builder.push(0, None, None, &[]);
        let mut batch = builder.build().to_vec();
        patch(&mut batch, offset, 0);
        batch
    };
    let plain = |offset| batch_at(offset, BatchBuilder::new());
    let marker = batch_at(1, BatchBuilder::new().control());
    let batches = [plain(0), marker, plain(5), plain(6)];
    for (marker_offset, kept) in [(1, 4), (3, 3), (5, 3), (8, 4)] {
        let aborted = AbortedTransaction {
            producer_id: 7,
            first_offset: 0,
            last_offset: marker_offset,
        };
        let data =
            found(batches.concat().into(), 9).with_aborted_transactions(0, |_| vec![aborted], || 0);
        assert_eq!(data.unwrap().records, batches[..kept].concat());
    }
}
