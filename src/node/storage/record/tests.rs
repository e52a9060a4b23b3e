use super::*;

fn changes() -> Vec<LogChange> {
    let at = LogPosition { term: 3, index: 8 };
    let payload = Bytes::from_static(b"payload");
    vec![
        LogChange::Create(LogKind::Opaque),
        LogChange::Append(StoredEntry {
            at,
            kind: EntryKind::Data,
            base_offset: 5,
            records: 2,
            max_timestamp: -1,
            crc: crc32c::crc32c(&payload),
            payload,
            opens: Some(9),
        }),
        LogChange::Vote(SavedVote {
            term: 4,
            voted_for: 2,
            committed: true,
        }),
        LogChange::Commit(None),
        LogChange::Truncate {
            last: Some(at),
            next_offset: 7,
            segment_bytes: 99,
        },
        LogChange::Purge {
            upto: at,
            log_start: 7,
        },
        LogChange::Reset { at, next_offset: 7 },
        LogChange::Compact(Segment {
            first: 40,
            number: 7,
            last: LogPosition { term: 0, index: 42 },
            bytes: 99,
            base_offset: 40,
            end_offset: 90,
            max_timestamp: -1,
        }),
        LogChange::TrimCompacted {
            log_start: 40,
            tombstones_upto: 50,
        },
        LogChange::Lost(Lost::Unknown),
        LogChange::Lost(Lost::UpTo(at)),
        LogChange::Repaired,
        LogChange::Remove,
    ]
}

#[test]
fn every_kind_of_wal_record_is_unchanged_after_encoding_and_decoding() {
    for change in changes() {
        let record = WalRecord {
            group: GroupId::METADATA,
            group_seq: 17,
            change,
        };
        let mut bytes = Vec::new();
        record.header(5).encode(3, &mut bytes);
        assert_eq!(bytes.len(), HEADER);
        let header = WalRecordHeader::decode(3, &bytes).unwrap();
        assert_eq!(header.batch_seq, 5);
        let payload = Bytes::copy_from_slice(record.payload());
        assert_eq!(WalRecord::from_header(&header, payload), Some(record));
    }
}

#[test]
fn a_wal_record_header_fails_to_decode_with_a_wrong_file_number_or_a_flipped_bit() {
    let mut bytes = Vec::new();
    WalRecordHeader {
        kind: BATCH,
        ..WalRecordHeader::default()
    }
    .encode(3, &mut bytes);
    assert!(WalRecordHeader::decode(3, &bytes).is_some());
    assert_eq!(WalRecordHeader::decode(4, &bytes), None);
    assert_eq!(WalRecordHeader::decode(3, &bytes[..HEADER - 1]), None);
    for bit in 0..HEADER * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(WalRecordHeader::decode(3, &flipped), None, "bit {bit}");
    }
}
