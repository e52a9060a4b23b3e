//! Tests of each query of the DSL, of the errors, and of malicious input.

mod dates;
mod hostile;
mod query_string;
mod requests;

use std::ops::Bound;

use serde_json::{Value, json};

use super::ParseContext;
use super::query::query;
use crate::{Field, Operator, Query, Scalar};

/// 2026-03-31T10:20:30.500Z
const NOW: i64 = 1_774_952_430_500;
const DAY: i64 = 86_400_000;

fn parsed(value: &Value) -> Query {
    query(value, &mut ParseContext::at(NOW))
        .unwrap_or_else(|refusal| panic!("{value}: {refusal:?}"))
}

fn refused(value: &Value) -> String {
    match query(value, &mut ParseContext::at(NOW)) {
        Ok(parsed) => panic!("{value} is taken for {parsed:?}"),
        Err(refusal) => refusal.reason().to_owned(),
    }
}

fn line(text: &str) -> Query {
    super::lucene::parse_url_query(text, None, None, &mut ParseContext::at(NOW))
        .unwrap_or_else(|refusal| panic!("{text}: {refusal:?}"))
}

fn path(name: &str) -> Field {
    Field::Path(name.to_owned())
}

fn words(field: Field, text: &str) -> Query {
    Query::Match {
        field,
        text: text.to_owned(),
        words: Operator::Any,
    }
}

fn word(field: Field, text: &str) -> Query {
    Query::Match {
        field,
        text: text.to_owned(),
        words: Operator::Every,
    }
}

fn terms(field: Field, values: &[Scalar]) -> Query {
    Query::Terms {
        field,
        values: values.to_vec(),
    }
}

fn text(text: &str) -> Scalar {
    Scalar::Text(text.to_owned())
}

fn boolean(must: Vec<Query>, should: Vec<Query>, must_not: Vec<Query>) -> Query {
    let at_least = usize::from(must.is_empty());
    Query::Bool {
        must,
        filter: Vec::new(),
        should,
        must_not,
        at_least,
    }
}

#[test]
fn a_query_field_name_is_parsed_as_a_json_path_a_keyword_field_or_record_metadata() {
    let field = |name: &str| match parsed(&json!({ "exists": { "field": name } })) {
        Query::Exists { field } => field,
        other => panic!("{other:?}"),
    };
    assert_eq!(field("user.name"), path("user.name"));
    assert_eq!(field("user.keyword"), Field::Keyword(String::from("user")));
    assert_eq!(field("_key"), Field::Key);
    assert_eq!(
        field("_headers.trace.id"),
        Field::Header(String::from("trace.id"))
    );
    assert_eq!(field("_partition"), Field::Partition);
    assert_eq!(field("_offset"), Field::Offset);
    assert_eq!(field("_timestamp"), Field::Timestamp);
    assert_eq!(field("@timestamp"), Field::Date);
    assert_eq!(parsed(&json!({ "exists": { "field": "*" } })), Query::All);
    for name in ["", "_id", "_source", "user.*"] {
        assert!(
            query(
                &json!({ "exists": { "field": name } }),
                &mut ParseContext::at(NOW)
            )
            .is_err(),
            "{name}"
        );
    }
}

#[test]
fn the_parser_converts_match_match_phrase_and_multi_match_to_index_queries() {
    assert_eq!(
        parsed(&json!({ "match": { "message": "a b" } })),
        words(path("message"), "a b")
    );
    assert_eq!(
        parsed(&json!({ "match": { "message": { "query": "a b", "operator": "AND" } } })),
        word(path("message"), "a b")
    );
    assert_eq!(
        parsed(&json!({ "match": { "status": 404 } })),
        terms(path("status"), &[Scalar::Integer(404)])
    );
    assert_eq!(
        parsed(&json!({ "match": { "_offset": "404" } })),
        terms(Field::Offset, &[Scalar::Integer(404)])
    );
    assert_eq!(
        parsed(&json!({ "match_phrase": { "message": { "query": "a b", "slop": 2 } } })),
        Query::Phrase {
            field: path("message"),
            text: String::from("a b"),
            slop: 2
        }
    );
    let phrase = |field| Query::Phrase {
        field,
        text: String::from("a b"),
        slop: 0,
    };
    assert_eq!(
        parsed(
            &json!({ "multi_match": { "query": "a b", "fields": ["x", "y"], "type": "phrase" } })
        ),
        Query::Best(vec![phrase(path("x")), phrase(path("y"))])
    );
    assert_eq!(
        parsed(&json!({ "multi_match": { "query": "a" } })),
        words(Field::AllText, "a")
    );
    let heavy = Query::Boosted {
        query: Box::new(words(path("x"), "a")),
        by: 2.0,
    };
    assert_eq!(
        parsed(&json!({ "multi_match": { "query": "a", "fields": ["x^2", "y"] } })),
        Query::Best(vec![heavy, words(path("y"), "a")])
    );
}

#[test]
fn the_parser_extracts_the_field_values_and_boost_of_a_term_query() {
    assert_eq!(
        parsed(&json!({ "term": { "a": "x" } })),
        terms(path("a"), &[text("x")])
    );
    assert_eq!(
        parsed(&json!({ "term": { "a": { "value": 1.5, "boost": 2 } } })),
        Query::Boosted {
            query: Box::new(terms(path("a"), &[Scalar::Float(1.5)])),
            by: 2.0
        }
    );
    assert_eq!(
        parsed(&json!({ "term": { "a": "7" } })),
        terms(path("a"), &[text("7")])
    );
    assert_eq!(
        parsed(&json!({ "term": { "a.keyword": "7" } })),
        terms(Field::Keyword(String::from("a")), &[text("7")])
    );
    assert_eq!(
        parsed(&json!({ "terms": { "_partition": [0, "2"], "boost": 1 } })),
        terms(Field::Partition, &[Scalar::Integer(0), Scalar::Integer(2)])
    );
    assert_eq!(
        parsed(&json!({ "term": { "ok": true } })),
        terms(path("ok"), &[Scalar::Bool(true)])
    );
    assert_eq!(parsed(&json!({ "terms": { "a": [] } })), Query::Nothing);
}

#[test]
fn a_date_bound_rounds_down_for_gte_and_lt_and_up_for_gt_and_lte() {
    let day = |day: i64| Scalar::Date(day * DAY);
    let range = |bounds: Value| parsed(&json!({ "range": { "_timestamp": bounds } }));
    let expected = |lower, upper| Query::Range {
        field: Field::Timestamp,
        lower,
        upper,
    };
    assert_eq!(
        range(json!({ "gte": "1970-01-02", "lt": "1970-01-03" })),
        expected(Bound::Included(day(1)), Bound::Excluded(day(2)))
    );
    assert_eq!(
        range(json!({ "gt": "1970-01-02", "lte": "1970-01-03" })),
        expected(
            Bound::Excluded(Scalar::Date(2 * DAY - 1)),
            Bound::Included(Scalar::Date(3 * DAY - 1))
        )
    );
    assert_eq!(
        range(json!({ "gte": "now-1h" })),
        expected(
            Bound::Included(Scalar::Date(NOW - 3_600_000)),
            Bound::Unbounded
        )
    );
    assert_eq!(
        range(json!({ "gte": 5 })),
        expected(Bound::Included(Scalar::Date(5)), Bound::Unbounded)
    );
    let range = |bounds: Value| parsed(&json!({ "range": { "a": bounds } }));
    let expected = |lower| Query::Range {
        field: path("a"),
        lower: Bound::Included(lower),
        upper: Bound::Unbounded,
    };
    assert_eq!(range(json!({ "gte": 5 })), expected(Scalar::Integer(5)));
    assert_eq!(range(json!({ "gte": "5" })), expected(Scalar::Integer(5)));
    assert_eq!(range(json!({ "gte": "m" })), expected(text("m")));
    assert_eq!(range(json!({ "gte": "now" })), expected(Scalar::Date(NOW)));
    assert_eq!(range(json!({ "gte": "1970-01-02" })), expected(day(1)));
}

#[test]
fn prefixes_and_wildcards_are_lowercased_except_on_keyword_fields() {
    assert_eq!(
        parsed(&json!({ "prefix": { "a": "Ab" } })),
        Query::Prefix {
            field: path("a"),
            prefix: String::from("ab")
        }
    );
    assert_eq!(
        parsed(&json!({ "prefix": { "a.keyword": { "value": "Ab" } } })),
        Query::Prefix {
            field: Field::Keyword(String::from("a")),
            prefix: String::from("Ab")
        }
    );
    assert_eq!(
        parsed(&json!({ "wildcard": { "a": "W?b-*" } })),
        Query::Wildcard {
            field: path("a"),
            pattern: String::from("w?b-*")
        }
    );
    assert_eq!(
        parsed(&json!({ "regexp": { "a": "ab+c" } })),
        Query::Regexp {
            field: path("a"),
            pattern: String::from("ab+c")
        }
    );
}

#[test]
fn bool_dis_max_and_constant_score_queries_are_parsed_with_their_subqueries() {
    let all = json!({ "match_all": {} });
    let expected = |at_least| Query::Bool {
        must: vec![Query::All],
        filter: vec![Query::Nothing],
        should: vec![Query::All, Query::All, Query::All, Query::All],
        must_not: vec![Query::Nothing],
        at_least,
    };
    let none = json!({ "match_none": {} });
    let asked = |minimum: Value| {
        json!({ "bool": {
            "must": all, "filter": [none], "should": [all, all, all, all], "must_not": none,
            "minimum_should_match": minimum,
        } })
    };
    for (minimum, at_least) in [
        (json!(2), 2),
        (json!(-1), 3),
        (json!("75%"), 3),
        (json!("-25%"), 3),
        (json!("1"), 1),
        (json!(9), 5),
        (json!(-9), 0),
        (Value::Null, 0),
    ] {
        assert_eq!(
            parsed(&asked(minimum.clone())),
            expected(at_least),
            "{minimum}"
        );
    }
    let should = parsed(&json!({ "bool": { "should": [all] } }));
    assert!(matches!(should, Query::Bool { at_least: 1, .. }));
    assert_eq!(parsed(&json!({ "bool": {} })), Query::All);
    assert_eq!(
        parsed(&json!({ "dis_max": { "queries": [all, none] } })),
        Query::Best(vec![Query::All, Query::Nothing])
    );
    let constant = parsed(&json!({ "constant_score": { "filter": none, "boost": 3 } }));
    assert!(matches!(constant, Query::Boosted { by, .. } if by > 2.9));
}

#[test]
fn a_document_id_in_an_ids_query_is_parsed_as_partition_and_offset() {
    let one = parsed(&json!({ "ids": { "values": ["1-20", "nonsense", "1--2"] } }));
    let Query::Bool { filter, .. } = one else {
        panic!("{one:?}");
    };
    assert_eq!(
        filter,
        [
            terms(Field::Partition, &[Scalar::Integer(1)]),
            terms(Field::Offset, &[Scalar::Integer(20)])
        ]
    );
    assert_eq!(parsed(&json!({ "ids": { "values": [] } })), Query::Nothing);
}

/// A query, and a part of its error message.
const WRONG: &str = r#"
{"wat": {}} => unknown query [wat]
{} => [query] is empty
{"match": {}, "term": {}} => is a second
[] => [query] must be an object
{"match": {"a": {"query": "x", "wat": 1}}} => unknown key [wat]
{"match": {"a": {"query": "x", "operator": "xor"}}} => operator [xor]
{"match": {"a": []}} => [match] must be
{"match_phrase": {"a": {"query": "x", "slop": -1}}} => match_phrase.slop
{"match_phrase": {"a": {"query": "x", "slop": 9999}}} => [slop]
{"multi_match": {"fields": ["a"]}} => needs [query]
{"multi_match": {"query": "x", "type": "cross_fields"}} => [cross_fields]
{"multi_match": {"query": "x", "fields": ["a^b"]}} => [a^]
{"term": {"a": null}} => must be a string
{"term": {"_offset": "x"}} => not a whole number
{"terms": {"a": "x"}} => [terms] must be an array
{"terms": {"a": [], "b": []}} => [terms] takes one field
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
{"dis_max": {"queries": []}} => [dis_max] needs
{"constant_score": {}} => needs [filter]
{"query_string": {}} => needs [query]
{"query_string": {"query": "a~"}} => [a~]
{"query_string": {"query": "(a"}} => [)] is missing before the end
{"query_string": {"query": "a)"}} => unexpected [)]
{"query_string": {"query": "\"a"}} => a closing ["]
{"query_string": {"query": "a AND"}} => a word is missing
{"query_string": {"query": "x:[1 5]"}} => TO is missing
{"query_string": {"query": "x:"}} => a word is missing
{"query_string": {"query": "a^x"}} => a number (boost)
{"query_string": {"query": "_id:x"}} => [_id]
"#;

#[test]
fn the_error_for_an_invalid_query_names_the_cause() {
    for line in WRONG.lines().filter(|line| !line.is_empty()) {
        let (value, named) = line.split_once(" => ").unwrap();
        let reason = refused(&serde_json::from_str(value).unwrap());
        assert!(reason.contains(named), "{line}: {reason}");
    }
}
