//! The section "Schema Resolution" of Avro's specification.
//!
//! The check of the crate is not used: it ignores the aliases of types, and takes two types of the same name as equal
//! if they are defined elsewhere.

use std::collections::HashSet;

use apache_avro::Schema;
use apache_avro::schema::{
    DecimalSchema, InnerDecimalSchema, Name, RecordSchema, ResolvedSchema, SchemaKind, UuidSchema,
};

use super::avro::{AvroSchema, default_of, definition, type_name};
use super::{Result, check_effort, error, require, within};

struct Resolution<'a> {
    reader: ResolvedSchema<'a>,
    writer: ResolvedSchema<'a>,
    compared: HashSet<(&'a Name, &'a Name)>,
    depth: usize,
}

/// Fails unless `reader` can read every record of `writer`.
pub fn check(reader: &AvroSchema, writer: &AvroSchema) -> Result<()> {
    Resolution {
        reader: reader.names()?,
        writer: writer.names()?,
        compared: HashSet::new(),
        depth: 0,
    }
    .check(&reader.root, &writer.root)
}

impl<'a> Resolution<'a> {
    fn check(&mut self, reader: &'a Schema, writer: &'a Schema) -> Result<()> {
        check_effort(self.compared.len(), self.depth)?;
        self.depth += 1;
        self.check_type(reader, writer)?;
        self.depth -= 1;
        Ok(())
    }

    fn check_type(&mut self, reader: &'a Schema, writer: &'a Schema) -> Result<()> {
        let writer = definition(writer, &self.writer);
        if let Schema::Union(union) = writer {
            return union
                .variants()
                .iter()
                .try_for_each(|branch| self.check(reader, branch));
        }
        let branches = match reader {
            Schema::Union(union) => union.variants(),
            single => std::slice::from_ref(single),
        };
        let matching = branches
            .iter()
            .map(|branch| definition(branch, &self.reader))
            .filter(|branch| matches(branch, writer));
        let chosen = matching
            .min_by_key(|branch| branch.name() != writer.name())
            .ok_or_else(|| {
                error(format_args!(
                    "{} cannot be read as {}",
                    type_name(writer),
                    type_name(reader)
                ))
            })?;
        match (chosen, writer) {
            (Schema::Record(reader), Schema::Record(writer)) => self.check_fields(reader, writer),
            (Schema::Array(reader), Schema::Array(writer)) => {
                self.check(&reader.items, &writer.items)
            }
            (Schema::Map(reader), Schema::Map(writer)) => self.check(&reader.types, &writer.types),
            (Schema::Enum(reader), Schema::Enum(writer)) if reader.default.is_none() => {
                writer.symbols.iter().try_for_each(|symbol| {
                    require(
                        reader.symbols.contains(symbol),
                        format_args!("the symbol {symbol} is missing"),
                    )
                })
            }
            (Schema::Decimal(reader), Schema::Decimal(writer)) => require(
                reader.scale == writer.scale && reader.precision == writer.precision,
                "the decimals differ in scale or precision",
            ),
            (Schema::Ref { name }, _) => {
                Err(error(format_args!("cannot judge the unknown type {name}")))
            }
            _ => Ok(()),
        }
    }

    fn check_fields(&mut self, reader: &'a RecordSchema, writer: &'a RecordSchema) -> Result<()> {
        if !self.compared.insert((&reader.name, &writer.name)) {
            return Ok(());
        }

        for field in &reader.fields {
            let mut names = std::iter::once(&field.name).chain(&field.aliases);
            match names.find_map(|name| writer.fields.iter().find(|written| written.name == *name))
            {
                Some(written) => self
                    .check(&field.schema, &written.schema)
                    .map_err(within(&field.name))?,
                None => require(
                    default_of(field).is_some(),
                    format_args!(
                        "the field {} is not written, and has no default",
                        field.name
                    ),
                )?,
            }
        }
        Ok(())
    }
}

/// Compares the kinds, names and sizes of two types, but not their parts.
fn matches(reader: &Schema, writer: &Schema) -> bool {
    use SchemaKind::{Bytes, Double, Float, Int, Long, String};
    let has_name = reader
        .name()
        .zip(writer.name())
        .is_none_or(|(own, written)| {
            own.name() == written.name()
                || reader
                    .aliases()
                    .into_iter()
                    .flatten()
                    .any(|alias| alias.fullname(own.namespace()) == written.fullname(None))
        });
    let read = encoded_kind(reader);
    let written = encoded_kind(writer);
    let is_promoted = matches!(
        (written, read),
        (Int, Long)
            | (Int | Long, Float)
            | (Int | Long | Float, Double)
            | (String, Bytes)
            | (Bytes, String)
    );
    has_name && fixed_size(reader) == fixed_size(writer) && (read == written || is_promoted)
}

fn fixed_size(schema: &Schema) -> Option<usize> {
    match schema {
        Schema::Fixed(fixed)
        | Schema::Duration(fixed)
        | Schema::Uuid(UuidSchema::Fixed(fixed))
        | Schema::Decimal(DecimalSchema {
            inner: InnerDecimalSchema::Fixed(fixed),
            ..
        }) => Some(fixed.size),
        _ => None,
    }
}

/// The kind beneath a logical type.
fn encoded_kind(schema: &Schema) -> SchemaKind {
    match schema {
        _ if fixed_size(schema).is_some() => SchemaKind::Fixed,
        Schema::Date | Schema::TimeMillis => SchemaKind::Int,
        Schema::TimeMicros
        | Schema::TimestampMillis
        | Schema::TimestampMicros
        | Schema::TimestampNanos
        | Schema::LocalTimestampMillis
        | Schema::LocalTimestampMicros
        | Schema::LocalTimestampNanos => SchemaKind::Long,
        Schema::Decimal(_) | Schema::BigDecimal | Schema::Uuid(_) => SchemaKind::Bytes,
        _ => schema.into(),
    }
}
