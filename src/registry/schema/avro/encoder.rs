//! Converts JSON to Avro's binary encoding.

use std::collections::BTreeMap;

use super::logical::Logical;
use super::{AvroSchema, BASE_STEPS, Field, Kind, MAX_DATUM_DEPTH, STEPS_PER_BYTE, Type};
use crate::schema::decoded_text::MAX_DECODED_BYTES;
use crate::schema::input::Input;
use crate::schema::{Result, SchemaError, error, require, within};

/// Defaults can make a record much larger than its JSON.
const MAX_DATUM_BYTES: usize = 64 << 20;
/// The decoder only tries out values, and a wrong branch may lack their fields. Four bytes of data can follow from each
/// byte of a default.
const MAX_TRIED_DEFAULT_BYTES: usize = MAX_DECODED_BYTES / 4;
/// The error of a union has one cause for each branch, so it would double with each nested union.
const MAX_CAUSE_CHARS: usize = 300;

#[derive(Clone, Copy, PartialEq)]
enum Notation {
    Record,
    /// For the defaults of a schema: there are no logical types, and each character of a string is one byte.
    Default,
}

pub(super) struct Encoder<'a> {
    schema: &'a AvroSchema,
    notation: Notation,
    /// Nested defaults and unions can take exponentially many steps.
    steps_left: usize,
    default_bytes_left: usize,
    depth: usize,
}

/// A value that is encoded with one branch of a union.
pub(super) struct Branch {
    pub index: usize,
    bytes: Vec<u8>,
}

impl AvroSchema {
    /// Fails if the schema cannot hold the value.
    pub(in crate::schema) fn encode(&self, input: &Input) -> Result<Vec<u8>> {
        Encoder::new(self, input.to_string().len()).encode(input, &self.root)
    }
}

pub(super) fn long(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(((number << 1) ^ (number >> 63)) as u64, &mut bytes);
    bytes
}

pub(super) fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&long(bytes.len() as i64), bytes].concat()
}

fn blocks(items: impl Iterator<Item = Result<Vec<u8>>>) -> Result<Vec<u8>> {
    let items = items.collect::<Result<Vec<_>>>()?;
    Ok(match items.len() {
        0 => long(0),
        count => [long(count as i64), items.concat(), long(0)].concat(),
    })
}

fn mismatch(input: &Input, schema: &Type) -> SchemaError {
    let name = &schema.name;
    let expected = match (&schema.kind, schema.properties.get("logicalType")) {
        (Kind::Bytes, _) => "bytes as an array of numbers, or as ASCII text".to_owned(),
        (Kind::Fixed(size), _) => format!("{size} bytes as an array of numbers, or as ASCII text"),
        (_, Some(logical)) => format!("{name} for the logical type {logical}"),
        _ => name.clone(),
    };
    error(format_args!("expected {expected}, found {input}"))
}

impl<'a> Encoder<'a> {
    pub(super) fn new(schema: &'a AvroSchema, record_bytes: usize) -> Self {
        Self {
            schema,
            notation: Notation::Record,
            steps_left: BASE_STEPS + STEPS_PER_BYTE * record_bytes,
            default_bytes_left: MAX_DATUM_BYTES,
            depth: 0,
        }
    }

    pub(super) fn for_decoder(schema: &'a AvroSchema, record_bytes: usize) -> Self {
        Self {
            default_bytes_left: MAX_TRIED_DEFAULT_BYTES,
            ..Self::new(schema, record_bytes)
        }
    }

    fn check_effort(&self) -> Result<()> {
        require(
            self.steps_left > 0 && self.default_bytes_left > 0,
            "the schema has too many nested defaults or unions",
        )
    }

    fn encode(&mut self, input: &Input, schema: &Type) -> Result<Vec<u8>> {
        // The default of a recursive field may never end.
        require(
            self.depth < MAX_DATUM_DEPTH,
            "the value is too deeply nested",
        )?;
        self.check_effort()?;
        self.steps_left -= 1;
        self.depth += 1;
        let result = self.encode_kind(input, self.schema.resolve(schema));
        self.depth -= 1;
        result
    }

    fn encode_kind(&mut self, input: &Input, schema: &Type) -> Result<Vec<u8>> {
        if let Some(logical) = Logical::of(schema).filter(|_| self.notation == Notation::Record) {
            return logical.encode(input, &schema.kind);
        }
        let is_float = matches!(input, Input::Number(_)) || input.is_not_finite();
        match (&schema.kind, input) {
            (Kind::Record(fields), Input::Object(entries)) => {
                self.encode_record(entries, fields, &schema.name)
            }
            (Kind::Union(branches), _) => {
                let branch = self.choose(input, branches)?;
                Ok([long(branch.index as i64), branch.bytes].concat())
            }
            (Kind::Array(inner), Input::Array(items)) => {
                blocks(items.iter().map(|item| self.encode(item, inner)))
            }
            (Kind::Map(inner), Input::Object(entries)) => {
                blocks(entries.iter().map(|(key, value)| {
                    Ok([with_length(key.as_bytes()), self.encode(value, inner)?].concat())
                }))
            }
            (Kind::Float, _) if is_float => Ok(input
                .float::<f32>(f32::MANTISSA_DIGITS)?
                .to_le_bytes()
                .into()),
            (Kind::Double, _) if is_float => Ok(input
                .float::<f64>(f64::MANTISSA_DIGITS)?
                .to_le_bytes()
                .into()),
            (kind, _) => self
                .encode_scalar(input, kind)
                .ok_or_else(|| mismatch(input, schema)),
        }
    }

    fn encode_scalar(&self, input: &Input, kind: &Kind) -> Option<Vec<u8>> {
        Some(match (kind, input) {
            (Kind::Null, Input::Null) => Vec::new(),
            (Kind::Boolean, Input::Bool(flag)) => vec![u8::from(*flag)],
            (Kind::Int, Input::Number(_)) => long(input.integer::<i32>()?.into()),
            (Kind::Long, Input::Number(_)) => long(input.integer()?),
            (Kind::String, Input::String(text)) => with_length(text.as_bytes()),
            (Kind::Enum { symbols, .. }, Input::String(text)) => {
                long(symbols.iter().position(|symbol| symbol == text)? as i64)
            }
            (Kind::Bytes, _) => with_length(&self.bytes(input)?),
            (Kind::Fixed(size), _) => self.bytes(input).filter(|bytes| bytes.len() == *size)?,
            _ => return None,
        })
    }

    fn bytes(&self, input: &Input) -> Option<Vec<u8>> {
        match input {
            Input::Array(items) if items.iter().all(|item| matches!(item, Input::Number(_))) => {
                items.iter().map(Input::integer).collect()
            }
            // Other text could mean UTF-8, or one byte for each character.
            Input::String(text) if text.is_ascii() || self.notation == Notation::Default => {
                text.chars().map(|byte| u8::try_from(byte).ok()).collect()
            }
            _ => None,
        }
    }

    fn encode_record(
        &mut self,
        entries: &BTreeMap<String, Input>,
        fields: &[Field],
        name: &str,
    ) -> Result<Vec<u8>> {
        for key in entries.keys().filter(|_| self.notation == Notation::Record) {
            require(
                fields.iter().any(|field| field.name == *key),
                format_args!("{name} has no field {key}"),
            )?;
        }
        let mut bytes = Vec::new();
        for field in fields {
            let encoded = match (entries.get(&field.name), &field.default) {
                (Some(input), _) => self.encode(input, &field.schema),
                (None, Some(default)) => self.encode_default(&default.to_string(), &field.schema),
                (None, None) => {
                    return Err(error(format_args!("the field {} is missing", field.name)));
                }
            };
            bytes.extend(encoded.map_err(within(&field.name))?);
        }
        Ok(bytes)
    }

    fn encode_default(&mut self, default: &str, schema: &Type) -> Result<Vec<u8>> {
        self.default_bytes_left = self.default_bytes_left.saturating_sub(default.len());
        let input = Input::parse(default)?;
        let outer = std::mem::replace(&mut self.notation, Notation::Default);
        let result = self.encode(&input, schema);
        self.notation = outer;
        result
    }

    /// Takes the branch that fits best, or the one that the value names, as in `{"string": "a"}`. If such an object also
    /// fits a map or a record, it names a branch only where the name is needed. Fails if no branch fits.
    pub(super) fn choose(&mut self, input: &Input, branches: &[Type]) -> Result<Branch> {
        let plain = self.best_fit(input, branches);
        if let Input::Object(entries) = input
            && let Some((name, inner)) = entries.first_key_value().filter(|_| entries.len() == 1)
            && let Some(index) = branches.iter().position(|branch| branch.name == *name)
        {
            let named = self
                .encode(inner, &branches[index])
                .map(|bytes| Branch { index, bytes });
            if plain.is_err() || (named.is_ok() && self.choose(inner, branches)?.index != index) {
                return named;
            }
        }
        plain
    }

    fn best_fit(&mut self, input: &Input, branches: &[Type]) -> Result<Branch> {
        let mut order: Vec<_> = (0..branches.len()).collect();
        if self.notation == Notation::Record {
            order.sort_by_key(|index| distance(input, self.schema.resolve(&branches[*index])));
        }
        let mut causes = Vec::new();
        for index in order {
            match self.encode(input, &branches[index]) {
                Ok(bytes) => return Ok(Branch { index, bytes }),
                Err(_) if branches[index].kind == Kind::Null && branches.len() > 1 => {}
                Err(cause) => {
                    causes.push(cause.0.chars().take(MAX_CAUSE_CHARS).collect::<String>());
                }
            }
            self.check_effort()?;
        }
        require(!causes.is_empty(), "the union is empty")?;
        Err(error(causes.join("; or ")))
    }
}

/// Some types also accept the values of others, but complete, reinterpret or round them.
fn distance(input: &Input, branch: &Type) -> u8 {
    match (&branch.kind, input) {
        (Kind::Record(fields), Input::Object(entries)) if fields.len() != entries.len() => 1,
        (Kind::Bytes | Kind::Fixed(_), _) if Logical::of(branch).is_some() => 1,
        (Kind::Double, _) => 2,
        (Kind::Float, _) => 3,
        (Kind::Bytes | Kind::Fixed(_), _) => 4,
        (Kind::Null, Input::Null) => 0,
        // The error of an attempt quotes the value, which takes time.
        (Kind::Null, _) => 5,
        _ => 0,
    }
}
