//! Compares the limits of sizes, strings and numbers. Each function fails if the reader's are stricter than the writer's.

use bigdecimal::{BigDecimal, Zero};

use super::subschema::Subschema;
use crate::schema::{Result, require};

/// A keyword that only the reader has is stricter, even `"minLength": 0`.
fn check_keyword(
    reader: Subschema<'_>,
    writer: Subschema<'_>,
    keyword: &str,
    allows: fn(&BigDecimal, &BigDecimal) -> bool,
) -> Result<()> {
    let number = |schema: Subschema<'_>| schema.get(keyword)?.as_number()?.to_string().parse().ok();
    require(
        number(reader)
            .is_none_or(|read| number(writer).is_some_and(|written| allows(&read, &written))),
        format_args!("{keyword} is new or stricter"),
    )
}

pub(super) fn check_range(
    reader: Subschema<'_>,
    writer: Subschema<'_>,
    [min, max]: [&str; 2],
) -> Result<()> {
    check_keyword(reader, writer, min, |read, written| read <= written)?;
    check_keyword(reader, writer, max, |read, written| read >= written)
}

pub(super) fn check_string(reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
    check_range(reader, writer, ["minLength", "maxLength"])?;
    require(
        reader
            .get("pattern")
            .is_none_or(|pattern| *pattern == writer.value["pattern"]),
        "the pattern is new or changed",
    )
}

pub(super) fn check_number(reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
    check_range(reader, writer, ["minimum", "maximum"])?;
    check_range(reader, writer, ["exclusiveMinimum", "exclusiveMaximum"])?;
    check_keyword(reader, writer, "multipleOf", |read, written| {
        !read.is_zero() && (written % read).is_zero()
    })
}
