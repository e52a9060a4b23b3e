//! Converts Avro's binary encoding to the JSON that the encoder reads. A result of `None` means malformed data.

use serde::Serialize;
use serde_json::Value;

use super::encoder::Encoder;
use super::logical::Logical;
use super::{AvroSchema, BASE_STEPS, Field, Kind, MAX_DATUM_DEPTH, STEPS_PER_BYTE, Type};
use crate::schema::decoded_text::{DecodedText, MAX_TREE_BYTES, with_sorted_fields};
use crate::schema::input::Input;
use crate::schema::{Result, SchemaError, error, require};

/// A copy of so many bytes of a name counts as one step.
const NAME_BYTES_PER_STEP: usize = 32;
/// What a value needs as an [`Input`] that is being encoded, and what an object needs in addition.
const VALUE_TREE_BYTES: usize = 160;
const OBJECT_TREE_BYTES: usize = 768;

struct Decoder<'a> {
    schema: &'a AvroSchema,
    data: &'a [u8],
    text: DecodedText,
    /// The memory that `text` would need as an [`Input`].
    tree_bytes: usize,
    /// Finds the branch of a union that a value would get without a name.
    encoder: Encoder<'a>,
    /// Keeps the time in proportion to the size of the record. A few bytes can stand for billions of nulls.
    steps_left: usize,
}

impl AvroSchema {
    /// Fails if the data is malformed, too deeply nested, or too large as JSON.
    pub(in crate::schema) fn decode(&self, data: &[u8]) -> Result<String> {
        let mut decoder = Decoder {
            schema: self,
            data,
            text: DecodedText::default(),
            tree_bytes: 0,
            encoder: Encoder::for_decoder(self, data.len()),
            steps_left: BASE_STEPS + STEPS_PER_BYTE * data.len(),
        };
        decoder.decode(&self.root, 0)?;
        require(decoder.data.is_empty(), "there are bytes after the value")?;
        with_sorted_fields(decoder.text.since(0)?)
    }
}

fn mismatch() -> SchemaError {
    error("the data does not fit the schema")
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

/// For the types whose values have a fixed size.
fn take_scalar(data: &mut &[u8], schema: &Type) -> Option<Value> {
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

impl<'a> Decoder<'a> {
    fn decode(&mut self, schema: &Type, depth: usize) -> Result<()> {
        require(depth < MAX_DATUM_DEPTH, "the value is too deeply nested")?;
        self.spend_steps(1)?;
        self.tree_bytes += VALUE_TREE_BYTES;
        let schema = self.schema.resolve(schema);
        match &schema.kind {
            Kind::Record(fields) => self.decode_record(fields, depth + 1),
            Kind::Array(inner) => {
                self.decode_blocks(["[", "]"], |decoder| decoder.decode(inner, depth + 1))
            }
            Kind::Map(inner) => self.decode_map(inner, depth + 1),
            Kind::Union(branches) => self.decode_union(branches, depth + 1),
            Kind::Enum { symbols, .. } => {
                let symbol = self.take(|data| symbols.get(take_index(data)?))?;
                self.push_name(symbol)
            }
            Kind::String => self.copy(take_string),
            Kind::Bytes => self.decode_binary(schema, take_bytes),
            Kind::Fixed(size) => self.decode_binary(schema, |data| data.split_off(..*size)),
            _ => self.copy(|data| take_scalar(data, schema)),
        }
    }

    fn take<T>(&mut self, read: impl FnOnce(&mut &'a [u8]) -> Option<T>) -> Result<T> {
        read(&mut self.data).ok_or_else(mismatch)
    }

    /// Takes a value from the data, and appends it to the text.
    fn copy<T: Serialize>(&mut self, read: impl FnOnce(&mut &'a [u8]) -> Option<T>) -> Result<()> {
        let value = self.take(read)?;
        self.text.push(&value)
    }

    fn spend_steps(&mut self, steps: usize) -> Result<()> {
        require(
            steps <= self.steps_left,
            "the record has too many values for its size",
        )?;
        self.steps_left -= steps;
        Ok(())
    }

    fn push_name(&mut self, name: &str) -> Result<()> {
        self.spend_steps(name.len() / NAME_BYTES_PER_STEP)?;
        self.text.push(name)
    }

    fn decode_binary(
        &mut self,
        schema: &Type,
        read: impl FnOnce(&mut &'a [u8]) -> Option<&'a [u8]>,
    ) -> Result<()> {
        let bytes = self.take(read)?;
        self.tree_bytes += VALUE_TREE_BYTES * bytes.len();
        match Logical::of(schema).and_then(|logical| logical.decode(bytes)) {
            Some(value) => self.text.push(&value),
            None => self.text.push(bytes),
        }
    }

    fn decode_record(&mut self, fields: &[Field], depth: usize) -> Result<()> {
        self.tree_bytes += OBJECT_TREE_BYTES;
        let mut separator = "";
        self.text.push_raw("{")?;
        for field in fields {
            self.text.push_raw(std::mem::replace(&mut separator, ","))?;
            self.push_name(&field.name)?;
            self.text.push_raw(":")?;
            self.decode(&field.schema, depth)?;
        }
        self.text.push_raw("}")
    }

    fn decode_map(&mut self, values: &Type, depth: usize) -> Result<()> {
        self.tree_bytes += OBJECT_TREE_BYTES;
        self.decode_blocks(["{", "}"], |decoder| {
            decoder.copy(take_string)?;
            decoder.text.push_raw(":")?;
            decoder.decode(values, depth)
        })
    }

    fn decode_blocks(
        &mut self,
        [open, close]: [&str; 2],
        mut decode_item: impl FnMut(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let mut separator = "";
        self.text.push_raw(open)?;
        loop {
            let count = self.take(take_long)?;
            if count == 0 {
                return self.text.push_raw(close);
            }
            if count < 0 {
                let _block_bytes = self.take(take_long)?;
            }
            for _ in 0..count.unsigned_abs() {
                self.text.push_raw(std::mem::replace(&mut separator, ","))?;
                decode_item(self)?;
            }
        }
    }

    /// Names the branch if the plain value would mean another one, or is too large to find that out.
    fn decode_union(&mut self, branches: &[Type], depth: usize) -> Result<()> {
        let index = self.take(take_index)?;
        let branch = branches.get(index).ok_or_else(mismatch)?;
        let start = self.text.len();
        let tree_bytes_before = self.tree_bytes;
        self.decode(branch, depth)?;
        let has_rival = branches
            .iter()
            .filter(|other| other.kind != Kind::Null)
            .count()
            > 1;
        let can_be_tested = self.tree_bytes - tree_bytes_before <= MAX_TREE_BYTES;
        if !has_rival || (can_be_tested && self.means_branch(start, branches, index)) {
            return Ok(());
        }
        self.spend_steps(branch.name.len() / NAME_BYTES_PER_STEP)?;
        self.tree_bytes += OBJECT_TREE_BYTES;
        self.text
            .insert_raw(start, &format!("{{{}:", Value::from(branch.name.as_str())))?;
        self.text.push_raw("}")
    }

    /// Whether the encoder gives the value that begins at the byte `start` of the text the branch with this index.
    fn means_branch(&mut self, start: usize, branches: &[Type], index: usize) -> bool {
        let input = self.text.since(start).and_then(Input::parse);
        input
            .and_then(|input| self.encoder.choose(&input, branches))
            .is_ok_and(|chosen| {
                chosen.index == index
                    || (is_plain_number(&branches[index])
                        && is_plain_number(&branches[chosen.index]))
            })
    }
}
