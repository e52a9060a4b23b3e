//! The values that a query compares. No field has a declared type, so each value is read as what it looks like.

use std::cmp::Ordering;
use std::fmt;
use std::ops::RangeInclusive;

use serde::Serialize;

use crate::dates::{self, NANOS_PER_MS, Nanos};

/// One value of a record.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Scalar<'a> {
    Text(&'a str),
    Number(Number),
    Bool(bool),
    /// The record's timestamp, or a text that is a date.
    Time(Nanos),
}

impl Scalar<'_> {
    pub(crate) fn of_ms(ms: i64) -> Self {
        Self::Time(Nanos::from(ms) * NANOS_PER_MS)
    }

    /// Reads a text that is a number or a date as one. JSON has no dates, and Protobuf writes a 64-bit integer as text.
    pub(crate) fn typed(self) -> Self {
        match self {
            Self::Text(text) if let Some(number) = Number::parse(text) => Self::Number(number),
            Self::Text(text) if let Some(time) = dates::instant(text) => Self::Time(time),
            other => other,
        }
    }
}

/// A JSON number. Integers of up to 64 bits compare exactly, also with fractions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Number {
    /// The nearest double. It is finite.
    rounded: f64,
    /// The difference between an integer and `rounded`. It is 0 for a fraction.
    remainder: i32,
}

impl Number {
    pub(crate) fn integer(value: impl Into<i128>) -> Self {
        let value = value.into();
        let rounded = value as f64;
        Self {
            rounded,
            remainder: (value - rounded as i128) as i32,
        }
    }

    pub(crate) fn fraction(value: f64) -> Self {
        // The addition turns -0 into 0.
        Self {
            rounded: value + 0.0,
            remainder: 0,
        }
    }

    /// The ms since the epoch. The fraction tells microseconds apart.
    pub(crate) fn ms_of(time: Nanos) -> Self {
        let whole = time.div_euclid(NANOS_PER_MS) as f64;
        Self::fraction(whole + time.rem_euclid(NANOS_PER_MS) as f64 / NANOS_PER_MS as f64)
    }

    /// `None` unless the text is a finite number, such as `404` or `-1.5e3`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let signed = || text.parse::<i64>().ok().map(Self::integer);
        let unsigned = || text.parse::<u64>().ok().map(Self::integer);
        let fraction = || {
            text.parse()
                .ok()
                .filter(|value: &f64| value.is_finite())
                .map(Self::fraction)
        };
        signed().or_else(unsigned).or_else(fraction)
    }

    /// `None` for a fraction, and for an integer that does not fit.
    pub(crate) fn as_i64(self) -> Option<i64> {
        let whole = (self.rounded.fract() == 0.0).then_some(self.rounded as i128)?;
        (whole + i128::from(self.remainder)).try_into().ok()
    }
}

impl Eq for Number {}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rounded
            .total_cmp(&other.rounded)
            .then(self.remainder.cmp(&other.remainder))
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.as_i64() {
            Some(integer) => integer.fmt(f),
            None => self.rounded.fmt(f),
        }
    }
}

impl Serialize for Number {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.as_i64() {
            Some(integer) => serializer.serialize_i64(integer),
            None => serializer.serialize_f64(self.rounded),
        }
    }
}

/// A value in a query, with each way to read it. `2026` is a text, a number and a year.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Operand {
    pub text: String,
    pub number: Option<Number>,
    /// The first and the last moment that it means as a date, such as those of a whole day.
    pub period: Option<RangeInclusive<Nanos>>,
}

impl Operand {
    /// Whether a value is before, within or after this operand. `None` if they have no type in common.
    pub(crate) fn locate(&self, value: Scalar<'_>) -> Option<Ordering> {
        match (value, self.number) {
            (Scalar::Text(text), _) => Some(text.cmp(&self.text)),
            (Scalar::Bool(flag), _) => Some(flag.cmp(&self.text.parse().ok()?)),
            (Scalar::Number(number), Some(own)) => Some(number.cmp(&own)),
            // Avro and many JSON documents store a time as ms since the epoch.
            (Scalar::Number(number), None) => self.locate(Scalar::of_ms(number.as_i64()?)),
            (Scalar::Time(time), _) => {
                let period = self.period.as_ref()?;
                Some(time.cmp(&time.clamp(*period.start(), *period.end())))
            }
        }
    }

    /// Whether it is neither a number nor a date.
    pub(crate) fn is_only_text(&self) -> bool {
        self.number.is_none() && self.period.is_none()
    }
}
