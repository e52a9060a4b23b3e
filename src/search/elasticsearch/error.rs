//! Errors in Elasticsearch's format.

use axum::http::StatusCode;
use serde_json::{Value, json};

use crate::SearchError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorResponse {
    pub status: StatusCode,
    kind: &'static str,
    reason: String,
    topic: Option<String>,
}

impl ErrorResponse {
    /// Creates an error; `kind` is Elasticsearch's error type.
    pub fn new(status: StatusCode, kind: &'static str, reason: impl Into<String>) -> Self {
        Self {
            status,
            kind,
            reason: reason.into(),
            topic: None,
        }
    }

    /// A 400 `parsing_exception`: the body or a parameter is invalid.
    pub fn parsing(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "parsing_exception", reason)
    }

    /// A 400 `illegal_argument_exception`: the request is not supported, or an argument is invalid.
    pub fn illegal_argument(reason: impl Into<String>) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "illegal_argument_exception",
            reason,
        )
    }

    /// A 404 `index_not_found_exception`: the topic does not exist.
    pub fn no_topic(topic: &str) -> Self {
        let reason = format!("no such index [{topic}]");
        Self {
            topic: Some(topic.to_owned()),
            ..Self::new(StatusCode::NOT_FOUND, "index_not_found_exception", reason)
        }
    }

    /// Builds the 400 error for a topic that does not have search enabled. The message says how to enable search.
    pub fn not_searchable(topic: &str) -> Self {
        let reason = format!(
            "topic [{topic}] is not searchable: create it with --config searchable.enabled=true, \
             or start the cluster with --set search.default=true"
        );
        Self {
            topic: Some(topic.to_owned()),
            ..Self::illegal_argument(reason)
        }
    }

    /// A 429 error: the limit of concurrent searches was reached, and none finished in time.
    pub fn busy() -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "es_rejected_execution_exception",
            "too many searches are running: try again later",
        )
    }

    /// A 413 error: the request body is larger than `limit` bytes.
    pub fn too_large(limit: usize) -> Self {
        let reason = format!("the body is larger than {limit} bytes");
        Self::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "content_too_long_exception",
            reason,
        )
    }

    #[cfg(test)]
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// The JSON body of the response, in Elasticsearch's error format.
    pub fn body(&self) -> Value {
        let mut cause = json!({ "type": self.kind, "reason": self.reason });
        if let Some(topic) = &self.topic {
            cause["index"] = json!(topic);
            cause["resource.id"] = json!(topic);
            cause["resource.type"] = json!("index_or_alias");
        }
        let mut error = cause.clone();
        error["root_cause"] = json!([cause]);
        json!({ "error": error, "status": self.status.as_u16() })
    }
}

impl From<SearchError> for ErrorResponse {
    fn from(error: SearchError) -> Self {
        let (status, kind) = status_and_type(&error);
        Self::new(status, kind, error.to_string())
    }
}

/// Returns the HTTP status and Elasticsearch's error type for a search error.
pub fn status_and_type(error: &SearchError) -> (StatusCode, &'static str) {
    match error {
        SearchError::Invalid(_) => (StatusCode::BAD_REQUEST, "query_shard_exception"),
        SearchError::TooMuch(_) => (StatusCode::BAD_REQUEST, "too_complex_exception"),
        SearchError::TooManyBuckets(_) => (StatusCode::BAD_REQUEST, "too_many_buckets_exception"),
        SearchError::NotSearchable => (StatusCode::BAD_REQUEST, "illegal_argument_exception"),
        SearchError::TimedOut => (StatusCode::GATEWAY_TIMEOUT, "timeout_exception"),
        SearchError::NotLeader => (
            StatusCode::SERVICE_UNAVAILABLE,
            "no_shard_available_action_exception",
        ),
        SearchError::Unreadable(_) | SearchError::Failed(_) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            "query_phase_execution_exception",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_body_has_the_elasticsearch_format() {
        let body = ErrorResponse::parsing("unknown query [wat]").body();
        assert_eq!(body["status"], 400);
        assert_eq!(body["error"]["type"], "parsing_exception");
        assert_eq!(
            body["error"]["root_cause"][0]["reason"],
            "unknown query [wat]"
        );
        let body = ErrorResponse::no_topic("nope").body();
        assert_eq!(body["status"], 404);
        assert_eq!(body["error"]["index"], "nope");
        assert_eq!(body["error"]["reason"], "no such index [nope]");
    }
}
