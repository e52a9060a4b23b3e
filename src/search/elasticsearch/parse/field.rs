//! Parses field names and the values they are compared with.

use serde_json::Value;

use super::object::{
    invalid, list_contains, parse_integer, plain_text, shorten_and_escape, wrong_type,
};
use super::{Parsed, date_math};
use crate::{Field, Scalar};

/// Maximum bytes of a field name.
const MAX_NAME: usize = 512;
/// Elasticsearch's metadata fields that cannot be searched here.
const UNSERVED: &str = "_id, _index, _score, _doc, _source, _type, _routing, _ignored, _seq_no";

/// Resolves a field name. Fails if it is empty, too long, a pattern other than `*`, or an unsupported
/// metadata field.
pub fn field(name: &str) -> Parsed<Field> {
    if name.is_empty() || name.len() > MAX_NAME {
        return invalid(format!("a field name must have 1 to {MAX_NAME} bytes"));
    }
    Ok(match name {
        "*" | "_all" => Field::AllText,
        "_key" | "_key.keyword" => Field::Key,
        "_partition" => Field::Partition,
        "_offset" => Field::Offset,
        "_timestamp" => Field::Timestamp,
        "@timestamp" => Field::Date,
        _ if list_contains(UNSERVED, name) || name.contains('*') => {
            return invalid(format!(
                "field [{}] cannot be searched",
                shorten_and_escape(name)
            ));
        }
        _ => named(name),
    })
}

fn named(name: &str) -> Field {
    if let Some(header) = name.strip_prefix("_headers.") {
        return Field::Header(header.to_owned());
    }
    match name.strip_suffix(".keyword") {
        Some(path) if !path.is_empty() => Field::Keyword(path.to_owned()),
        _ => Field::Path(name.to_owned()),
    }
}

/// Parses `NAME` or `NAME^WEIGHT`. The default weight is 1. Fails on an invalid name, or a weight that is not
/// a finite number.
pub fn weighted_field(name: &str) -> Parsed<(Field, f32)> {
    let Some((name, weight)) = name.split_once('^') else {
        return Ok((field(name)?, 1.0));
    };
    match weight.parse::<f32>() {
        Ok(weight) if weight.is_finite() => Ok((field(name)?, weight)),
        _ => invalid(format!("no number follows [{}^]", shorten_and_escape(name))),
    }
}

/// Converts a JSON value from a query to the type of `field`. `now_ms` is the Unix time that `now` stands for in a
/// date. Fails if the value does not fit the field's type.
///
/// A field inside a record's JSON has no fixed type, so for such a field the value keeps its own type.
pub fn parse_value(field: &Field, value: &Value, now_ms: i64) -> Parsed<Scalar> {
    match field {
        Field::Timestamp | Field::Date => {
            date_math::parse_json_date(value, now_ms, date_math::Rounding::Down).map(Scalar::Date)
        }
        Field::Partition | Field::Offset => match parse_integer(value) {
            Some(number) => Ok(Scalar::Integer(number)),
            None => invalid(format!("[{value}] is not a whole number")),
        },
        Field::Path(_) => scalar(value),
        Field::AllText | Field::Key | Field::Header(_) | Field::Keyword(_) => {
            plain_text("value", value).map(Scalar::Text)
        }
    }
}

/// Converts a JSON string, number or boolean to a query value. Fails on null, an array or an object.
pub fn scalar(value: &Value) -> Parsed<Scalar> {
    let number = || value.as_i64().map(Scalar::Integer);
    let fraction = || value.as_f64().map(Scalar::Float);
    let truth = || value.as_bool().map(Scalar::Bool);
    let text = || value.as_str().map(|text| Scalar::Text(text.to_owned()));
    let scalar = number().or_else(fraction).or_else(truth).or_else(text);
    scalar.ok_or_else(|| wrong_type("value", "a string, a number or a boolean", value))
}

/// Reads text as a number or a boolean, such as `404` or `true`. `None` for any other text.
pub fn parse_scalar(text: &str) -> Option<Scalar> {
    let mut bytes = text.bytes();
    match text {
        "true" => Some(Scalar::Bool(true)),
        "false" => Some(Scalar::Bool(false)),
        _ if !bytes.all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) => None,
        _ => {
            let whole = text.parse().ok().map(Scalar::Integer);
            let fraction = || text.parse().ok().filter(|number: &f64| number.is_finite());
            whole.or_else(|| fraction().map(Scalar::Float))
        }
    }
}
