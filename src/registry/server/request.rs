//! A request to the REST API.

use std::collections::BTreeMap;

use axum::http::Uri;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::state::Visibility;
use super::{RegistryError, Result};

#[derive(Debug)]
pub(super) struct ApiRequest {
    pub method: String,
    pub path: Vec<String>,
    query: BTreeMap<String, String>,
    /// Without the fields that are null or empty, which clients send in place of none.
    pub body: Map<String, Value>,
}

fn is_blank(value: &Value) -> bool {
    value.is_null()
        || value == ""
        || value
            .as_object()
            .is_some_and(|fields| fields.values().all(is_blank))
        || value.as_array().is_some_and(Vec::is_empty)
}

impl ApiRequest {
    /// Fails if there is a body that is no JSON object.
    pub(super) fn parse(method: &str, uri: &Uri, body: &[u8]) -> Result<Self> {
        let body: Option<Map<_, _>> = if body.is_empty() {
            None
        } else {
            serde_json::from_slice(body)
                .map_err(|error| RegistryError::Malformed(error.to_string()))?
        };
        let segments = uri.path().split('/').filter(|segment| !segment.is_empty());
        Ok(Self {
            method: method.to_owned(),
            path: segments
                .map(|segment| percent_decode_str(segment).decode_utf8_lossy().into_owned())
                .collect(),
            query: form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
                .into_owned()
                .collect(),
            body: body
                .into_iter()
                .flatten()
                .filter(|(_, value)| !is_blank(value))
                .collect(),
        })
    }

    /// False for the requests that never change anything, lookups and compatibility checks among them.
    pub(super) fn may_write(&self) -> bool {
        match self.method.as_str() {
            "GET" => false,
            "POST" => self.path.len() == 3,
            _ => true,
        }
    }

    /// A parameter of the query; empty if it is absent.
    pub(super) fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    /// Whether a parameter of the query is `true`.
    pub(super) fn has(&self, flag: &str) -> bool {
        self.parameter(flag).eq_ignore_ascii_case("true")
    }

    pub(super) fn visibility(&self) -> Visibility {
        if self.has("deletedOnly") {
            Visibility::Deleted
        } else if self.has("deleted") {
            Visibility::All
        } else {
            Visibility::Live
        }
    }

    /// A positive number in the body. Clients send 0 or -1 for none.
    pub(super) fn number(&self, field: &str) -> Option<i32> {
        i32::try_from(self.body.get(field)?.as_i64()?)
            .ok()
            .filter(|number| *number > 0)
    }

    /// The items that `offset` and `limit` select.
    pub(super) fn page(&self, items: impl IntoIterator<Item = impl Into<Value>>) -> Value {
        let limit = self
            .parameter("limit")
            .parse()
            .ok()
            .filter(|limit| *limit > 0);
        items
            .into_iter()
            .skip(self.parameter("offset").parse().unwrap_or(0))
            .take(limit.unwrap_or(usize::MAX))
            .collect()
    }
}
