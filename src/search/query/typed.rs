//! Values other than words: numbers, booleans and dates.
//!
//! The client does not know the type of the values at a path, and a path can have values of several
//! types. So a text that looks like a number is also searched as a number.

use std::ops::Bound;

use tantivy::DateTime;
use tantivy::columnar::NumericalValue;
use tantivy::query::{Query as Compiled, TermQuery};
use tantivy::schema::{Field, IndexRecordOption, Term};

use super::Result;
use super::indexed_field::FieldPath;
use super::leaf::column_range;
use crate::index::date;
use crate::request::{Scalar, bound_value};
use crate::results::SearchError;

/// A value as it is indexed.
#[derive(Debug, Clone, Copy)]
pub enum TypedValue {
    Number(NumericalValue),
    Bool(bool),
    Date(DateTime),
}

impl TypedValue {
    fn term(self, place: &FieldPath) -> Term {
        let mut term = place.term_without_value();
        match self {
            Self::Number(number) => match number.normalize() {
                NumericalValue::I64(number) => term.append_type_and_fast_value(number),
                NumericalValue::U64(number) => term.append_type_and_fast_value(number),
                NumericalValue::F64(number) => term.append_type_and_fast_value(number),
            },
            Self::Bool(truth) => term.append_type_and_fast_value(truth),
            Self::Date(moment) => term.append_type_and_fast_value(moment),
        }
        term
    }

    /// Builds a search query for the records that have this value at `field_path`.
    pub fn query(self, field_path: &FieldPath) -> Box<dyn Compiled> {
        let term = self.term(field_path);
        match self {
            // The inverted index stores dates in seconds only, so this searches the column.
            Self::Date(_) => column_range(Bound::Included(term.clone()), Bound::Included(term)),
            Self::Number(_) | Self::Bool(_) => {
                Box::new(TermQuery::new(term, IndexRecordOption::Basic))
            }
        }
    }
}

/// Parses text as a number, as a boolean and as a date, and returns each result that is valid.
pub fn parse_typed_values(text: &str) -> Vec<TypedValue> {
    let text = text.trim();
    let number = text.parse::<NumericalValue>().ok().filter(is_finite);
    let truth = text.parse().ok().map(TypedValue::Bool);
    let moment = date::parse(text).map(TypedValue::Date);
    let ms = text.parse().ok().and_then(ms);
    number
        .map(TypedValue::Number)
        .into_iter()
        .chain(truth)
        .chain(moment.or(ms))
        .collect()
}

/// Reads a number as a date in ms since the epoch. Small numbers are more likely years, so they are
/// not read as dates.
fn ms(number: i64) -> Option<TypedValue> {
    let is_year = number.unsigned_abs() < 10_000;
    time(number).filter(|_| !is_year).map(TypedValue::Date)
}

fn is_finite(number: &NumericalValue) -> bool {
    !matches!(number, NumericalValue::F64(number) if !number.is_finite())
}

/// Returns every way to read a search query's `value` as a number, boolean or date, so that it can match fields of
/// those types. For example, an integer yields both a number and a date in Unix milliseconds.
pub fn interpretations(value: &Scalar) -> Vec<TypedValue> {
    match value {
        Scalar::Text(text) => parse_typed_values(text),
        Scalar::Integer(number) => {
            let own = TypedValue::Number(NumericalValue::I64(*number));
            std::iter::once(own).chain(ms(*number)).collect()
        }
        Scalar::Float(number) if number.is_finite() => {
            vec![TypedValue::Number(NumericalValue::F64(*number))]
        }
        Scalar::Float(_) => Vec::new(),
        Scalar::Bool(truth) => vec![TypedValue::Bool(*truth)],
        Scalar::Date(ms) => time(*ms).map(TypedValue::Date).into_iter().collect(),
    }
}

/// Formats a value as text. A date becomes its ms since the epoch.
pub fn to_text(value: &Scalar) -> String {
    match value {
        Scalar::Text(text) => text.clone(),
        Scalar::Integer(number) | Scalar::Date(number) => number.to_string(),
        Scalar::Float(number) => number.to_string(),
        Scalar::Bool(truth) => truth.to_string(),
    }
}

/// Converts a query value to an integer, to compare it with a record's offset, partition or timestamp. Fails on a
/// fraction, a boolean, or text that is neither an integer nor a date.
pub fn to_integer(value: &Scalar) -> Result<i64> {
    let invalid = || SearchError::Invalid(format!("{:?} is not a whole number", to_text(value)));
    match value {
        Scalar::Integer(number) | Scalar::Date(number) => Ok(*number),
        Scalar::Float(number) if number.fract() == 0.0 => Ok(*number as i64),
        Scalar::Text(text) => {
            let moment = || date::parse(text).map(DateTime::into_timestamp_millis);
            text.trim().parse().ok().or_else(moment).ok_or_else(invalid)
        }
        Scalar::Float(_) | Scalar::Bool(_) => Err(invalid()),
    }
}

/// Converts the lower or upper bound of a range query to an integer bound. A date becomes ms since the Unix epoch.
/// Fails if the value is neither a whole number nor a date.
pub fn integer_bound(bound: &Bound<Scalar>) -> Result<Bound<i64>> {
    Ok(match bound {
        Bound::Unbounded => Bound::Unbounded,
        Bound::Included(value) => Bound::Included(to_integer(value)?),
        Bound::Excluded(value) => Bound::Excluded(to_integer(value)?),
    })
}

fn time(ms: i64) -> Option<DateTime> {
    let fits = ms.checked_mul(1_000_000).is_some();
    fits.then(|| DateTime::from_timestamp_millis(ms))
}

/// A query for the records whose date `field` is between the bounds, which are in ms since the epoch.
pub fn time_range(field: Field, lower: Bound<i64>, upper: Bound<i64>) -> Box<dyn Compiled> {
    const ENDS: i64 = i64::MAX / 1_000_000;
    let term = |ms: i64| {
        let time = DateTime::from_timestamp_millis(ms.clamp(-ENDS, ENDS));
        Term::from_field_date(field, time)
    };
    column_range(lower.map(term), upper.map(term))
}

/// Builds the queries for values between `lower` and `upper` in the field at `field_path`. A field can hold text,
/// numbers and dates, so there is one query for each of these types that both bounds convert to. Fails if there is no
/// such type.
pub fn range_queries(
    field_path: &FieldPath,
    lower: &Bound<Scalar>,
    upper: &Bound<Scalar>,
) -> Result<Vec<Box<dyn Compiled>>> {
    let text = |value: &Scalar| match value {
        Scalar::Text(text) => Some(field_path.word_term(text)),
        _ => None,
    };
    let date = |value: &Scalar| {
        let mut values = interpretations(value).into_iter();
        let date = values.find(|value| matches!(value, TypedValue::Date(_)))?;
        Some(date.term(field_path))
    };
    // tantivy needs both ends to have the same type. If one is a float, both are floats.
    let mut numbers = [lower, upper].into_iter().filter_map(bound_value);
    let are_whole = numbers.all(|value| matches!(number(value), Some(NumericalValue::I64(_))));
    let number = |value: &Scalar| {
        let mut term = field_path.term_without_value();
        match number(value)? {
            NumericalValue::I64(number) if are_whole => term.append_type_and_fast_value(number),
            NumericalValue::I64(number) => term.append_type_and_fast_value(number as f64),
            NumericalValue::U64(number) => term.append_type_and_fast_value(number as f64),
            NumericalValue::F64(number) => term.append_type_and_fast_value(number),
        }
        Some(term)
    };
    let ranges = [
        in_range(lower, upper, text),
        in_range(lower, upper, number),
        in_range(lower, upper, date),
    ];
    let ranges: Vec<Box<dyn Compiled>> = ranges.into_iter().flatten().collect();
    if ranges.is_empty() {
        let values = [bound_value(lower), bound_value(upper)];
        return Err(SearchError::Invalid(no_range(values).to_owned()));
    }
    Ok(ranges)
}

/// The error for a range whose ends have no type in common.
fn no_range(ends: [Option<&Scalar>; 2]) -> &'static str {
    let is_out = |value: &Scalar| matches!(value, Scalar::Date(ms) if time(*ms).is_none());
    match ends {
        _ if ends.into_iter().flatten().any(is_out) => {
            "a date of the range is not between 1677-09-22 and 2262-04-11"
        }
        [Some(_), Some(_)] => "both ends of a range must be numbers, or dates, or text",
        _ => "true and false have no order: use numbers, dates or text",
    }
}

fn number(value: &Scalar) -> Option<NumericalValue> {
    interpretations(value)
        .into_iter()
        .find_map(|value| match value {
            TypedValue::Number(number) => Some(number),
            TypedValue::Bool(_) | TypedValue::Date(_) => None,
        })
}

/// A query for the values from `lower` to `upper`, which `term` converts to terms of one type.
/// `None` if it cannot convert one of them.
fn in_range(
    lower: &Bound<Scalar>,
    upper: &Bound<Scalar>,
    term: impl Fn(&Scalar) -> Option<Term>,
) -> Option<Box<dyn Compiled>> {
    let end = |end: &Bound<Scalar>| match end {
        Bound::Unbounded => Some(Bound::Unbounded),
        Bound::Included(value) => term(value).map(Bound::Included),
        Bound::Excluded(value) => term(value).map(Bound::Excluded),
    };
    Some(column_range(end(lower)?, end(upper)?))
}
