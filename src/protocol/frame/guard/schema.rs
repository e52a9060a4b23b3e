//! The fields of all supported messages, parsed once from the rows in [`crate::api`].
//!
//! The guard needs only sizes, so numbers have only a width. An error in a row is a bug in this
//! program, so it causes a panic; a test parses every row.

use std::sync::LazyLock;

use kafka_protocol::messages::ApiKey;

use crate::api::{SUPPORTED_APIS, SupportedApi};

/// The fields of an API's request and response.
pub(super) struct ApiSchema {
    key: ApiKey,
    pub request: &'static [Field],
    pub response: &'static [Field],
}

static SCHEMAS: LazyLock<Vec<ApiSchema>> = LazyLock::new(|| {
    let schema = |row: &SupportedApi| ApiSchema {
        key: row.key,
        request: parse(row.request),
        response: parse(row.response),
    };
    SUPPORTED_APIS.iter().map(schema).collect()
});

/// The field layout of an API's requests and responses. Panics if the API is not supported.
pub(super) fn schema_of(key: ApiKey) -> &'static ApiSchema {
    SCHEMAS
        .iter()
        .find(|row| row.key == key)
        .expect("only supported APIs are checked")
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Field {
    pub name: &'static str,
    pub kind: WireType,
    pub nullable: bool,
    since: i16,
    until: i16,
    tag: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum WireType {
    /// A number, flag or id with this many bytes.
    Fixed(usize),
    String,
    /// Also used for fields of Kafka's type `records`.
    Bytes,
    Array(&'static WireType),
    Struct(&'static [Field]),
    /// A byte, and then the structure unless it is null.
    NullableStruct(&'static [Field]),
}

impl Field {
    /// Whether the field exists in this version and is not a tagged field.
    pub(super) fn is_inline(&self, version: i16) -> bool {
        self.tag.is_none() && self.is_in(version)
    }

    /// Whether the field exists in this version as a tagged field with this tag.
    pub(super) fn is_tagged(&self, tag: u32, version: i16) -> bool {
        self.tag == Some(tag) && self.is_in(version)
    }

    fn is_in(&self, version: i16) -> bool {
        (self.since..=self.until).contains(&version)
    }
}

fn parse(mut text: &'static str) -> &'static [Field] {
    let fields = take_fields(&mut text);
    assert_eq!(text, "", "a brace too many");
    fields
}

/// Takes fields up to a closing brace or the end of the text.
fn take_fields(text: &mut &'static str) -> &'static [Field] {
    let mut fields = Vec::new();
    loop {
        *text = text.trim_start();
        if text.is_empty() || text.starts_with('}') {
            return fields.leak();
        }
        fields.push(take_field(text));
    }
}

fn take_field(text: &mut &'static str) -> Field {
    let (head, rest) = text.split_once(':').expect("a field has a type");
    *text = rest;
    let (name, versions) = match head.strip_suffix(')') {
        Some(head) => head.split_once('(').expect("versions are in parentheses"),
        None => (head, "0+"),
    };
    let (versions, tag) = match versions.split_once(", tag ") {
        Some((versions, tag)) => (versions, Some(tag.parse().expect("a tag is a number"))),
        None => (versions, None),
    };
    let number = |version: &str| version.parse().expect("a version is a number");
    let (since, until) = match versions.split_once('-') {
        Some((since, until)) => (number(since), number(until)),
        None => (number(versions.trim_end_matches('+')), i16::MAX),
    };
    let nullable = name.ends_with('?');
    let kind = match take_kind(text) {
        WireType::Struct(fields) if nullable => WireType::NullableStruct(fields),
        kind => kind,
    };
    Field {
        name: name.trim_end_matches('?'),
        kind,
        nullable,
        since,
        until,
        tag,
    }
}

fn take_kind(text: &mut &'static str) -> WireType {
    if let Some(rest) = text.strip_prefix("[]") {
        *text = rest;
        return WireType::Array(Box::leak(Box::new(take_kind(text))));
    }
    if let Some(rest) = text.strip_prefix('{') {
        *text = rest;
        let fields = take_fields(text);
        *text = text.strip_prefix('}').expect("a structure is closed");
        return WireType::Struct(fields);
    }
    let end = text.find([' ', '\n', '}']).unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    *text = rest;
    match name {
        "bool" | "int8" => WireType::Fixed(1),
        "int16" | "uint16" => WireType::Fixed(2),
        "int32" => WireType::Fixed(4),
        "int64" | "float64" => WireType::Fixed(8),
        "uuid" => WireType::Fixed(16),
        "string" => WireType::String,
        "bytes" => WireType::Bytes,
        _ => panic!("unknown type {name}"),
    }
}
