//! The section "Schema Resolution" of Avro's specification, as Java checks it: without logical types.

use std::mem::discriminant;

use super::{AvroSchema, Field, Kind, Type};
use crate::schema::proof::{self, any};
use crate::schema::{Result, error, require, within};

type Proof = proof::Proof<[*const Type; 2]>;

struct Resolution<'a> {
    reader: &'a AvroSchema,
    writer: &'a AvroSchema,
}

/// Fails unless `reader` can read every record of `writer`.
pub(crate) fn check(reader: &AvroSchema, writer: &AvroSchema) -> Result<()> {
    Resolution { reader, writer }.check(&mut Proof::new(), &reader.root, &writer.root)
}

impl Resolution<'_> {
    fn check(&self, proof: &mut Proof, reader: &Type, writer: &Type) -> Result<()> {
        for branch in writer.branches() {
            let written = self.writer.resolve(branch);
            let matching: Vec<_> = reader
                .branches()
                .iter()
                .map(|read| self.reader.resolve(read))
                .filter(|read| matches(read, written))
                .collect();
            require(
                !matching.is_empty(),
                format_args!("{} cannot be read as {}", written.name, reader.name),
            )?;
            any(matching, |read| {
                proof.prove([read, written], |proof| {
                    self.check_parts(proof, read, written)
                })
            })?;
        }
        Ok(())
    }

    fn check_parts(&self, proof: &mut Proof, reader: &Type, writer: &Type) -> Result<()> {
        match (&reader.kind, &writer.kind) {
            (Kind::Record(read), Kind::Record(written)) => read
                .iter()
                .try_for_each(|field| self.check_field(proof, field, written)),
            (Kind::Array(read), Kind::Array(written)) | (Kind::Map(read), Kind::Map(written)) => {
                self.check(proof, read, written)
            }
            (
                Kind::Enum {
                    symbols: read,
                    default: None,
                },
                Kind::Enum { symbols, .. },
            ) => symbols.iter().try_for_each(|symbol| {
                require(
                    read.contains(symbol),
                    format_args!("the symbol {symbol} is missing"),
                )
            }),
            (Kind::Fixed(read), Kind::Fixed(written)) => require(
                read == written,
                format_args!("the sizes of {} differ", reader.name),
            ),
            _ => Ok(()),
        }
    }

    fn check_field(&self, proof: &mut Proof, field: &Field, writer: &[Field]) -> Result<()> {
        let name = &field.name;
        let mut found = std::iter::once(name)
            .chain(&field.annotations.aliases)
            .filter_map(|name| writer.iter().find(|written| written.name == *name));
        match (found.next(), found.next()) {
            (None, _) => require(
                field.default.is_some(),
                format_args!(
                    "the field {name} has no default, so records that were written without it cannot be read"
                ),
            ),
            (Some(written), None) => self
                .check(proof, &field.schema, &written.schema)
                .map_err(within(name)),
            _ => Err(error(format_args!(
                "the field {name} matches several written fields by its name or aliases"
            ))),
        }
    }
}

/// Compares the kinds and names of two types, but not their parts.
fn matches(reader: &Type, writer: &Type) -> bool {
    use Kind::{Bytes, Double, Float, Int, Long, String};
    let has_name = reader.simple_name() == writer.simple_name()
        || reader.annotations.aliases.contains(&writer.name);
    let is_promoted = matches!(
        (&writer.kind, &reader.kind),
        (Int, Long)
            | (Int | Long, Float)
            | (Int | Long | Float, Double)
            | (String, Bytes)
            | (Bytes, String)
    );
    is_promoted || (has_name && discriminant(&reader.kind) == discriminant(&writer.kind))
}
