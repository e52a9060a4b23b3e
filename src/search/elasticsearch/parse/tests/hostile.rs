//! No input makes the parsers panic, recurse without limit or take long.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{NOW, refused};
use crate::elasticsearch::parse::query::query;
use crate::elasticsearch::parse::{Params, ParseContext, lucene, search_params, search_request};

fn nested(depth: usize) -> Value {
    (0..depth).fold(
        json!({ "match_all": {} }),
        |inner, _| json!({ "bool": { "must": inner } }),
    )
}

fn line(text: &str) -> Result<crate::Query, crate::elasticsearch::error::ErrorResponse> {
    lucene::parse_url_query(text, None, None, &mut ParseContext::at(NOW))
}

#[test]
fn the_parser_rejects_a_query_nested_deeper_than_64_levels() {
    assert!(query(&nested(63), &mut ParseContext::at(NOW)).is_ok());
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
    assert!(query(&clauses(1023), &mut ParseContext::at(NOW)).is_ok());
    assert!(refused(&clauses(1024)).contains("more than 1024 clauses"));
    let refused = line(&"a ".repeat(1024)).unwrap_err();
    assert!(refused.reason().contains("more than 1024 clauses"));
}

#[test]
fn oversized_query_strings_parameters_and_wildcards_are_rejected() {
    let refused = line(&"a".repeat(17 << 10)).unwrap_err();
    assert!(refused.reason().contains("at most 16384 bytes"));
    assert!(Params::parse(&"a".repeat(65 << 10), &["a"]).is_err());
    let wide = json!({ "wildcard": { "a": "*".repeat(1001) } });
    assert!(super::refused(&wide).contains("at most 1000 characters"));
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
        drop(query(&value, &mut ParseContext::at(NOW)));
        let params = search_params("").expect("no parameters are parameters");
        drop(search_request(&value, &params, NOW));
    }

    #[test]
    fn parsing_arbitrary_url_parameters_does_not_panic(line in any::<String>()) {
        if let Ok(params) = search_params(&line) {
            drop(search_request(&Value::Null, &params, NOW));
        }
    }
}
