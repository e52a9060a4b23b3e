//! No input makes the parsers panic, recurse without limit or take long.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{parse, reason, with_query, with_query_string};
use crate::error::ErrorResponse;
use crate::parse::{Params, SearchRequest};

fn nested(depth: usize) -> Value {
    (0..depth).fold(
        json!({ "match_all": {} }),
        |inner, _| json!({ "bool": { "must": inner } }),
    )
}

fn line(text: &str) -> Result<SearchRequest, ErrorResponse> {
    parse(&with_query_string(text), "")
}

fn refused(query: &Value) -> String {
    reason(&with_query(query), "")
}

#[test]
fn the_parser_rejects_a_query_nested_deeper_than_64_levels() {
    assert!(parse(&with_query(&nested(63)), "").is_ok());
    assert!(refused(&nested(64)).contains("deeper than 64"));
    let parens = |count: usize| format!("{}a{}", "(".repeat(count), ")".repeat(count));
    assert!(line(&parens(63)).is_ok());
    for text in [
        parens(64),
        parens(1000),
        "(".repeat(1000),
        "a:(".repeat(1000),
    ] {
        let refused = line(&text).unwrap_err();
        assert!(
            refused.reason().contains("deeper than 64"),
            "{}",
            refused.reason()
        );
    }
}

#[test]
fn the_parser_rejects_a_query_with_too_many_clauses() {
    let clauses = |count: usize| {
        let all = json!({ "match_all": {} });
        json!({ "bool": { "should": vec![all; count] } })
    };
    assert!(parse(&with_query(&clauses(1023)), "").is_ok());
    assert!(refused(&clauses(1024)).contains("more than 1024 clauses"));
    let refused = line(&"a ".repeat(1024)).unwrap_err();
    assert!(refused.reason().contains("more than 1024 clauses"));
}

#[test]
fn oversized_query_strings_parameters_and_wildcards_are_rejected() {
    let long = line(&"a".repeat(17 << 10)).unwrap_err();
    assert!(long.reason().contains("at most 16384 bytes"));
    assert!(Params::parse(&"a".repeat(65 << 10), &["a"]).is_err());
    let wide = json!({ "wildcard": { "a": "*".repeat(1001) } });
    assert!(refused(&wide).contains("at most 1000 characters"));
    let many = line(&"a* ".repeat(129)).unwrap_err();
    assert!(many.reason().contains("more than 128 patterns"));
}

#[test]
fn overly_complex_regular_expressions_are_rejected() {
    for pattern in [
        "(a{1000}){1000}",
        "((a{100}){100}){100}",
        &"(".repeat(500),
        "(?i)\\w{900}",
    ] {
        let reason = refused(&json!({ "regexp": { "a": pattern } }));
        assert!(reason.contains("[regexp]"), "{reason}");
    }
}

/// JSON that resembles a query, valid or not.
fn anything() -> impl Strategy<Value = Value> {
    let name = prop::sample::select(vec![
        "bool",
        "must",
        "should",
        "match",
        "term",
        "terms",
        "range",
        "gte",
        "lt",
        "query",
        "value",
        "query_string",
        "ids",
        "values",
        "exists",
        "field",
        "regexp",
        "prefix",
        "wildcard",
        "boost",
        "dis_max",
        "queries",
        "minimum_should_match",
        "message",
        "_offset",
        "_timestamp",
        "size",
        "from",
        "sort",
        "highlight",
        "fields",
        "aggs",
        "max",
        "date_histogram",
        "_source",
        "wat",
    ]);
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,12}".prop_map(Value::from),
        prop::sample::select(vec![
            "now-1d/d",
            "2026-01-01||+1M",
            "75%",
            "a AND (b",
            "1-2",
            "desc",
            "*"
        ])
        .prop_map(Value::from),
    ];
    leaf.prop_recursive(6, 48, 4, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((name.clone(), inner), 0..3).prop_map(|fields| {
                Value::Object(
                    fields
                        .into_iter()
                        .map(|(name, value)| (name.to_owned(), value))
                        .collect(),
                )
            }),
        ]
    })
}

proptest! {
    #[test]
    fn parsing_an_arbitrary_query_string_does_not_panic(text in any::<String>()) {
        drop(line(&text));
    }

    #[test]
    fn parsing_arbitrary_operator_sequences_does_not_panic(
        parts in prop::collection::vec(prop::sample::select(vec![
            "a", "x:", "(", ")", "[", "]", "{", "}", " ", "TO", "AND", "OR", "NOT", "&&", "||", "!",
            "+", "-", "\"", "/", "\\", "*", "?", "~", "^", "2", ">", "<", "=", "_exists_:", "é", "now",
        ]), 0..40)
    ) {
        drop(line(&parts.concat()));
    }

    #[test]
    fn parsing_arbitrary_json_does_not_panic(value in anything()) {
        drop(parse(&with_query(&value), ""));
        drop(parse(&value, ""));
    }

    #[test]
    fn parsing_arbitrary_url_parameters_does_not_panic(line in any::<String>()) {
        drop(parse(&Value::Null, &line));
    }
}
