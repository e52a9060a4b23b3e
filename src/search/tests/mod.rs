//! Tests that need no cluster. `tests/it/search_model.rs` compares random searches on a real one with a model.

mod hostile;
mod http;
mod queries;
mod requests;

use serde_json::{Value, json};

use crate::error::ErrorResponse;
use crate::parse::{SearchRequest, search_params, search_request};

/// 2026-03-31T10:20:30.500Z
const NOW: i64 = 1_774_952_430_500;

fn parse(body: &Value, params: &str) -> Result<SearchRequest, ErrorResponse> {
    search_request(body, &search_params(params)?, NOW)
}

fn request(body: &Value, params: &str) -> SearchRequest {
    parse(body, params).unwrap_or_else(|error| panic!("{body} {params}: {error:?}"))
}

/// The error for a request that must be refused.
fn reason(body: &Value, params: &str) -> String {
    match parse(body, params) {
        Ok(request) => panic!("{body} {params} is taken for {request:?}"),
        Err(error) => error.reason().to_owned(),
    }
}

fn with_query(query: &Value) -> Value {
    json!({ "query": query })
}

fn with_query_string(text: &str) -> Value {
    with_query(&json!({ "query_string": { "query": text } }))
}
