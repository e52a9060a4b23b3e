//! The JSON of a record. Unlike `serde_json::Value`, it rounds no number and drops no repeated key.

use std::collections::BTreeMap;
use std::fmt::{self, Display, LowerExp};
use std::str::FromStr;

use bigdecimal::{BigDecimal, ToPrimitive, Zero};
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserializer, Serialize};
use serde_json::value::RawValue;

use super::{Result, error, require};

/// Arithmetic on a number such as `1e999999999` would not end.
pub(super) const MAX_DIGITS: usize = 2000;
/// The limit of `serde_json`.
const MAX_DEPTH: usize = 128;

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Input {
    Null,
    Bool(bool),
    Number(Box<RawValue>),
    String(String),
    Array(Vec<Input>),
    Object(BTreeMap<String, Input>),
}

impl Input {
    /// Fails if the text is not JSON, or an object has a key twice.
    pub(super) fn parse(text: &str) -> Result<Self> {
        serde_json::from_str(text)
            .and_then(|raw| Self::from_raw(raw, 0))
            .map_err(|cause| error(format_args!("invalid JSON: {cause}")))
    }

    fn from_raw(raw: &RawValue, depth: usize) -> serde_json::Result<Self> {
        if depth > MAX_DEPTH {
            return Err(Error::custom("it is too deeply nested"));
        }
        let text = raw.get();
        Ok(match text.as_bytes()[0] {
            b'n' => Self::Null,
            b't' | b'f' => Self::Bool(text == "true"),
            b'"' => Self::String(serde_json::from_str(text)?),
            b'[' => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                let items = items.iter().map(|item| Self::from_raw(item, depth + 1));
                Self::Array(items.collect::<serde_json::Result<_>>()?)
            }
            b'{' => {
                let entries = raw
                    .deserialize_map(UniqueKeys)?
                    .into_iter()
                    .map(|(key, value)| Ok((key, Self::from_raw(value, depth + 1)?)));
                Self::Object(entries.collect::<serde_json::Result<_>>()?)
            }
            _ => Self::Number(raw.to_owned()),
        })
    }

    /// The text of a number, or the content of a string.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Number(number) => Some(number.get()),
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// The exact value of a number, which may be in quotes.
    pub(super) fn decimal(&self) -> Option<BigDecimal> {
        let text = self.text().filter(|text| text.len() <= MAX_DIGITS)?;
        // The crate also reads `1_0` and `.+5`.
        text.parse::<f64>().ok()?;
        let number: BigDecimal = text.parse().ok()?;
        (number.fractional_digit_count().unsigned_abs() <= MAX_DIGITS as u64).then_some(number)
    }

    /// `None` if the number has a fraction, or is out of range.
    pub(super) fn integer<T: TryFrom<i128>>(&self) -> Option<T> {
        let digits = self.text()?.parse().ok();
        let whole = digits.or_else(|| self.decimal().filter(BigDecimal::is_integer)?.to_i128())?;
        whole.try_into().ok()
    }

    /// Rounds a fraction to a float with a mantissa of so many bits. Fails if the whole part of the number would change,
    /// or if it would become zero.
    pub(super) fn float<T: FromStr + Into<f64> + LowerExp + Copy>(&self, bits: u32) -> Result<T> {
        let mismatch = || error(format_args!("expected a number, found {self}"));
        let rounded: T = self
            .text()
            .and_then(|text| text.parse().ok())
            .ok_or_else(mismatch)?;
        let wide: f64 = rounded.into();
        if self.is_not_finite() || (wide != 0.0 && wide.abs() < (1_u64 << bits) as f64) {
            return Ok(rounded);
        }

        let exact = self.decimal().ok_or_else(mismatch)?;
        let spellings = [
            format!("{rounded:e}"),
            format!("{wide:e}"),
            format!("{wide:.0}"),
        ];
        let is_spelled = |text: &String| text.parse::<BigDecimal>().is_ok_and(|same| same == exact);
        require(
            exact.is_zero() || spellings.iter().any(is_spelled),
            format_args!("{self} would be stored as {rounded:e}"),
        )?;
        Ok(rounded)
    }

    /// JSON has no NaN and no infinity, so these are strings.
    pub(super) fn is_not_finite(&self) -> bool {
        matches!(self.text(), Some("NaN" | "Infinity" | "-Infinity"))
    }
}

impl Display for Input {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

struct UniqueKeys;

impl<'a> Visitor<'a> for UniqueKeys {
    type Value = BTreeMap<String, &'a RawValue>;

    fn expecting(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> std::result::Result<Self::Value, A::Error> {
        let mut entries = BTreeMap::new();
        while let Some(key) = map.next_key::<String>()? {
            if entries.contains_key(&key) {
                return Err(Error::custom(format_args!("the key {key} occurs twice")));
            }
            entries.insert(key, map.next_value()?);
        }
        Ok(entries)
    }
}
