use ResponseError as E;
use TransactionResult::{Abort, Commit};
use chronik_model::defaults::TRANSACTIONAL_ID_EXPIRATION;

use super::*;

#[test]
fn a_transaction_goes_from_empty_through_ongoing_and_prepare_commit_to_complete_commit() {
    let mut bench = Bench::new();
    let producer = bench.session();
    assert_eq!(producer.epoch, 0);
    assert_eq!(bench.state(), Some(TransactionState::Empty));
    bench.add(producer, 0).unwrap();
    bench.add(producer, 1).unwrap();
    assert_eq!(bench.state(), Some(TransactionState::Ongoing));
    let next = bench.end(producer, Commit).unwrap();
    assert_eq!((next.id, next.epoch), (producer.id, 1));
    assert_eq!(bench.state(), Some(TransactionState::PrepareCommit));
    let refused = bench.add(next, 0);
    assert_eq!(refused, Err(ResponseError::ConcurrentTransactions));
    let markers = bench.finish();
    assert_eq!(markers.len(), 1);
    assert_eq!(markers[0].partitions.len(), 2);
    let marker = markers[0].marker;
    assert_eq!((marker.producer_epoch, marker.result), (1, Commit));
    assert_eq!(bench.state(), Some(TransactionState::CompleteCommit));
    assert_eq!(bench.finish(), []);
    assert_eq!(bench.add(next, 0), Ok(next));
}

#[test]
fn an_old_version_of_end_txn_does_not_bump_the_producer_epoch() {
    let mut bench = Bench::new();
    let producer = bench.session();
    let too_early = bench.end_classic(producer, Commit);
    assert_eq!(too_early, Err(ResponseError::InvalidTxnState));
    bench.add(producer, 0).unwrap();
    assert_eq!(bench.end_classic(producer, Abort), Ok(producer));
    let again = bench.end_classic(producer, Abort);
    assert_eq!(again, Err(ResponseError::ConcurrentTransactions));
    bench.finish();
    assert_eq!(bench.end_classic(producer, Abort), Ok(producer));
    let other = bench.end_classic(producer, Commit);
    assert_eq!(other, Err(ResponseError::InvalidTxnState));
}

/// The table in Apache Kafka's coordinator: what an EndTxn gets that repeats the last one, or has
/// the current epoch, when no transaction is open.
#[test]
fn a_retried_end_txn_succeeds_only_if_it_repeats_the_original_commit_or_abort() {
    use ResponseError::{InvalidTxnState, ProducerFenced};
    // The state before, the result in the request, and the errors for a repetition and a new request.
    let rows = [
        (None, Abort, Some(ProducerFenced), None),
        (None, Commit, Some(ProducerFenced), Some(InvalidTxnState)),
        (Some(Abort), Abort, None, None),
        (
            Some(Abort),
            Commit,
            Some(InvalidTxnState),
            Some(InvalidTxnState),
        ),
        (Some(Commit), Abort, Some(InvalidTxnState), None),
        (Some(Commit), Commit, None, Some(InvalidTxnState)),
    ];
    for (before, result, repeated, new) in rows {
        for (is_repeated, expected) in [(true, repeated), (false, new)] {
            let mut bench = Bench::new();
            let mut last = bench.session();
            let mut current = last;
            if let Some(before) = before {
                bench.add(last, 0).unwrap();
                current = bench.end(last, before).unwrap();
                bench.finish();
            } else {
                current = bench.init(Some(current)).unwrap();
            }
            if !is_repeated {
                last = current;
            }
            let response = bench.end(last, result);
            let row = (before, result, is_repeated);
            assert_eq!(response.err(), expected, "{row:?}");
            if is_repeated && expected.is_none() {
                assert_eq!(response, Ok(current), "{row:?}");
            }
        }
    }
}

#[test]
fn init_producer_id_aborts_the_open_transaction_and_fences_the_old_producer() {
    let mut bench = Bench::new();
    let zombie = bench.session();
    bench.add(zombie, 0).unwrap();
    let first = bench.init(None);
    assert_eq!(first, Err(ResponseError::ConcurrentTransactions));
    assert_eq!(bench.state(), Some(TransactionState::PrepareAbort));
    let second = bench.init(None);
    assert_eq!(second, Err(ResponseError::ConcurrentTransactions));
    let markers = bench.finish();
    assert!(markers[0].marker.producer_epoch > zombie.epoch);
    assert_eq!(markers[0].marker.result, Abort);
    for result in [Abort, Commit] {
        let fenced = bench.end(zombie, result);
        assert_eq!(fenced, Err(ResponseError::ProducerFenced));
    }
    let successor = bench.init(None).unwrap();
    assert!(successor.epoch > markers[0].marker.producer_epoch);
    assert_eq!(bench.add(zombie, 0), Err(ResponseError::ProducerFenced));
    let recovering = bench.init(Some(zombie));
    assert_eq!(recovering, Err(ResponseError::ProducerFenced));
}

#[test]
fn reinitializing_a_producer_aborts_its_open_transaction() {
    let mut bench = Bench::new();
    let before = bench.session();
    bench.add(before, 0).unwrap();
    assert_eq!(bench.init(Some(before)), Err(E::ConcurrentTransactions));
    let marker = bench.finish()[0].marker;
    assert_eq!(marker.result, Abort);
    let after = bench.init(Some(before)).unwrap();
    assert!(after.epoch > before.epoch && after.epoch >= marker.producer_epoch);
    assert_eq!(bench.add(before, 0), Err(E::ProducerFenced));
    assert_eq!(bench.add(after, 0), Ok(after));
}

#[test]
fn a_retried_init_producer_id_request_does_not_bump_the_producer_epoch_again() {
    let mut bench = Bench::new();
    let first = bench.session();
    let second = bench.init(Some(first)).unwrap();
    assert_eq!((second.id, second.epoch), (first.id, 1));
    assert_eq!(bench.init(Some(first)), Ok(second), "a repeated request");
    let stranger = Producer { id: 99, epoch: 0 };
    assert_eq!(
        bench.init(Some(stranger)),
        Err(ResponseError::ProducerFenced)
    );
    let third = bench.init(None).unwrap();
    assert_eq!(third.epoch, 2);
    assert_eq!(bench.init(Some(second)), Err(ResponseError::ProducerFenced));
}

/// Gives the producer its last epoch.
fn exhaust(bench: &mut Bench) -> Producer {
    let mut producer = bench.session();
    while !producer.is_exhausted() {
        producer = bench.init(None).unwrap();
    }
    assert_eq!(producer.epoch, i16::MAX - 1);
    producer
}

#[test]
fn a_producer_gets_a_new_producer_id_when_its_epoch_reaches_the_maximum() {
    let mut bench = Bench::new();
    let last = exhaust(&mut bench);
    bench.add(last, 0).unwrap();
    let next = bench.end(last, Commit).unwrap();
    assert_eq!(next.epoch, 0);
    assert_ne!(next.id, last.id);
    let markers = bench.finish();
    let marker = markers[0].marker;
    assert_eq!(
        (marker.producer_id, marker.producer_epoch),
        (last.id, i16::MAX)
    );
    assert_eq!(bench.end(last, Commit), Ok(next), "a repeated request");
    bench.add(next, 0).unwrap();

    let last = exhaust(&mut Bench::new());
    let mut bench = Bench::new();
    assert_eq!(exhaust(&mut bench), last);
    let next = bench.init(Some(last)).unwrap();
    assert_eq!(next.epoch, 0);
    assert_ne!(next.id, last.id);
    assert_eq!(bench.init(Some(last)), Ok(next), "a repeated request");
}

#[test]
fn the_coordinator_can_fence_a_producer_that_has_reached_the_maximum_epoch() {
    let mut bench = Bench::new();
    let last = exhaust(&mut bench);
    bench.add(last, 0).unwrap();
    let successor = bench.session();
    assert_ne!(successor.id, last.id);
    let mut bench = Bench::new();
    let last = exhaust(&mut bench);
    bench.add(last, 0).unwrap();
    bench.advance(TIME_TO_ABORT);
    bench.end_writes(Ok(()));
    bench.finish();
    assert_eq!(bench.end(last, Abort), Err(ResponseError::ProducerFenced));
}

#[test]
fn a_producer_can_write_only_to_partitions_added_to_the_open_transaction() {
    let mut bench = Bench::new();
    let producer = bench.session();
    bench.add(producer, 0).unwrap();
    let verify = |bench: &Bench, producer, index| {
        let transaction = bench.table.get("t").unwrap();
        transaction.verify(producer, &("a".to_owned(), index)).err()
    };
    let other_epoch = Producer {
        epoch: 5,
        ..producer
    };
    let other_id = Producer { id: 99, ..producer };
    assert_eq!(verify(&bench, producer, 0), None);
    assert_eq!(verify(&bench, producer, 1), Some(E::TransactionAbortable));
    assert_eq!(verify(&bench, other_epoch, 0), Some(E::ProducerFenced));
    assert_eq!(
        verify(&bench, other_id, 0),
        Some(E::InvalidProducerIdMapping)
    );
    bench.end_classic(producer, Commit).unwrap();
    assert_eq!(verify(&bench, producer, 0), Some(E::ConcurrentTransactions));
    bench.finish();
    assert_eq!(verify(&bench, producer, 0), Some(E::TransactionAbortable));
}

#[test]
fn a_producer_that_aborts_right_after_its_transaction_timeout_is_not_fenced() {
    let mut bench = Bench::new();
    let producer = bench.session();
    bench.add(producer, 0).unwrap();
    bench.advance(Duration::from_millis(TIMEOUT_MS as u64 + 1_000));
    assert_eq!(bench.end_classic(producer, Abort), Ok(producer));
}

#[test]
fn the_coordinator_aborts_a_transaction_that_exceeds_its_transaction_timeout() {
    let mut bench = Bench::new();
    let producer = bench.session();
    bench.add(producer, 0).unwrap();
    bench.advance(TIME_TO_ABORT.saturating_sub(Duration::from_millis(1)));
    assert!(bench.effects.writes.is_empty());
    bench.advance(Duration::from_millis(1));
    bench.end_writes(Err(ResponseError::NotCoordinator));
    assert_eq!(bench.state(), Some(TransactionState::Ongoing));
    bench.advance(Duration::ZERO);
    assert!(
        bench.effects.writes.is_empty(),
        "a failed write is repeated later"
    );
    bench.advance(limits::RETRY);
    bench.end_writes(Ok(()));
    assert_eq!(bench.state(), Some(TransactionState::PrepareAbort));
    bench.finish();
    assert_eq!(bench.end(producer, Commit), Err(E::InvalidTxnState));
    let next = bench.end(producer, Abort).unwrap();
    assert_eq!(bench.add(producer, 0), Err(E::ProducerFenced));
    assert_eq!(bench.add(next, 0), Ok(next));
}

#[test]
fn an_unused_transactional_id_expires() {
    let mut bench = Bench::new();
    bench.session();
    bench.advance(TRANSACTIONAL_ID_EXPIRATION);
    bench.end_writes(Ok(()));
    assert_eq!(bench.state(), None);
    assert_eq!(bench.log.last().unwrap().value, None);
    assert_eq!(bench.table.deadline(), None);
    bench.reload();
    assert_eq!(bench.state(), None);
}

#[test]
fn a_partition_is_verified_while_another_is_being_added_but_not_while_the_transaction_ends() {
    let mut bench = Bench::new();
    let producer = bench.session();
    bench.add(producer, 0).unwrap();
    let verify = |bench: &Bench, index| {
        let transaction = bench.table.get("t").unwrap();
        transaction.verify(producer, &("a".to_owned(), index))
    };
    let busy = Err(ResponseError::ConcurrentTransactions);

    // A failed write stays pending until it is retried.
    bench.failure = Some(Failure::Lost);
    bench.add(producer, 1).unwrap_err();
    assert_eq!([verify(&bench, 0), verify(&bench, 1)], [Ok(()), busy]);
    bench.retry();

    bench.failure = Some(Failure::Lost);
    bench.end_classic(producer, Commit).unwrap_err();
    assert_eq!(verify(&bench, 0), busy);
}

#[test]
fn a_transaction_state_change_takes_effect_only_after_it_is_stored() {
    let mut bench = Bench::new();
    let init = bench.initialization(None);
    let start = |table: &mut TransactionTable, request, effects: &mut Effects| {
        table.init_producer_id("t", &init, request, effects);
    };
    assert_eq!(bench.ask(start), None);
    let second = bench.ask(start);
    assert_eq!(second, Some(Err(ResponseError::ConcurrentTransactions)));
    bench.end_writes(Err(ResponseError::NotCoordinator));
    assert_eq!(bench.state(), None);
    bench.retry();
    let producer = bench.session();
    bench.add(producer, 0).unwrap();
    let ending = bench.ending(producer, Commit);
    let end = |table: &mut TransactionTable, request, effects: &mut Effects| {
        table.end("t", &ending, request, effects);
    };
    assert_eq!(bench.ask(end), None);
    assert!(
        bench.table.take_pending_markers().is_empty(),
        "a marker before its state is stored"
    );
    bench.end_writes(Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(bench.table.take_pending_markers(), []);
    assert_eq!(bench.state(), Some(TransactionState::Ongoing));
}

/// A write that has failed may be stored later, so it is the only possible outcome from then on.
#[test]
fn the_coordinator_retries_a_failed_write_of_a_transaction_commit() {
    for failure in [Failure::Lost, Failure::Late] {
        let mut bench = Bench::new();
        let producer = bench.session();
        bench.add(producer, 0).unwrap();
        bench.failure = Some(failure);
        let unknown = bench.end(producer, Commit);
        assert_eq!(unknown, Err(ResponseError::CoordinatorNotAvailable));
        let busy = Err(ResponseError::ConcurrentTransactions);
        assert_eq!(bench.end(producer, Abort), busy);
        assert_eq!(bench.table.take_pending_markers(), []);
        // The transaction's timeout passes together with the pause.
        bench.advance(TIME_TO_ABORT);
        assert_eq!(bench.effects.writes.len(), 1);
        bench.end_writes(Ok(()));
        assert_eq!(bench.state(), Some(TransactionState::PrepareCommit));
        let markers = bench.finish();
        assert_eq!(markers[0].marker.result, Commit);
        bench.end(producer, Commit).unwrap();
    }
}

#[test]
fn an_expired_transactional_id_can_be_reused_once_its_failed_deletion_is_retried() {
    let mut bench = Bench::new();
    bench.session();
    bench.advance(TRANSACTIONAL_ID_EXPIRATION);
    bench.fail(Failure::Late);
    let busy = Err(ResponseError::ConcurrentTransactions);
    assert_eq!(bench.init(None), busy);
    bench.retry();
    assert_eq!(bench.state(), None);
    let producer = bench.session();
    bench.retry();
    assert!(bench.add(producer, 0).is_ok());
}

/// A marker task may still run when its coordinator has been replaced on the same node.
#[test]
fn a_late_ack_of_a_transaction_marker_does_not_complete_the_next_transaction() {
    let mut bench = Bench::new();
    let producer = bench.session();
    bench.add(producer, 0).unwrap();
    let next = bench.end(producer, Commit).unwrap();
    let late = bench.finish();
    bench.add(next, 0).unwrap();
    bench.end(next, Commit).unwrap();
    bench.complete(&late[0]);
    assert_eq!(bench.state(), Some(TransactionState::PrepareCommit));
    let markers = bench.finish();
    assert!(markers[0].marker.outcome > late[0].marker.outcome);
    assert_eq!(bench.state(), Some(TransactionState::CompleteCommit));
}

#[test]
fn an_old_producer_stays_fenced_after_the_new_producer_aborts_a_transaction() {
    let mut bench = Bench::new();
    let zombie = bench.session();
    bench.add(zombie, 0).unwrap();
    let zombie = bench.end(zombie, Commit).unwrap();
    bench.finish();
    let successor = bench.session();
    assert_eq!(successor.epoch, zombie.epoch + 1);
    bench.add(successor, 0).unwrap();
    bench.end_classic(successor, Abort).unwrap();
    bench.finish();
    let fenced = Err(ResponseError::ProducerFenced);
    assert_eq!(bench.end(zombie, Abort), fenced);
}

#[test]
fn a_new_transaction_is_rejected_while_the_previous_one_has_pending_markers() {
    let busy = ResponseError::ConcurrentTransactions;
    for start in [Bench::session, exhaust] {
        let mut bench = Bench::new();
        let producer = start(&mut bench);
        bench.add(producer, 0).unwrap();
        let next = bench.end(producer, Commit).unwrap();
        assert_eq!(bench.add(next, 0), Err(busy));
        let transaction = bench.table.get("t").unwrap();
        let verified = transaction.verify(next, &("a".to_owned(), 0));
        assert_eq!(verified, Err(busy));
        assert_eq!(bench.end(next, Abort), Err(busy));
        bench.finish();
        bench.add(next, 0).unwrap();
        bench.end(next, Abort).unwrap();
        bench.finish();
    }
}

#[test]
fn a_new_coordinator_writes_the_markers_of_an_interrupted_transaction_commit() {
    let mut bench = Bench::new();
    let producer = bench.session();
    bench.add(producer, 3).unwrap();
    bench.end(producer, Commit).unwrap();
    bench.table.take_pending_markers();
    bench.reload();
    let markers = bench.finish();
    assert_eq!(markers[0].marker.coordinator_epoch, 7);
    assert_eq!(markers[0].marker.result, Commit);
    assert_eq!(markers[0].partitions, [("a".to_owned(), 3)].into());
    assert_eq!(bench.state(), Some(TransactionState::CompleteCommit));
    bench.reload();
    assert_eq!(bench.finish(), []);
}

#[test]
fn the_coordinator_commits_a_prepared_transaction_after_losing_log_records() {
    let mut bench = Bench::new();
    let producer = bench.session();
    bench.add(producer, 3).unwrap();
    bench.end(producer, Commit).unwrap();
    bench.reload();
    bench.table.forget_before(bench.log.len() as i64);
    let marker = bench.finish()[0].marker;
    assert_eq!(marker.result, Commit);
    assert_eq!(
        marker.coordinator_epoch,
        chronik_protocol::records::Marker::RESTORED
    );
    assert_eq!(bench.state(), None);
    assert_ne!(bench.session().id, producer.id);
}
