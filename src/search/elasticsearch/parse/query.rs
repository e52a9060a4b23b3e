//! Parses the query DSL: the only key of an object is the type of the query.

use serde_json::Value;

use super::object::{RequestObject, as_list, invalid, shorten_and_escape, wrong_type};
use super::{ParseContext, Parsed, leaf, lucene, range};
use crate::Query;

/// The supported queries, for error messages.
const SERVED: &str = "match, match_phrase, multi_match, term, terms, range, prefix, wildcard, regexp, \
                      exists, ids, bool, constant_score, dis_max, query_string, match_all, match_none";

/// Parses Elasticsearch's query DSL. `context` counts the request's clauses and supplies the time for `now` in dates.
/// Fails if a clause is malformed or unsupported, or if the query is too deep or has too many clauses.
pub fn query(value: &Value, context: &mut ParseContext) -> Parsed<Query> {
    nested(value, context, 1)
}

fn nested(value: &Value, scope: &mut ParseContext, depth: usize) -> Parsed<Query> {
    scope.enter(depth)?;
    let (kind, body) = RequestObject::with_any_keys("query", value)?.single()?;
    match kind {
        "bool" => boolean(body, scope, depth),
        "constant_score" => constant(body, scope, depth),
        "dis_max" => best(body, scope, depth),
        "query_string" => lucene::query_string(body, scope, depth),
        "match_all" => apply_boost(Query::All, RequestObject::new(kind, body, "boost")?),
        "match_none" => RequestObject::new(kind, body, "boost").map(|_| Query::Nothing),
        "match" => leaf::match_query(body),
        "match_phrase" => leaf::phrase(body),
        "multi_match" => leaf::multi_match(body, scope),
        "term" => leaf::term(body, scope),
        "terms" => leaf::terms(body, scope),
        "range" => range::range(body, scope),
        "prefix" => leaf::pattern(kind, body, leaf::prefix),
        "wildcard" => leaf::pattern(kind, body, leaf::wildcard),
        "regexp" => leaf::pattern(kind, body, leaf::regexp),
        "exists" => leaf::exists(body),
        "ids" => leaf::ids(body, scope),
        _ => invalid(format!(
            "unknown query [{}]; supported are {SERVED}",
            shorten_and_escape(kind)
        )),
    }
}

/// Parses one query or a list of them.
fn several(value: &Value, scope: &mut ParseContext, depth: usize) -> Parsed<Vec<Query>> {
    let queries = as_list(value).iter();
    queries
        .map(|value| nested(value, scope, depth + 1))
        .collect()
}

/// Returns `query` with its scores multiplied by the `boost` field of `object`, which defaults to 1. Fails if `boost`
/// is not a number.
pub fn apply_boost(query: Query, object: RequestObject) -> Parsed<Query> {
    let by = object.float("boost")?;
    Ok(scale_scores(query, by.map_or(1.0, |by| by as f32)))
}

/// Multiplies the scores of a query by `factor`.
pub fn scale_scores(query: Query, factor: f32) -> Query {
    // A weight of exactly 1 is the default and changes nothing.
    if factor.to_bits() == 1.0_f32.to_bits() {
        return query;
    }
    let query = Box::new(query);
    Query::Boosted { query, by: factor }
}

fn boolean(body: &Value, scope: &mut ParseContext, depth: usize) -> Parsed<Query> {
    let known = "must, filter, should, must_not, minimum_should_match, boost";
    let object = RequestObject::new("bool", body, known)?;
    let mut clauses = |key: &str| match object.get(key) {
        None => Ok(Vec::new()),
        Some(value) => several(value, scope, depth),
    };
    let must = clauses("must")?;
    let filter = clauses("filter")?;
    let should = clauses("should")?;
    let must_not = clauses("must_not")?;
    let default = usize::from(must.is_empty() && filter.is_empty() && !should.is_empty());
    let wanted = object.get("minimum_should_match");
    let at_least = minimum_should_match(wanted, should.len(), default)?;
    let all = [&must, &filter, &should, &must_not];
    let query = if all.iter().all(|clauses| clauses.is_empty()) {
        Query::All
    } else {
        Query::Bool {
            must,
            filter,
            should,
            must_not,
            at_least,
        }
    };
    apply_boost(query, object)
}

/// Parses `minimum_should_match`, such as `2` or `"75%"`, and returns how many of `clause_count` clauses must match.
/// Returns `default` if `value` is `None`. A negative value such as `-1` or `"-25%"` is the number or share of clauses
/// that need not match. Fails on any other form.
pub fn minimum_should_match(
    value: Option<&Value>,
    clause_count: usize,
    default: usize,
) -> Parsed<usize> {
    let parsed = match value {
        None => return Ok(default),
        Some(Value::Number(number)) => number
            .as_i64()
            .map(|number| from_number(number, clause_count)),
        Some(Value::String(text)) => from_text(text, clause_count),
        Some(other) => {
            return Err(wrong_type(
                "minimum_should_match",
                "a number or a string",
                other,
            ));
        }
    };
    let text = || shorten_and_escape(&value.map_or_else(String::new, Value::to_string));
    match parsed {
        Some(clause_count) => Ok(clause_count),
        None => invalid(format!(
            "invalid [minimum_should_match] {}; examples: 2, -1, \"75%\", \"-25%\"",
            text()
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

fn constant(body: &Value, scope: &mut ParseContext, depth: usize) -> Parsed<Query> {
    let object = RequestObject::new("constant_score", body, "filter, boost")?;
    let filter = nested(object.required("filter")?, scope, depth + 1)?;
    // `Query::All` gives each record the score 1. The filter only selects records and does not
    // change their score.
    let query = Query::Bool {
        must: vec![Query::All],
        filter: vec![filter],
        should: Vec::new(),
        must_not: Vec::new(),
        at_least: 0,
    };
    apply_boost(query, object)
}

fn best(body: &Value, scope: &mut ParseContext, depth: usize) -> Parsed<Query> {
    let object = RequestObject::new("dis_max", body, "queries, boost")?;
    let queries = several(object.required("queries")?, scope, depth)?;
    if queries.is_empty() {
        return invalid("[dis_max] needs a query in [queries]");
    }
    apply_boost(Query::Best(queries), object)
}

/// A query that matches if any of `queries` matches.
pub fn any_of(queries: impl IntoIterator<Item = Query>) -> Query {
    let mut should: Vec<Query> = queries.into_iter().collect();
    match should.len() {
        0 => Query::Nothing,
        1 => should.remove(0),
        _ => Query::Bool {
            must: Vec::new(),
            filter: Vec::new(),
            should,
            must_not: Vec::new(),
            at_least: 1,
        },
    }
}

/// A query that matches if all queries in `filter` match. It does not add to the score.
pub fn all_of(filter: Vec<Query>) -> Query {
    Query::Bool {
        must: Vec::new(),
        filter,
        should: Vec::new(),
        must_not: Vec::new(),
        at_least: 0,
    }
}
