//! Which records each query matches, in which order, and with which marks.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::records::Record;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{NOW, reason, request, with_query, with_query_string};
use crate::document::source;
use crate::matcher::Matcher;
use crate::order::TopHits;

const PARTITION: u32 = 2;
const HOUR: i64 = 3_600_000;

/// The offset of a record is its position. Each is an hour newer than the one before, and the last one is new.
const VALUES: [&[u8]; 8] = [
    br#"{"status":"Failed","amount":120,"note":"card was declined","user":{"name":"Ann Lee"},"ip":"10.0.0.1"}"#,
    br#"{"status":"paid","amount":7.5,"note":"declined card","tags":["a","b c"],"ip":"10.1.0.0","ok":true}"#,
    br#"{"status":"paid","amount":"1000","at":"2026-03-01T10:00:00Z","zip":"01234","user":null}"#,
    br#"{"user.name":"M\u00fcller","at":1772445600000,"id":9007199254740993,"@timestamp":"2020-01-01"}"#,
    b"it's a plain text, with 404",
    br#"{"status":"failed", "cut": "#,
    b"\xff binary \xfe",
    b"",
];

fn record(offset: usize, value: Option<&[u8]>) -> Record {
    Record {
        offset: offset as i64,
        timestamp: NOW - (7 - offset as i64) * HOUR,
        key: Some(format!("Key-{offset}").into()),
        value: value.map(Bytes::copy_from_slice),
        headers: vec![("trace".into(), Some(format!("t{}", offset % 2).into()))],
    }
}

/// The last record is a tombstone.
fn records() -> Vec<Record> {
    VALUES
        .into_iter()
        .map(|value| (!value.is_empty()).then_some(value))
        .enumerate()
        .map(|(offset, value)| record(offset, value))
        .collect()
}

/// The offsets of the hits in their order, as digits.
fn hits(body: &Value, records: &[Record]) -> String {
    let search = request(body, "");
    let mut matcher = Matcher::new(&search.query, Instant::now() + Duration::from_hours(1));
    let mut found = TopHits::new(&search.sort, search.size);
    for record in records {
        if matcher.matches(PARTITION, record) == ControlFlow::Continue(true) {
            assert!(
                search.query.offsets_in(PARTITION).contains(&record.offset),
                "{body}"
            );
            found.add(0, PARTITION, record);
        }
    }
    found
        .into_sorted()
        .iter()
        .map(|hit| hit.offset.to_string())
        .collect()
}

/// The rows of a table whose two columns are separated by ` =>`.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.trim().lines().map(|line| {
        let (question, answer) = line.split_once(" =>").unwrap();
        (question, answer.trim())
    })
}

const QUERY_STRINGS: &str = r#"
* => 76543210
*:* => 76543210
() =>
failed => 50
status:FAILED => 0
status.keyword:Failed => 0
status.keyword:failed =>
failed paid => 5210
failed || paid => 5210
paid AND card => 1
paid && card => 1
+card -paid => 0
card AND NOT paid => 0
!card => 765432
paid AND (card OR 1000) => 21
paid AND card OR 404 => 41
404 OR paid AND NOT card => 42
120 OR NOT _offset:<7 => 70
paid failed -card => 52
status:(failed paid) => 210
user.name:ann => 0
user.name:MÜLLER => 3
it's => 4
message:404 => 4
message:binary => 6
120 => 0
amount:120.0 => 0
amount:7.5 => 1
amount:1000 => 2
zip:1234 =>
id:9007199254740993 => 3
id:9007199254740992 =>
ok:true => 1
ok:false =>
ip:10.0.0.1 => 0
"card declined" =>
"card declined"~1 => 0
note:"declined card" => 1
tags:"a b" =>
note:decl* => 10
note:DE?LINED => 10
note:card\ w* => 0
note:decl\* =>
amount:12* => 0
note:/w.s/ => 0
note:/w./ =>
amount:>100 => 20
amount:[7.5 TO 120} => 1
amount:{7.5 TO 120] => 0
amount:<=120 => 10
note:>100 =>
status.keyword:[a TO z] => 21
at:2026-03 => 32
at:2026-03-01 => 2
at:>2026-03-01 => 3
at:>=2026-03-01 => 32
at:<"2026-03-01T10:00:01Z" => 2
at:[2026 TO 2027] => 2
user:* => 30
_exists_:user.name => 30
_exists_:use =>
_exists_:cut =>
_key:Key-7 => 7
_key:key-7 =>
_key:Key-* AND key-6 => 6
_headers.trace:t1 => 7531
t0 => 6420
_partition:2 AND _offset:[2 TO 4} => 32
_partition:1 OR _offset:5 => 5
NOT _offset:>1 => 10
_timestamp:>now-2h => 76
_timestamp:[now-2h TO *] => 765
_timestamp:2026-03-31 => 76543210
@timestamp:<2026 => 3
@timestamp:>=now-4h => 7654
"#;

#[test]
fn a_query_string_finds_the_matching_records_newest_first() {
    for (query, expected) in rows(QUERY_STRINGS) {
        assert_eq!(
            hits(&with_query_string(query), &records()),
            expected,
            "{query}"
        );
    }
}

/// Each row has a query, a value that it finds, and one that it does not find.
const NEAR_MISSES: &str = r#"
search.keyword:shoes | {"search":{"keyword":"shoes"}} | {"search":{"keywords":"shoes"}}
t:"2024-03-01T10:00:00.123456Z" | {"t":"2024-03-01T10:00:00.123456Z"} | {"t":"2024-03-01T10:00:00.123457Z"}
t:>"2024-03-01T10:00:00.123001Z" | {"t":"2024-03-01T10:00:00.123002Z"} | {"t":"2024-03-01T10:00:00.123001Z"}
t:"2024-03-01T10:00:00.123Z" | {"t":"2024-03-01T10:00:00.123999Z"} | {"t":"2024-03-01T10:00:00.124Z"}
t:[2010-03-01 TO 2010-03-31] | {"t":"2010/03/31 23:00:00"} | {"t":"2010/04/01 00:00:00"}
s.keyword:red | {"s":{"keyword":"Red Shoes"}} | {"s":"Red Shoes"}
s.keyword:sho* | {"s":{"keyword":"Red Shoes"}} | {"s":"Red Shoes"}
id:[2024-0001 TO 2024-0050] | {"id":"2024-0002"} | {"id":"2024-0051"}
"ok 👍" | {"note":"it is ok 👍"} | {"note":"it is ok 👎"}
"->" | {"note":"a -> b"} | {"note":"a - b"}
€ | {"note":"costs 5 € a day"} | {"note":"costs 5 $ a day"}
"#;

#[test]
fn a_query_tells_similar_values_apart() {
    for row in NEAR_MISSES.trim().lines() {
        let (query, values) = row.split_once(" | ").unwrap();
        let records: Vec<_> = values
            .split(" | ")
            .enumerate()
            .map(|(offset, value)| record(offset, Some(value.as_bytes())))
            .collect();
        assert_eq!(hits(&with_query_string(query), &records), "0", "{query}");
    }
}

#[test]
fn a_sort_tells_microseconds_apart_and_reads_keys_as_numbers() {
    let records = [(0, "10", 2), (1, "9", 1), (2, "100", 3)].map(|(offset, key, micros)| {
        let value = format!(r#"{{"t":"2024-03-01T10:00:00.12300{micros}Z"}}"#);
        Record {
            key: Some(key.into()),
            ..record(offset, Some(value.as_bytes()))
        }
    });
    assert_eq!(hits(&json!({ "sort": "t" }), &records), "102");
    assert_eq!(hits(&json!({ "sort": "_key" }), &records), "102");
    assert_eq!(hits(&with_query_string("_key:>9"), &records), "20");
}

#[test]
fn a_range_with_a_mistyped_date_is_refused() {
    for query in [
        "t:>now-1hour",
        "t:<now-1D",
        "t:>NOW-1h",
        "t:[2026-13-01 TO *]",
    ] {
        let reason = reason(&with_query_string(query), "");
        assert!(reason.contains("failed to parse date"), "{query}: {reason}");
    }
    request(
        &with_query_string("t:>now-playing AND id.keyword:>2026-13-01"),
        "",
    );
}

const CLAUSES: &str = r#"
{"match_all": {}} => 76543210
{"match_none": {}} =>
{"match": {"note": "was nothing"}} => 0
{"match": {"note": {"query": "declined was", "operator": "AND"}}} => 0
{"match": {"tags": {"query": "a c", "operator": "and"}}} => 1
{"match": {"amount": 120}} => 0
{"match_phrase": {"note": "declined card"}} => 1
{"match_phrase": {"note": {"query": "card declined", "slop": 1}}} => 0
{"multi_match": {"query": "ann paid", "fields": ["status", "user.name"]}} => 210
{"multi_match": {"query": "ann lee", "type": "phrase"}} => 0
{"term": {"status": "failed"}} => 0
{"term": {"status": "FAILED"}} =>
{"term": {"ip": {"value": "10.0.0.1"}}} => 0
{"term": {"ok": true}} => 1
{"term": {"ok": {"value": true, "boost": 1.0}}} => 1
{"terms": {"ok": [true], "boost": 1}} => 1
{"term": {"at": 1772359200000}} => 2
{"terms": {"amount": [120, 1000]}} => 20
{"terms": {"_offset": [1, 6]}} => 61
{"terms": {"status": []}} =>
{"range": {"amount": {"gt": 7, "lte": 120}}} => 10
{"range": {"at": {"gte": "2026-03-02||/d"}}} => 3
{"range": {"_timestamp": {"gte": 1774952430500, "format": "epoch_millis"}}} => 7
{"exists": {"field": "tags"}} => 1
{"prefix": {"user.name": "LE"}} => 0
{"prefix": {"status.keyword": "f"}} =>
{"prefix": {"status.keyword": {"value": "f", "case_insensitive": true}}} => 0
{"wildcard": {"ip": "10.*.1"}} => 0
{"regexp": {"_key": "Key-[12]"}} => 21
{"ids": {"values": ["2-3", "1-4", "x"]}} => 3
{"constant_score": {"filter": {"term": {"ok": true}}}} => 1
{"bool": {}} => 76543210
{"bool": {"must_not": {"exists": {"field": "message"}}}} => 73210
{"bool": {"filter": {"term": {"status": "paid"}}, "should": {"term": {"ok": true}}}} => 21
{"bool": {"should": [{"term": {"status": "paid"}}, {"term": {"ok": true}}], "minimum_should_match": "100%"}} => 1
{"bool": {"should": {"term": {"ok": true}}, "minimum_should_match": 0}} => 1
{"query_string": {"query": "ann failed", "fields": ["status", "user.name"], "default_operator": "and"}} => 0
{"query_string": {"query": "failed OR paid", "default_field": "status", "default_operator": "and"}} => 210
{"query_string": {"query": "paid card declined", "minimum_should_match": -1}} => 10
"#;

#[test]
fn each_clause_finds_the_matching_records() {
    for (query, expected) in rows(CLAUSES) {
        let body = with_query(&serde_json::from_str(query).unwrap());
        assert_eq!(hits(&body, &records()), expected, "{query}");
    }
}

const SORTS: &str = r#"
"amount" => 10234567
{"amount": "desc"} => 20176543
"status.keyword" => 01234567
[{"status": "desc"}, "amount"] => 12076543
{"at": {"order": "desc", "unmapped_type": "date"}} => 32765410
"@timestamp" => 30124567
"_key:desc" => 76543210
"#;

#[test]
fn hits_are_sorted_by_their_keys_and_those_without_the_field_come_last() {
    for (sort, expected) in rows(SORTS) {
        let mut body = json!({ "sort": serde_json::from_str::<Value>(sort).unwrap() });
        assert_eq!(hits(&body, &records()), expected, "{sort}");
        body["size"] = json!(3);
        assert_eq!(hits(&body, &records()), expected[..3], "{sort}");
    }
}

#[test]
fn a_search_reads_only_the_offsets_that_its_query_allows() {
    let offsets = |query| {
        request(&with_query_string(query), "")
            .query
            .offsets_in(PARTITION)
    };
    assert_eq!(offsets("a AND _offset:[5 TO 9]"), 5..10);
    assert_eq!(offsets("_offset:3 OR _offset:8"), 3..9);
    assert_eq!(offsets("a OR _offset:8"), 0..i64::MAX);
    assert!(offsets("a AND _partition:1").is_empty());
}

#[test]
fn a_highlight_marks_the_matches_of_the_clauses_that_are_not_negated() {
    let mut body =
        with_query_string(r#"(fail* OR "ann lee" OR note:card OR declined) AND NOT (was AND x)"#);
    body["highlight"] =
        json!({ "pre_tags": ["["], "post_tags": ["]"], "fields": { "note": {}, "user.name": {} } });
    let search = request(&body, "");
    let marked = search
        .highlight
        .unwrap()
        .apply(&search.query, PARTITION, &records()[0]);
    assert_eq!(
        json!(marked),
        json!({ "note": ["[card] was [declined]"], "user.name": ["[Ann Lee]"] })
    );
}

#[test]
fn the_source_of_a_json_object_is_its_exact_text_and_any_other_value_is_a_message() {
    let object = r#"{"z": -943305.0469559873, "a": 123456789012345678901234567890, "n": 1.0}"#;
    assert_eq!(source(Some(object.as_bytes())), object);
    assert_eq!(source(Some(b"[1]")), r#"{"message":"[1]"}"#);
    assert_eq!(source(Some(b"{\xff")), "{\"message\":\"{\u{fffd}\"}");
    assert_eq!(source(None), "null");
}

#[test]
fn very_deep_wide_or_long_records_are_searched_to_their_end() {
    let fields: Vec<String> = (0..5000)
        .map(|number| format!(r#""f{number}":{number}"#))
        .collect();
    let values = [
        format!(r#"{}"needle"{}"#, r#"{"a":"#.repeat(5000), "}".repeat(5000)),
        format!(r#"{{{},"last":"needle"}}"#, fields.join(",")),
        format!(r#"{{"last":"{} needle"}}"#, "x".repeat(300_000)),
    ];
    let records: Vec<_> = (0..)
        .zip(&values)
        .map(|(offset, value)| record(offset, Some(value.as_bytes())))
        .collect();
    assert_eq!(hits(&with_query_string("needle"), &records), "210");
    assert_eq!(hits(&with_query_string("last:needle"), &records), "21");
}

#[test]
fn words_are_found_in_chinese_text_and_in_json_that_is_no_object() {
    let values = [
        r#"{"cn":"我爱你中国abc"}"#,
        r#""caf\u00e9""#,
        r#"[{"a":"first\nsecond"}]"#,
        "[INFO] first",
    ];
    let records: Vec<_> = (0..)
        .zip(values)
        .map(|(offset, value)| record(offset, Some(value.as_bytes())))
        .collect();
    for (query, expected) in
        rows("中国 => 0\n国中 =>\nabc => 0\nmessage:café => 1\na:second => 2\nfirst => 32")
    {
        assert_eq!(
            hits(&with_query_string(query), &records),
            expected,
            "{query}"
        );
    }
}

#[test]
fn the_matcher_stops_within_a_record_when_its_deadline_has_passed() {
    let search = request(&with_query_string("a b c"), "");
    let large = record(0, Some("x ".repeat(100_000).as_bytes()));
    assert!(
        Matcher::new(&search.query, Instant::now())
            .matches(0, &large)
            .is_break()
    );
}

const WRONG: &str = r#"
{"wat": {}} => unknown query [wat]
{} => [query] is empty
{"match": {}, "term": {}} => is a second
[] => [query] must be an object
{"match": {"a": {"query": "x", "wat": 1}}} => unknown key [wat]
{"match": {"a": {"query": "x", "operator": "xor"}}} => operator [xor]
{"match": {"a": []}} => must be a string
{"match_phrase": {"a": {"query": "x", "slop": -1}}} => match_phrase.slop
{"multi_match": {"fields": ["a"]}} => needs [query]
{"multi_match": {"query": "x", "type": "cross_fields"}} => [cross_fields]
{"multi_match": {"query": "x", "fields": ["a^b"]}} => [a^b] is not supported: search has no ranking
{"term": {"a": null}} => must be a string
{"term": {"_offset": "x"}} => not a whole number
{"terms": {"a": "x"}} => [terms] must be an array
{"terms": {"a": [], "b": []}} => [terms] takes one key
{"range": {"a": {"gte": 1, "gt": 1}}} => [gte] or [gt]
{"range": {"a": {"from": 1}}} => unknown key [from]
{"range": {"a": {"gte": 1, "format": "yyyy"}}} => [yyyy]
{"range": {"_timestamp": {"gte": "soon"}}} => failed to parse date [soon]
{"regexp": {"a": "("}} => not a regular expression
{"exists": {}} => needs [field]
{"ids": {}} => needs [values]
{"bool": {"musts": []}} => unknown key [musts]
{"bool": {"minimum_should_match": "x%"}} => minimum_should_match
{"bool": {"must": [1]}} => [query] must be an object
{"dis_max": {"queries": []}} => [dis_max] is not supported: search has no ranking
{"constant_score": {}} => needs [filter]
{"query_string": {}} => needs [query]
{"query_string": {"query": "a~"}} => [a~]
{"query_string": {"query": "(a"}} => [)] is missing before the end
{"query_string": {"query": "a)"}} => unexpected [)]
{"query_string": {"query": "\"a"}} => a closing ["]
{"query_string": {"query": "a AND"}} => a word is missing
{"query_string": {"query": "x:[1 5]"}} => TO is missing
{"query_string": {"query": "x:"}} => a word is missing
{"query_string": {"query": "a^x"}} => [^] is not supported: search has no ranking
{"query_string": {"query": "_id:x"}} => [_id]
{"match": {"a": {"query": "x", "boost": 2}}} => [boost] is not supported: search has no ranking
{"terms": {"a": [], "boost": 2}} => [boost] is not supported: search has no ranking
{"function_score": {}} => [function_score] is not supported: search has no ranking
{"regexp": {"a": "x)|(y"}} => not a regular expression
{"query_string": {"query": ">5"}} => a range needs a field
"#;

#[test]
fn the_error_for_an_invalid_query_names_the_cause() {
    for (query, cause) in rows(WRONG) {
        let reason = reason(&with_query(&serde_json::from_str(query).unwrap()), "");
        assert!(reason.contains(cause), "{query}: {reason}");
    }
}
