//! Parses the query DSL: the only key of an object is the type of the query.

use serde_json::Value;

use super::object::{
    RequestObject, absent_feature, as_list, invalid, shorten_and_escape, wrong_type,
};
use super::{ParseContext, Parsed, leaf, lucene};
use crate::query::Query;

/// The supported queries, for error messages.
const SERVED: &str = "match, match_phrase, multi_match, term, terms, range, prefix, wildcard, regexp, \
                      exists, ids, bool, constant_score, query_string, match_all, match_none";

/// Parses a query that is nested `depth` deep, counted from 1. Fails if a clause is malformed or unsupported, or if the
/// query is too deep or has too many clauses.
pub(super) fn query(value: &Value, context: &mut ParseContext, depth: usize) -> Parsed<Query> {
    context.enter(depth)?;
    let (kind, body) = RequestObject::with_any_keys("query", value)?.single()?;
    match kind {
        "bool" => boolean(body, context, depth),
        "constant_score" => query(
            RequestObject::new(kind, body, "filter")?.required("filter")?,
            context,
            depth + 1,
        ),
        "query_string" => lucene::query_string(body, context, depth),
        "match_all" => RequestObject::new(kind, body, "").map(|_| Query::all_of([])),
        "match_none" => RequestObject::new(kind, body, "").map(|_| Query::any_of([])),
        "match" => leaf::match_query(body, context),
        "match_phrase" => leaf::match_phrase(body, context),
        "multi_match" => leaf::multi_match(body, context),
        "term" => leaf::term(body, context),
        "terms" => leaf::terms(body, context),
        "range" => leaf::range(body, context),
        "prefix" => leaf::pattern(kind, body, leaf::prefix_to_regex, context),
        "wildcard" => leaf::pattern(kind, body, leaf::wildcard_to_regex, context),
        "regexp" => leaf::pattern(kind, body, str::to_owned, context),
        "exists" => leaf::exists(body),
        "ids" => leaf::ids(body, context),
        _ if let Some(error) = absent_feature(kind) => Err(error),
        _ => invalid(format!(
            "unknown query [{}]; supported are {SERVED}",
            shorten_and_escape(kind)
        )),
    }
}

/// Without ranking, `filter` means the same as `must`.
fn boolean(body: &Value, context: &mut ParseContext, depth: usize) -> Parsed<Query> {
    let object = RequestObject::new(
        "bool",
        body,
        "must, filter, should, must_not, minimum_should_match",
    )?;
    let mut clauses = |key: &str| -> Parsed<Vec<Query>> {
        let values = object.get(key).map_or_default(as_list);
        values
            .iter()
            .map(|value| query(value, context, depth + 1))
            .collect()
    };
    let mut must = clauses("must")?;
    must.extend(clauses("filter")?);
    let should = clauses("should")?;
    let must_not = clauses("must_not")?;
    combine(must, should, must_not, object.get("minimum_should_match"))
}

/// Builds a `bool` query. As in Elasticsearch, the `should` clauses are optional if there is a `must` clause. Otherwise
/// one of them must match. `minimum` can demand more.
pub(super) fn combine(
    must: Vec<Query>,
    should: Vec<Query>,
    must_not: Vec<Query>,
    minimum: Option<&Value>,
) -> Parsed<Query> {
    let default = usize::from(must.is_empty() && !should.is_empty());
    let wanted = minimum
        .map(|value| minimum_should_match(value, should.len()))
        .transpose()?;
    let at_least = default.max(wanted.unwrap_or(0));
    Ok(Query::Bool {
        must,
        should,
        must_not,
        at_least,
    })
}

/// Parses a count such as `2`, or a share such as `"75%"`, of `clause_count` clauses. A negative value says how many
/// need not match.
fn minimum_should_match(value: &Value, clause_count: usize) -> Parsed<usize> {
    let parsed = match value {
        Value::Number(number) => number
            .as_i64()
            .map(|number| from_number(number, clause_count)),
        Value::String(text) => from_text(text, clause_count),
        other => {
            return Err(wrong_type(
                "minimum_should_match",
                "a number or a string",
                other,
            ));
        }
    };
    match parsed {
        Some(count) => Ok(count),
        None => invalid(format!(
            "invalid [minimum_should_match] {}; examples: 2, -1, \"75%\", \"-25%\"",
            shorten_and_escape(&value.to_string())
        )),
    }
}

fn from_number(number: i64, count: usize) -> usize {
    let count = count as i64;
    let wanted = if number < 0 {
        count.saturating_add(number)
    } else {
        number
    };
    // A query that requires more clauses than it has must find nothing. `count + 1` is enough for
    // that.
    wanted.clamp(0, count + 1) as usize
}

fn from_text(text: &str, count: usize) -> Option<usize> {
    let Some(percent) = text.strip_suffix('%') else {
        return Some(from_number(text.parse().ok()?, count));
    };
    let percent: i64 = percent.parse().ok().filter(|p| (-100..=100).contains(p))?;
    let share = (count as i64 * percent.abs() / 100) as usize;
    Some(if percent < 0 { count - share } else { share })
}
