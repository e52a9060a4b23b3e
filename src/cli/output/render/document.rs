//! Formats a record's document on one line. Numbers and the order of fields stay as produced.

use std::collections::BTreeMap;

use indexmap::IndexMap;
use serde_json::Value;
use serde_json::value::RawValue;

use super::hits::{CLOSE, OPEN};

/// Maximum nesting depth at which search matches are marked, to limit the recursion. Deeper values
/// are printed without marks.
const DEEPEST: usize = 128;

/// The texts of each field, by the path of the field, with the search matches marked.
type Highlights = BTreeMap<String, Vec<String>>;

/// Removes the whitespace between the tokens of a JSON document.
pub(super) fn compact(document: &RawValue) -> Box<RawValue> {
    let text = document.get();
    let mut out = String::with_capacity(text.len());
    let mut in_text = false;
    let mut escaped = false;
    for c in text.chars() {
        let is_blank = !in_text && c.is_ascii_whitespace();
        if !is_blank {
            out.push(c);
        }
        in_text ^= c == '"' && !escaped;
        escaped = in_text && c == '\\' && !escaped;
    }
    RawValue::from_string(out).unwrap_or_else(|_| document.to_owned())
}

/// Formats the JSON document of a search hit for display, and highlights the matches given in `highlights`. If the
/// document's only field is `message`, returns just that field's text.
pub(super) fn format_highlighted(document: &RawValue, highlights: &Highlights) -> String {
    plain(document, highlights).unwrap_or_else(|| written("", document, (highlights, DEEPEST)))
}

/// The text of a document whose only field is `message`.
fn plain(document: &RawValue, marks: &Highlights) -> Option<String> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(document.get()).ok()?;
    let message = fields.get("message").filter(|_| fields.len() == 1)?;
    let text = serde_json::from_str(message.get()).ok()?;
    Some(with_marks("message", text, marks))
}

fn written(path: &str, value: &RawValue, (marks, deeper): (&Highlights, usize)) -> String {
    let text = value.get();
    let below = (marks, deeper.saturating_sub(1));
    match text.as_bytes().first() {
        Some(b'{') if deeper > 0 => fields(path, text, below),
        Some(b'[') if deeper > 0 => values(path, text, below),
        Some(b'"') => serde_json::from_str(text).ok().map(|own| {
            let marked = with_marks(path, own, marks);
            Value::from(marked).to_string()
        }),
        _ => None,
    }
    .unwrap_or_else(|| compact(value).get().to_owned())
}

fn fields(path: &str, text: &str, below: (&Highlights, usize)) -> Option<String> {
    let fields: IndexMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    let field = |(name, value): (&String, &&RawValue)| {
        let path = match path {
            "" => name.clone(),
            path => format!("{path}.{name}"),
        };
        let value = written(&path, value, below);
        format!("{}:{value}", Value::from(name.as_str()))
    };
    let fields: Vec<String> = fields.iter().map(field).collect();
    Some(format!("{{{}}}", fields.join(",")))
}

fn values(path: &str, text: &str, below: (&Highlights, usize)) -> Option<String> {
    let values: Vec<&RawValue> = serde_json::from_str(text).ok()?;
    let values: Vec<String> = values
        .into_iter()
        .map(|value| written(path, value, below))
        .collect();
    Some(format!("[{}]", values.join(",")))
}

/// The text with its matches marked, if it has any.
fn with_marks(path: &str, text: String, marks: &Highlights) -> String {
    let is_same = |marked: &&String| {
        marked
            .chars()
            .filter(|c| *c != OPEN && *c != CLOSE)
            .eq(text.chars().filter(|c| *c != OPEN && *c != CLOSE))
    };
    marks
        .get(path)
        .and_then(|marked| marked.iter().find(is_same))
        .cloned()
        .unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(text: &str) -> Box<RawValue> {
        RawValue::from_string(text.to_owned()).unwrap()
    }

    #[test]
    fn rendering_json_preserves_number_literals_and_field_order() {
        let document = raw(
            "{ \"z\": -943305.0469559873,\n \"a b\": [ 1.0, 123456789012345678901234567890 ], \"q\": \"x \\\" y\" }",
        );
        let line =
            r#"{"z":-943305.0469559873,"a b":[1.0,123456789012345678901234567890],"q":"x \" y"}"#;
        assert_eq!(compact(&document).get(), line);
        assert_eq!(format_highlighted(&document, &Highlights::new()), line);
        assert_eq!(format_highlighted(&raw("null"), &Highlights::new()), "null");
    }

    #[test]
    fn search_matches_are_highlighted_inside_the_printed_document() {
        let marks =
            |path: &str, text: &str| Highlights::from([(path.to_owned(), vec![text.to_owned()])]);
        let document = raw(r#"{"a":{"b":["one two","two"]},"c":"two"}"#);
        assert_eq!(
            format_highlighted(&document, &marks("a.b", "one \u{e000}two\u{e001}")),
            "{\"a\":{\"b\":[\"one \u{e000}two\u{e001}\",\"two\"]},\"c\":\"two\"}"
        );
        let plain = raw(r#"{"message":"one two"}"#);
        assert_eq!(
            format_highlighted(&plain, &marks("message", "\u{e000}one\u{e001} two")),
            "\u{e000}one\u{e001} two"
        );
    }

    #[test]
    fn deeply_nested_json_renders_without_a_stack_overflow() {
        let deep = format!("{}1 {}", "[ ".repeat(5000), "]".repeat(5000));
        let line = format_highlighted(&raw(&deep), &Highlights::new());
        assert_eq!(line.len(), 10_001);
    }
}
