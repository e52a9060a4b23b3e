//! Removes records from a batch, as compaction does.
//!
//! The batch keeps its offsets, its producer and its codec. So the offsets of the other records do
//! not change.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

use super::codec::{compress, decompress};
use super::header::{ATTRIBUTES_AT, CODEC_MASK, HEADER_LEN, LENGTH_END, MAX_TIMESTAMP_AT};
use super::patch::write_checksum;
use super::read::{offset, split_header, timestamp};
use super::record::RawRecord;
use super::{Compression, RecordError, TimestampType};

const LENGTH_AT: usize = 8;
const COUNT_AT: usize = 57;
const NO_TIMESTAMP: i64 = -1;

/// What decides whether compaction keeps a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    pub offset: i64,
    pub key: Option<&'a [u8]>,
    pub is_tombstone: bool,
}

/// Returns a copy of `batch` with only the records for which `predicate` returns true; `None` if no record remains.
/// Fails if the batch is malformed or cannot be decompressed.
pub fn filter(
    batch: &Bytes,
    mut predicate: impl FnMut(KeyedRecord<'_>) -> bool,
) -> Result<Option<Bytes>, RecordError> {
    let (header, packed) = split_header(batch)?;
    let codec = header.compression()?;
    let body = match codec {
        Compression::None => Cow::Borrowed(packed),
        codec => Cow::Owned(decompress(codec, packed)?),
    };
    let mut rest = &body[..];
    let mut kept = Vec::new();
    let mut newest = NO_TIMESTAMP;
    for _ in 0..header.count {
        let from = rest;
        let raw = RawRecord::take(&mut rest)?;
        let record = KeyedRecord {
            offset: offset(&header, &raw)?,
            key: raw.key,
            is_tombstone: raw.value.is_none(),
        };
        if predicate(record) {
            kept.push(&from[..from.len() - rest.len()]);
            newest = newest.max(timestamp(&header, &raw)?);
        }
    }
    if kept.is_empty() {
        return Ok(None);
    }
    if kept.len() == header.count as usize {
        return Ok(Some(batch.clone()));
    }
    let mut filtered = BytesMut::from(&batch[..HEADER_LEN]);
    compress(codec, &kept.concat(), &mut filtered).expect("compressing into memory cannot fail");
    if header.timestamp_type() == TimestampType::CreateTime {
        filtered[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&newest.to_be_bytes());
    }
    Ok(Some(finish(filtered, kept.len() as i32)))
}

/// Returns a copy of the batch without its records. The copy keeps the offset range, so consumers can advance past
/// it.
pub fn without_records(batch: &Bytes) -> Bytes {
    let mut empty = BytesMut::from(&batch[..HEADER_LEN]);
    let attributes = i16::from_be_bytes([empty[ATTRIBUTES_AT], empty[ATTRIBUTES_AT + 1]]);
    let uncompressed = attributes & !CODEC_MASK;
    empty[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&uncompressed.to_be_bytes());
    finish(empty, 0)
}

fn finish(mut batch: BytesMut, count: i32) -> Bytes {
    let length = (batch.len() - LENGTH_END) as i32;
    batch[LENGTH_AT..LENGTH_END].copy_from_slice(&length.to_be_bytes());
    batch[COUNT_AT..HEADER_LEN].copy_from_slice(&count.to_be_bytes());
    write_checksum(&mut batch);
    batch.freeze()
}

#[cfg(test)]
mod tests {
    use super::super::{BatchBuilder, BatchHeader, patch, records, verify};
    use super::*;

    /// Records with the keys `a`, none, `b` and `a`; the last one is a tombstone.
    fn batch(codec: Compression) -> Bytes {
        let mut batch = BatchBuilder::new().compression(codec).producer(9, 1, 70);
        batch.push(50, Some(b"a"), Some(b"first"), &[]);
        batch.push(90, None, Some(b"without a key"), &[]);
        batch.push(80, Some(b"b"), Some(b"second"), &[]);
        batch.push(60, Some(b"a"), None, &[]);
        let mut batch = batch.build().to_vec();
        patch(&mut batch, 100, 3);
        batch.into()
    }

    #[test]
    fn filtering_leaves_the_kept_records_unchanged() {
        use Compression::{Gzip, Lz4, None, Snappy, Zstd};
        for codec in [None, Gzip, Snappy, Lz4, Zstd] {
            let batch = batch(codec);
            let mut seen = Vec::new();
            let kept = filter(&batch, |record| {
                seen.push((record.key.map(<[u8]>::to_vec), record.is_tombstone));
                [100, 102].contains(&record.offset)
            });
            let kept = kept.unwrap().unwrap();
            let a = Some(b"a".to_vec());
            let keys = [
                (a.clone(), false),
                (Option::None, false),
                (Some(b"b".to_vec()), false),
            ];
            assert_eq!(seen, [&keys[..], &[(a, true)]].concat());
            let before = records(&batch).unwrap();
            assert_eq!(
                records(&kept).unwrap(),
                [before[0].clone(), before[2].clone()]
            );
            let old = BatchHeader::parse(&batch).unwrap();
            let new = verify(&kept).unwrap();
            let expected = BatchHeader {
                batch_length: new.batch_length,
                crc: new.crc,
                max_timestamp: 80,
                count: 2,
                ..old
            };
            assert_eq!(new, expected);
        }
    }

    #[test]
    fn filtering_a_batch_leaves_its_bytes_unchanged_if_no_record_is_removed() {
        let batch = batch(Compression::Gzip);
        assert_eq!(filter(&batch, |_| true), Ok(Some(batch.clone())));
        assert_eq!(filter(&batch, |_| false), Ok(None));
    }

    #[test]
    fn a_batch_keeps_its_offset_range_when_all_its_records_are_removed() {
        let empty = without_records(&batch(Compression::Zstd));
        let header = verify(&empty).unwrap();
        assert_eq!((header.base_offset, header.last_offset()), (100, 103));
        assert_eq!((header.count, header.max_timestamp), (0, 90));
        assert_eq!(records(&empty), Ok(Vec::new()));
        assert_eq!(filter(&empty, |_| true), Ok(None));
    }
}
