//! Reads a JSON object of a request and rejects unknown keys.

use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::Parsed;
use crate::error::ErrorResponse;

/// The keys, parameters and queries that only serve ranking.
const RANKING: &str = "boost, min_score, track_scores, explain, rescore, indices_boost, rank, tie_breaker, \
                       boosting, dis_max, function_score, script_score";
static NO_FIELDS: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);

/// An object, with its place in the request for error messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestObject<'a> {
    place: &'a str,
    fields: &'a Map<String, Value>,
}

impl<'a> RequestObject<'a> {
    /// Wraps a JSON object of a request. `name` identifies it in error messages. Null counts as an empty object. Fails
    /// if `value` is no object, or has a key that is not in the comma-separated list `allowed_keys`.
    pub(super) fn new(name: &'a str, value: &'a Value, allowed_keys: &str) -> Parsed<Self> {
        if value.is_null() {
            return Ok(Self {
                place: name,
                fields: &NO_FIELDS,
            });
        }
        let object = Self::with_any_keys(name, value)?;
        match object
            .entries()
            .map(|(key, _)| key)
            .find(|key| !list_contains(allowed_keys, key))
        {
            None => Ok(object),
            Some(key) if let Some(error) = absent_feature(key) => Err(error),
            Some(key) => invalid(format!(
                "[{name}] unknown key [{}]; supported are [{allowed_keys}]",
                shorten_and_escape(key)
            )),
        }
    }

    /// Wraps a JSON object without checking its keys. `name` identifies the object in error messages. Fails if `value`
    /// is not an object.
    pub(super) fn with_any_keys(name: &'a str, value: &'a Value) -> Parsed<Self> {
        match value {
            Value::Object(fields) => Ok(Self {
                place: name,
                fields,
            }),
            other => Err(wrong_type(name, "an object", other)),
        }
    }

    /// Leaves out `"boost": 1`, which asks for no ranking. Many examples and query builders send it. As the only key, `boost` may be the
    /// name of a field.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&'a str, &'a Value)> + use<'a> {
        self.fields
            .iter()
            .map(|(key, value)| (key.as_str(), value))
            .filter(|(key, value)| {
                *key != "boost" || value.as_f64() != Some(1.0) || self.fields.len() == 1
            })
    }

    /// The object's only key and its value. Fails if there are no or several keys.
    pub(super) fn single(&self) -> Parsed<(&'a str, &'a Value)> {
        let place = self.place;
        if self.fields.len() > 1 && self.entries().any(|(key, _)| key == "boost") {
            return Err(no_ranking("boost"));
        }
        let mut entries = self.entries();
        match (entries.next(), entries.next()) {
            (Some(entry), None) => Ok(entry),
            (None, _) => invalid(format!("[{place}] is empty")),
            (_, Some((second, _))) => invalid(format!(
                "[{place}] takes one key, and [{}] is a second",
                shorten_and_escape(second)
            )),
        }
    }

    /// A value of any type; `None` if it is missing or null.
    pub(super) fn get(&self, key: &str) -> Option<&'a Value> {
        self.fields.get(key).filter(|value| !value.is_null())
    }

    /// The value of `key`. Fails if it is missing or null.
    pub(super) fn required(&self, key: &str) -> Parsed<&'a Value> {
        let missing = || ErrorResponse::parsing(format!("[{}] needs [{key}]", self.place));
        self.get(key).ok_or_else(missing)
    }

    /// The string at `key`. `None` if it is missing or null. Fails on any other type.
    pub(super) fn text(&self, key: &str) -> Parsed<Option<&'a str>> {
        self.as_kind(key, "a string", Value::as_str)
    }

    /// The string at `key`. Fails if it is missing or not a string.
    pub(super) fn required_text(&self, key: &str) -> Parsed<&'a str> {
        self.required(key)?;
        Ok(self.text(key)?.unwrap_or_default())
    }

    /// The non-negative integer at `key`. `None` if it is missing or null. Fails on any other value.
    pub(super) fn count(&self, key: &str) -> Parsed<Option<usize>> {
        let count = |value: &Value| parse_integer(value)?.try_into().ok();
        self.as_kind(key, "a whole number from 0", count)
    }

    /// The boolean at `key`, with or without quotes. `None` if it is missing or null. Fails on any other value.
    pub(super) fn flag(&self, key: &str) -> Parsed<Option<bool>> {
        let flag = |value: &Value| match value {
            Value::Bool(flag) => Some(*flag),
            Value::String(text) => text.parse().ok(),
            _ => None,
        };
        self.as_kind(key, "true or false", flag)
    }

    fn as_kind<T>(
        &self,
        key: &str,
        expected: &str,
        read: impl Fn(&'a Value) -> Option<T>,
    ) -> Parsed<Option<T>> {
        let Some(value) = self.get(key) else {
            return Ok(None);
        };
        let wrong = || wrong_type(&format!("{}.{key}", self.place), expected, value);
        read(value).map(Some).ok_or_else(wrong)
    }
}

/// The error for a key, a parameter or a query of a feature that needs an index. `None` for any other name.
pub(super) fn absent_feature(name: &str) -> Option<ErrorResponse> {
    match name {
        "aggs" | "aggregations" => Some(ErrorResponse::illegal_argument(format!(
            "[{name}] is not supported: search has no aggregations; _count counts the matches of a query"
        ))),
        _ => list_contains(RANKING, name).then(|| no_ranking(name)),
    }
}

pub(super) fn no_ranking(what: &str) -> ErrorResponse {
    ErrorResponse::illegal_argument(format!(
        "[{}] is not supported: search has no ranking; the newest hits come first, unless you sort by a field",
        shorten_and_escape(what)
    ))
}

/// Whether `name` is an item of `names`, a list with a comma and a space between items, such as `"query, slop"`.
pub(super) fn list_contains(names: &str, name: &str) -> bool {
    names.split(", ").any(|listed| listed == name)
}

/// Reads a whole number. Accepts text, as Elasticsearch does. `None` for any other value.
fn parse_integer(value: &Value) -> Option<i64> {
    match value {
        Value::Number(number) => number.as_i64(),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

/// Rejects a search request: returns `Err` with Elasticsearch's `parsing_exception` and the message `reason`.
pub(crate) fn invalid<T>(reason: impl Into<String>) -> Parsed<T> {
    Err(ErrorResponse::parsing(reason))
}

/// Builds the error for a JSON value of the wrong type, such as `[ids.values] must be an array of strings, not a
/// number`. `place` is the path of `value` in the request.
pub(super) fn wrong_type(place: &str, expected: &str, value: &Value) -> ErrorResponse {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    };
    ErrorResponse::parsing(format!("[{place}] must be {expected}, not {kind}"))
}

/// Shortens text from a request for an error message, and escapes control characters.
pub(crate) fn shorten_and_escape(text: &str) -> String {
    const MOST: usize = 100;
    let mut shown = String::new();
    for c in text.chars().take(MOST) {
        if c.is_control() {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    if text.chars().nth(MOST).is_some() {
        shown.push('…');
    }
    shown
}

/// The elements of an array, or any other value as a list of one.
pub(super) fn as_list(value: &Value) -> &[Value] {
    match value {
        Value::Array(values) => values,
        single => std::slice::from_ref(single),
    }
}

/// Reads a JSON string or an array of strings as a list. Fails on any other value. `place` names the value's location
/// in the request, for the error message.
pub(super) fn string_list(place: &str, value: &Value) -> Parsed<Vec<String>> {
    let text = |value: &Value| match value {
        Value::String(text) => Ok(text.clone()),
        other => Err(wrong_type(place, "a string or an array of strings", other)),
    };
    as_list(value).iter().map(text).collect()
}

/// Converts a JSON string, number or boolean to text. Fails on any other type; the error names `place` as the value's
/// location in the request.
pub(super) fn plain_text(place: &str, value: &Value) -> Parsed<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        other => Err(wrong_type(place, "a string, a number or a boolean", other)),
    }
}
