//! Complete requests: pages, sort orders, sources and counts.

use std::time::Duration;

use serde_json::{Value, json};

use super::{NOW, reason, request};
use crate::order::{Direction, SortKey};
use crate::parse::{count_params, count_request};
use crate::query::Field;

const DOCUMENT: &str = r#"{"x":1,"z":2}"#;

#[test]
fn an_empty_request_asks_for_ten_whole_documents() {
    let request = request(&Value::Null, "");
    assert_eq!((request.from, request.size), (0, 10));
    assert_eq!(
        request.source.apply(DOCUMENT.into()).unwrap().get(),
        DOCUMENT
    );
    assert_eq!(request.timeout, Duration::from_secs(10));
    assert!(
        request.allows_partial_results && request.highlight.is_none() && request.sort.is_empty()
    );
}

#[test]
fn search_options_in_the_url_override_those_in_the_request_body() {
    let body = json!({ "size": 5, "from": 2, "sort": ["a"], "_source": false, "timeout": "1m", "track_total_hits": false });
    let of_body = request(&body, "");
    assert_eq!((of_body.from, of_body.size), (2, 5));
    assert!(of_body.source.apply(DOCUMENT.into()).is_none());
    assert_eq!(of_body.timeout, Duration::from_mins(1));

    let of_url = request(
        &body,
        "size=3&from=1&sort=b:desc,_doc&_source=x,y&timeout=20ms&track_total_hits=true&pretty&q=",
    );
    assert_eq!((of_url.from, of_url.size), (1, 3));
    let key = |field, direction| SortKey { field, direction };
    assert_eq!(
        of_url.sort,
        [
            key(Field::Path("b".into()), Direction::Descending),
            key(Field::Offset, Direction::Ascending)
        ]
    );
    assert_eq!(
        of_url.source.apply(DOCUMENT.into()).unwrap().get(),
        r#"{"x":1}"#
    );
    assert_eq!(of_url.timeout, Duration::from_millis(20));
}

const WRONG: &str = r#"
{"wat": 1} =>  => unknown key [wat]
[] =>  => [search] must be an object
{"size": 10000, "from": 1} =>  => Result window is too large
{"size": -1} =>  => search.size
{"size": "x"} =>  => search.size
{"explain": true} =>  => [explain]
{"sort": [1]} =>  => [sort] must be
{"sort": [{"a": "up"}]} =>  => order [up]
{"sort": [{"a": {"missing": "_first"}}]} =>  => [_first]
{"sort": [{"a": {"mode": "max"}}]} =>  => unknown key [mode]
{"sort": ["a", "a", "a", "a", "a", "a", "a", "a", "a"]} =>  => at most 8
{"_source": 1} =>  => [_source] must be
{"_source": {"wat": []}} =>  => unknown key [wat]
{"timeout": "soon"} =>  => [timeout] must be a duration
{"highlight": {}} =>  => needs [fields]
{"highlight": {"fields": {}}} =>  => 1 to 64
{"highlight": {"fields": {"a": {"fragment_size": 1}, "b": {}}}} =>  => [fragment_size]
{"highlight": {"type": "fvh", "fields": {"a": {}}}} =>  => [type]
{"highlight": {"encoder": "html", "fields": {"a": {}}}} =>  => [encoder]
{"query": {"match_all": {}}} => q=x => [q] and [query]
null => wat=1 => unrecognized parameter: [wat]
null => size=x => [size]
null => allow_partial_search_results=maybe => [allow_partial_search_results]
null => search_type=dfs_query_then_fetch => [search_type]
{"aggs": {"a": {"max": {"field": "a"}}}} =>  => [aggs] is not supported: search has no aggregations
{"aggregations": {}} =>  => [aggregations] is not supported
{"sort": ["_score"]} =>  => [_score] is not supported: search has no ranking
{"min_score": 1} =>  => [min_score] is not supported: search has no ranking
null => explain=true => [explain] is not supported: search has no ranking
"#;

#[test]
fn the_error_for_an_invalid_request_names_the_cause() {
    for line in WRONG.lines().filter(|line| !line.is_empty()) {
        let parts: Vec<&str> = line.split(" => ").collect();
        let body = serde_json::from_str(parts[0]).unwrap();
        let reason = reason(&body, parts[1]);
        assert!(reason.contains(parts[2]), "{line}: {reason}");
    }
}

#[test]
fn a_count_request_takes_only_a_query_and_allows_no_partial_result() {
    let request = count_request(&Value::Null, &count_params("q=a").unwrap(), NOW).unwrap();
    assert!(request.size == 0 && !request.allows_partial_results);
    let refused = count_request(&json!({ "size": 1 }), &count_params("").unwrap(), NOW);
    assert!(refused.unwrap_err().reason().contains("unknown key [size]"));
}
