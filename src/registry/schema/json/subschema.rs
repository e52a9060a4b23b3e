//! A part of a JSON Schema, split into constraints as Confluent's registry splits it.

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::{Imports, JsonSchema};
use crate::schema::MAX_NESTING;

/// A keyword of a type constrains that type, even if `type` does not list it.
const KEYWORDS: [(&str, &[&str]); 4] = [
    (
        "array",
        &[
            "items",
            "additionalItems",
            "minItems",
            "maxItems",
            "uniqueItems",
            "contains",
            "prefixItems",
            "unevaluatedItems",
        ],
    ),
    (
        "object",
        &[
            "properties",
            "required",
            "minProperties",
            "maxProperties",
            "dependencies",
            "patternProperties",
            "additionalProperties",
            "propertyNames",
            "dependentRequired",
            "dependentSchemas",
            "unevaluatedProperties",
        ],
    ),
    (
        "number",
        &[
            "minimum",
            "maximum",
            "exclusiveMinimum",
            "exclusiveMaximum",
            "multipleOf",
        ],
    ),
    ("string", &["minLength", "maxLength", "pattern", "format"]),
];
const SINCE_2019: [&str; 7] = [
    "prefixItems",
    "unevaluatedItems",
    "unevaluatedProperties",
    "dependentRequired",
    "dependentSchemas",
    "minContains",
    "maxContains",
];
const BEFORE_2019: [&str; 3] = ["additionalItems", "dependencies", "format"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Constraint<'a> {
    Anything,
    Nothing,
    /// All constraints of a schema that has several.
    Several,
    /// An array in `type`.
    Types,
    Combination(Criterion),
    /// A type with its keywords.
    Type(&'a str),
    Enum,
    Const,
    Not,
    Conditional,
    Reference,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Criterion {
    All,
    Any,
    One,
}

impl Criterion {
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Subschema<'a> {
    pub value: &'a Value,
    /// The keywords of `value` that this stands for.
    pub constraint: Constraint<'a>,
    /// The closest schema around it that has a URL.
    resource: &'a Value,
    schema: &'a JsonSchema,
    /// Whether it has draft 2019-09 or 2020-12.
    pub is_modern: bool,
}

impl<'a> Subschema<'a> {
    pub(super) fn root(schema: &'a JsonSchema) -> Self {
        let value = &schema.root;
        let is_modern = value["$schema"]
            .as_str()
            .is_some_and(|url| url.contains("/draft/20"));
        Self {
            value,
            constraint: Constraint::Anything,
            resource: value,
            schema,
            is_modern,
        }
        .at(value)
    }

    fn at(mut self, value: &'a Value) -> Self {
        self.value = value;
        if id(value).is_some_and(|url| !url.contains('#')) {
            self.resource = value;
        }
        self.only(match self.constraints()[..] {
            [] if *value == false => Constraint::Nothing,
            [] => Constraint::Anything,
            [single] => single,
            _ => Constraint::Several,
        })
    }

    fn only(self, constraint: Constraint<'a>) -> Self {
        Self { constraint, ..self }
    }

    /// `None` also for a keyword of another draft.
    pub(super) fn get(self, keyword: &str) -> Option<&'a Value> {
        let ignored: &[&str] = if self.is_modern {
            &BEFORE_2019
        } else {
            &SINCE_2019
        };
        self.value
            .get(keyword)
            .filter(|_| !ignored.contains(&keyword))
    }

    pub(super) fn child(self, keyword: &str) -> Option<Self> {
        self.get(keyword).map(|value| self.at(value))
    }

    pub(super) fn values(self, keyword: &str) -> &'a [Value] {
        self.get(keyword)
            .and_then(Value::as_array)
            .map_or(&[], Vec::as_slice)
    }

    pub(super) fn list(self, keyword: &str) -> Vec<Self> {
        self.values(keyword)
            .iter()
            .map(|value| self.at(value))
            .collect()
    }

    pub(super) fn entry(self, keyword: &str, name: &str) -> Option<Self> {
        Some(self.at(self.get(keyword)?.get(name)?))
    }

    pub(super) fn entries(self, keyword: &str) -> impl Iterator<Item = (&'a str, Self)> + use<'a> {
        self.get(keyword)
            .and_then(Value::as_object)
            .into_iter()
            .flatten()
            .map(move |(name, value)| (name.as_str(), self.at(value)))
    }

    /// The keywords for the first items of an array, and for the items after them.
    pub(super) fn tuple_keywords(self) -> [&'static str; 2] {
        if self.is_modern {
            ["prefixItems", "items"]
        } else {
            ["items", "additionalItems"]
        }
    }

    fn constraints(self) -> Vec<Constraint<'a>> {
        let has = |keyword: &&str| self.get(keyword).is_some();
        if has(&"$ref") && !self.is_modern {
            return vec![Constraint::Reference];
        }

        let declared = self.value["type"]
            .as_str()
            .map_or(Constraint::Types, Constraint::Type);
        let explicit: [(&[&str], _); 9] = [
            (&["type"], declared),
            (&["$ref"], Constraint::Reference),
            (&["enum"], Constraint::Enum),
            (&["const"], Constraint::Const),
            (&["not"], Constraint::Not),
            (&["if", "then", "else"], Constraint::Conditional),
            (&["allOf"], Constraint::Combination(Criterion::All)),
            (&["anyOf"], Constraint::Combination(Criterion::Any)),
            (&["oneOf"], Constraint::Combination(Criterion::One)),
        ];
        let implied = KEYWORDS
            .into_iter()
            .filter(|(name, _)| {
                !self
                    .types()
                    .any(|listed| listed == *name || [listed, name] == ["integer", "number"])
            })
            .map(|(name, keywords)| (keywords, Constraint::Type(name)));
        explicit
            .into_iter()
            .chain(implied)
            .filter(|(keywords, _)| keywords.iter().any(has))
            .map(|(_, constraint)| constraint)
            .collect()
    }

    pub(super) fn types(self) -> impl Iterator<Item = &'a str> {
        self.values("type")
            .iter()
            .chain(self.get("type"))
            .filter_map(Value::as_str)
    }

    /// How the [`Self::parts`] combine; `None` if there are none.
    pub(super) fn criterion(self) -> Option<Criterion> {
        match self.constraint {
            Constraint::Several => Some(Criterion::All),
            Constraint::Types => Some(Criterion::Any),
            Constraint::Combination(criterion) => Some(criterion),
            _ => None,
        }
    }

    pub(super) fn parts(self) -> Vec<Self> {
        match self.constraint {
            Constraint::Several => self
                .constraints()
                .into_iter()
                .map(|part| self.only(part))
                .collect(),
            Constraint::Types => self
                .types()
                .map(|name| self.only(Constraint::Type(name)))
                .collect(),
            Constraint::Combination(criterion) => {
                let distinct: indexmap::IndexSet<_> =
                    self.values(criterion.keyword()).iter().collect();
                distinct
                    .into_iter()
                    .flat_map(|value| self.at(value).as_branches())
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    /// From draft 2019-09 on, Confluent's registry takes each constraint of a branch as a branch of its own.
    fn as_branches(self) -> Vec<Self> {
        if self.is_modern && self.constraint == Constraint::Several {
            self.parts()
        } else {
            vec![self]
        }
    }

    /// Follows references. One to a meta-schema, or a cycle of them, stays a reference.
    pub(super) fn resolved(self) -> Self {
        let chain = std::iter::successors(Some(self), |schema| schema.referenced());
        chain.take(MAX_NESTING).last().unwrap_or(self)
    }

    fn referenced(self) -> Option<Self> {
        let reference = self.value["$ref"]
            .as_str()
            .filter(|_| self.constraint == Constraint::Reference)?;
        let (url, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let resources = match url {
            "" => vec![self.resource, &self.schema.root],
            _ => vec![find_resource(&self.schema.root, &self.schema.imports, url)?],
        };
        let is_anchor = |value: &Value| {
            let in_id = id(value).and_then(|id| id.strip_prefix('#'));
            [
                in_id,
                value["$anchor"].as_str(),
                value["$dynamicAnchor"].as_str(),
            ]
            .contains(&Some(&fragment))
        };
        resources.into_iter().find_map(|resource| {
            let value = resource
                .pointer(&fragment)
                .or_else(|| search(resource, &is_anchor))?;
            Some(Self { resource, ..self }.at(value))
        })
    }
}

fn id(schema: &Value) -> Option<&str> {
    let url = schema["$id"].as_str().or(schema["id"].as_str())?;
    Some(url.trim_end_matches('#'))
}

fn find_resource<'a>(root: &'a Value, imports: &'a Imports, url: &str) -> Option<&'a Value> {
    let end = |url: &str| format!("/{}", url.trim_start_matches(['.', '/']));
    let wanted = end(url);
    let is_wanted = |name: &str| end(name).ends_with(&wanted) || wanted.ends_with(&end(name));
    let mut documents = std::iter::once(root).chain(imports.0.values());
    imports
        .find(url)
        .or_else(|| {
            imports
                .0
                .iter()
                .find_map(|(name, schema)| is_wanted(name).then_some(schema))
        })
        .or_else(|| {
            documents
                .find_map(|document| search(document, &|value| id(value).is_some_and(is_wanted)))
        })
}

fn search<'a>(value: &'a Value, is_wanted: &impl Fn(&Value) -> bool) -> Option<&'a Value> {
    match value {
        Value::Object(_) if is_wanted(value) => Some(value),
        Value::Object(entries) => entries.values().find_map(|inner| search(inner, is_wanted)),
        Value::Array(items) => items.iter().find_map(|inner| search(inner, is_wanted)),
        _ => None,
    }
}
