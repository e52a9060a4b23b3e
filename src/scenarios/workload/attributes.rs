//! Derives the key and the header of a record from its value and timestamp. So a reader detects a
//! changed key or header, even if all replicas have the same change.

use bytes::Bytes;
use chronik_client::producer::now_ms;
use chronik_protocol::records::{BatchBuilder, Header, Record, TimestampType};

use crate::history::{ValueHeader, ValueId, encode_value};

/// Name of the header that contains the record's timestamp in ms.
const SENT_MS: &[u8] = b"sent-ms";

/// Builds a batch of `record_count` test records with consecutive ids. Each value is `value_bytes` long and starts with
/// a header that holds the record's id. The first record gets `first_header`.
pub(super) fn batch(
    first_header: ValueHeader,
    record_count: u32,
    value_bytes: usize,
) -> BatchBuilder {
    let mut builder = BatchBuilder::new();
    for number in 0..u64::from(record_count) {
        let value_header = ValueHeader {
            value: ValueId(first_header.value.0 + number),
            ..first_header
        };
        let value = encode_value(&value_header, value_bytes);
        let key = record_key(value_header.value);
        let now = now_ms();
        builder.push(now, Some(key.as_bytes()), Some(&value), &[header(now)]);
    }
    builder
}

/// Formats `value_id`, the unique id of a test record, as the record's Kafka key, such as `v3.17`. Scenarios use the
/// key to recognize the record in search hits.
pub(super) fn record_key(value_id: ValueId) -> String {
    value_id.to_string()
}

/// Builds the header of a test record: a copy of its `timestamp` (in ms) as decimal text. Readers compare the two to
/// detect a changed timestamp.
pub(super) fn header(timestamp: i64) -> Header {
    let text = Bytes::from(timestamp.to_string());
    (Bytes::from_static(SENT_MS), Some(text))
}

/// Whether a test record still has the key and the header that it was produced with. The key must match `value_id`, the
/// record's unique id. The header must hold a copy of the record's timestamp.
///
/// If `timestamp_type` is `LogAppendTime`, the broker has replaced the timestamp, so the copy is not compared.
pub(super) fn are_intact(
    record: &Record,
    value_id: ValueId,
    timestamp_type: TimestampType,
) -> bool {
    let headers_fit = match (&record.headers[..], timestamp_type) {
        ([only], TimestampType::CreateTime) => *only == header(record.timestamp),
        ([only], TimestampType::LogAppendTime) => only.0 == SENT_MS,
        _ => false,
    };
    headers_fit && record.key.as_deref() == Some(record_key(value_id).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_integrity_check_detects_changes_to_a_records_key_or_headers_or_timestamp() {
        let value = ValueId(7);
        let sent = Record {
            offset: 3,
            timestamp: 1_000,
            key: Some(Bytes::from(record_key(value))),
            value: None,
            headers: vec![header(1_000)],
        };
        let says = |record: &Record| are_intact(record, value, TimestampType::CreateTime);
        assert!(says(&sent));
        let changes: [fn(&mut Record); 5] = [
            |record| record.key = None,
            |record| record.key = Some(Bytes::from(record_key(ValueId(8)))),
            |record| record.timestamp += 1,
            |record| record.headers.clear(),
            |record| record.headers.push(header(1_000)),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut record = sent.clone();
            change(&mut record);
            assert!(!says(&record), "change {number}");
        }
        let stamped = Record {
            timestamp: 2_000,
            ..sent
        };
        assert!(are_intact(&stamped, value, TimestampType::LogAppendTime));
    }
}
