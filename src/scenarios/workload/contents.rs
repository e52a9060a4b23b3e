//! Converts the records of a fetch response for the history.

use bytes::Bytes;
use chronik_client::consumer::AbortedBatches;
use chronik_protocol::records::{
    BatchHeader, Batches, Record, Records as BatchRecords, TimestampType, verify,
};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::attributes;
use crate::history::{ParsedValue, Records, UnexpectedKind, UnexpectedRecord, parse_value};

/// The records of a fetch response within some [`Bounds`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FetchedRecords {
    pub records: Records,
    /// The offset to continue from.
    pub next: i64,
    /// A hash of the offset, leader epoch, timestamp, key, value and headers of each record.
    /// [`decode_records`] continues the hash that it is given, so one hash can cover several responses.
    pub hash: u64,
}

/// The offsets to read: from `from` up to but not including `to`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub from: i64,
    pub to: i64,
}

/// The high watermark of a response minus its last stable offset.
pub(super) fn last_stable_lag(data: &PartitionData) -> i64 {
    data.high_watermark.saturating_sub(data.last_stable_offset)
}

/// Decodes one partition's records from a Fetch response. `run_id` is the id that marks this test run's records.
/// `running_hash` is the hash of all records read so far; the result holds its updated value.
///
/// Skips aborted transactions, records past the end of `bounds`, and the first batch's records before `bounds.from`. In
/// later batches, such low offsets are a broker bug, so they are kept for the checker. A corrupt batch is returned as
/// one corrupt record.
pub(super) fn decode_records(
    data: PartitionData,
    mut bounds: Bounds,
    run_id: u64,
    running_hash: u64,
) -> FetchedRecords {
    let mut fetched = FetchedRecords {
        records: Records::default(),
        next: bounds.from,
        hash: running_hash,
    };
    let mut aborted = AbortedBatches::new(data.aborted_transactions);
    for batch in Batches::new(data.records.unwrap_or_default()) {
        match batch {
            Ok(batch) if aborted.is_aborted(&batch) => fetched.skip(&batch, bounds),
            Ok(batch) => fetched.take(&batch, bounds, run_id),
            Err(error) => fetched.push_corrupt(fetched.next, error.to_string().as_bytes()),
        }
        bounds.from = i64::MIN;
    }
    fetched
}

impl FetchedRecords {
    fn skip(&mut self, batch: &Bytes, bounds: Bounds) {
        if let Ok(header) = BatchHeader::parse(batch) {
            let end = header.last_offset().saturating_add(1);
            self.next = end.min(bounds.to).max(self.next);
        }
    }

    fn take(&mut self, batch: &Bytes, bounds: Bounds, run: u64) {
        let Ok(header) = BatchHeader::parse(batch) else {
            return;
        };
        let from = bounds.from.max(header.base_offset);
        let end = header.last_offset().saturating_add(1);
        if from >= end.min(bounds.to) {
            return;
        }
        self.records.push_epoch(from, header.leader_epoch);
        if verify(batch).is_err() || header.is_control() && !has_control_key(batch) {
            self.push_corrupt(from, batch);
        } else if !header.is_control() {
            self.take_records(batch, bounds, run, &header);
        }
        self.skip(batch, bounds);
    }

    fn take_records(&mut self, batch: &Bytes, bounds: Bounds, run: u64, header: &BatchHeader) {
        let Ok(records) = BatchRecords::of(batch) else {
            return self.push_corrupt(bounds.from.max(header.base_offset), batch);
        };
        for record in records {
            let Ok(record) = record else {
                return self.push_corrupt(self.next, batch);
            };
            if (bounds.from..bounds.to).contains(&record.offset) {
                self.hash = fold(self.hash, &record, header.leader_epoch);
                self.put(&record, run, header.timestamp_type());
            }
        }
    }

    fn put(&mut self, record: &Record, run: u64, stamped: TimestampType) {
        let offset = record.offset;
        let value = record.value.as_deref().unwrap_or_default();
        let (kind, hash) = match parse_value(value, run) {
            // The partition is not checked here: only the checker knows where each value was sent.
            ParsedValue::Own(value_header)
                if attributes::are_intact(record, value_header.value, stamped) =>
            {
                return self.records.push(offset, value_header.value);
            }
            ParsedValue::Own(value_header) => (UnexpectedKind::Altered, value_header.value.0),
            ParsedValue::Unexpected(kind, hash) => (kind, hash),
        };
        self.records
            .unexpected
            .push(UnexpectedRecord { offset, kind, hash });
    }

    fn push_corrupt(&mut self, offset: i64, batch: &[u8]) {
        self.records.unexpected.push(UnexpectedRecord {
            offset,
            kind: UnexpectedKind::Corrupt,
            hash: u64::from(crc32c::crc32c(batch)),
        });
    }
}

/// Whether a control batch has the key that consumers parse: a version that is not negative, and a type.
fn has_control_key(batch: &Bytes) -> bool {
    let record = BatchRecords::of(batch)
        .ok()
        .and_then(|records| records.into_iter().next());
    // Compaction may leave a control batch without its record.
    let Some(record) = record else { return true };
    let key = record.ok().and_then(|record| record.key);
    key.is_some_and(|key| key.len() >= 4 && key[0].cast_signed() >= 0)
}

fn fold(hash: u64, record: &Record, epoch: i32) -> u64 {
    let mut hash = mix(hash, record.offset as u64);
    hash = mix(hash, epoch as u64);
    hash = mix(hash, record.timestamp as u64);
    hash = mix_bytes(hash, record.key.as_deref());
    hash = mix_bytes(hash, record.value.as_deref());
    for (key, value) in &record.headers {
        hash = mix_bytes(hash, Some(key));
        hash = mix_bytes(hash, value.as_deref());
    }
    hash
}

fn mix_bytes(hash: u64, bytes: Option<&[u8]>) -> u64 {
    let Some(bytes) = bytes else {
        return mix(hash, u64::MAX);
    };
    // A loop over the bytes in this crate would take a fifth of a scenario's CPU time in the `dev` build.
    let checksum = crc32c::crc32c(bytes);
    mix(mix(hash, bytes.len() as u64), checksum.into())
}

/// Combines a hash with a word, using the finaliser of `SplitMix64`.
fn mix(hash: u64, word: u64) -> u64 {
    let mut mixed = hash.rotate_left(23) ^ word.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use chronik_protocol::records::{BatchBuilder, Marker, TransactionResult, patch};
    use kafka_protocol::messages::fetch_response::AbortedTransaction;

    use super::*;
    use crate::history::{ClientId, ValueHeader, ValueId, encode_value, topic_hash};

    const RUN: u64 = 7;

    fn batch(base: i64, values: std::ops::Range<u64>) -> BytesMut {
        let mut bytes = BytesMut::from(&builder(values).build()[..]);
        patch(&mut bytes, base, 3);
        bytes
    }

    fn builder(values: std::ops::Range<u64>) -> BatchBuilder {
        let mut builder = BatchBuilder::new();
        for value in values {
            let value_header = ValueHeader {
                run: RUN,
                topic: topic_hash("t"),
                partition: 0,
                producer: ClientId(1),
                value: ValueId(value),
            };
            let key = attributes::record_key(value_header.value);
            let header = attributes::header(1);
            let value = encode_value(&value_header, 64);
            builder.push(1, Some(key.as_bytes()), Some(&value), &[header]);
        }
        builder
    }

    fn look(bytes: &BytesMut, from: i64, to: i64) -> FetchedRecords {
        decode_records(data(bytes), Bounds { from, to }, RUN, 0)
    }

    fn data(bytes: &BytesMut) -> PartitionData {
        PartitionData::default().with_records(Some(bytes.clone().freeze()))
    }

    #[test]
    fn the_workload_ignores_fetched_records_outside_the_requested_offset_range() {
        let mut bytes = batch(10, 0..5);
        bytes.extend_from_slice(&batch(15, 5..9));
        let fetched = look(&bytes, 12, 17);
        assert_eq!((fetched.records.count(), fetched.next), (5, 17));
        assert_eq!(fetched.records.values[0].0, 12);
        assert_eq!(fetched.records.epoch_at(12), Some(3));
    }

    #[test]
    fn record_batches_have_the_same_hash_whether_fetched_together_or_separately() {
        let one = batch(0, 0..4);
        let two = batch(4, 4..8);
        let mut both = one.clone();
        both.extend_from_slice(&two);
        let first = look(&one, 0, 8);
        let bounds = Bounds { from: 4, to: 8 };
        let apart = decode_records(data(&two), bounds, RUN, first.hash);
        assert_eq!(look(&both, 0, 8).hash, apart.hash);
        assert_ne!(first.hash, apart.hash);
    }

    #[test]
    fn a_fetched_batch_with_a_flipped_bit_is_recorded_as_corrupt() {
        let mut bytes = batch(0, 0..4);
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        let fetched = look(&bytes, 0, 100);
        assert_eq!((fetched.records.unexpected.len(), fetched.next), (1, 4));
        assert_eq!(fetched.records.unexpected[0].kind, UnexpectedKind::Corrupt);
    }

    /// Two transactions of a producer. The second one is committed.
    fn transactions(first: TransactionResult) -> BytesMut {
        let mut bytes = BytesMut::new();
        for (result, base) in [(first, 0), (TransactionResult::Commit, 3)] {
            let records = builder(base..base + 2).producer(7, 0, 0).transactional();
            let marker = Marker {
                producer_id: 7,
                producer_epoch: 0,
                coordinator_epoch: 1,
                result,
                outcome: None,
            };
            for (offset, batch) in [(base, records.build()), (base + 2, marker.build(1))] {
                let mut batch = BytesMut::from(&batch[..]);
                patch(&mut batch, offset as i64, 3);
                bytes.extend_from_slice(&batch);
            }
        }
        bytes
    }

    #[test]
    fn the_workload_skips_fetched_records_of_an_aborted_transaction() {
        let bytes = transactions(TransactionResult::Abort);
        let values = |data| {
            let fetched = decode_records(data, Bounds { from: 0, to: 9 }, RUN, 0);
            assert_eq!(fetched.next, 6);
            fetched
                .records
                .values
                .iter()
                .flat_map(|run| run.pairs())
                .map(|(_, value)| value.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(values(data(&bytes)), [0, 1, 3, 4]);
        let aborted = AbortedTransaction::default()
            .with_producer_id(7.into())
            .with_first_offset(0);
        let listed = |bytes| data(bytes).with_aborted_transactions(Some(vec![aborted.clone()]));
        assert_eq!(values(listed(&bytes)), [3, 4]);
        let wrong_marker = transactions(TransactionResult::Commit);
        assert_eq!(values(listed(&wrong_marker)), [] as [u64; 0]);
    }

    #[test]
    fn a_fetched_batch_with_an_invalid_header_is_reported_with_its_offset() {
        let mut bytes = batch(0, 0..4);
        let end = bytes.len();
        bytes.extend_from_slice(&batch(4, 4..8));
        // Invalid version of the batch format.
        bytes[end + 16] = 9;
        let fetched = look(&bytes, 0, 100);
        assert_eq!((fetched.records.unexpected.len(), fetched.next), (1, 4));
        assert_eq!(fetched.records.unexpected[0].offset, 4);
    }

    #[test]
    fn decoding_a_fetch_keeps_a_batch_whose_offsets_go_backward() {
        let mut bytes = batch(10, 0..2);
        for again in [batch(12, 2..4), batch(10, 0..2)] {
            bytes.extend_from_slice(&again);
        }
        let fetched = look(&bytes, 11, 14);
        let offsets: Vec<i64> = fetched
            .records
            .values
            .iter()
            .flat_map(|run| run.0..run.end())
            .collect();
        assert_eq!((offsets, fetched.next), (vec![11, 12, 13, 10, 11], 14));
    }

    #[test]
    fn a_fetched_transaction_marker_with_a_malformed_key_is_recorded_as_corrupt() {
        let unexpected = |key: &[u8]| {
            let mut marker = BatchBuilder::new()
                .producer(7, 0, -1)
                .transactional()
                .control();
            marker.push(1, Some(key), Some(&[0; 6]), &[]);
            look(&BytesMut::from(&marker.build()[..]), 0, 1)
                .records
                .unexpected
                .len()
        };
        assert_eq!(
            [&[0, 0, 0, 1][..], &[0, 1], &[255, 255, 0, 1]].map(unexpected),
            [0, 1, 1]
        );
    }
}
