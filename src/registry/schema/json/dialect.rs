//! Repairs the common mistakes that Confluent's registry tolerates, and the meta-schemas do not. Only the copy for
//! validation and comparison is changed.

use std::sync::LazyLock;

use indexmap::IndexSet;
use regex::{Captures, Regex};
use serde_json::{Map, Value};

/// The keys within these keywords are names, not keywords.
const BY_NAME: [&str; 6] = [
    "properties",
    "patternProperties",
    "definitions",
    "$defs",
    "dependencies",
    "dependentSchemas",
];
const DATA: [&str; 4] = ["enum", "const", "default", "dependentRequired"];

pub(super) fn repaired(mut document: Value) -> Value {
    repair(&mut document);
    // A reference to `$defs` also finds the `definitions`.
    if document.get("$defs").is_none()
        && let Some(definitions) = document.get("definitions")
        && document.to_string().contains("#/$defs/")
    {
        document["$defs"] = definitions.clone();
    }
    document
}

fn repair(schema: &mut Value) {
    match schema {
        Value::Array(schemas) => schemas.iter_mut().for_each(repair),
        Value::Object(keywords) => repair_keywords(keywords),
        _ => {}
    }
}

fn repair_keywords(keywords: &mut Map<String, Value>) {
    keywords.retain(|keyword, value| match (keyword.as_str(), value) {
        ("examples" | "$comment", _) => false,
        ("required", Value::Array(names)) => !names.is_empty(),
        ("$id", Value::String(id)) => !id.starts_with("#/"),
        ("$schema", Value::String(url)) => url.contains("/draft"),
        _ => true,
    });
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("required" | "type" | "enum", Value::Array(items)) => {
                *items = items
                    .drain(..)
                    .collect::<IndexSet<_>>()
                    .into_iter()
                    .collect();
            }
            ("pattern", Value::String(pattern)) => *pattern = from_java(pattern),
            (keyword, Value::Object(schemas)) if BY_NAME.contains(&keyword) => {
                schemas.values_mut().for_each(repair);
            }
            (keyword, inner) if !DATA.contains(&keyword) => repair(inner),
            _ => {}
        }
    }
}

/// Java's regular expressions allow `[\w-.]`, and a backslash before any punctuation.
fn from_java(pattern: &str) -> String {
    static ESCAPE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(\\[wds])-|\\([ !"%',:;<=>@_`])|\\."#).expect("the expression is valid")
    });
    let respell = |escape: &Captures<'_>| match (escape.get(1), escape.get(2)) {
        (Some(class), _) => format!(r"{}\x2d", class.as_str()),
        (_, Some(punctuation)) => punctuation.as_str().to_owned(),
        _ => escape[0].to_owned(),
    };
    ESCAPE.replace_all(pattern, respell).into_owned()
}
