//! Parses field names, and the values that they are compared with.

use serde_json::Value;

use super::object::{invalid, list_contains, no_ranking, plain_text, shorten_and_escape};
use super::{ParseContext, Parsed};
use crate::dates;
use crate::document::DATE;
use crate::query::Field;
use crate::scalar::{Number, Operand};

/// Maximum bytes of a field name.
const MAX_NAME: usize = 512;
/// Elasticsearch's metadata fields that cannot be searched here.
const UNSERVED: &str = "_id, _index, _score, _doc, _source, _type, _routing, _ignored, _seq_no";

/// Resolves a field name. Fails if it is empty, too long, a pattern other than `*`, an unsupported metadata field, or
/// has a weight such as `title^2`.
pub(super) fn field(name: &str) -> Parsed<Field> {
    if name.is_empty() || name.len() > MAX_NAME {
        return invalid(format!("a field name must have 1 to {MAX_NAME} bytes"));
    }
    Ok(match name {
        "*" | "_all" => Field::Everything,
        "_key" | "_key.keyword" => Field::Key,
        "_partition" => Field::Partition,
        "_offset" => Field::Offset,
        "_timestamp" => Field::Timestamp,
        _ if name.starts_with("_key.") => {
            return invalid(
                "a key has no fields: search its words without a field name, or all of it with _key",
            );
        }
        "_headers" => return invalid("name one header, as in _headers.trace"),
        _ if name.contains('^') => return Err(no_ranking(name)),
        _ if list_contains(UNSERVED, name) || name.contains('*') => {
            return invalid(format!(
                "field [{}] cannot be searched",
                shorten_and_escape(name)
            ));
        }
        _ if let Some(header) = name.strip_prefix("_headers.") => {
            Field::Header(header.trim_end_matches(".keyword").to_owned())
        }
        _ if let Some(path) = name.strip_suffix(".keyword") => Field::Keyword(path.to_owned()),
        _ => Field::Path(name.to_owned()),
    })
}

/// Reads a string, a number or a boolean of a query. As a date, a JSON number counts ms since the epoch. Fails if the
/// field holds only numbers or only dates, and the value is none.
pub(super) fn operand(field: &Field, value: &Value, context: &ParseContext) -> Parsed<Operand> {
    let text = plain_text("value", value)?;
    let operand = Operand {
        number: Number::parse(&text),
        period: value
            .as_i64()
            .map(dates::period_of_ms)
            .or_else(|| dates::period(&text, context.now_ms)),
        text,
    };
    let holds_dates = match field {
        Field::Path(path) => path == DATE,
        other => *other == Field::Timestamp,
    };
    if holds_dates && operand.period.is_none() {
        return invalid_date(&operand);
    }
    if matches!(field, Field::Partition | Field::Offset)
        && operand.number.and_then(Number::as_i64).is_none()
    {
        return invalid(format!(
            "[{}] is not a whole number",
            shorten_and_escape(&operand.text)
        ));
    }
    Ok(operand)
}

/// Like [`operand`], but also fails for a mistyped date. As a text, it would give a range that the user does not mean.
pub(super) fn range_end(field: &Field, value: &Value, context: &ParseContext) -> Parsed<Operand> {
    let end = operand(field, value, context)?;
    if field.is_analyzed() && end.is_only_text() && dates::begins_like_date(&end.text) {
        return invalid_date(&end);
    }
    Ok(end)
}

fn invalid_date(operand: &Operand) -> Parsed<Operand> {
    invalid(format!(
        "failed to parse date [{}]; examples: 2026-01-31, 2026-01-31T12:30:00Z, now-1h, now/d, 2026-01-31||+1M/d; FIELD.keyword compares texts",
        shorten_and_escape(&operand.text)
    ))
}
