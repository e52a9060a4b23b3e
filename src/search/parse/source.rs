//! Parses `_source`: which parts of the documents are returned.

use chronik_client::raw_json::for_each_part;
use serde_json::Value;
use serde_json::value::RawValue;

use super::Parsed;
use super::object::{RequestObject, invalid, string_list, wrong_type};

const MAX_PATTERNS: usize = 100;
/// An object with a longer path is kept or left out as a whole, because the path is copied for each of its fields.
const MAX_PATH_BYTES: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SourceFilter {
    All,
    Nothing,
    /// The paths that match one of `includes` (all paths if `includes` is empty) and none of
    /// `excludes`.
    Paths {
        includes: Vec<String>,
        excludes: Vec<String>,
    },
}

impl SourceFilter {
    /// Parses the `_source` option of a search request, which selects the document fields to return. Fails on a wrong
    /// JSON type, an unknown key or too many field patterns.
    pub(crate) fn parse(value: &Value) -> Parsed<Self> {
        match value {
            Value::Bool(true) => Ok(Self::All),
            Value::Bool(false) => Ok(Self::Nothing),
            Value::String(_) | Value::Array(_) => {
                Self::from_patterns(string_list("_source", value)?, Vec::new())
            }
            Value::Object(_) => {
                let known = "includes, excludes, include, exclude";
                let object = RequestObject::new("_source", value, known)?;
                let patterns = |long: &str, short: &str| {
                    let patterns = object.get(long).or(object.get(short));
                    patterns.map_or(Ok(Vec::new()), |patterns| string_list("_source", patterns))
                };
                let includes = patterns("includes", "include")?;
                Self::from_patterns(includes, patterns("excludes", "exclude")?)
            }
            other => Err(wrong_type(
                "_source",
                "a boolean, a string, an array or an object",
                other,
            )),
        }
    }

    /// Creates a filter that selects which fields of a hit's `_source` are returned. `includes` and `excludes` are
    /// patterns of field paths; if both are empty, all fields are kept. Fails on more than `MAX_PATTERNS` patterns.
    pub(crate) fn from_patterns(includes: Vec<String>, excludes: Vec<String>) -> Parsed<Self> {
        if includes.len() + excludes.len() > MAX_PATTERNS {
            return invalid(format!("[_source] takes at most {MAX_PATTERNS} patterns"));
        }
        Ok(if includes.is_empty() && excludes.is_empty() {
            Self::All
        } else {
            Self::Paths { includes, excludes }
        })
    }

    /// Applies the `_source` filter to a document's JSON text. The kept fields stay in order, and numbers keep their
    /// exact digits. Returns `None` if `_source` is disabled or the text is not JSON.
    pub(crate) fn apply(&self, source: String) -> Option<Box<RawValue>> {
        let source = RawValue::from_string(source).ok()?;
        match self {
            Self::All => Some(source),
            Self::Nothing => None,
            Self::Paths { includes, excludes } => {
                let wanted = RequestedFields { includes, excludes };
                let mut parts = String::new();
                if !wanted.append("", &source, includes.is_empty(), &mut parts) {
                    parts = String::from("{}");
                }
                RawValue::from_string(parts).ok()
            }
        }
    }
}

struct RequestedFields<'a> {
    includes: &'a [String],
    excludes: &'a [String],
}

struct VisitedField {
    path: String,
    is_included: bool,
}

impl RequestedFields<'_> {
    /// Appends the wanted parts of the value at `path` to `output`. If `included` is true, the whole value is wanted
    /// except for the parts that match `excludes`. If nothing is wanted, this returns false, and the caller must discard
    /// what was appended.
    fn append(&self, path: &str, value: &RawValue, included: bool, output: &mut String) -> bool {
        let text = value.get();
        let is_whole = (included && self.excludes.is_empty()) || path.len() > MAX_PATH_BYTES;
        if is_whole || !text.starts_with(['{', '[']) {
            if included {
                output.push_str(text);
            }
            return included;
        }
        output.push_str(&text[..1]);
        let start = output.len();
        let visited = for_each_part(text, |part| {
            let before = output.len();
            if before > start {
                output.push(',');
            }
            let is_kept = match part.name {
                Some(name) => self.field(path, name, included).is_some_and(|field| {
                    output.extend([name.get(), ":"]);
                    self.append(&field.path, part.value, field.is_included, output)
                }),
                None => self.append(path, part.value, included, output),
            };
            if !is_kept {
                output.truncate(before);
            }
        });
        let has_parts = output.len() > start;
        output.push_str(&text[text.len() - 1..]);
        visited.is_ok() && (included || has_parts)
    }

    /// The field with this quoted name in the object at `path`. `None` if it is excluded.
    fn field(&self, path: &str, name: &RawValue, included: bool) -> Option<VisitedField> {
        let name: String = serde_json::from_str(name.get()).ok()?;
        let path = match path {
            "" => name,
            path => format!("{path}.{name}"),
        };
        if self
            .excludes
            .iter()
            .any(|pattern| matches_wildcard(pattern, &path))
        {
            return None;
        }
        let is_included = included
            || self
                .includes
                .iter()
                .any(|pattern| matches_wildcard(pattern, &path));
        Some(VisitedField { path, is_included })
    }
}

/// Whether `text` matches a pattern in which `*` stands for any characters.
pub(crate) fn matches_wildcard(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(mut text) = text.strip_prefix(first) else {
        return false;
    };
    let mut parts: Vec<&str> = rest.split('*').collect();
    // The last part must end the text. Each earlier part is matched at its first occurrence.
    let last = parts.pop().unwrap_or_default();
    for part in parts {
        match text.find(part) {
            Some(at) => text = &text[at + part.len()..],
            None => return false,
        }
    }
    text.ends_with(last)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn filtered(filter: &Value) -> Option<Value> {
        let source = json!({
            "user": { "name": "ann", "id": 7, "tags": [{ "a": 1, "b": 2 }] },
            "message": "hi",
        });
        let parts = SourceFilter::parse(filter)
            .unwrap()
            .apply(source.to_string());
        parts.map(|parts| serde_json::from_str(parts.get()).unwrap())
    }

    #[test]
    fn source_filtering_preserves_the_order_and_number_formatting_of_the_kept_fields() {
        let source = r#"{ "z": -943305.0469559873, "b": { "y": 1.0, "x": 1e400, "w": "\u00fc" },
            "a": [ 123456789012345678901234567890, { "c": 1, "d": 2.50 } ] }"#;
        let kept = |filter: &Value| {
            let parts = SourceFilter::parse(filter)
                .unwrap()
                .apply(source.to_owned());
            parts.map(|parts| parts.get().to_owned()).unwrap()
        };
        assert_eq!(kept(&json!(true)), source);
        assert_eq!(
            kept(&json!({ "excludes": ["a.c", "b.w"] })),
            r#"{"z":-943305.0469559873,"b":{"y":1.0,"x":1e400},"a":[123456789012345678901234567890,{"d":2.50}]}"#
        );
        assert_eq!(
            kept(&json!(["b.y", "z"])),
            r#"{"z":-943305.0469559873,"b":{"y":1.0}}"#
        );
        assert!(SourceFilter::All.apply(String::from("{")).is_none());
    }

    #[test]
    fn the_source_filter_includes_and_excludes_document_fields_by_path() {
        assert_eq!(filtered(&json!(false)), None);
        assert_eq!(
            filtered(&json!("message")),
            Some(json!({ "message": "hi" }))
        );
        assert_eq!(
            filtered(&json!(["user.name", "nope"])),
            Some(json!({ "user": { "name": "ann" } }))
        );
        assert_eq!(
            filtered(&json!({ "includes": "user", "excludes": ["user.tags.b", "*.name"] })),
            Some(json!({ "user": { "id": 7, "tags": [{ "a": 1 }] } }))
        );
        assert_eq!(
            filtered(&json!({ "excludes": "user*" })),
            Some(json!({ "message": "hi" }))
        );
        assert_eq!(filtered(&json!("nope")), Some(json!({})));
    }

    #[test]
    fn a_source_filter_wildcard_pattern_must_match_the_whole_field_path() {
        for (pattern, text) in [
            ("*", ""),
            ("a*", "a"),
            ("a*c", "abc"),
            ("*b*", "abc"),
            ("a**c", "ac"),
        ] {
            assert!(matches_wildcard(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("a", "ab"), ("a*c", "ab"), ("aa*aa", "aaa"), ("*b", "abc")] {
            assert!(!matches_wildcard(pattern, text), "{pattern} {text}");
        }
    }
}
