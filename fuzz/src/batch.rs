//! Consumers and compaction can read every batch that Produce accepts.

#![no_main]

use bytes::Bytes;
use chronik_protocol::records::{
    BatchBuilder, Compression, HEADER_LEN, filter, recompress, records, validate_for_append,
    validate_records, verify, write_checksum,
};

/// Positions in the header of a batch.
const LENGTH: usize = 8;
const CODEC: usize = 22;
const LAST_OFFSET_DELTA: usize = 23;
const COUNT: usize = 57;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    check(bytes.to_vec());
    if let [codec, count, body @ ..] = bytes {
        check(with_header(*codec, i32::from(*count), body));
    }
});

/// A valid header before any bytes, so that the fuzzer gets to the records.
fn with_header(codec: u8, count: i32, body: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    builder.push(0, None, None, &[]);
    let mut batch = [&builder.build()[..HEADER_LEN], body].concat();
    batch[CODEC] = codec % 5;
    let length = (batch.len() - LENGTH - 4) as i32;
    for (at, value) in [
        (LENGTH, length),
        (LAST_OFFSET_DELTA, count - 1),
        (COUNT, count),
    ] {
        batch[at..at + 4].copy_from_slice(&value.to_be_bytes());
    }
    batch
}

fn check(mut batch: Vec<u8>) {
    if batch.len() >= HEADER_LEN {
        write_checksum(&mut batch);
        // The leader replaces the base offset.
        batch[..LENGTH].fill(0);
    }
    let batch = Bytes::from(batch);
    let Ok(header) = validate_for_append(&batch, 1 << 20) else {
        return;
    };
    if validate_records(&batch).is_err() {
        return;
    }
    let all = records(&batch).expect("an accepted batch can be read");
    assert_eq!(all.len(), header.count as usize);
    let other = recompress(&batch, Compression::Lz4).expect("it can be compressed");
    assert_eq!(records(&other).as_ref(), Ok(&all));
    if let Some(kept) =
        filter(&batch, |record| record.offset % 2 == 0).expect("it can be compacted")
    {
        verify(&kept).expect("a compacted batch is valid");
        assert!(records(&kept).unwrap().iter().eq(all.iter().step_by(2)));
    }
}
