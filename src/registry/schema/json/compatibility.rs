//! The rules of Confluent's registry for a change of a JSON Schema, with its default policy `STRICT`.
//!
//! They compare the structure of two schemas, not the values that these allow. So they refuse some harmless changes, and
//! do not look at `if`, `contains`, `propertyNames` and `format`.

use serde_json::Value;

use super::JsonSchema;
use super::bounds::{check_number, check_string};
use super::containers::{check_array, check_object};
use super::subschema::{Constraint, Criterion, Subschema};
use crate::schema::proof::{self, any};
use crate::schema::{Result, SchemaError, error, require, within};

pub(super) type Proof<'a> = proof::Proof<[(*const Value, Constraint<'a>); 2]>;

/// Fails unless `reader` is backward compatible with `writer`.
pub(crate) fn check(reader: &JsonSchema, writer: &JsonSchema) -> Result<()> {
    compare(
        &mut Proof::new(),
        Subschema::root(reader),
        Subschema::root(writer),
    )
}

pub(super) fn compare<'a>(
    proof: &mut Proof<'a>,
    reader: Subschema<'a>,
    writer: Subschema<'a>,
) -> Result<()> {
    let reader = reader.resolved();
    let writer = writer.resolved();
    if reader.constraint == Constraint::Anything || writer.constraint == Constraint::Nothing {
        return Ok(());
    }

    let pair = [reader, writer].map(|schema| (std::ptr::from_ref(schema.value), schema.constraint));
    proof.prove(pair, |proof| {
        match (reader.criterion(), writer.criterion()) {
            (Some(read), Some(written)) => {
                compare_combinations(proof, reader, writer, [read, written])
            }
            (Some(read), None) if read != Criterion::All || reader.parts().len() == 1 => {
                let mut branches = reader.parts();
                branches.sort_by_key(|branch| branch.resolved().constraint != writer.constraint);
                any(branches, |branch| compare(proof, branch, writer))
            }
            (None, Some(written)) if written == Criterion::All || writer.parts().len() == 1 => {
                any(writer.parts(), |part| compare(proof, reader, part))
            }
            _ => compare_constraints(proof, reader, writer),
        }
    })
}

fn compare_constraints<'a>(
    proof: &mut Proof<'a>,
    reader: Subschema<'a>,
    writer: Subschema<'a>,
) -> Result<()> {
    use Constraint::{Conditional, Const, Enum, Not, Reference, Type};
    let unchanged = |keyword| {
        require(
            reader.get(keyword) == writer.get(keyword),
            format_args!("{keyword} has changed"),
        )
    };
    match (reader.constraint, writer.constraint) {
        (Type("object"), Type("object")) => check_object(proof, reader, writer),
        (Type("array"), Type("array")) => check_array(proof, reader, writer),
        (Type("string"), Type("string")) => check_string(reader, writer),
        (Type("number" | "integer"), Type("integer")) | (Type("number"), Type("number")) => {
            check_number(reader, writer)
        }
        (Type("null"), Type("null"))
        | (Type("boolean"), Type("boolean"))
        | (Conditional, Conditional) => Ok(()),
        (Enum, Enum) => writer.values("enum").iter().try_for_each(|value| {
            require(
                reader.values("enum").contains(value),
                format_args!("the enum allows fewer values: {value} is missing"),
            )
        }),
        (Const, Const) => unchanged("const"),
        (Reference, Reference) => unchanged("$ref"),
        (Not, Not) => writer
            .child("not")
            .zip(reader.child("not"))
            .map_or(Ok(()), |(wider, narrower)| compare(proof, wider, narrower))
            .map_err(within("not")),
        // Kafka Connect writes a decimal as a string or as a number.
        _ if [reader, writer]
            .iter()
            .all(|schema| schema.value["connect.type"] == "bytes") =>
        {
            Ok(())
        }
        _ => Err(mismatch(reader, writer)),
    }
}

fn mismatch(reader: Subschema<'_>, writer: Subschema<'_>) -> SchemaError {
    error(format_args!(
        "{} cannot be read as {}",
        describe(writer),
        describe(reader)
    ))
}

fn describe(schema: Subschema<'_>) -> String {
    match schema.constraint {
        Constraint::Anything => "any value".into(),
        Constraint::Nothing => "false".into(),
        Constraint::Several => schema
            .parts()
            .into_iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join(" with "),
        Constraint::Types => format!("the types {}", schema.value["type"]),
        Constraint::Combination(criterion) => {
            format!("{} of {}", criterion.keyword(), schema.parts().len())
        }
        Constraint::Type(name) => format!("the type {name}"),
        Constraint::Enum => "enum".into(),
        Constraint::Const => "const".into(),
        Constraint::Not => "not".into(),
        Constraint::Conditional => "if".into(),
        Constraint::Reference => "$ref".into(),
    }
}

/// A union may gain parts, and `allOf` may lose them. Each part of the shorter list needs a partner of its own.
fn compare_combinations<'a>(
    proof: &mut Proof<'a>,
    reader: Subschema<'a>,
    writer: Subschema<'a>,
    criteria: [Criterion; 2],
) -> Result<()> {
    use Criterion::{All, Any, One};
    let read = reader.parts();
    let written = writer.parts();
    let is_allowed = match criteria {
        [Any, All] => true,
        [All, All] => read.len() <= written.len(),
        [Any, _] | [One, One] => read.len() >= written.len(),
        [One, All] => read.len() == 1 || written.len() == 1,
        [One, Any] => written.len() == 1,
        [All, _] => read.len() == 1 && written.len() == 1,
    };
    if !is_allowed {
        return Err(mismatch(reader, writer));
    }

    let mut fits = |short: usize, long: usize| {
        if read.len() < written.len() {
            compare(proof, read[short], written[long])
        } else {
            compare(proof, read[long], written[short])
        }
    };
    let mut partners = vec![None; read.len().max(written.len())];
    for part in 0..read.len().min(written.len()) {
        let mut visited = vec![false; partners.len()];
        assign(part, &mut partners, &mut visited, &mut fits)?;
    }
    Ok(())
}

/// One step of Kuhn's algorithm for bipartite matching. It tries the same position first, because most parts stay.
fn assign(
    part: usize,
    partners: &mut [Option<usize>],
    visited: &mut [bool],
    fits: &mut impl FnMut(usize, usize) -> Result<()>,
) -> Result<()> {
    any((part..partners.len()).chain(0..part), |candidate| {
        require(!visited[candidate], "two branches would become one")?;
        fits(part, candidate)?;
        visited[candidate] = true;
        if let Some(rival) = partners[candidate] {
            assign(rival, partners, visited, fits)?;
        }
        partners[candidate] = Some(part);
        Ok(())
    })
}
