//! Parses a complete `_search` or `_count` request.

use std::time::Duration;

use serde_json::Value;

use super::object::RequestObject;
use super::params::{Params, TOPICS, parse_timeout};
use super::query::query;
use super::source::SourceFilter;
use super::{ParseContext, Parsed, highlight, lucene, sort};
use crate::error::ErrorResponse;
use crate::highlight::Highlight;
use crate::order::SortKey;
use crate::query::Query;

/// Maximum of `from + size`.
const MAX_WINDOW: usize = 10_000;
const DEFAULT_SIZE: usize = 10;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The accepted keys of a search body. `track_total_hits` changes nothing, because a search always counts all hits.
const BODY: &str = "query, from, size, sort, _source, highlight, track_total_hits, timeout";
/// The parameters that `_search` and `_count` share. `preference` and `lenient` change nothing here.
const QUERY: &str = "q, df, default_operator, timeout, preference, lenient";
/// The other parameters of `_search`.
const OPTIONS: &str = "from, size, sort, _source, _source_includes, _source_excludes, track_total_hits, \
                       allow_partial_search_results";

#[derive(Debug)]
pub(crate) struct SearchRequest {
    pub query: Query,
    pub sort: Vec<SortKey>,
    /// Number of hits before the page.
    pub from: usize,
    /// Maximum number of hits on the page.
    pub size: usize,
    pub source: SourceFilter,
    pub highlight: Option<Highlight>,
    pub timeout: Duration,
    /// Whether a search that has not reached the end returns its hits, instead of an error.
    pub allows_partial_results: bool,
}

/// Parses the URL query string of a `_search` request. Fails if a parameter is unknown or the string is too long.
pub(crate) fn search_params(query_string: &str) -> Parsed<Params> {
    Params::parse(query_string, &[QUERY, OPTIONS, TOPICS])
}

/// Parses a `_search` request. URL parameters override the keys of `body`, which is null if the request has no body.
/// `now_ms` is the Unix time that `now` stands for in dates. Fails if a key is unknown, a value is malformed, or the
/// request is too large, for example with too many query clauses.
pub(crate) fn search_request(body: &Value, params: &Params, now_ms: i64) -> Parsed<SearchRequest> {
    let object = RequestObject::new("search", body, BODY)?;
    let from = params.count("from")?.or(object.count("from")?).unwrap_or(0);
    let size = params
        .count("size")?
        .or(object.count("size")?)
        .unwrap_or(DEFAULT_SIZE);
    check_window(from, size)?;
    Ok(SearchRequest {
        query: query_of(object, params, now_ms)?,
        sort: match (params.get("sort"), object.get("sort")) {
            (Some(line), _) => sort::parse_sort_param(line)?,
            (None, Some(value)) => sort::sort(value)?,
            (None, None) => Vec::new(),
        },
        from,
        size,
        source: source(object, params)?,
        highlight: object
            .get("highlight")
            .map(highlight::highlight)
            .transpose()?,
        timeout: parse_timeout(
            params.get("timeout").or(object.text("timeout")?),
            DEFAULT_TIMEOUT,
        )?,
        allows_partial_results: params.flag("allow_partial_search_results")?.unwrap_or(true),
    })
}

fn check_window(from: usize, size: usize) -> Parsed<()> {
    match from.saturating_add(size) {
        window if window <= MAX_WINDOW => Ok(()),
        window => Err(ErrorResponse::illegal_argument(format!(
            "Result window is too large, from + size must be less than or equal to: [{MAX_WINDOW}] \
             but was [{window}]; use a range on _offset or _timestamp instead"
        ))),
    }
}

fn query_of(object: RequestObject, params: &Params, now_ms: i64) -> Parsed<Query> {
    let context = &mut ParseContext::at(now_ms);
    match (params.get("q"), object.get("query")) {
        (Some(_), Some(_)) => Err(ErrorResponse::illegal_argument(
            "[q] and [query] cannot both be given",
        )),
        (Some(line), None) => {
            let field = params.get("df");
            let operator = params.get("default_operator");
            lucene::parse_url_query(line, field, operator, context)
        }
        (None, Some(value)) => query(value, context, 1),
        (None, None) => Ok(Query::all_of([])),
    }
}

fn source(object: RequestObject, params: &Params) -> Parsed<SourceFilter> {
    let includes = params.list("_source_includes");
    let excludes = params.list("_source_excludes");
    match params.get("_source") {
        Some("false") => Ok(SourceFilter::Nothing),
        None if includes.is_empty() && excludes.is_empty() => object
            .get("_source")
            .map_or(Ok(SourceFilter::All), SourceFilter::parse),
        None | Some("true") => SourceFilter::from_patterns(includes, excludes),
        Some(_) => SourceFilter::from_patterns(params.list("_source"), excludes),
    }
}

/// Parses the URL query string of a `_count` request. Fails if it is too long or has an unknown parameter.
pub(crate) fn count_params(query_string: &str) -> Parsed<Params> {
    Params::parse(query_string, &[QUERY, TOPICS])
}

/// Parses a `_count` request. `body` is null if the request has no body. `now_ms` is the value of `now` in date
/// expressions. Fails if the query cannot be parsed, or the body has a key other than `query`.
pub(crate) fn count_request(body: &Value, params: &Params, now_ms: i64) -> Parsed<SearchRequest> {
    RequestObject::new("count", body, "query")?;
    Ok(SearchRequest {
        size: 0,
        allows_partial_results: false,
        ..search_request(body, params, now_ms)?
    })
}
