//! Whether one JSON Schema allows every value that another one allows.
//!
//! Each keyword of the reader must follow from those of the writer. Two rules are those of Confluent's registry:
//! `oneOf` counts as `anyOf`, and a property with a default may become required.

mod bounds;

use std::collections::BTreeSet;

use indexmap::IndexSet;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use self::bounds::{check_number, check_size, check_string};
use super::json::{Imports, JsonSchema};
use super::{Result, check_effort, error, require, within};

static ANYTHING: Value = Value::Bool(true);
const TYPES: [&str; 7] = [
    "null", "boolean", "integer", "number", "string", "array", "object",
];
/// These keywords are only accepted if they have not changed.
const UNJUDGED: [&str; 6] = [
    "if",
    "then",
    "else",
    "contains",
    "minContains",
    "maxContains",
];
/// The meaning of these depends on the rest of the schema.
const CONTEXTUAL: [&str; 4] = [
    "unevaluatedProperties",
    "unevaluatedItems",
    "$dynamicRef",
    "$recursiveRef",
];

/// A schema within a document.
#[derive(Clone, Copy)]
struct Subschema<'a> {
    value: &'a Value,
    document: &'a Value,
    imports: &'a Imports,
}

impl<'a> Subschema<'a> {
    fn at(self, value: &'a Value) -> Self {
        Self { value, ..self }
    }

    fn child(self, keyword: &str) -> Self {
        self.at(self.value.get(keyword).unwrap_or(&ANYTHING))
    }

    fn list(self, keyword: &str) -> impl Iterator<Item = Self> + use<'a> {
        self.value[keyword]
            .as_array()
            .into_iter()
            .flatten()
            .map(move |value| self.at(value))
    }

    fn entries(self, keyword: &str) -> impl Iterator<Item = (&'a str, Self)> + use<'a> {
        self.value[keyword]
            .as_object()
            .into_iter()
            .flatten()
            .map(move |(name, value)| (name.as_str(), self.at(value)))
    }

    fn referenced(self) -> Result<Option<Self>> {
        let Some(reference) = self.value["$ref"].as_str() else {
            return Ok(None);
        };
        let (url, pointer) = reference.split_once('#').unwrap_or((reference, ""));
        let document = if url.is_empty() || self.document["$id"] == url {
            Some(self.document)
        } else {
            self.imports.find(url)
        };
        let found = document.and_then(|document| {
            Some(Self {
                value: document.pointer(&percent_decode_str(pointer).decode_utf8_lossy())?,
                document,
                ..self
            })
        });
        found
            .map(Some)
            .ok_or_else(|| error(format_args!("cannot judge the reference {reference}")))
    }

    /// Whether the document names one of the drafts 2019-09 and 2020-12, and its year begins with these digits.
    fn is_from(self, year: &str) -> bool {
        self.document["$schema"]
            .as_str()
            .is_some_and(|url| url.contains(&format!("/draft/{year}")))
    }

    /// Up to draft 7, a reference replaces the keywords beside it.
    fn replacement(self) -> Result<Option<Self>> {
        Ok(self.referenced()?.filter(|_| !self.is_from("20")))
    }

    /// The only values that the schema allows, if it lists them.
    fn constants(self) -> Option<&'a [Value]> {
        self.value
            .get("const")
            .map(std::slice::from_ref)
            .or(self.value["enum"].as_array().map(Vec::as_slice))
    }

    fn lists_type(self, name: &str) -> bool {
        let listed = &self.value["type"];
        listed.is_null()
            || listed == name
            || self.list("type").any(|one| one.value == name)
            || (name == "integer" && self.lists_type("number"))
    }

    fn allows_type(self, name: &str) -> bool {
        self.lists_type(name)
            && self
                .constants()
                .is_none_or(|all| all.iter().any(|value| type_of(value) == name))
    }

    /// All schemas that apply to a property.
    fn of_property(self, name: &str) -> Result<Vec<Self>> {
        let mut all = Vec::from_iter(
            self.value["properties"]
                .get(name)
                .map(|value| self.at(value)),
        );
        for (pattern, schema) in self.entries("patternProperties") {
            let regex = regex::Regex::new(pattern)
                .map_err(|_| error(format_args!("cannot judge the pattern {pattern}")))?;
            all.extend(regex.is_match(name).then_some(schema));
        }
        if all.is_empty() {
            all.push(self.child("additionalProperties"));
        }
        Ok(all)
    }

    /// The schemas of the first items of an array, and then the one for all others.
    fn items(self) -> Vec<Self> {
        let (first, rest) = if self.value["items"].is_array() {
            ("items", "additionalItems")
        } else if self.is_from("2020") {
            ("prefixItems", "items")
        } else {
            return vec![self.child("items")];
        };
        self.list(first).chain([self.child(rest)]).collect()
    }

    /// The strictest bound, multiplied by `sign`, and whether the bound itself is allowed. A smaller pair is stricter.
    fn bound(self, [inclusive, exclusive]: [&str; 2], sign: f64) -> (f64, bool) {
        let number = |keyword| {
            self.value[keyword]
                .as_f64()
                .map_or(f64::INFINITY, |bound| bound * sign)
        };
        // In draft 4, the second keyword is a flag.
        if number(exclusive) <= number(inclusive) {
            (number(exclusive), false)
        } else {
            (number(inclusive), self.value[exclusive] != true)
        }
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[derive(Default)]
struct Inclusion {
    /// The pairs that are proved or being proved, so that recursive schemas end.
    assumed: IndexSet<(*const Value, *const Value, &'static str)>,
    comparisons: usize,
    depth: usize,
}

/// Fails unless `reader` allows every value of `writer`, or if that cannot be judged.
pub fn check(reader: &JsonSchema, writer: &JsonSchema) -> Result<()> {
    let [reader, writer] = [reader, writer].map(|schema| Subschema {
        value: &schema.root,
        document: &schema.root,
        imports: &schema.imports,
    });
    Inclusion::default().check(reader, writer)
}

/// Succeeds if `check` does for one of the candidates. Otherwise returns the first error.
fn any<T>(
    candidates: impl IntoIterator<Item = T>,
    mut check: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let mut first = None;
    for candidate in candidates {
        let Err(cause) = check(candidate) else {
            return Ok(());
        };
        first.get_or_insert(cause);
    }
    Err(first.unwrap_or_else(|| error("no value is allowed")))
}

impl Inclusion {
    fn check(&mut self, reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
        TYPES
            .into_iter()
            .try_for_each(|kind| self.check_type(reader, writer, kind))
    }

    /// Compares the values of one type, so that a list of types can match the branches of a union.
    fn check_type(
        &mut self,
        reader: Subschema<'_>,
        writer: Subschema<'_>,
        kind: &'static str,
    ) -> Result<()> {
        let known = self.assumed.len();
        if *reader.value == true
            || *writer.value == false
            || (writer.replacement()?.is_none() && !writer.allows_type(kind))
            || !self.assumed.insert((reader.value, writer.value, kind))
        {
            return Ok(());
        }
        self.comparisons += 1;
        check_effort(self.comparisons, self.depth)?;
        self.depth += 1;
        let result = self.check_alternatives(reader, writer, kind);
        self.depth -= 1;
        result.inspect_err(|_| self.assumed.truncate(known))
    }

    /// One constraint of the writer is enough: a schema that it refers to, a part of `allOf`, all branches of a union, or
    /// its own keywords.
    fn check_alternatives(
        &mut self,
        reader: Subschema<'_>,
        writer: Subschema<'_>,
        kind: &'static str,
    ) -> Result<()> {
        if let Some(target) = writer.replacement()? {
            return self.check_type(reader, target, kind);
        }
        if let Some(target) = reader.replacement()? {
            return self.check_type(target, writer, kind);
        }
        let parts = writer
            .referenced()?
            .into_iter()
            .chain(writer.list("allOf"))
            .map(|part| vec![part]);
        let unions = ["anyOf", "oneOf"].map(|keyword| writer.list(keyword).collect::<Vec<_>>());
        let constraints = parts.chain(unions).filter(|branches| !branches.is_empty());
        any(
            constraints.map(Some).chain([None]),
            |constraint| match constraint {
                Some(branches) => branches
                    .into_iter()
                    .try_for_each(|branch| self.check_type(reader, branch, kind)),
                None => self.check_keywords(reader, writer, kind),
            },
        )
    }

    fn check_keywords(
        &mut self,
        reader: Subschema<'_>,
        writer: Subschema<'_>,
        kind: &'static str,
    ) -> Result<()> {
        require(
            *reader.value != false,
            "it may be written, but is not allowed",
        )?;
        require(
            reader.lists_type(kind),
            if *writer.value == true {
                "any value may be written, because the content model is open".to_owned()
            } else {
                format!("the type {kind} is not allowed")
            },
        )?;
        check_unchanged(reader, writer)?;
        if let Some(allowed) = reader.constants() {
            require(
                writer.constants().is_some_and(|all| {
                    all.iter()
                        .all(|value| type_of(value) != kind || allowed.contains(value))
                }),
                "enum or const allows fewer values",
            )?;
        }
        for part in reader.referenced()?.into_iter().chain(reader.list("allOf")) {
            self.check_type(part, writer, kind)?;
        }
        for keyword in ["anyOf", "oneOf"]
            .into_iter()
            .filter(|keyword| reader.value.get(keyword).is_some())
        {
            let mut branches: Vec<_> = reader.list(keyword).collect();
            branches.sort_by_key(|branch| !branch.lists_type(kind));
            any(branches, |branch| self.check_type(branch, writer, kind))?;
        }
        if reader.value.get("not").is_some() {
            let excluded = writer.at(writer.value.get("not").unwrap_or(&Value::Bool(false)));
            self.check_type(excluded, reader.child("not"), kind)
                .map_err(within("not"))?;
        }
        match kind {
            "object" => self.check_object(reader, writer),
            "array" => self.check_array(reader, writer),
            "string" => check_string(reader, writer),
            "integer" | "number" => check_number(reader, writer),
            _ => Ok(()),
        }
    }

    fn check_object(&mut self, reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
        check_size(reader, writer, ["minProperties", "maxProperties"])?;
        for name in reader
            .list("required")
            .filter_map(|name| name.value.as_str())
        {
            let has_default = reader.value["properties"][name].get("default").is_some();
            require(
                has_default || writer.list("required").any(|written| written.value == name),
                format_args!("the property {name} is required, but may be missing"),
            )?;
        }
        let names: BTreeSet<_> = reader
            .entries("properties")
            .chain(writer.entries("properties"))
            .map(|(name, _)| name)
            .collect();
        for name in names {
            for read in reader.of_property(name)? {
                any(writer.of_property(name)?, |written| {
                    self.check(read, written)
                })
                .map_err(within(name))?;
            }
        }
        self.check_other_properties(reader, writer)?;
        self.check_type(
            reader.child("propertyNames"),
            writer.child("propertyNames"),
            "string",
        )
        .map_err(within("propertyNames"))?;
        self.check_dependencies(reader, writer)
    }

    fn check_other_properties(
        &mut self,
        reader: Subschema<'_>,
        writer: Subschema<'_>,
    ) -> Result<()> {
        let [read_others, written_others] =
            [reader, writer].map(|schema| schema.child("additionalProperties"));
        for (pattern, read) in reader.entries("patternProperties") {
            let written = match writer.value["patternProperties"].get(pattern) {
                Some(same) => vec![writer.at(same)],
                None => writer
                    .entries("patternProperties")
                    .map(|(_, schema)| schema)
                    .chain([written_others])
                    .collect(),
            };
            written
                .into_iter()
                .try_for_each(|written| self.check(read, written))
                .map_err(within(pattern))?;
        }
        for (pattern, written) in writer.entries("patternProperties") {
            if reader.value["patternProperties"].get(pattern).is_none() {
                self.check(read_others, written).map_err(within(pattern))?;
            }
        }
        self.check(read_others, written_others)
            .map_err(within("additionalProperties"))
    }

    fn check_dependencies(&mut self, reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, read) in reader.entries(keyword) {
                let written = writer.child(keyword).child(name);
                match read.value.as_array() {
                    Some(needed) => require(
                        needed.iter().all(|other| {
                            written
                                .value
                                .as_array()
                                .is_some_and(|all| all.contains(other))
                        }),
                        format_args!("{name} requires more properties"),
                    )?,
                    None => self
                        .check_type(read, written, "object")
                        .map_err(within(keyword))?,
                }
            }
        }
        Ok(())
    }

    fn check_array(&mut self, reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
        check_size(reader, writer, ["minItems", "maxItems"])?;
        require(
            reader.value["uniqueItems"] != true || writer.value["uniqueItems"] == true,
            "uniqueItems is stricter",
        )?;
        let read = reader.items();
        let written = writer.items();
        (0..read.len().max(written.len()))
            .try_for_each(|index| {
                self.check(
                    read[index.min(read.len() - 1)],
                    written[index.min(written.len() - 1)],
                )
            })
            .map_err(within("items"))
    }
}

fn check_unchanged(reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
    let is_same = |read: &Value, written: &Value| {
        read == written && !read.to_string().to_lowercase().contains("ref\":")
    };
    for keyword in UNJUDGED
        .into_iter()
        .chain(CONTEXTUAL)
        .filter(|keyword| reader.value.get(keyword).is_some())
    {
        let is_unchanged = if CONTEXTUAL.contains(&keyword) {
            is_same(reader.value, writer.value)
        } else {
            UNJUDGED
                .iter()
                .all(|other| is_same(&reader.value[other], &writer.value[other]))
        };
        require(
            is_unchanged,
            format_args!("cannot judge a change that involves `{keyword}`"),
        )?;
    }
    Ok(())
}
