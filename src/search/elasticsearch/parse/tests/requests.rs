//! Complete requests: pages, sort orders, sources, highlights, counts and aggregations.

use std::time::Duration;

use serde_json::{Value, json};

use super::NOW;
use crate::elasticsearch::error::ErrorResponse;
use crate::elasticsearch::parse::source::SourceFilter;
use crate::elasticsearch::parse::{
    SearchRequest, count_params, count_request, search_params, search_request,
};
use crate::{Field, Order, Query, SortCriterion, SortKey};

fn asked(body: &Value, line: &str) -> Result<SearchRequest, ErrorResponse> {
    search_request(body, &search_params(line)?, NOW)
}

fn request(body: &Value, line: &str) -> SearchRequest {
    asked(body, line).unwrap_or_else(|refusal| panic!("{body} {line}: {refusal:?}"))
}

fn reason(body: &Value, line: &str) -> String {
    match asked(body, line) {
        Ok(request) => panic!("{body} {line} is taken for {request:?}"),
        Err(refusal) => refusal.reason().to_owned(),
    }
}

#[test]
fn an_empty_request_defaults_to_match_all_with_ten_hits() {
    let request = request(&Value::Null, "");
    assert_eq!(request.search_query.query, Query::All);
    assert_eq!(
        (request.from, request.size, request.search_query.top),
        (0, 10, 10)
    );
    assert_eq!(request.exact_count_limit(), Some(10_000));
    assert_eq!(request.search_query.count_to, 10_001);
    assert_eq!(request.source, SourceFilter::All);
    assert_eq!(request.deadline, Duration::from_secs(10));
    assert!(request.partial && request.highlight.is_none() && request.search_query.sort.is_empty());
}

#[test]
fn search_options_in_the_url_override_those_in_the_request_body() {
    let body = json!({ "size": 5, "from": 2, "sort": ["a"], "_source": false, "timeout": "1m", "track_total_hits": false });
    let quiet = request(&body, "");
    assert_eq!((quiet.from, quiet.size, quiet.search_query.top), (2, 5, 7));
    assert_eq!(quiet.source, SourceFilter::Nothing);
    assert_eq!(quiet.deadline, Duration::from_secs(10));
    assert_eq!(quiet.exact_count_limit(), None);
    let line =
        "size=3&from=1&sort=b:desc,_doc&_source=x,y&timeout=20ms&track_total_hits=true&pretty&q=";
    let loud = request(&json!({ "size": 5, "from": 2, "sort": ["a"] }), line);
    assert_eq!((loud.from, loud.size), (1, 3));
    let by = |key, order| SortCriterion {
        key,
        order,
        may_be_unmapped: false,
    };
    let field = SortKey::Field(Field::Path(String::from("b")));
    assert_eq!(
        loud.search_query.sort,
        [by(field, Order::Desc), by(SortKey::Place, Order::Asc)]
    );
    assert_eq!(loud.deadline, Duration::from_millis(20));
    assert_eq!(loud.exact_count_limit(), Some(u64::MAX));
    assert_eq!(
        request(&Value::Null, "track_total_hits=7").exact_count_limit(),
        Some(7)
    );
}

#[test]
fn descending_score_is_the_default_sort_order() {
    assert!(
        request(&json!({ "sort": "_score" }), "")
            .search_query
            .sort
            .is_empty()
    );
    assert_eq!(
        request(&json!({ "sort": [{ "_score": "asc" }] }), "")
            .search_query
            .sort
            .len(),
        1
    );
    let sort = request(
        &json!({ "sort": [{ "a.keyword": { "order": "desc", "missing": "_last" } }, "_score"] }),
        "",
    );
    assert_eq!(sort.search_query.sort.len(), 2);
}

#[test]
fn the_highlight_query_defaults_to_the_search_query() {
    let body = json!({
        "query": { "match": { "a": "x" } },
        "highlight": { "pre_tags": ["<b>"], "post_tags": "</b>", "fragment_size": 20, "fields": { "a": {}, "*": {} } },
    });
    let highlight = request(&body, "").highlight.unwrap();
    assert_eq!(
        (highlight.before.as_str(), highlight.after.as_str()),
        ("<b>", "</b>")
    );
    assert_eq!((highlight.fragment, highlight.fragments), (20, 5));
    assert_eq!(highlight.fields.len(), 2);
    assert!(matches!(highlight.query, Query::Match { .. }));
    let whole = json!({ "highlight": { "number_of_fragments": 0, "fields": [{ "a": {} }] } });
    assert_eq!(request(&whole, "").highlight.unwrap().fragment, 0);
}

#[test]
fn an_elasticsearch_aggregation_is_rewritten_to_the_syntax_of_the_tantivy_library() {
    let body = json!({ "aggs": { "days": {
        "date_histogram": { "field": "_timestamp", "calendar_interval": "day" },
        "aggregations": { "top": { "terms": { "field": "user.keyword", "size": 3 } } },
    } } });
    let aggregations = request(&body, "size=0").search_query.aggregations.unwrap();
    let days = &aggregations["days"];
    assert_eq!(
        days["date_histogram"],
        json!({ "field": "_timestamp", "fixed_interval": "1d" })
    );
    assert_eq!(days["aggs"]["top"]["terms"]["size"], 3);
    assert_eq!(
        request(&json!({ "aggs": {} }), "")
            .search_query
            .aggregations,
        None
    );
}

#[test]
fn weekly_date_histogram_buckets_begin_on_monday() {
    let histogram = json!({ "field": "_timestamp", "calendar_interval": "week" });
    let mut weekly = json!({ "aggs": { "weeks": { "date_histogram": histogram } } });
    let aggregations = request(&weekly, "").search_query.aggregations.unwrap();
    assert_eq!(
        aggregations["weeks"]["date_histogram"],
        json!({ "field": "_timestamp", "fixed_interval": "7d", "offset": "4d" })
    );
    weekly["aggs"]["weeks"]["date_histogram"]["offset"] = json!("1h");
    assert!(reason(&weekly, "").contains("[week] is not supported"));
}

/// A body, the parameters, and a part of the error message.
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
{"track_total_hits": "x"} =>  => track_total_hits
{"timeout": "soon"} =>  => [timeout] [soon]
{"highlight": {}} =>  => needs [fields]
{"highlight": {"fields": {}}} =>  => 1 to 64
{"highlight": {"fields": {"a": {"fragment_size": 1}, "b": {}}}} =>  => cannot differ
{"highlight": {"type": "fvh", "fields": {"a": {}}}} =>  => [fvh]
{"highlight": {"encoder": "html", "fields": {"a": {}}}} =>  => [encoder]
{"aggs": {"a": {}}} =>  => needs a kind
{"aggs": {"a": {"wat": {}}}} =>  => unknown aggregation [wat]
{"aggs": {"a": {"max": {}}}} =>  => [max] needs [field]
{"aggs": {"a": {"max": {"field": "a", "wat": 1}}}} =>  => unknown key [wat]
{"aggs": {"a": {"terms": {"field": "a", "size": 0}}}} =>  => [terms.size]
{"aggs": {"a": {"histogram": {"field": "a", "interval": 0}}}} =>  => [interval]
{"aggs": {"a": {"date_histogram": {"field": "a"}}}} =>  => [fixed_interval]
{"aggs": {"a": {"date_histogram": {"field": "a", "calendar_interval": "month"}}}} =>  => [month]
{"aggs": {"a": {"date_histogram": {"field": "a", "fixed_interval": "0s"}}}} =>  => at least 1ms
{"aggs": {"a[": {"max": {"field": "a"}}}} =>  => name [a[]
{"query": {"match_all": {}}} => q=x => [q] and [query]
null => wat=1 => unrecognized parameter: [wat]
null => size=x => [size]
null => rest_total_hits_as_int=maybe => [rest_total_hits_as_int]
null => search_type=dfs_query_then_fetch => [search_type]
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
fn aggregation_depth_and_count_are_limited() {
    let nested = (0..9).fold(
        json!({ "m": { "max": { "field": "a" } } }),
        |inner, _| json!({ "t": { "terms": { "field": "a" }, "aggs": inner } }),
    );
    let deep = reason(&json!({ "aggs": nested }), "");
    assert!(deep.contains("deeper than 8"), "{deep}");
    let many: serde_json::Map<String, Value> = (0..65)
        .map(|n| (n.to_string(), json!({ "max": { "field": "a" } })))
        .collect();
    let many = reason(&json!({ "aggs": many }), "");
    assert!(many.contains("at most 64"), "{many}");
}

#[test]
fn a_count_request_counts_hits_without_a_limit() {
    let search_query = count_request(&Value::Null, &count_params("q=a").unwrap(), NOW).unwrap();
    assert_eq!((search_query.top, search_query.count_to), (0, u64::MAX));
    assert!(matches!(search_query.query, Query::Match { .. }));
    let refused = count_request(&json!({ "size": 1 }), &count_params("").unwrap(), NOW);
    assert!(refused.unwrap_err().reason().contains("unknown key [size]"));
}
