use super::*;

fn key(first: i32, last: i32) -> BatchKey {
    BatchKey {
        producer: 7,
        epoch: 0,
        first,
        last,
    }
}

fn noted(batches: &[(i32, i32)]) -> ProducerTable {
    let mut producers = ProducerTable::default();
    for (first, last) in batches {
        producers.record_batch(&key(*first, *last), i64::from(*first) + 100);
    }
    producers
}

fn check(producers: &ProducerTable, key: &BatchKey) -> Result<SequenceCheck, ResponseError> {
    producers.check(key, [].iter(), 0)
}

pub(super) fn clock(now_ms: i64) -> ProducerClock {
    ProducerClock {
        now_ms,
        expiration_ms: DAY,
    }
}

#[test]
fn a_duplicate_batch_gets_the_offset_of_the_original_batch() {
    let producers = noted(&[(0, 4), (5, 9)]);
    assert_eq!(
        check(&producers, &key(0, 4)),
        Ok(SequenceCheck::Duplicate(100))
    );
    assert_eq!(
        check(&producers, &key(5, 9)),
        Ok(SequenceCheck::Duplicate(105))
    );
}

#[test]
fn a_batch_that_skips_a_sequence_number_is_rejected_as_out_of_order() {
    let producers = noted(&[(0, 4)]);
    assert_eq!(check(&producers, &key(5, 5)), Ok(SequenceCheck::Fresh));
    let gap = check(&producers, &key(6, 6));
    assert_eq!(gap, Err(ResponseError::OutOfOrderSequenceNumber));
}

#[test]
fn the_next_expected_sequence_number_follows_the_last_in_flight_batch() {
    let producers = noted(&[(0, 4)]);
    let flying = [key(5, 9)];
    assert_eq!(
        producers.check(&key(10, 10), flying.iter(), 0),
        Ok(SequenceCheck::Fresh)
    );
    let early = producers.check(&key(5, 5), flying.iter(), 0);
    assert_eq!(early, Err(ResponseError::OutOfOrderSequenceNumber));
}

#[test]
fn a_new_producer_must_start_at_sequence_0() {
    let empty = ProducerTable::default();
    assert_eq!(check(&empty, &key(0, 3)), Ok(SequenceCheck::Fresh));
    let late = check(&empty, &key(77, 80));
    assert_eq!(late, Err(ResponseError::OutOfOrderSequenceNumber));
    let older = empty.check(&key(77, 80), [].iter(), 8);
    assert_eq!(older, Ok(SequenceCheck::First));
    let younger = empty.check(&key(77, 80), [].iter(), 7);
    assert_eq!(younger, Err(ResponseError::OutOfOrderSequenceNumber));
}

#[test]
fn a_partition_rejects_a_sequence_gap_from_a_known_producer() {
    let producers = noted(&[(50, 54)]);
    let check = |key, flying: &[BatchKey]| producers.check(&key, flying.iter(), 8);
    assert_eq!(check(key(50, 54), &[]), Ok(SequenceCheck::Duplicate(150)));
    assert_eq!(check(key(55, 59), &[]), Ok(SequenceCheck::Fresh));
    let gap = Err(ResponseError::OutOfOrderSequenceNumber);
    assert_eq!(check(key(60, 60), &[]), gap);
    let unknown = ProducerTable::default();
    let flying = [key(50, 54)];
    assert_eq!(unknown.check(&key(60, 60), flying.iter(), 8), gap);
}

#[test]
fn a_new_producer_epoch_fences_the_old_epoch_and_must_start_at_sequence_zero() {
    let producers = noted(&[(0, 4)]);
    let newer = BatchKey {
        epoch: 1,
        ..key(0, 0)
    };
    assert_eq!(check(&producers, &newer), Ok(SequenceCheck::Fresh));
    let mut bumped = producers;
    bumped.record_batch(&newer, 200);
    assert_eq!(
        check(&bumped, &key(5, 5)),
        Err(ResponseError::InvalidProducerEpoch)
    );
    let late = BatchKey {
        epoch: 2,
        ..key(3, 3)
    };
    assert_eq!(
        check(&bumped, &late),
        Err(ResponseError::OutOfOrderSequenceNumber)
    );
}

#[test]
fn a_partition_accepts_producer_sequence_zero_after_i32_max() {
    let producers = noted(&[(i32::MAX - 1, i32::MAX)]);
    assert_eq!(check(&producers, &key(0, 3)), Ok(SequenceCheck::Fresh));
    assert_eq!(add(i32::MAX, 1), 0);
    assert!(is_before(i32::MAX, 0) && is_before(0, 1));
    assert!(!is_before(0, i32::MAX) && !is_before(1, 1));
}

#[test]
fn a_partition_remembers_the_offsets_of_only_the_last_five_batches_of_a_producer() {
    let producers = noted(&[(0, 0), (1, 1), (2, 2), (3, 3), (4, 4), (5, 5)]);
    let old = check(&producers, &key(0, 0));
    assert_eq!(old, Err(ResponseError::DuplicateSequenceNumber));
    let of_a_forgotten_producer = producers.check(&key(0, 0), [].iter(), 8);
    let gap = Err(ResponseError::OutOfOrderSequenceNumber);
    assert_eq!(of_a_forgotten_producer, gap);
    assert_eq!(
        check(&producers, &key(1, 1)),
        Ok(SequenceCheck::Duplicate(101))
    );
}

const DAY: i64 = chronik_model::defaults::PRODUCER_ID_EXPIRATION.as_millis() as i64;

#[test]
fn a_partition_expires_the_state_of_a_producer_that_has_been_idle_for_over_a_day() {
    let mut producers = ProducerTable::default();
    producers.record_batch(&key(0, 4), 100);
    producers.set_time(clock(DAY));
    producers.set_time(clock(2 * DAY));
    assert_eq!(
        check(&producers, &key(0, 4)),
        Ok(SequenceCheck::Duplicate(100))
    );
    producers.set_time(clock(2 * DAY + DAY / CLOCK_ENTRIES));
    assert!(producers.by_id.is_empty());
    // The expired producer continues with its next sequence. A producer that is new must start
    // at 0.
    assert_eq!(check(&producers, &key(5, 9)), Ok(SequenceCheck::First));
    let newer = BatchKey {
        producer: 8,
        ..key(5, 9)
    };
    let gap = Err(ResponseError::OutOfOrderSequenceNumber);
    assert_eq!(check(&producers, &newer), gap);
}

#[test]
fn a_retried_batch_is_still_detected_as_a_duplicate_after_days_of_cluster_downtime() {
    let mut producers = noted(&[(0, 4)]);
    producers.set_time(clock(DAY));
    producers.record_batch(&key(5, 9), 105);
    producers.set_time(clock(9 * DAY));
    assert_eq!(
        check(&producers, &key(5, 9)),
        Ok(SequenceCheck::Duplicate(105))
    );
}

#[test]
fn the_producer_expiry_check_needs_a_new_timestamp_only_at_intervals() {
    assert!(!ProducerTable::default().needs_time_entry(clock(DAY)));
    let mut producers = noted(&[(0, 4)]);
    assert!(producers.needs_time_entry(clock(DAY)));
    producers.set_time(clock(DAY));
    assert!(
        !producers.needs_time_entry(clock(2 * DAY))
            && producers.needs_time_entry(clock(2 * DAY + 1))
    );
    producers.record_batch(&key(5, 9), 105);
    assert!(
        !producers.needs_time_entry(clock(DAY + 1))
            && producers.needs_time_entry(clock(DAY + DAY / CLOCK_ENTRIES))
    );
}

#[test]
fn producer_state_is_unchanged_after_encoding_and_decoding() {
    let mut producers = noted(&[(0, 4), (5, 9)]);
    producers.set_time(clock(DAY));
    producers.record_batch(&key(10, 10), 110);
    let mut out = BytesMut::new();
    producers.set_time(clock(DAY + 1));
    producers.encode(&mut out);
    let mut bytes = out.freeze();
    let decoded = ProducerTable::decode(&mut bytes).unwrap();
    assert_eq!(decoded, producers);
    assert!(ProducerTable::decode(&mut Bytes::from_static(&[0, 0, 1])).is_err());
}

#[test]
fn a_producer_can_skip_sequence_numbers_after_the_partition_lost_data() {
    let producers = noted(&[(0, 4), (5, 9)]);
    assert!(producers.may_have_lost_batches(&key(20, 20), 110));
    assert!(!producers.may_have_lost_batches(&key(20, 20), 105));
    assert!(!producers.may_have_lost_batches(&key(1, 1), 110));
}
