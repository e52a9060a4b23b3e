//! Tests of unusual records.

use chronik_node::{BatchKey, Marker, ProducerTable};
use chronik_protocol::records::{BatchHeader, Compression, TransactionResult};
use proptest::prelude::*;

use super::*;
use crate::results::FieldType;

fn is_found_by_offset(fixture: &Fixture) {
    for offset in 0..fixture.below() {
        assert_eq!(fixture.find(term(Field::Offset, offset)), [offset]);
    }
    assert_eq!(
        fixture
            .read(&(0..fixture.below()).collect::<Vec<_>>())
            .len(),
        fixture.below() as usize
    );
}

#[test]
fn very_deep_wide_or_long_json_records_are_still_searchable() {
    let deep = format!("{}\"bottom\"{}", "{\"a\":".repeat(100), "}".repeat(100));
    let absurd = format!("{}1{}", "{\"a\":".repeat(5000), "}".repeat(5000));
    let wide: Vec<String> = (0..5000)
        .map(|n| format!(r#""field{n}":"value{n}""#))
        .collect();
    let wide = format!("{{{}}}", wide.join(","));
    let long = format!(
        r#"{{"text":"{} needle","{}":"haystack"}}"#,
        "x".repeat(100_000),
        "n".repeat(2000)
    );
    let numbers =
        r#"{"a":1e400,"b":-0.0,"c":18446744073709551615,"d":-9223372036854775808,"e":1e-320}"#;
    let names = r#"{"":"empty","a.b":"dotted","a":{"b":"nested"},"\u0000z":"zero","\u0001y":"one","\\":"slash","é😀":"wide"}"#;
    let fixture = Fixture::of(&[
        &deep,
        &absurd,
        &wide,
        &long,
        numbers,
        names,
        "",
        "{",
        "{}",
        "null",
        "\u{feff}{}",
    ]);
    is_found_by_offset(&fixture);
    assert_eq!(fixture.find(any_of(Field::AllText, "value4999")), [2]);
    assert_eq!(fixture.find(any_of(path("field1"), "value1")), [2]);
    assert_eq!(fixture.find(any_of(Field::AllText, "needle")), [3]);
    assert_eq!(fixture.find(any_of(Field::AllText, "haystack")), [3]);
    assert_eq!(fixture.find(any_of(path("a.b"), "dotted")), [5]);
    assert_eq!(fixture.find(any_of(path("a.b"), "nested")), [5]);
    assert_eq!(fixture.find(any_of(path("\\"), "slash")), [5]);
    assert_eq!(fixture.find(any_of(path("é😀"), "wide")), [5]);
    assert_eq!(fixture.find(any_of(Field::AllText, "zero")), [5]);
    assert!(fixture.index.mapping().len() <= indexed_record::MAX_PATHS);
}

#[test]
fn tombstones_and_binary_values_are_found_by_key_and_offset() {
    let mut fixture = Fixture::new();
    fixture.push_record(Some(b"gone"), None, &[]);
    fixture.push_record(Some(b"bytes"), Some(&[0xc3, 0x28, 0, 0xff]), &[]);
    fixture.push_record(None, Some(b""), &[(Bytes::from_static(b"\xff"), None)]);
    fixture.settle();
    is_found_by_offset(&fixture);
    assert_eq!(fixture.find(term(Field::Key, "gone")), [0]);
    assert_eq!(fixture.find(term(Field::Key, "bytes")), [1]);
    let documents = fixture.read(&[2, 0, 1]);
    assert_eq!(documents[0].source.as_deref(), Some(r#"{"message":""}"#));
    assert_eq!(documents[1].source.as_deref(), Some("null"));
    assert_eq!(documents[1].key.as_deref(), Some("gone"));
    let bytes = documents[2].source.as_deref().unwrap();
    assert!(bytes.starts_with(r#"{"message":""#), "{bytes}");
}

#[test]
fn a_search_does_not_return_records_of_aborted_transactions() {
    let marker = Marker {
        producer_id: 7,
        producer_epoch: 0,
        coordinator_epoch: 0,
        result: TransactionResult::Abort,
        outcome: None,
    };
    let mut producers = ProducerTable::default();
    let mut aborted = BatchBuilder::new().producer(7, 0, 0).transactional();
    aborted.push(1000, Some(b"aborted"), Some(b"x"), &[]);
    let aborted = aborted.build();
    let header = BatchHeader::parse(&aborted).unwrap();
    producers.record_batch(&BatchKey::from_header(&header).unwrap(), 0);
    producers.open_transaction(7, 0);
    producers.end_transaction(&marker, 2);

    let mut fixture = Fixture::new();
    fixture.index.aborted = producers.into();
    fixture.append(aborted);
    fixture.push_record(Some(b"kept"), Some(b"x"), &[]);
    fixture.append(marker.build(1000));
    fixture.settle();
    assert_eq!(fixture.find(term(Field::Key, "aborted")), [0_i64; 0]);
    assert_eq!(fixture.find(Query::Exists { field: Field::Key }), [1]);
    assert_eq!(fixture.index.first_gap_len(fixture.below()), 0);
    let documents = fixture.read(&[0, 1, 2]);
    assert_eq!(documents.len(), 1);
}

#[test]
fn the_length_limit_for_indexed_keywords_and_keys_counts_characters_not_bytes() {
    let wide = "ü".repeat(200);
    let longer = "ü".repeat(257);
    let mut fixture = Fixture::new();
    let value = format!(r#"{{"a":"{wide}","b":"{longer}"}}"#);
    fixture.push_record(Some(wide.as_bytes()), Some(value.as_bytes()), &[]);
    fixture.push_record(Some(longer.as_bytes()), None, &[]);
    fixture.settle();
    assert_eq!(fixture.find(term(whole("a"), wide.as_str())), [0]);
    assert_eq!(fixture.find(term(Field::Key, wide.as_str())), [0]);
    assert_eq!(fixture.find(term(whole("b"), longer.as_str())), [0_i64; 0]);
    assert_eq!(fixture.find(term(Field::Key, longer.as_str())), [0_i64; 0]);
    let there = |field| Query::Exists { field };
    assert_eq!(fixture.find(there(path("b"))), [0]);
    assert_eq!(fixture.find(there(Field::Key)), [0, 1]);
}

#[test]
fn a_search_document_keeps_the_exact_json_text_of_the_produced_record() {
    let own =
        r#"{ "z": -943305.0469559873, "a": 123456789012345678901234567890, "n": 1.0, "z": 1e2 }"#;
    let fixture = Fixture::of(&[own, &format!(" {own}\n"), "{\"a\": 1} and more"]);
    let documents = fixture.read(&[0, 1, 2]);
    assert_eq!(documents[0].source.as_deref(), Some(own));
    assert_eq!(documents[1].source.as_deref(), Some(own));
    let text = r#"{"message":"{\"a\": 1} and more"}"#;
    assert_eq!(documents[2].source.as_deref(), Some(text));
}

#[test]
fn records_are_searchable_with_every_compression_codec() {
    let mut fixture = Fixture::new();
    let codecs = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];
    for codec in codecs {
        let mut batch = BatchBuilder::new().compression(codec);
        batch.push(5, None, Some(b"packed words"), &[]);
        batch.push(6, None, Some(b"packed again"), &[]);
        fixture.append(batch.build());
    }
    let mut control = BatchBuilder::new()
        .transactional()
        .producer(1, 0, -1)
        .control();
    control.push(7, Some(&[0, 0, 0, 1]), Some(&[0, 0, 0, 0, 0, 0]), &[]);
    fixture.append(control.build());
    fixture.settle();
    assert_eq!(
        fixture.find(any_of(Field::AllText, "packed")),
        (0..10).collect::<Vec<_>>()
    );
    assert_eq!(fixture.index.first_unindexed_offset(fixture.below()), 11);
    fixture.push(&["after"]);
    fixture.settle();
    assert_eq!(fixture.find(any_of(Field::AllText, "after")), [11]);
}

#[test]
fn the_search_index_skips_a_batch_that_cannot_be_decompressed() {
    let mut fixture = Fixture::new();
    let mut batch = BatchBuilder::new().compression(Compression::Gzip);
    batch.push(5, None, Some(b"lost"), &[]);
    let mut bytes = bytes::BytesMut::from(&batch.build()[..]);
    let last = bytes.len() - 12;
    bytes[last] ^= 0xff;
    chronik_protocol::records::write_checksum(&mut bytes);
    fixture.append(bytes.freeze());
    fixture.push(&["kept"]);
    fixture.settle();
    assert_eq!(fixture.find(Query::All), [1]);
    assert_eq!(fixture.index.first_unindexed_offset(2), 2);
    let unread: u64 = fixture
        .index
        .splits()
        .iter()
        .map(|split| split.metadata().unread)
        .sum();
    assert_eq!(unread, 1);
}

#[test]
fn the_search_index_infers_one_type_per_json_field() {
    let fixture = Fixture::of(&[
        r#"{"a":1,"b":true,"c":"x","d":"2026-01-01","e":{"f":1}}"#,
        r#"{"a":1.5,"b":"no","c":["y","z"],"d":"2026-01-02","e":{"f":null}}"#,
    ]);
    let mapping: Vec<_> = fixture.index.mapping().into_iter().collect();
    let expected = [
        ("a", FieldType::Double),
        ("b", FieldType::Text),
        ("c", FieldType::Text),
        ("d", FieldType::Date),
        ("e.f", FieldType::Long),
    ];
    assert_eq!(
        mapping,
        expected.map(|(path, kind)| (path.to_owned(), kind))
    );
}

fn json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,20}".prop_map(Value::from),
        "[0-9T:Z+-]{8,30}".prop_map(Value::from),
    ];
    leaf.prop_recursive(6, 40, 6, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            proptest::collection::btree_map(".{0,6}", inner, 0..6)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn records_of_arbitrary_bytes_are_found_by_offset(
        values in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..200), 1..8),
        key in proptest::collection::vec(any::<u8>(), 0..50),
    ) {
        let mut fixture = Fixture::new();
        for value in &values {
            let header = (Bytes::from(key.clone()), Some(Bytes::from(value.clone())));
            fixture.push_record(Some(&key), Some(value), &[header]);
        }
        fixture.settle();
        is_found_by_offset(&fixture);
    }

    #[test]
    fn a_search_by_offset_finds_a_record_whatever_json_its_value_contains(documents in proptest::collection::vec(json(), 1..8)) {
        let mut fixture = Fixture::new();
        for document in &documents {
            fixture.push_record(None, Some(serde_json::json!({ "d": document }).to_string().as_bytes()), &[]);
        }
        fixture.settle();
        is_found_by_offset(&fixture);
    }
}

#[test]
fn more_hits_fit_in_a_search_response_if_record_values_are_excluded() {
    let mut fixture = Fixture::new();
    let large = "x".repeat(900_000);
    let headers = [(Bytes::from("trace"), Some(Bytes::from("7")))];
    for _ in 0..40 {
        fixture.push_record(Some(b"k"), Some(large.as_bytes()), &headers);
    }
    let all: Vec<i64> = (0..40).collect();
    let whole = fixture.read(&all);
    assert!(whole.len() < 20, "an answer is bounded");
    let places = fixture.read_of(&all, SourceInclusion::Excluded);
    assert_eq!(places.len(), 40);
    for (offset, place) in all.into_iter().zip(places) {
        assert_eq!(
            (place.offset, place.timestamp, place.source),
            (offset, 1000, None)
        );
        assert_eq!(place.key.as_deref(), Some("k"));
        assert_eq!(place.headers, [("trace".to_owned(), Some("7".to_owned()))]);
    }
}
