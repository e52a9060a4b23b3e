//! The logical types that have a JSON form of their own, or fewer values than the type beneath them. Dates and
//! timestamps are plain numbers.

use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, Signed};
use serde_json::Value;
use uuid::Uuid;

use super::decoder::{take_bytes, take_long};
use super::encoder::{long, with_length};
use super::{Kind, Type};
use crate::schema::input::{Input, MAX_DIGITS};
use crate::schema::{Result, error};

const MILLIS_PER_DAY: i64 = 86_400_000;
const DURATION_PARTS: [&str; 3] = ["months", "days", "milliseconds"];

#[derive(Clone, Copy)]
pub(super) enum Logical {
    Decimal {
        precision: u64,
        scale: i64,
    },
    /// Readers see plain bytes, but the author of the schema expects a number.
    InvalidDecimal,
    BigDecimal,
    Uuid,
    Duration,
    Time {
        per_day: i64,
    },
}

impl Logical {
    pub(super) fn of(schema: &Type) -> Option<Self> {
        Some(
            match (
                schema.properties.get("logicalType")?.as_str()?,
                &schema.kind,
            ) {
                ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
                    Self::decimal(schema).unwrap_or(Self::InvalidDecimal)
                }
                ("big-decimal", Kind::Bytes) => Self::BigDecimal,
                ("uuid", Kind::String | Kind::Fixed(16)) => Self::Uuid,
                ("duration", Kind::Fixed(12)) => Self::Duration,
                ("time-millis", Kind::Int) => Self::Time {
                    per_day: MILLIS_PER_DAY,
                },
                ("time-micros", Kind::Long) => Self::Time {
                    per_day: 1000 * MILLIS_PER_DAY,
                },
                _ => return None,
            },
        )
    }

    fn decimal(schema: &Type) -> Option<Self> {
        let precision = schema.properties.get("precision")?.as_u64()?;
        let scale = schema
            .properties
            .get("scale")
            .map_or(Some(0), Value::as_u64)?;
        let is_valid = precision > 0 && scale <= precision.min(MAX_DIGITS as u64);
        is_valid.then_some(Self::Decimal {
            precision,
            scale: scale as i64,
        })
    }

    /// Fails unless the type can hold the value exactly.
    pub(super) fn encode(self, input: &Input, kind: &Kind) -> Result<Vec<u8>> {
        self.try_encode(input, kind).ok_or_else(|| {
            error(format_args!(
                "expected {}, found {input}",
                self.description()
            ))
        })
    }

    fn try_encode(self, input: &Input, kind: &Kind) -> Option<Vec<u8>> {
        let bytes = match (self, input) {
            (Self::Decimal { precision, scale }, _) => {
                let number = input.decimal()?;
                let scaled = number.with_scale(scale);
                let exact = (scaled == number && scaled.digits() <= precision).then_some(scaled)?;
                twos_complement(&exact.into_bigint_and_exponent().0, kind)?
            }
            (Self::InvalidDecimal, Input::Array(items)) => {
                items.iter().map(Input::integer).collect::<Option<_>>()?
            }
            (Self::BigDecimal, _) => {
                let (digits, scale) = input.decimal()?.into_bigint_and_exponent();
                [with_length(&digits.to_signed_bytes_be()), long(scale)].concat()
            }
            // Java reads only the form with hyphens.
            (Self::Uuid, Input::String(text)) if text.len() == uuid::fmt::Hyphenated::LENGTH => {
                let uuid = Uuid::parse_str(text).ok()?;
                match kind {
                    Kind::String => uuid.to_string().into_bytes(),
                    _ => uuid.as_bytes().to_vec(),
                }
            }
            (Self::Duration, Input::Object(parts)) if parts.len() == DURATION_PARTS.len() => {
                DURATION_PARTS
                    .iter()
                    .map(|name| parts.get(*name)?.integer().map(u32::to_le_bytes))
                    .collect::<Option<Vec<_>>>()?
                    .concat()
            }
            (Self::Time { per_day }, Input::Number(_)) => {
                return input
                    .integer()
                    .filter(|time| (0..per_day).contains(time))
                    .map(long);
            }
            _ => return None,
        };
        match kind {
            Kind::Fixed(size) => (bytes.len() == *size).then_some(bytes),
            _ => Some(with_length(&bytes)),
        }
    }

    fn description(self) -> String {
        match self {
            Self::Decimal { precision, scale } => {
                format!(
                    "a decimal with at most {} digits before the point and {scale} after it",
                    precision - scale as u64
                )
            }
            Self::InvalidDecimal => {
                "an array of bytes, because the decimal has no valid precision and scale".into()
            }
            Self::BigDecimal => "a decimal".into(),
            Self::Uuid => "a UUID with hyphens".into(),
            Self::Duration => format!("an object with {}", DURATION_PARTS.join(", ")),
            Self::Time { per_day } => format!("a time of day from 0 to {}", per_day - 1),
        }
    }

    /// `None` if the bytes are no value of this type. Decimals become strings, because readers of JSON round numbers.
    pub(super) fn decode(self, mut bytes: &[u8]) -> Option<Value> {
        let decimal = |digits: &[u8], scale: i64| {
            let is_printable = digits.len().max(scale.unsigned_abs() as usize) <= MAX_DIGITS;
            is_printable.then(|| {
                BigDecimal::new(BigInt::from_signed_bytes_be(digits), scale)
                    .to_plain_string()
                    .into()
            })
        };
        match self {
            Self::Decimal { scale, .. } => decimal(bytes, scale),
            Self::BigDecimal => decimal(take_bytes(&mut bytes)?, take_long(&mut bytes)?),
            Self::Uuid => Some(Uuid::from_slice(bytes).ok()?.to_string().into()),
            Self::Duration => {
                let parts = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes);
                Some(DURATION_PARTS.into_iter().zip(parts).collect())
            }
            Self::InvalidDecimal | Self::Time { .. } => None,
        }
    }
}

fn twos_complement(number: &BigInt, kind: &Kind) -> Option<Vec<u8>> {
    let bytes = number.to_signed_bytes_be();
    let Kind::Fixed(size) = kind else {
        return Some(bytes);
    };
    let padding = size
        .checked_sub(bytes.len())
        .filter(|count| *count <= MAX_DIGITS)?;
    let sign = if number.is_negative() { 0xff } else { 0 };
    Some([vec![sign; padding], bytes].concat())
}
