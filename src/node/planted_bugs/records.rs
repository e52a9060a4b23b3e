//! Planted bugs that change, misplace or drop records. The checksums stay valid.

use std::time::{Duration, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use chronik_platform::host::{self, ProcessLocal};
use chronik_protocol::records::{self, BatchBuilder, BatchHeader, Compression, HEADER_LEN};

use super::TriggerCounter;

/// A bug changes one batch after every 100 records.
const EACH: u64 = 100;
/// Byte ranges of fields in a batch header.
const LENGTH: std::ops::Range<usize> = 8..12;
const EPOCH: std::ops::Range<usize> = 12..16;
const PRODUCER: std::ops::Range<usize> = 43..57;
const COUNT: std::ops::Range<usize> = 57..61;

/// Time since the newest record of a batch was created; `None` if `batch` is not a batch or its
/// timestamp is in the future.
pub(crate) fn age(batch: &[u8]) -> Option<Duration> {
    let header = BatchHeader::parse(batch).ok()?;
    let made = Duration::from_millis(u64::try_from(header.max_timestamp).ok()?);
    host::wall_clock().duration_since(UNIX_EPOCH + made).ok()
}

/// Whether a deliberately planted bug should corrupt `batch`. Returns true about once per [`EACH`] records, counted
/// across all calls.
pub(crate) fn should_corrupt(batch: &[u8]) -> bool {
    static RECORDS: ProcessLocal<TriggerCounter> = ProcessLocal::new(TriggerCounter::default);
    let count = BatchHeader::parse(batch).map_or(0, |header| header.count);
    RECORDS.crosses(u64::try_from(count).unwrap_or(0), EACH)
}

/// Implements the planted bug `replica-diverges`. On a follower, returns `batches` with about one in 100 record values
/// corrupted. On the leader, returns them unchanged.
pub(crate) fn corrupt_on_follower(batches: Bytes) -> Bytes {
    let split = records::split(batches.clone()).unwrap_or_default();
    let is_stamped = |batch: &Bytes| batch.get(EPOCH).is_some_and(|epoch| epoch != [0xff; 4]);
    if !split.first().is_some_and(is_stamped) {
        return batches;
    }
    let stored = split.into_iter().map(|batch| {
        should_corrupt(&batch)
            .then(|| with_wrong_value(&batch))
            .flatten()
            .unwrap_or(batch)
    });
    stored.collect::<Vec<_>>().concat().into()
}

/// Returns a copy of the batch with a bit flipped in its last value. `None` if that value is null or empty, or the
/// batch is compressed or malformed.
pub(crate) fn with_wrong_value(batch: &Bytes) -> Option<Bytes> {
    let all = records::records(batch).ok()?;
    let value = all
        .last()?
        .value
        .clone()
        .filter(|value| !value.is_empty())?;
    let starts = batch
        .windows(value.len())
        .rposition(|window| window == value)?;
    let mut wrong = BytesMut::from(&batch[..]);
    wrong[starts + value.len() - 1] ^= 1;
    records::write_checksum(&mut wrong);
    Some(wrong.freeze())
}

/// Returns a copy of `batch` without its last record, so that a planted bug can lose that record. The header keeps its
/// original range of offsets and sequence numbers. Returns `None` if the batch is compressed, empty or malformed.
pub(crate) fn without_last_record(batch: &Bytes) -> Option<Bytes> {
    let header = BatchHeader::parse(batch).ok()?;
    if header.compression().ok()? != Compression::None {
        return None;
    }
    let all = records::records(batch).ok()?;
    let (_, kept) = all.split_last()?;
    let mut builder = BatchBuilder::new();
    for record in kept {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        builder.push(record.timestamp, key, value, &record.headers);
    }
    // The last record is at the end of the batch. `builder` has the same records without it, so its
    // size shows where to cut.
    let mut cut = BytesMut::from(batch.get(..builder.size().max(HEADER_LEN))?);
    let length = (cut.len() - LENGTH.end) as i32;
    cut[LENGTH].copy_from_slice(&length.to_be_bytes());
    cut[COUNT].copy_from_slice(&(kept.len() as i32).to_be_bytes());
    records::write_checksum(&mut cut);
    let cut = cut.freeze();
    records::records(&cut).ok().map(|_| cut)
}

/// Returns a copy of the batch with its producer id, epoch and sequence number cleared. The planted bug
/// `wrong-partition` uses this so that another partition accepts the batch.
pub(crate) fn without_producer(batch: &Bytes) -> Bytes {
    let mut free = BytesMut::from(&batch[..]);
    free[PRODUCER].fill(0xff);
    records::write_checksum(&mut free);
    free.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(values: &[&str]) -> Bytes {
        let mut builder = BatchBuilder::new().producer(7, 0, 40);
        for value in values {
            builder.push(5, Some(b"key"), Some(value.as_bytes()), &[]);
        }
        builder.build()
    }

    fn values(batch: &Bytes) -> Vec<String> {
        records::verify(batch).unwrap();
        records::records(batch)
            .unwrap()
            .into_iter()
            .map(|record| record.value.unwrap_or_default())
            .map(|value| String::from_utf8_lossy(&value).into_owned())
            .collect()
    }

    #[test]
    fn dropping_the_last_record_of_a_batch_keeps_its_last_offset_delta() {
        let cut = without_last_record(&batch(&["one", "two", "three"])).unwrap();
        assert_eq!(values(&cut), ["one", "two"]);
        assert_eq!(BatchHeader::parse(&cut).unwrap().last_offset_delta, 2);
        let emptied = without_last_record(&batch(&["one"])).unwrap();
        assert_eq!(values(&emptied), [""; 0]);
        assert_eq!(BatchHeader::parse(&emptied).unwrap().last_offset_delta, 0);
    }

    #[test]
    fn a_batch_keeps_a_valid_checksum_when_a_planted_bug_corrupts_a_record() {
        let wrong = with_wrong_value(&batch(&["one", "two"])).unwrap();
        assert_eq!(values(&wrong), ["one", "twn"]);
    }

    #[test]
    fn without_producer_resets_the_producer_fields_of_a_batch_and_keeps_its_records() {
        let free = without_producer(&batch(&["one"]));
        assert_eq!(values(&free), ["one"]);
        let header = BatchHeader::parse(&free).unwrap();
        assert_eq!((header.producer_id, header.base_sequence), (-1, -1));
        assert_eq!((header.producer_epoch, header.count), (-1, 1));
    }

    #[test]
    fn a_planted_bug_with_a_period_of_100_triggers_at_every_hundredth_record() {
        let count = TriggerCounter::default();
        let due: Vec<bool> = [60, 39, 1, 250, 49, 1]
            .map(|more| count.crosses(more, 100))
            .into();
        assert_eq!(due, [false, false, true, true, false, true]);
    }
}
