//! Parses a complete `_search` or `_count` request.

use std::time::Duration;

use serde_json::{Map, Value};

use super::aggregations::aggregations;
use super::object::{RequestObject, invalid, wrong_type};
use super::params::{Params, TOPICS};
use super::query::query;
use super::source::SourceFilter;
use super::{ParseContext, Parsed, date_math, highlight, lucene, sort};
use crate::elasticsearch::error::ErrorResponse;
use crate::{Highlight, Query, SearchQuery};

/// Maximum of `from + size`.
const MAX_WINDOW: usize = 10_000;
/// Default number of hits on a page.
const SIZE: usize = 10;
/// Hits are counted exactly up to this number by default.
const COUNT_TO: u64 = 10_000;
/// Maximum duration of a search.
const DEADLINE: Duration = Duration::from_secs(10);

/// The accepted keys of a search body.
const BODY: &str = "query, from, size, sort, _source, highlight, track_total_hits, track_scores, \
                    aggs, aggregations, timeout, explain, version, profile";
/// Parameters with the same meaning as a key of the body.
const OPTIONS: &str = "q, df, default_operator, from, size, sort, _source, _source_includes, \
                       _source_excludes, track_total_hits, timeout, allow_partial_search_results";
/// Accepted parameters that do not change the result, or only its format.
const HINTS: &str = "preference, request_cache, batched_reduce_size, ccs_minimize_roundtrips, \
                     max_concurrent_shard_requests, pre_filter_shard_size, search_type, \
                     rest_total_hits_as_int, lenient";

#[derive(Debug, Clone, PartialEq)]
pub struct SearchRequest {
    /// The query for each partition.
    pub search_query: SearchQuery,
    /// Number of hits before the page.
    pub from: usize,
    /// Maximum number of hits on the page.
    pub size: usize,
    pub source: SourceFilter,
    pub highlight: Option<Highlight>,
    pub deadline: Duration,
    /// Whether a result without some of the partitions is allowed.
    pub partial: bool,
    /// Whether the response has the total number of hits as a plain number instead of an object.
    pub plain_total: bool,
}

impl SearchRequest {
    /// Returns the limit up to which the search counts its total hits exactly. `None` if counting is turned off.
    pub fn exact_count_limit(&self) -> Option<u64> {
        match self.search_query.count_to {
            0 => None,
            u64::MAX => Some(u64::MAX),
            // The query counts one hit more than requested, to detect whether there are more hits.
            count => Some(count - 1),
        }
    }
}

/// Parses the URL query string of a `_search` request. Fails if a parameter is unknown or the string is too long.
pub fn search_params(query_string: &str) -> Parsed<Params> {
    Params::parse(query_string, &[OPTIONS, HINTS, TOPICS])
}

/// Parses a `_search` request. URL parameters override the keys of `body`, which is null if the request has no body.
/// `now_ms` is the Unix time that `now` stands for in dates. Fails if a key is unknown, a value is malformed, or the
/// request is too large, for example with too many query clauses.
pub fn search_request(body: &Value, params: &Params, now_ms: i64) -> Parsed<SearchRequest> {
    let empty = Value::Object(Map::new());
    let body = if body.is_null() { &empty } else { body };
    let object = RequestObject::new("search", body, BODY)?;
    check_options(object, params)?;
    let query = query_of(object, params, now_ms)?;
    let from = params.count("from")?.or(object.count("from")?).unwrap_or(0);
    let size = params.count("size")?.or(object.count("size")?);
    let size = size.unwrap_or(SIZE);
    let highlight = object.get("highlight");
    let highlight = highlight.map(|value| highlight::highlight(value, &query));
    let search_query = SearchQuery {
        query,
        top: window(from, size)?,
        sort: match (params.get("sort"), object.get("sort")) {
            (Some(line), _) => sort::parse_sort_param(line)?,
            (None, Some(value)) => sort::sort(value)?,
            (None, None) => Vec::new(),
        },
        count_to: count_to(object, params)?,
        aggregations: aggregations_of(object)?,
    };
    Ok(SearchRequest {
        search_query,
        from,
        size,
        source: source(object, params)?,
        highlight: highlight.transpose()?,
        deadline: deadline(object, params)?,
        partial: params.flag("allow_partial_search_results", true)?,
        plain_total: params.flag("rest_total_hits_as_int", false)?,
    })
}

fn check_options(object: RequestObject, params: &Params) -> Parsed<()> {
    for key in ["explain", "version", "profile"] {
        if object.flag(key)? == Some(true) {
            return Err(ErrorResponse::illegal_argument(format!(
                "[{key}] is not supported"
            )));
        }
    }
    object.flag("track_scores")?;
    match params.get("search_type") {
        None | Some("query_then_fetch") => Ok(()),
        Some(_) => Err(ErrorResponse::illegal_argument(
            "[search_type] must be [query_then_fetch]",
        )),
    }
}

fn window(from: usize, size: usize) -> Parsed<usize> {
    match from.saturating_add(size) {
        window if window <= MAX_WINDOW => Ok(window),
        window => Err(ErrorResponse::illegal_argument(format!(
            "Result window is too large, from + size must be less than or equal to: [{MAX_WINDOW}] \
             but was [{window}]; use a range on _offset or _timestamp instead"
        ))),
    }
}

fn query_of(object: RequestObject, params: &Params, now_ms: i64) -> Parsed<Query> {
    let scope = &mut ParseContext::at(now_ms);
    match (params.get("q"), object.get("query")) {
        (Some(_), Some(_)) => Err(ErrorResponse::illegal_argument(
            "[q] and [query] cannot both be given",
        )),
        (Some(line), None) => {
            let field = params.get("df");
            let operator = params.get("default_operator");
            lucene::parse_url_query(line, field, operator, scope)
        }
        (None, Some(value)) => query(value, scope),
        (None, None) => Ok(Query::All),
    }
}

fn count_to(object: RequestObject, params: &Params) -> Parsed<u64> {
    let wanted = match params.get("track_total_hits") {
        Some("") => Some(Value::Bool(true)),
        Some(text) => Some(serde_json::from_str(text).unwrap_or(Value::Null)),
        None => object.get("track_total_hits").cloned(),
    };
    match wanted {
        None => Ok(COUNT_TO + 1),
        Some(Value::Bool(true)) => Ok(u64::MAX),
        Some(Value::Bool(false)) => Ok(0),
        Some(value) => match value.as_u64() {
            Some(count) => Ok(count.saturating_add(1)),
            None => Err(wrong_type(
                "track_total_hits",
                "a boolean or a number",
                &value,
            )),
        },
    }
}

fn aggregations_of(object: RequestObject) -> Parsed<Option<Value>> {
    let value = match (object.get("aggs"), object.get("aggregations")) {
        (Some(_), Some(_)) => return invalid("[aggs] and [aggregations] cannot both be given"),
        (value, other) => value.or(other),
    };
    let checked = value.map(aggregations).transpose()?;
    Ok(checked.filter(|checked| *checked != Value::Object(Map::new())))
}

fn source(object: RequestObject, params: &Params) -> Parsed<SourceFilter> {
    let includes = params.list("_source_includes");
    let excludes = params.list("_source_excludes");
    match params.get("_source") {
        Some("true") => Ok(SourceFilter::All),
        Some("false") => Ok(SourceFilter::Nothing),
        Some(_) => SourceFilter::from_patterns(params.list("_source"), excludes),
        None if includes.is_empty() && excludes.is_empty() => object
            .get("_source")
            .map_or(Ok(SourceFilter::All), SourceFilter::parse),
        None => SourceFilter::from_patterns(includes, excludes),
    }
}

fn deadline(object: RequestObject, params: &Params) -> Parsed<Duration> {
    let timeout = params.get("timeout").or(object.text("timeout")?);
    let timeout = timeout.map(|text| date_math::parse_duration("timeout", text));
    let timeout = timeout.transpose()?.flatten();
    Ok(timeout.map_or(DEADLINE, |timeout| timeout.min(DEADLINE)))
}

/// Parses the URL query string of a `_count` request. Fails if it is too long or has an unknown parameter.
pub fn count_params(query_string: &str) -> Parsed<Params> {
    let known = "q, df, default_operator, preference, lenient";
    Params::parse(query_string, &[known, TOPICS])
}

/// Parses a `_count` request. `body` is null if the request has no body. `now_ms` is the value of `now` in date
/// expressions. Fails if the query cannot be parsed, or the body has a key other than `query`.
pub fn count_request(body: &Value, params: &Params, now_ms: i64) -> Parsed<SearchQuery> {
    let empty = Value::Object(Map::new());
    let body = if body.is_null() { &empty } else { body };
    let object = RequestObject::new("count", body, "query")?;
    Ok(SearchQuery {
        query: query_of(object, params, now_ms)?,
        top: 0,
        sort: Vec::new(),
        count_to: u64::MAX,
        aggregations: None,
    })
}
