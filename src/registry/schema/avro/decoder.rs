//! Converts Avro's binary encoding to the JSON that the encoder reads. A result of `None` means malformed data.

use serde_json::Value;

use super::encoder::Encoder;
use super::logical::Logical;
use super::{AvroSchema, BASE_STEPS, Kind, MAX_DATUM_DEPTH, STEPS_PER_BYTE, Type};
use crate::schema::input::Input;
use crate::schema::{Result, error, require};

/// A copy of so many bytes of a name counts as one step.
const NAME_BYTES_PER_STEP: usize = 32;
/// Limits the memory of one decoded record, however large the record is. Each step creates at most one JSON value.
const MAX_STEPS: usize = 2_000_000;

struct Decoder<'a> {
    schema: &'a AvroSchema,
    data: &'a [u8],
    /// Finds the branch of a union that a value would get without a name.
    encoder: Encoder<'a>,
    /// A few bytes can stand for billions of nulls.
    steps_left: usize,
}

impl AvroSchema {
    /// Fails if the data is malformed, or too deeply nested.
    pub(in crate::schema) fn decode(&self, data: &[u8]) -> Result<Value> {
        let mut decoder = Decoder {
            schema: self,
            data,
            encoder: Encoder::new(self, data.len()),
            steps_left: MAX_STEPS.min(BASE_STEPS + STEPS_PER_BYTE * data.len()),
        };
        let value = decoder
            .decode(&self.root, 0)
            .ok_or_else(|| error("the data does not fit the schema"))?;
        require(decoder.data.is_empty(), "there are bytes after the value")?;
        Ok(value)
    }
}

pub(super) fn take_long(data: &mut &[u8]) -> Option<i64> {
    let zigzag = prost::encoding::decode_varint(data).ok()?;
    Some((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn take_index(data: &mut &[u8]) -> Option<usize> {
    take_long(data)?.try_into().ok()
}

pub(super) fn take_bytes<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_index(data)?;
    data.split_off(..length)
}

fn take_string<'a>(data: &mut &'a [u8]) -> Option<&'a str> {
    str::from_utf8(take_bytes(data)?).ok()
}

fn take_array<const N: usize>(data: &mut &[u8]) -> Option<[u8; N]> {
    data.split_off(..N)?.try_into().ok()
}

fn take_scalar(data: &mut &[u8], schema: &Type) -> Option<Value> {
    let binary = |bytes: &[u8]| {
        Logical::of(schema)
            .and_then(|logical| logical.decode(bytes))
            .unwrap_or_else(|| bytes.into())
    };
    Some(match schema.kind {
        Kind::Null => Value::Null,
        Kind::Boolean => (*data.split_off_first().filter(|byte| **byte <= 1)? == 1).into(),
        Kind::Int => i32::try_from(take_long(data)?).ok()?.into(),
        Kind::Long => take_long(data)?.into(),
        // A cast would turn 0.1 into 0.10000000149011612.
        Kind::Float => float(
            f32::from_le_bytes(take_array(data)?)
                .to_string()
                .parse()
                .ok()?,
        ),
        Kind::Double => float(f64::from_le_bytes(take_array(data)?)),
        Kind::String => take_string(data)?.into(),
        Kind::Bytes => binary(take_bytes(data)?),
        Kind::Fixed(size) => binary(data.split_off(..size)?),
        _ => return None,
    })
}

fn float(number: f64) -> Value {
    if number.is_finite() {
        number.into()
    } else {
        number.to_string().replace("inf", "Infinity").into()
    }
}

fn is_plain_number(schema: &Type) -> bool {
    matches!(
        schema.kind,
        Kind::Int | Kind::Long | Kind::Float | Kind::Double
    ) && !schema.properties.contains_key("logicalType")
}

impl Decoder<'_> {
    fn decode(&mut self, schema: &Type, depth: usize) -> Option<Value> {
        self.steps_left = self
            .steps_left
            .checked_sub(1)
            .filter(|_| depth < MAX_DATUM_DEPTH)?;
        let schema = self.schema.resolve(schema);
        match &schema.kind {
            Kind::Record(fields) => fields
                .iter()
                .map(|field| {
                    Some((
                        self.copy(&field.name)?,
                        self.decode(&field.schema, depth + 1)?,
                    ))
                })
                .collect(),
            Kind::Array(inner) => self
                .blocks(|decoder| decoder.decode(inner, depth + 1))
                .map(Value::Array),
            Kind::Map(inner) => self
                .blocks(|decoder| {
                    Some((
                        take_string(&mut decoder.data)?,
                        decoder.decode(inner, depth + 1)?,
                    ))
                })
                .map(Value::from_iter),
            Kind::Union(branches) => self.decode_union(branches, depth + 1),
            Kind::Enum { symbols, .. } => {
                let symbol = symbols.get(take_index(&mut self.data)?)?;
                self.copy(symbol).map(Value::String)
            }
            _ => take_scalar(&mut self.data, schema),
        }
    }

    fn copy(&mut self, name: &str) -> Option<String> {
        self.steps_left = self
            .steps_left
            .checked_sub(name.len() / NAME_BYTES_PER_STEP)?;
        Some(name.to_owned())
    }

    fn blocks<T>(&mut self, mut take_item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = take_long(&mut self.data)?;
            if count == 0 {
                return Some(items);
            }
            if count < 0 {
                let _block_bytes = take_long(&mut self.data)?;
            }
            for _ in 0..count.unsigned_abs() {
                items.push(take_item(self)?);
            }
        }
    }

    /// Names the branch if the plain value would mean another one.
    fn decode_union(&mut self, branches: &[Type], depth: usize) -> Option<Value> {
        let index = take_index(&mut self.data)?;
        let branch = branches.get(index)?;
        let value = self.decode(branch, depth)?;
        if branches
            .iter()
            .filter(|other| other.kind != Kind::Null)
            .count()
            < 2
        {
            return Some(value);
        }

        let chosen = self
            .encoder
            .choose(&Input::from_value(&value).ok()?, branches);
        let is_clear = chosen.is_ok_and(|chosen| {
            chosen.index == index
                || (is_plain_number(branch) && is_plain_number(&branches[chosen.index]))
        });
        Some(if is_clear {
            value
        } else {
            Value::from_iter([(self.copy(&branch.name)?, value)])
        })
    }
}
