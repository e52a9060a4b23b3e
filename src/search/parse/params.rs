//! Reads the URL parameters of a request and rejects unknown ones.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Parsed;
use super::object::{absent_feature, list_contains, shorten_and_escape};
use crate::error::ErrorResponse;

/// Accepted by every endpoint: output formats. `filter_path` is ignored, so a response has all its fields.
const EVERYWHERE: &str = "pretty, human, error_trace, filter_path";
/// Accepted by every endpoint that takes topic names.
pub(crate) const TOPICS: &str = "ignore_unavailable";
/// Maximum bytes of all parameters.
const MAX_BYTES: usize = 64 << 10;
/// A longer timeout is cut to this.
const MAX_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(crate) struct Params {
    values: BTreeMap<String, String>,
}

impl Params {
    /// Parses the query string of a URL. `name_lists` holds comma-separated lists of the parameters that this endpoint
    /// accepts, such as `"from, size"`. The parameters common to all endpoints are always accepted. Fails on any other
    /// parameter, or if `query_string` is longer than `MAX_BYTES`.
    pub(crate) fn parse(query_string: &str, name_lists: &[&str]) -> Parsed<Self> {
        if query_string.len() > MAX_BYTES {
            let reason = format!("the parameters are longer than {MAX_BYTES} bytes");
            return Err(ErrorResponse::illegal_argument(reason));
        }
        let mut params = Self::default();
        for (key, value) in form_urlencoded::parse(query_string.as_bytes()) {
            if !list_contains(EVERYWHERE, &key)
                && !name_lists.iter().any(|names| list_contains(names, &key))
            {
                let reason = format!(
                    "request contains unrecognized parameter: [{}]",
                    shorten_and_escape(&key)
                );
                return Err(
                    absent_feature(&key).unwrap_or_else(|| ErrorResponse::illegal_argument(reason))
                );
            }
            params.values.insert(key.into_owned(), value.into_owned());
        }
        Ok(params)
    }

    /// The decoded value of the URL parameter `key`. `None` if it is missing.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// The parameter `key` as a boolean, which is true if it has no value. `None` if it is missing. Fails on values other
    /// than `true` and `false`.
    pub(crate) fn flag(&self, key: &str) -> Parsed<Option<bool>> {
        match self.get(key) {
            None => Ok(None),
            Some("" | "true") => Ok(Some(true)),
            Some("false") => Ok(Some(false)),
            Some(other) => Err(wrong_value(key, "true or false", other)),
        }
    }

    /// The parameter `key` as a non-negative integer. `None` if it is missing. Fails on any other value.
    pub(crate) fn count(&self, key: &str) -> Parsed<Option<usize>> {
        let count = |text: &str| {
            let wrong = |_| wrong_value(key, "a whole number from 0", text);
            text.parse().map_err(wrong)
        };
        self.get(key).map(count).transpose()
    }

    /// The value of the parameter `key`, split at commas. Empty if it is missing.
    pub(crate) fn list(&self, key: &str) -> Vec<String> {
        self.get(key)
            .into_iter()
            .flat_map(|list| list.split(','))
            .map(str::to_owned)
            .collect()
    }
}

/// The error for a parameter with an invalid value.
pub(crate) fn wrong_value(key: &str, expected: &str, value: &str) -> ErrorResponse {
    let value = shorten_and_escape(value);
    ErrorResponse::illegal_argument(format!("[{key}] must be {expected}, not [{value}]"))
}

/// Parses a timeout such as `500ms`, `2s` or `1m`. `-1` means the longest one. Fails if the number or the unit is missing
/// or invalid.
pub(crate) fn parse_timeout(text: Option<&str>, default: Duration) -> Parsed<Duration> {
    let text = match text {
        None => return Ok(default),
        Some("-1") => return Ok(MAX_TIMEOUT),
        Some(text) => text,
    };
    let wrong = || wrong_value("timeout", "a duration such as 500ms, 2s or 1m", text);
    let (count, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let count: u32 = count.parse().map_err(|_no_number| wrong())?;
    let unit = match unit {
        "nanos" => Duration::from_nanos(1),
        "micros" => Duration::from_micros(1),
        "ms" => Duration::from_millis(1),
        "s" => Duration::from_secs(1),
        "m" => Duration::from_mins(1),
        "h" => Duration::from_hours(1),
        "d" => Duration::from_hours(24),
        _ => return Err(wrong()),
    };
    Ok(MAX_TIMEOUT.min(unit * count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_parsed_with_their_units() {
        let parse = |text| parse_timeout(Some(text), Duration::ZERO);
        assert_eq!(parse("2s"), Ok(Duration::from_secs(2)));
        assert_eq!(parse("1500nanos"), Ok(Duration::from_nanos(1500)));
        assert_eq!(parse("-1"), Ok(MAX_TIMEOUT));
        assert_eq!(parse("9d"), Ok(MAX_TIMEOUT));
        for text in ["", "2", "s", "2 s", "-2s", "2é", "99999999999999999999s"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
