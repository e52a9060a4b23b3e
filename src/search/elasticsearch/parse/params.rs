//! Reads the URL parameters of a request and rejects unknown ones.

use std::collections::BTreeMap;

use super::Parsed;
use super::object::{list_contains, shorten_and_escape};
use crate::elasticsearch::error::ErrorResponse;

/// Accepted by every endpoint: output formats, and hints that do not change the result.
const EVERYWHERE: &str = "pretty, human, error_trace, format";
/// Accepted by every endpoint that takes topic names.
pub const TOPICS: &str = "ignore_unavailable, allow_no_indices, expand_wildcards";
/// Maximum bytes of all parameters.
const MAX_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub struct Params {
    values: BTreeMap<String, String>,
}

impl Params {
    /// Parses the query string of a URL. `name_lists` holds comma-separated lists of the parameters that this endpoint
    /// accepts, such as `"from, size"`. The parameters common to all endpoints are always accepted. Fails on any other
    /// parameter, or if `query_string` is longer than `MAX_BYTES`.
    pub fn parse(query_string: &str, name_lists: &[&str]) -> Parsed<Self> {
        if query_string.len() > MAX_BYTES {
            let reason = format!("the parameters are longer than {MAX_BYTES} bytes");
            return Err(ErrorResponse::illegal_argument(reason));
        }
        let mut params = Self::default();
        for (key, value) in form_urlencoded::parse(query_string.as_bytes()) {
            if !list_contains(EVERYWHERE, &key)
                && !name_lists
                    .iter()
                    .any(|name_lists| list_contains(name_lists, &key))
            {
                let reason = format!(
                    "request contains unrecognized parameter: [{}]",
                    shorten_and_escape(&key)
                );
                return Err(ErrorResponse::illegal_argument(reason));
            }
            params.values.insert(key.into_owned(), value.into_owned());
        }
        Ok(params)
    }

    /// The decoded value of the URL parameter `key`. `None` if it is missing.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// The parameter `key` as a boolean: true if it has no value, and `default` if it is missing. Fails on values
    /// other than `true` and `false`.
    pub fn flag(&self, key: &str, default: bool) -> Parsed<bool> {
        match self.get(key) {
            None => Ok(default),
            Some("" | "true") => Ok(true),
            Some("false") => Ok(false),
            Some(other) => Err(wrong_value(key, "true or false", other)),
        }
    }

    /// The parameter `key` as a non-negative integer. `None` if it is missing. Fails on any other value.
    pub fn count(&self, key: &str) -> Parsed<Option<usize>> {
        let count = |text: &str| {
            let wrong = |_| wrong_value(key, "a whole number from 0", text);
            text.parse().map_err(wrong)
        };
        self.get(key).map(count).transpose()
    }

    /// The value of the parameter `key`, split at commas. Empty if it is missing.
    pub fn list(&self, key: &str) -> Vec<String> {
        let list = self.get(key).into_iter().flat_map(|list| list.split(','));
        list.map(str::to_owned).collect()
    }
}

/// The error for a parameter with an invalid value.
pub fn wrong_value(key: &str, expected: &str, value: &str) -> ErrorResponse {
    let value = shorten_and_escape(value);
    ErrorResponse::illegal_argument(format!("[{key}] must be {expected}, not [{value}]"))
}
