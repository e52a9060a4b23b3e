//! Invalid batches: each is rejected with the right error, and none causes a panic or uses much
//! memory.

use bytes::BufMut;
use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};

use super::super::codec::compress;
use super::*;

/// A golden batch with some bytes changed and a valid checksum.
fn forged(at: usize, bytes: &[u8]) -> Bytes {
    let mut batch = BytesMut::from(golden::bytes(golden::NONE));
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    write_checksum(&mut batch);
    batch.freeze()
}

fn refusal(batch: &Bytes) -> ResponseError {
    validate_for_append(batch, ROOMY).unwrap_err().code()
}

/// A batch with a valid header around any records.
fn around(codec: Compression, count: i32, records: &[u8]) -> Bytes {
    let mut batch = BytesMut::from(&golden::bytes(golden::NONE)[..HEADER_LEN]);
    batch[21..23].copy_from_slice(&(codec as i16).to_be_bytes());
    batch[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    batch[57..61].copy_from_slice(&count.to_be_bytes());
    batch.put_slice(records);
    let length = (batch.len() - 12) as i32;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    write_checksum(&mut batch);
    batch.freeze()
}

#[test]
fn a_batch_with_an_invalid_header_field_is_rejected_with_the_error_code_for_that_field() {
    assert_eq!(refusal(&forged(16, &[1])), ResponseError::InvalidRecord);
    assert_eq!(
        refusal(&forged(21, &[0, 5])),
        ResponseError::UnsupportedCompressionType
    );
    assert_eq!(
        refusal(&forged(23, &3i32.to_be_bytes())),
        ResponseError::InvalidRecord
    );
    assert_eq!(
        refusal(&forged(57, &0i32.to_be_bytes())),
        ResponseError::InvalidRecord
    );
    assert_eq!(
        refusal(&forged(57, &(-1i32).to_be_bytes())),
        ResponseError::InvalidRecord
    );
    assert_eq!(
        refusal(&forged(53, &(-1i32).to_be_bytes())),
        ResponseError::InvalidRecord
    );
    assert_eq!(
        refusal(&forged(51, &(-1i16).to_be_bytes())),
        ResponseError::InvalidRecord
    );
    assert_eq!(
        refusal(&forged(8, &(-1i32).to_be_bytes())),
        ResponseError::CorruptMessage
    );
    assert_eq!(
        refusal(&forged(8, &48i32.to_be_bytes())),
        ResponseError::CorruptMessage
    );
    assert_eq!(
        refusal(&forged(8, &i32::MAX.to_be_bytes())),
        ResponseError::InvalidRecord
    );
    assert_eq!(
        refusal(&forged(8, &170i32.to_be_bytes())),
        ResponseError::InvalidRecord
    );
    assert_eq!(
        refusal(&forged(8, &168i32.to_be_bytes())),
        ResponseError::InvalidRecord
    );
    let transactional = around(Compression::None, 1, &[]);
    let mut without_producer = BytesMut::from(transactional);
    without_producer[22] = 1 << 4;
    without_producer[43..51].copy_from_slice(&(-1i64).to_be_bytes());
    write_checksum(&mut without_producer);
    assert_eq!(
        refusal(&without_producer.freeze()),
        ResponseError::InvalidRecord
    );
}

#[test]
fn a_record_count_too_large_for_the_batch_is_rejected_before_allocation() {
    let mut batch = BytesMut::from(golden::bytes(golden::NONE));
    batch[23..27].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
    batch[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    write_checksum(&mut batch);
    let batch = batch.freeze();
    assert_eq!(refusal(&batch), ResponseError::InvalidRecord);
    assert!(records(&batch).is_err());
    assert!(validate_records(&batch).is_err());
}

#[test]
fn append_validation_rejects_more_than_one_batch_or_an_oversized_batch() {
    let one = golden::bytes(golden::NONE);
    let two: Bytes = [&one[..], &one[..]].concat().into();
    assert_eq!(refusal(&two), ResponseError::InvalidRecord);
    let tight = validate_for_append(&one, one.len() - 1).unwrap_err();
    assert_eq!(
        tight,
        RecordError::TooLarge {
            size: one.len(),
            max: one.len() - 1
        }
    );
    assert_eq!(tight.code(), ResponseError::MessageTooLarge);
    assert!(validate_for_append(&one, one.len()).is_ok());
}

#[test]
fn batch_validation_rejects_a_truncated_batch_or_one_with_a_flipped_bit() {
    let batch = golden::bytes(golden::SNAPPY);
    for end in 0..batch.len() {
        let cut = batch.slice(..end);
        assert!(validate_for_append(&cut, ROOMY).is_err(), "cut at {end}");
        assert!(records(&cut).is_err(), "cut at {end}");
    }
    for bit in (16 * 8)..batch.len() * 8 {
        let mut flipped = batch.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(verify(&flipped).is_err(), "bit {bit}");
    }
}

#[test]
fn decoding_a_batch_fails_if_it_decompresses_to_more_than_the_maximum_size() {
    let zeros = vec![0; MAX_DECOMPRESSED + 1];
    for codec in [
        Compression::Gzip,
        Compression::Lz4,
        Compression::Zstd,
        Compression::Snappy,
    ] {
        let mut packed = BytesMut::new();
        compress(codec, &zeros, &mut packed).unwrap();
        let bomb = around(codec, 1, &packed);
        assert_eq!(
            records(&bomb),
            Err(RecordError::ExpandsTooMuch),
            "{codec:?}"
        );
    }
}

#[test]
fn batches_that_the_java_client_cannot_read_are_rejected() {
    let record = [12, 0, 0, 0, 1, 1, 0];
    assert!(validate_records(&around(Compression::None, 1, &record)).is_ok());
    let padded = [&[0x8c, 0x80, 0x80, 0x80, 0x80, 0], &record[1..]].concat();
    assert!(validate_records(&around(Compression::None, 1, &padded)).is_err());
    for (mode, is_valid) in [(BlockMode::Independent, true), (BlockMode::Linked, false)] {
        let mut frame =
            FrameEncoder::with_frame_info(FrameInfo::new().block_mode(mode), Vec::new());
        std::io::Write::write_all(&mut frame, &record).unwrap();
        assert_eq!(
            validate_records(&around(Compression::Lz4, 1, &frame.finish().unwrap())).is_ok(),
            is_valid
        );
    }
}

#[test]
fn a_batch_with_too_many_record_headers_is_rejected() {
    let mut batch = BatchBuilder::new();
    batch.push(0, None, None, &vec![(Bytes::new(), None); (1 << 20) + 1]);
    assert_eq!(
        validate_records(&batch.build()),
        Err(RecordError::Invalid("too many headers"))
    );
}

#[test]
fn decoding_rejects_a_snappy_block_that_declares_an_uncompressed_size_of_4_gib() {
    let claim = [0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0];
    let bomb = around(Compression::Snappy, 1, &claim);
    assert_eq!(records(&bomb), Err(RecordError::ExpandsTooMuch));
    let modest = [0x80, 0x80, 0x80, 0x10, 0, 0];
    assert!(validate_records(&around(Compression::Snappy, 1, &modest)).is_err());
}

#[test]
fn the_batch_decoder_rejects_records_with_invalid_lengths_offsets_or_headers() {
    for (why, body) in [
        ("a record of no length", vec![1]),
        ("a record longer than the batch", vec![20, 0, 0, 0, 1, 1, 0]),
        (
            "a record longer than its fields",
            vec![14, 0, 0, 0, 1, 1, 0, 0],
        ),
        ("a key of length -2", vec![12, 0, 0, 0, 3, 1, 0]),
        ("a key longer than the record", vec![12, 0, 0, 0, 100, 1, 0]),
        ("more headers than bytes", vec![12, 0, 0, 0, 1, 1, 20]),
        ("headers below zero", vec![12, 0, 0, 0, 1, 1, 1]),
        ("a header without a key", vec![16, 0, 0, 0, 1, 1, 2, 1, 1]),
        ("an offset outside the batch", vec![12, 0, 0, 2, 1, 1, 0]),
        ("an offset below zero", vec![12, 0, 0, 1, 1, 1, 0]),
        ("bytes after the record", vec![12, 0, 0, 0, 1, 1, 0, 0]),
        ("an endless varint", vec![0xff; 12]),
        ("nothing", vec![]),
    ] {
        let batch = around(Compression::None, 1, &body);
        assert!(records(&batch).is_err(), "{why}");
        assert!(validate_records(&batch).is_err(), "{why}");
    }
    let lawful = around(Compression::None, 1, &[12, 0, 0, 0, 1, 1, 0]);
    assert_eq!(records(&lawful).unwrap().len(), 1);
    assert!(validate_records(&lawful).is_ok());
}

#[test]
fn produce_validation_rejects_a_decodable_batch_with_non_consecutive_offsets() {
    let gap = around(
        Compression::None,
        2,
        &[12, 0, 0, 0, 1, 1, 0, 12, 0, 0, 0, 1, 1, 0],
    );
    assert_eq!(records(&gap).unwrap().len(), 2);
    assert_eq!(
        validate_records(&gap).unwrap_err().code(),
        ResponseError::InvalidRecord
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn parsing_arbitrary_bytes_as_a_record_batch_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let bytes = Bytes::from(bytes);
        let _ = (validate_for_append(&bytes, ROOMY), records(&bytes), split(bytes.clone()));
        for codec in CODECS {
            let batch = around(codec, 3, &bytes);
            let _ = (records(&batch), validate_records(&batch));
        }
    }

    #[test]
    fn parsing_a_mutated_sample_batch_never_panics(
        which in 0..5usize,
        changes in prop::collection::vec((HEADER_LEN..200, any::<u8>()), 1..6),
    ) {
        let hex = [golden::NONE, golden::GZIP, golden::SNAPPY, golden::LZ4, golden::ZSTD][which];
        let mut batch = BytesMut::from(golden::bytes(hex));
        let len = batch.len();
        for (at, byte) in changes {
            batch[at.min(len - 1)] = byte;
        }
        write_checksum(&mut batch);
        let batch = batch.freeze();
        let scanned = validate_records(&batch).is_ok();
        let read = records(&batch);
        prop_assert!(!scanned || read.is_ok(), "what a scan accepts can be read: {:?}", read);
    }
}
