//! Compares objects and arrays. Each function fails if the reader is stricter than the writer.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::bounds::check_range;
use super::compatibility::{Proof, compare};
use super::subschema::{Constraint, Subschema};
use crate::schema::{Result, error, require, within};

/// What a schema allows for a property or an item.
#[derive(Clone, Copy)]
enum Content<'a> {
    Open,
    Closed,
    Limited(Subschema<'a>),
}

impl<'a> Content<'a> {
    fn of(schema: Subschema<'a>, keyword: &str) -> Self {
        schema
            .child(keyword)
            .map_or(Self::Open, |child| match child.value {
                Value::Bool(false) => Self::Closed,
                Value::Object(_) => Self::Limited(child),
                _ => Self::Open,
            })
    }

    fn or(self, other: Self) -> Self {
        if matches!(self, Self::Open) {
            other
        } else {
            self
        }
    }

    fn of_property(schema: Subschema<'a>, name: &str) -> Self {
        let patterns = || schema.entries("patternProperties");
        let by_pattern =
            || patterns().find_map(|(pattern, child)| is_match(pattern, name).then_some(child));
        schema
            .entry("properties", name)
            .or_else(by_pattern)
            .map_or(Self::Open, Self::Limited)
            .or(Self::of(schema, "additionalProperties"))
            .or(Self::of(schema, "unevaluatedProperties"))
            // Confluent's registry takes an object with patterns as closed for other names.
            .or(patterns().next().map_or(Self::Open, |_| Self::Closed))
    }

    /// The content of an array that is no tuple.
    fn of_all_items(schema: Subschema<'a>) -> Self {
        let items = schema.child("items").filter(|items| {
            if schema.is_modern {
                items.value.is_object() && schema.get("prefixItems").is_none()
            } else {
                !items.value.is_array()
            }
        });
        items.map_or(Self::Open, Self::Limited)
    }

    /// The content after the items of a tuple.
    fn of_additional_items(schema: Subschema<'a>) -> Self {
        match schema.tuple_keywords() {
            [first, "items"]
                if schema.values(first).is_empty() && schema.value["items"] != false =>
            {
                Self::Open
            }
            [_, rest]
                if schema.value[rest] == false
                    && matches!(Self::of_all_items(schema), Self::Limited(_)) =>
            {
                Self::Open
            }
            [_, rest] => Self::of(schema, rest),
        }
    }
}

/// The validator knows the regular expressions of JavaScript, which the crate `regex` does not.
fn is_match(pattern: &str, name: &str) -> bool {
    jsonschema::draft7::new(&json!({ "pattern": pattern }))
        .is_ok_and(|validator| validator.is_valid(&name.into()))
}

fn check_content<'a>(
    proof: &mut Proof<'a>,
    reader: Content<'a>,
    writer: Content<'a>,
) -> Result<()> {
    match (reader, writer) {
        (Content::Open, _) | (_, Content::Closed) => Ok(()),
        (Content::Limited(read), Content::Limited(written)) => compare(proof, read, written),
        (Content::Closed, Content::Limited(written)) => require(
            written.constraint == Constraint::Nothing,
            "it may be written, but is not allowed",
        ),
        (_, Content::Open) => Err(error(
            "any value may be written, because the content model is open",
        )),
    }
}

/// Like [`check_content`] for one property or item, which an open content model may gain with an empty schema.
fn check_member<'a>(proof: &mut Proof<'a>, reader: Content<'a>, writer: Content<'a>) -> Result<()> {
    match reader {
        Content::Limited(read) if read.constraint == Constraint::Anything => Ok(()),
        _ => check_content(proof, reader, writer),
    }
}

pub(super) fn check_object<'a>(
    proof: &mut Proof<'a>,
    reader: Subschema<'a>,
    writer: Subschema<'a>,
) -> Result<()> {
    check_range(reader, writer, ["minProperties", "maxProperties"])?;
    let properties = reader
        .entries("properties")
        .chain(writer.entries("properties"));
    for name in properties.map(|(name, _)| name).collect::<BTreeSet<_>>() {
        let written = Content::of_property(writer, name);
        check_member(proof, Content::of_property(reader, name), written).map_err(within(name))?;
        if !matches!(written, Content::Open) {
            check_required(reader, writer, name)?;
        }
    }
    for keyword in ["additionalProperties", "unevaluatedProperties"] {
        check_content(
            proof,
            Content::of(reader, keyword),
            Content::of(writer, keyword),
        )
        .map_err(within(keyword))?;
    }
    for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
        for (name, read) in reader.entries(keyword) {
            check_dependency(proof, read, writer.entry(keyword, name))
                .map_err(within(name))
                .map_err(within(keyword))?;
        }
    }
    Ok(())
}

/// `required` counts only for the names in the `properties` beside it.
fn check_required(reader: Subschema<'_>, writer: Subschema<'_>, name: &str) -> Result<()> {
    let is_required = |schema: Subschema<'_>| {
        schema.value["properties"].get(name).is_some()
            && schema
                .values("required")
                .iter()
                .any(|listed| listed == name)
    };
    let has_default = reader.value["properties"][name].get("default").is_some();
    require(
        !is_required(reader) || is_required(writer) || has_default,
        format_args!("the property {name} is required, but may be missing"),
    )
}

fn check_dependency<'a>(
    proof: &mut Proof<'a>,
    reader: Subschema<'a>,
    writer: Option<Subschema<'a>>,
) -> Result<()> {
    let present = writer.and_then(|written| written.value.as_array());
    match (reader.value.as_array(), writer) {
        (Some(needed), _) => require(
            needed
                .iter()
                .all(|name| present.is_some_and(|all| all.contains(name))),
            "it requires more properties",
        ),
        (None, Some(written)) if present.is_none() => compare(proof, reader, written),
        (None, _) => Err(error("the dependency is new")),
    }
}

pub(super) fn check_array<'a>(
    proof: &mut Proof<'a>,
    reader: Subschema<'a>,
    writer: Subschema<'a>,
) -> Result<()> {
    check_range(reader, writer, ["minItems", "maxItems"])?;
    check_range(reader, writer, ["minContains", "maxContains"])?;
    require(
        reader.value["uniqueItems"] != true || writer.value["uniqueItems"] == true,
        "uniqueItems is stricter",
    )?;
    require(
        !reader.is_modern || reader.get("contains").is_none() || writer.get("contains").is_some(),
        "contains is new",
    )?;
    let unevaluated = |schema| Content::of(schema, "unevaluatedItems");
    for content in [
        Content::of_all_items,
        Content::of_additional_items,
        unevaluated,
    ] {
        check_content(proof, content(reader), content(writer)).map_err(within("items"))?;
    }

    let read = reader.list(reader.tuple_keywords()[0]);
    let written = writer.list(writer.tuple_keywords()[0]);
    for index in 0..read.len().max(written.len()) {
        let item = |schema, tuple: &[Subschema<'a>]| {
            let listed = tuple
                .get(index)
                .copied()
                .map_or(Content::Open, Content::Limited);
            listed
                .or(Content::of_additional_items(schema))
                .or(unevaluated(schema))
        };
        check_member(proof, item(reader, &read), item(writer, &written))
            .map_err(within(format_args!("item {index}")))?;
    }
    Ok(())
}
