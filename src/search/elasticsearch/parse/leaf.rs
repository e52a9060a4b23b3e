//! Parses queries that contain no other query.

use serde_json::Value;

use super::field::{field, parse_value, scalar, weighted_field};
use super::object::{
    RequestObject, as_list, invalid, plain_text, shorten_and_escape, string_list, wrong_type,
};
use super::query::{all_of, any_of, apply_boost, scale_scores};
use super::range::period_query;
use super::{MAX_PATTERN, ParseContext, Parsed};
use crate::{Field, Operator, Query, Scalar};

/// Maximum values of one `terms` query. The index accepts 4,096 clauses in a query.
const MAX_VALUES: usize = 4_000;
/// Maximum values of one `ids` query. Each value becomes several clauses.
const MAX_IDS: usize = 800;
/// Maximum positions that the words of a phrase may move.
const MAX_SLOP: usize = 1_000;
/// Maximum bytes of a compiled regular expression.
const REGEX_BYTES: usize = 1 << 20;

/// `{"FIELD": VALUE}` or `{"FIELD": {KEY: VALUE, ...}}`, where KEY is `query` or `value` and
/// options may follow.
struct FieldClause<'a> {
    kind: &'a str,
    field: Field,
    value: &'a Value,
    options: Option<RequestObject<'a>>,
}

impl<'a> FieldClause<'a> {
    fn read(kind: &'a str, body: &'a Value, short: &str, known: &str) -> Parsed<Self> {
        let (name, mut value) = RequestObject::with_any_keys(kind, body)?.single()?;
        let mut options = None;
        if value.is_object() {
            let object = RequestObject::new(kind, value, known)?;
            value = object.required(short)?;
            options = Some(object);
        }
        Ok(Self {
            kind,
            field: field(name)?,
            value,
            options,
        })
    }

    fn text(&self) -> Parsed<String> {
        plain_text(self.kind, self.value)
    }

    fn boosted(&self, query: Query) -> Parsed<Query> {
        match self.options {
            Some(options) => apply_boost(query, options),
            None => Ok(query),
        }
    }
}

/// Parses a `match` query. Fails on an invalid field, value or option.
pub fn match_query(body: &Value) -> Parsed<Query> {
    let leaf = FieldClause::read("match", body, "query", "query, boost, operator")?;
    let operator = leaf.options.map(|options| options.text("operator"));
    let words = parse_operator(operator.transpose()?.flatten())?;
    let query = match leaf.value {
        Value::Number(_) | Value::Bool(_) if matches!(leaf.field, Field::Path(_)) => {
            term_query(&leaf.field, scalar(leaf.value)?)
        }
        _ => words_query(&leaf.field, leaf.text()?, words)?,
    };
    leaf.boosted(query)
}

/// Parses `operator` or `default_operator`: `and` or `or` (the default), ignoring case. Fails on any other value.
pub fn parse_operator(operator: Option<&str>) -> Parsed<Operator> {
    match operator {
        None => Ok(Operator::Any),
        Some(operator) if operator.eq_ignore_ascii_case("or") => Ok(Operator::Any),
        Some(operator) if operator.eq_ignore_ascii_case("and") => Ok(Operator::Every),
        Some(other) => invalid(format!(
            "operator [{}] is neither [and] nor [or]",
            shorten_and_escape(other)
        )),
    }
}

/// A query for the records that have exactly `value` in `field`.
pub fn term_query(field: &Field, value: Scalar) -> Query {
    Query::Terms {
        field: field.clone(),
        values: vec![value],
    }
}

/// Builds a query that matches the words of `text` in `field`. `operator` selects whether any or every word must match.
/// Text such as `404` or `true` also matches the number or boolean.
///
/// Fails if the field holds only numbers or dates and `text` does not parse as such a value.
pub fn words_query(field: &Field, text: String, operator: Operator) -> Parsed<Query> {
    if has_values(field) {
        // Only the value `now` needs the current time, and an exact match with `now` is useless. So
        // the time is 0 here.
        return exactly(field, &[Value::String(text)], 0);
    }
    let span = period_query(field, &text);
    let field = field.clone();
    let query = Query::Match {
        field,
        text,
        words: operator,
    };
    Ok(any_of(std::iter::once(query).chain(span)))
}

/// Whether a field has numbers or dates, not words.
fn has_values(field: &Field) -> bool {
    matches!(
        field,
        Field::Partition | Field::Offset | Field::Timestamp | Field::Date
    )
}

/// A query for records with one of these values. A date matches its whole day or month.
fn exactly(field: &Field, wanted: &[Value], now_ms: i64) -> Parsed<Query> {
    let mut values = Vec::new();
    let mut spans = Vec::new();
    for value in wanted {
        let span = value.as_str().and_then(|text| period_query(field, text));
        if span.is_none() || matches!(field, Field::Path(_)) {
            values.push(parse_value(field, value, now_ms)?);
        }
        spans.extend(span);
    }
    let field = field.clone();
    let terms = (!values.is_empty()).then_some(Query::Terms { field, values });
    Ok(any_of(terms.into_iter().chain(spans)))
}

/// Builds a query that matches `text` as a phrase in `field`. `slop` is how many positions the words may be out of
/// place. Fails if `field` holds numbers or dates and `text` does not parse as such a value.
pub fn phrase_query(field: &Field, text: String, slop: u32) -> Parsed<Query> {
    if has_values(field) {
        return words_query(field, text, Operator::Any);
    }
    if let Field::Keyword(_) = field {
        return Ok(term_query(field, Scalar::Text(text)));
    }
    let span = period_query(field, &text);
    let field = field.clone();
    let query = Query::Phrase { field, text, slop };
    Ok(any_of(std::iter::once(query).chain(span)))
}

/// Parses an Elasticsearch `match_phrase` query. Fails if the field cannot be searched, the text does not fit the
/// field's type, an option is unknown or malformed, or `slop` exceeds `MAX_SLOP`.
pub fn phrase(body: &Value) -> Parsed<Query> {
    let leaf = FieldClause::read("match_phrase", body, "query", "query, boost, slop")?;
    let slop = leaf.options.map(|options| options.count("slop"));
    let slop = checked_slop(slop.transpose()?.flatten().unwrap_or(0))?;
    leaf.boosted(phrase_query(&leaf.field, leaf.text()?, slop)?)
}

/// Validates the `slop` of a phrase query: by how many positions the matched words may deviate from the exact phrase.
/// Returns it as a `u32`. Fails if it exceeds `MAX_SLOP`.
pub fn checked_slop(slop: usize) -> Parsed<u32> {
    if slop > MAX_SLOP {
        return invalid(format!("[slop] must be at most {MAX_SLOP}"));
    }
    Ok(slop as u32)
}

/// Parses an Elasticsearch `multi_match` query, which searches several fields for one text. Each field counts toward
/// the request's clause limit in `context`. Fails on a field that cannot be searched, an unknown or malformed option,
/// an unsupported `type`, or too many clauses.
pub fn multi_match(body: &Value, context: &mut ParseContext) -> Parsed<Query> {
    let known = "query, fields, type, operator, slop, boost";
    let object = RequestObject::new("multi_match", body, known)?;
    let text = plain_text("multi_match.query", object.required("query")?)?;
    let fields = match object.get("fields") {
        None => vec![String::from("*")],
        Some(fields) => string_list("multi_match.fields", fields)?,
    };
    let words = parse_operator(object.text("operator")?)?;
    let slop = checked_slop(object.count("slop")?.unwrap_or(0))?;
    let kind = object.text("type")?.unwrap_or("best_fields");
    let mut queries = Vec::new();
    for name in &fields {
        context.enter(1)?;
        let (field, weight) = weighted_field(name)?;
        let text = text.clone();
        let query = match kind {
            "phrase" => phrase_query(&field, text, slop)?,
            "best_fields" | "most_fields" => words_query(&field, text, words)?,
            other => {
                let other = shorten_and_escape(other);
                return invalid(format!("[multi_match.type] [{other}] is not supported"));
            }
        };
        queries.push(scale_scores(query, weight));
    }
    let query = match (queries.len(), kind) {
        (0 | 1, _) | (_, "most_fields") => any_of(queries),
        _ => Query::Best(queries),
    };
    apply_boost(query, object)
}

/// Parses a `term` query, which matches an exact value. `context` supplies the time for `now` in dates. Fails if `body`
/// is malformed, the field or an option is unsupported, or the value does not fit the field.
pub fn term(body: &Value, context: &ParseContext) -> Parsed<Query> {
    let leaf = FieldClause::read("term", body, "value", "value, boost")?;
    let value = std::slice::from_ref(leaf.value);
    leaf.boosted(exactly(&leaf.field, value, context.now_ms)?)
}

/// Parses an Elasticsearch `terms` query. `context` supplies the current time for dates such as `now-1d`. Fails unless
/// the query has exactly one field, with an array of at most `MAX_VALUES` values that fit the field's type.
pub fn terms(body: &Value, context: &ParseContext) -> Parsed<Query> {
    let object = RequestObject::with_any_keys("terms", body)?;
    let mut named = object.entries().filter(|(key, _)| *key != "boost");
    let (Some((name, values)), None) = (named.next(), named.next()) else {
        return invalid("[terms] takes one field and [boost]");
    };
    let Value::Array(values) = values else {
        return Err(wrong_type("terms", "an array", values));
    };
    check_count("terms", values.len(), MAX_VALUES)?;
    apply_boost(exactly(&field(name)?, values, context.now_ms)?, object)
}

fn check_count(kind: &str, count: usize, most: usize) -> Parsed<()> {
    if count > most {
        return invalid(format!("[{kind}] takes at most {most} values"));
    }
    Ok(())
}

fn check_pattern(kind: &str, text: &str) -> Parsed<()> {
    if text.chars().nth(MAX_PATTERN).is_some() {
        return invalid(format!("[{kind}] takes at most {MAX_PATTERN} characters"));
    }
    Ok(())
}

/// Words are indexed in lower case; whole values, keys and headers are not changed.
fn as_indexed(field: &Field, text: String) -> String {
    match field {
        Field::Keyword(_) | Field::Key | Field::Header(_) => text,
        _ => text.to_lowercase(),
    }
}

/// A query for terms in `field` that start with `text`. Fails if `text` has more than `MAX_PATTERN` characters.
pub fn prefix(field: &Field, text: String) -> Parsed<Query> {
    check_pattern("prefix", &text)?;
    let prefix = as_indexed(field, text);
    let field = field.clone();
    Ok(Query::Prefix { field, prefix })
}

/// A query for terms in `field` that match `text`, a pattern with `*` and `?`. Fails if it has more than `MAX_PATTERN`
/// characters.
pub fn wildcard(field: &Field, text: String) -> Parsed<Query> {
    check_pattern("wildcard", &text)?;
    let pattern = as_indexed(field, text);
    let field = field.clone();
    Ok(Query::Wildcard { field, pattern })
}

/// Builds a query for terms in `field` that match the regular expression `text`. Fails if the expression has a syntax
/// error or exceeds a size limit.
pub fn regexp(field: &Field, text: String) -> Parsed<Query> {
    let pattern = checked_regex(text)?;
    let field = field.clone();
    Ok(Query::Regexp { field, pattern })
}

/// Parses the body of a `prefix`, `wildcard` or `regexp` query, as named by `kind`. The callback `build_query` builds
/// the result from the field and the pattern. Fails on an invalid field or option, or if the callback fails.
pub fn pattern(
    kind: &str,
    body: &Value,
    build_query: impl Fn(&Field, String) -> Parsed<Query>,
) -> Parsed<Query> {
    let leaf = FieldClause::read(kind, body, "value", "value, boost")?;
    leaf.boosted(build_query(&leaf.field, leaf.text()?)?)
}

/// Validates a regular expression and returns it unchanged. Fails if it is invalid, too long, or too large when
/// compiled.
pub fn checked_regex(pattern: String) -> Parsed<String> {
    check_pattern("regexp", &pattern)?;
    let compiled = regex::RegexBuilder::new(&pattern)
        .size_limit(REGEX_BYTES)
        .dfa_size_limit(REGEX_BYTES)
        .nest_limit(50)
        .build();
    let why = match compiled {
        Ok(_) => return Ok(pattern),
        Err(regex::Error::CompiledTooBig(_)) => {
            format!("compiles to more than {REGEX_BYTES} bytes")
        }
        Err(_) => String::from("is not a regular expression"),
    };
    invalid(format!("[regexp] [{}] {why}", shorten_and_escape(&pattern)))
}

/// Parses an Elasticsearch `exists` query, which matches the records that have a value in a field. Fails if `field` is
/// missing or cannot be searched, or an option is unknown or malformed.
pub fn exists(body: &Value) -> Parsed<Query> {
    let object = RequestObject::new("exists", body, "field, boost")?;
    apply_boost(has_field(field(object.required_text("field")?)?), object)
}

/// A query for the records that have a value in `field`.
pub fn has_field(field: Field) -> Query {
    match field {
        Field::AllText => Query::All,
        field => Query::Exists { field },
    }
}

/// Parses an Elasticsearch `ids` query, which selects records by ids of the form `PARTITION-OFFSET`. Fails if `body`
/// has no `values` key, an id is not a string, or there are too many ids.
pub fn ids(body: &Value, context: &mut ParseContext) -> Parsed<Query> {
    let object = RequestObject::new("ids", body, "values, boost")?;
    let values = as_list(object.required("values")?);
    check_count("ids", values.len(), MAX_IDS)?;
    let mut queries = Vec::new();
    for value in values {
        context.enter(1)?;
        let Value::String(id) = value else {
            return Err(wrong_type("ids.values", "an array of strings", value));
        };
        // An id of any other form matches no record.
        if let Some((partition, offset)) = parse_document_id(id) {
            queries.push(all_of(vec![
                term_query(&Field::Partition, Scalar::Integer(partition.into())),
                term_query(&Field::Offset, Scalar::Integer(offset)),
            ]));
        }
    }
    apply_boost(any_of(queries), object)
}

/// Parses a document id into (partition, offset). `None` unless it has the form `PARTITION-OFFSET`.
pub fn parse_document_id(id: &str) -> Option<(u32, i64)> {
    let (partition, offset) = id.split_once('-')?;
    let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
    Some((partition.parse().ok()?, offset))
}
