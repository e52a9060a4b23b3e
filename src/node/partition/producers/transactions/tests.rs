use chronik_model::defaults::PRODUCER_ID_EXPIRATION;
use proptest::prelude::*;

use super::super::{BatchKey, SequenceCheck};
use super::*;
use crate::partition::producers::tests::clock;

const PRODUCER: i64 = 7;

fn marker(result: TransactionResult) -> Marker {
    Marker {
        producer_id: PRODUCER,
        producer_epoch: 0,
        coordinator_epoch: 3,
        result,
        outcome: None,
    }
}

fn key(epoch: i16, sequence: i32) -> BatchKey {
    BatchKey {
        producer: PRODUCER,
        epoch,
        first: sequence,
        last: sequence,
    }
}

/// A table with one transactional batch at offset 10.
fn opened() -> ProducerTable {
    let mut table = ProducerTable::default();
    append(&mut table, PRODUCER, 10);
    table
}

fn append(table: &mut ProducerTable, producer: i64, offset: i64) {
    let key = BatchKey {
        producer,
        ..key(0, offset as i32)
    };
    table.record_batch(&key, offset);
    table.open_transaction(producer, offset);
}

fn restored(table: &ProducerTable) -> ProducerTable {
    let mut out = BytesMut::new();
    table.encode(&mut out);
    ProducerTable::decode(&mut out.freeze()).unwrap()
}

#[test]
fn a_commit_marker_lets_the_last_stable_offset_advance() {
    let mut table = opened();
    append(&mut table, PRODUCER, 11);
    assert_eq!(table.first_unstable_offset(), Some(10));
    table.end_transaction(&marker(TransactionResult::Commit), 12);
    assert_eq!(table.first_unstable_offset(), None);
    assert_eq!(table.aborted_between(0, 100), []);
}

#[test]
fn the_producer_table_lists_the_aborted_transactions_in_an_offset_range() {
    let mut table = opened();
    append(&mut table, 8, 11);
    append(&mut table, PRODUCER, 12);
    table.end_transaction(&marker(TransactionResult::Abort), 13);
    assert_eq!(table.first_unstable_offset(), Some(11));
    let later = Marker {
        producer_id: 8,
        ..marker(TransactionResult::Abort)
    };
    table.end_transaction(&later, 14);
    let firsts = |table: &ProducerTable, from, end| {
        table
            .aborted_between(from, end)
            .into_iter()
            .map(|transaction| transaction.first_offset)
            .collect::<Vec<_>>()
    };
    assert_eq!(firsts(&table, 0, 100), [10, 11]);
    assert_eq!(firsts(&table, 0, 10), [] as [i64; 0]);
    assert_eq!(firsts(&table, 0, 11), [10]);
    assert_eq!(firsts(&table, 13, 14), [10, 11]);
    assert_eq!(firsts(&table, 14, 15), [11]);
    table.drop_aborted_below(14);
    assert_eq!(firsts(&table, 0, 100), [11]);
}

#[test]
fn a_transaction_marker_fences_older_producer_and_coordinator_epochs() {
    let mut table = opened();
    let newer = Marker {
        producer_epoch: 1,
        ..marker(TransactionResult::Abort)
    };
    table.end_transaction(&newer, 11);
    let check = |key| table.check(&key, [].iter(), i64::MAX);
    let fenced = Err(ResponseError::InvalidProducerEpoch);
    assert_eq!(check(key(0, 11)), fenced);
    assert_eq!(check(key(1, 0)), Ok(SequenceCheck::Fresh));
    let gap = Err(ResponseError::OutOfOrderSequenceNumber);
    assert_eq!(check(key(1, 11)), gap, "a new epoch begins at sequence 0");
    let late = table.check_marker(&marker(TransactionResult::Commit));
    assert_eq!(late, Err(ResponseError::InvalidProducerEpoch));
    let former = Marker {
        coordinator_epoch: 2,
        ..newer
    };
    let fenced = Err(ResponseError::TransactionCoordinatorFenced);
    assert_eq!(table.check_marker(&former), fenced);
    let repeated = table.check_marker(&newer);
    assert_eq!(repeated, Ok(SequenceCheck::Fresh), "an admin may repeat it");
}

#[test]
fn a_duplicate_commit_marker_does_not_end_the_next_transaction_of_the_producer() {
    let numbered = |outcome| Marker {
        outcome: Some(outcome),
        ..marker(TransactionResult::Commit)
    };
    let mut table = opened();
    assert_eq!(table.check_marker(&numbered(5)), Ok(SequenceCheck::Fresh));
    table.end_transaction(&numbered(5), 11);
    append(&mut table, PRODUCER, 12);
    for table in [&table, &restored(&table)] {
        let repeated = table.check_marker(&numbered(5));
        assert_eq!(repeated, Ok(SequenceCheck::Duplicate(11)));
        assert_eq!(table.check_marker(&numbered(8)), Ok(SequenceCheck::Fresh));
    }
    table.end_transaction(&marker(TransactionResult::Abort), 13);
    let late = table.check_marker(&numbered(4));
    assert_eq!(late, Ok(SequenceCheck::Duplicate(13)));
}

#[test]
fn producer_sequence_numbers_continue_from_one_transaction_to_the_next() {
    let mut table = opened();
    table.end_transaction(&marker(TransactionResult::Commit), 11);
    let next = table.check(&key(0, 11), [].iter(), 0);
    assert_eq!(next, Ok(SequenceCheck::Fresh));
}

#[test]
fn a_batch_is_rejected_if_its_transaction_ends_between_verification_and_append() {
    let mut table = opened();
    let guard = table.transaction_guard(PRODUCER);
    assert!(guard.is_open(0) && !guard.is_open(1));
    assert_eq!(table.check_transaction(PRODUCER, Some(guard)), Ok(()));
    let mixed = Err(ResponseError::InvalidTxnState);
    assert_eq!(table.check_transaction(PRODUCER, None), mixed);
    table.end_transaction(&marker(TransactionResult::Commit), 11);
    let late = Err(ResponseError::NotEnoughReplicas);
    assert_eq!(table.check_transaction(PRODUCER, Some(guard)), late);
    assert_eq!(table.check_transaction(PRODUCER, None), Ok(()));
    let verified = table.transaction_guard(PRODUCER);
    assert!(!verified.is_open(0));
    assert_eq!(table.check_transaction(PRODUCER, Some(verified)), Ok(()));
}

#[test]
fn a_transactional_batch_is_rejected_if_an_abort_marker_overtook_it() {
    let mut table = ProducerTable::default();
    let guard = table.transaction_guard(PRODUCER);
    table.end_transaction(&marker(TransactionResult::Abort), 5);
    assert_eq!(table.aborted_between(0, 100), []);
    let late = table.check_transaction(PRODUCER, Some(guard));
    assert_eq!(late, Err(ResponseError::NotEnoughReplicas));
    let next = table.check(&key(0, 0), [].iter(), 0);
    assert_eq!(next, Ok(SequenceCheck::Fresh));
}

#[test]
fn a_producer_with_an_open_transaction_never_expires() {
    const DAY: i64 = PRODUCER_ID_EXPIRATION.as_millis() as i64;
    let mut table = ProducerTable::default();
    append(&mut table, PRODUCER, 10);
    table.set_time(clock(DAY));
    table.set_time(clock(9 * DAY));
    assert_eq!(table.first_unstable_offset(), Some(10));
    assert!(table.transaction_guard(PRODUCER).is_open(0));
    table.end_transaction(&marker(TransactionResult::Abort), 11);
    table.set_time(clock(10 * DAY));
    table.set_time(clock(18 * DAY));
    assert_eq!(table.states().count(), 0);
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Append(i64),
    End(i64, TransactionResult),
}

fn event() -> impl Strategy<Value = Event> {
    let result = prop_oneof![
        Just(TransactionResult::Abort),
        Just(TransactionResult::Commit)
    ];
    prop_oneof![
        2 => (0..4_i64).prop_map(Event::Append),
        1 => (0..4_i64, result).prop_map(|(producer, result)| Event::End(producer, result)),
    ]
}

/// The result of the transaction that each record belongs to; `None` if it is open.
fn outcomes(events: &[Event]) -> Vec<(i64, i64, Option<TransactionResult>)> {
    let records = events.iter().zip(0..).filter_map(|(event, offset)| {
        let Event::Append(producer) = *event else {
            return None;
        };
        let later = &events[offset as usize..];
        let end = later.iter().find_map(|event| match event {
            Event::End(ended, result) if *ended == producer => Some(*result),
            _ => None,
        });
        Some((producer, offset, end))
    });
    records.collect()
}

proptest! {
    /// Applies a log with a restart in its middle, and reads it as a `read_committed` consumer.
    #[test]
    fn the_last_stable_offset_and_aborted_ranges_are_correct_after_random_transactions(
        events in proptest::collection::vec(event(), 1..60),
        restart in 0..60_usize,
    ) {
        let mut table = ProducerTable::default();
        for (index, event) in events.iter().enumerate() {
            if index == restart {
                table = restored(&table);
            }
            let offset = index as i64;
            match *event {
                Event::Append(producer) => append(&mut table, producer, offset),
                Event::End(producer_id, result) => {
                    let marker = Marker { producer_id, ..marker(result) };
                    table.end_transaction(&marker, offset);
                }
            }
        }
        let end = events.len() as i64;
        let stable = table.first_unstable_offset().unwrap_or(end);
        let aborted = table.aborted_between(0, stable);
        prop_assert!(aborted.is_sorted_by_key(|transaction| transaction.first_offset));
        let outcomes = outcomes(&events);
        let open = outcomes.iter().find(|record| record.2.is_none());
        prop_assert_eq!(stable, open.map_or(end, |record| record.1));
        for (producer, offset, result) in outcomes {
            let is_aborted = aborted.iter().any(|transaction| {
                transaction.producer_id == producer
                    && (transaction.first_offset..transaction.last_offset).contains(&offset)
            });
            if offset < stable {
                prop_assert_eq!(is_aborted, result == Some(TransactionResult::Abort));
            }
        }
    }
}

#[test]
fn a_partition_accepts_abort_markers_after_the_coordinator_loses_log_entries() {
    let numbered = |coordinator_epoch, outcome| Marker {
        coordinator_epoch,
        outcome: Some(outcome),
        ..marker(TransactionResult::Abort)
    };
    let mut table = opened();
    table.end_transaction(&numbered(3, 30), 11);
    for (outcome, offset) in [(5, 12), (8, 14)] {
        append(&mut table, PRODUCER, offset);
        assert_eq!(
            table.check_marker(&numbered(4, outcome)),
            Ok(SequenceCheck::Fresh)
        );
        table.end_transaction(&numbered(4, outcome), offset + 1);
        assert_eq!(table.first_unstable_offset(), None);
    }
}

#[test]
fn a_partition_deduplicates_transaction_markers_resent_after_data_loss() {
    let mut table = opened();
    let first = Marker {
        outcome: Some(5),
        ..marker(TransactionResult::Commit)
    };
    table.end_transaction(&first, 11);
    append(&mut table, PRODUCER, 12);
    let restored = |outcome| Marker {
        coordinator_epoch: Marker::RESTORED,
        outcome,
        ..first
    };
    let check = |outcome| table.check_marker(&restored(outcome));
    assert_eq!(check(Some(5)), Ok(SequenceCheck::Duplicate(11)));
    assert_eq!(check(Some(8)), Ok(SequenceCheck::Fresh));
    assert_eq!(
        check(None),
        Err(ResponseError::TransactionCoordinatorFenced)
    );
}
