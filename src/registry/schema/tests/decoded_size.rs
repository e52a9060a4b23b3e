//! The limits on a decoded record. `tests/it/browser_page/` measures the memory that they leave.

use super::*;
use crate::schema::decoded_text::{MAX_DECODED_BYTES, with_sorted_fields};

fn varint(number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(number as u64, &mut bytes);
    bytes
}

fn avro_length(number: usize) -> Vec<u8> {
    varint(2 * number)
}

#[test]
fn each_format_decodes_a_record_up_to_the_limit_of_its_json() {
    let check = |format, text: &str, encode: fn(Vec<u8>) -> Vec<u8>| {
        let schema = parse(format, text).unwrap();
        let most = MAX_DECODED_BYTES - r#"{"a":""}"#.len();
        let decode = |length| {
            schema
                .decode(&encode(vec![b'x'; length]))
                .map(|json| json.len())
        };
        assert_eq!(decode(most), Ok(MAX_DECODED_BYTES), "{format:?}");
        let refusal = decode(most + 1).unwrap_err();
        assert!(refusal.0.contains("more than 16 MiB"), "{refusal}");
    };
    check(Avro, &record("{'name':'a','type':'string'}"), |text| {
        [avro_length(text.len()), text].concat()
    });
    check(Protobuf, &message("string a = 1;"), |text| {
        [vec![0, 10], varint(text.len()), text].concat()
    });
    check(Json, "{}", |text| {
        [&br#"{"a":""#[..], &text, br#""}"#].concat()
    });
}

#[test]
fn a_value_that_is_too_large_to_try_the_other_branches_of_its_union_has_the_name_of_its_own() {
    let schema = parse(Avro, "['string',{'type':'array','items':'boolean'}]").unwrap();
    let decode = |count| {
        let data = [vec![2], avro_length(count), vec![1; count], vec![0]].concat();
        schema.decode(&data).unwrap()
    };
    assert_eq!(decode(2), "[true,true]");
    assert!(decode(500_000).starts_with(r#"{"array":[true,"#));
}

#[test]
fn the_fields_of_each_object_are_sorted_and_the_last_of_two_is_kept() {
    let json = r#"{"b":[1,{"y":"{","x":[]}],"a\"":{},"a":1,"a":2}"#;
    assert_eq!(
        with_sorted_fields(json).unwrap(),
        r#"{"a":2,"a\"":{},"b":[1,{"x":[],"y":"{"}]}"#
    );
}
