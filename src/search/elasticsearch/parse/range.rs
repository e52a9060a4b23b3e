//! Parses `range` queries, other ranges such as `[1 TO 5]` and `>5`, and dates that mean a whole
//! day or month.
//!
//! The parser does not know the type of a field. If a value can be a number or a date, the query
//! searches for both.

use std::ops::Bound;

use serde_json::Value;

use super::date_math::{self, Rounding};
use super::field::{field, parse_scalar, parse_value, scalar};
use super::object::{RequestObject, invalid, list_contains, shorten_and_escape};
use super::query::{any_of, apply_boost};
use super::{ParseContext, Parsed};
use crate::{Field, Query, Scalar, bound_value};

/// The lower and the upper end of a range as written.
pub type Ends = [Bound<Value>; 2];

/// How a value that consists of digits is read as a date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DigitsAs {
    /// Four digits are a year, other numbers are ms since the epoch.
    YearOrMillis,
    Millis,
}

/// Parses a `range` query. Fails on an invalid field, bound or format, or on two bounds for the same end.
pub fn range(body: &Value, context: &ParseContext) -> Parsed<Query> {
    let (name, value) = RequestObject::with_any_keys("range", body)?.single()?;
    let object = RequestObject::new("range", value, "gte, gt, lte, lt, boost, format")?;
    let end = |inner: &str, outer: &str| match (object.get(inner), object.get(outer)) {
        (None, None) => Ok(Bound::Unbounded),
        (Some(value), None) => Ok(Bound::Included(value.clone())),
        (None, Some(value)) => Ok(Bound::Excluded(value.clone())),
        _ => invalid(format!("[range] takes [{inner}] or [{outer}], not both")),
    };
    let range = WrittenRange {
        field: &field(name)?,
        ends: &[end("gte", "gt")?, end("lte", "lt")?],
        digits: digits_of(object.text("format")?)?,
        now_ms: context.now_ms,
    };
    apply_boost(range.query()?, object)
}

/// Builds a query for the records whose `field` is within `bounds`. Fails if a bound cannot be read as the field's
/// type.
///
/// For dates, a four-digit number is a year, any other number is Unix time in ms, and the word `now` stands for
/// `context.now_ms`.
pub fn between(field: &Field, bounds: &Ends, context: &ParseContext) -> Parsed<Query> {
    let range = WrittenRange {
        field,
        ends: bounds,
        digits: DigitsAs::YearOrMillis,
        now_ms: context.now_ms,
    };
    range.query()
}

/// Builds a query for the records whose `field` falls within the period that `text` names, such as the month `2026-01`.
/// Returns `None` if `text` is not a date or names a single instant, or if the field cannot hold dates.
pub fn period_query(field: &Field, text: &str) -> Option<Query> {
    let has_dates = matches!(field, Field::Path(_) | Field::Timestamp | Field::Date);
    let (first, last) = date_math::parse_period(text).filter(|_| has_dates)?;
    (first < last).then(|| Query::Range {
        field: field.clone(),
        lower: Bound::Included(Scalar::Date(first)),
        upper: Bound::Included(Scalar::Date(last)),
    })
}

fn digits_of(format: Option<&str>) -> Parsed<DigitsAs> {
    const SERVED: &str = "strict_date_optional_time, date_optional_time, epoch_millis, yyyy-MM-dd, \
                          strict_date_time";
    let mut names = format.into_iter().flat_map(|format| format.split("||"));
    match names.find(|name| !list_contains(SERVED, name)) {
        Some(name) => invalid(format!(
            "[range.format] [{}] is not supported; supported are [{SERVED}]",
            shorten_and_escape(name)
        )),
        None if format == Some("epoch_millis") => Ok(DigitsAs::Millis),
        None => Ok(DigitsAs::YearOrMillis),
    }
}

/// A range of a request, and the options for reading its ends as dates.
struct WrittenRange<'a> {
    field: &'a Field,
    ends: &'a Ends,
    digits: DigitsAs,
    now_ms: i64,
}

impl WrittenRange<'_> {
    fn query(&self) -> Parsed<Query> {
        let is_path = matches!(self.field, Field::Path(_));
        let mut values = self.ends.iter().filter_map(bound_value);
        let is_date = |value: &Value| value.as_str().is_some_and(date_math::is_date);
        if is_path && values.clone().any(is_date) {
            return self.read(|value, rounding| self.moment(value, rounding));
        }
        let as_written = self.read(|value, rounding| self.value(value, rounding))?;
        let has_years = is_path && values.any(|value| self.is_hidden_date(value));
        let dates = has_years.then(|| self.read(|value, rounding| self.in_time(value, rounding)));
        // If an end cannot be read as a date, search only for the values as written.
        let dates = dates.and_then(Result::ok);
        Ok(any_of(std::iter::once(as_written).chain(dates)))
    }

    /// Whether a value of digits can also be a date: four digits are a year, and with the format
    /// `epoch_millis` any number is a time.
    fn is_hidden_date(&self, value: &Value) -> bool {
        let digits = digits(value);
        digits.is_some_and(|digits| digits.len() == 4 || self.digits == DigitsAs::Millis)
    }

    fn read(&self, scalar: impl Fn(&Value, Rounding) -> Parsed<Scalar>) -> Parsed<Query> {
        // If a limit is a whole day, `gte` begins at the first ms of the day and `gt` after its
        // last ms; `lte` ends at its last ms and `lt` before its first ms.
        let end = |end: &Bound<Value>, within: Rounding, beyond: Rounding| match end {
            Bound::Unbounded => Ok(Bound::Unbounded),
            Bound::Included(value) => scalar(value, within).map(Bound::Included),
            Bound::Excluded(value) => scalar(value, beyond).map(Bound::Excluded),
        };
        let [lower, upper] = self.ends;
        Ok(Query::Range {
            field: self.field.clone(),
            lower: end(lower, Rounding::Down, Rounding::Up)?,
            upper: end(upper, Rounding::Up, Rounding::Down)?,
        })
    }

    /// Reads a value as a date and limits it to the dates that the index can hold.
    fn in_time(&self, value: &Value, rounding: Rounding) -> Parsed<Scalar> {
        const END: i64 = i64::MAX / 1_000_000;
        Ok(match self.moment(value, rounding)? {
            Scalar::Date(ms) => Scalar::Date(ms.clamp(-END, END)),
            other => other,
        })
    }

    fn value(&self, value: &Value, rounding: Rounding) -> Parsed<Scalar> {
        match (self.field, value) {
            (Field::Timestamp | Field::Date, _) => self.moment(value, rounding),
            (Field::Path(_), Value::String(text)) => {
                Ok(parse_scalar(text).unwrap_or_else(|| Scalar::Text(text.clone())))
            }
            (Field::Path(_), _) => scalar(value),
            _ => parse_value(self.field, value, self.now_ms),
        }
    }

    fn moment(&self, value: &Value, rounding: Rounding) -> Parsed<Scalar> {
        let ms = match (self.digits, self.field, digits(value)) {
            (DigitsAs::Millis, _, Some(digits)) => digits.parse().ok(),
            // In a JSON path, four digits are a year. In the other fields, a JSON number is a time
            // in ms.
            (_, Field::Path(_), Some(year)) if year.len() == 4 => {
                Some(date_math::parse_text(&year, self.now_ms, rounding)?)
            }
            _ => None,
        };
        let ms = ms.map_or_else(
            || date_math::parse_json_date(value, self.now_ms, rounding),
            Ok,
        );
        ms.map(Scalar::Date)
    }
}

/// The text of a value that consists of digits.
fn digits(value: &Value) -> Option<String> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return None,
    };
    date_math::is_integer(&text).then_some(text)
}
