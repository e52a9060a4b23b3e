//! Errors in Elasticsearch's format.

use axum::http::StatusCode;
use serde_json::{Value, json};

use chronik_ports::http::{BodyError, WorkerError};

/// The type of the error for a partition that does not answer.
pub(crate) const NO_SHARD: &str = "no_shard_available_action_exception";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ErrorResponse {
    pub status: StatusCode,
    kind: &'static str,
    reason: String,
    topic: Option<String>,
}

impl ErrorResponse {
    /// Creates an error; `kind` is Elasticsearch's error type.
    pub(crate) fn new(status: StatusCode, kind: &'static str, reason: impl Into<String>) -> Self {
        Self {
            status,
            kind,
            reason: reason.into(),
            topic: None,
        }
    }

    /// A 400 `parsing_exception`: the body or a parameter is invalid.
    pub(crate) fn parsing(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "parsing_exception", reason)
    }

    /// A 400 `illegal_argument_exception`: the request is not supported, or an argument is invalid.
    pub(crate) fn illegal_argument(reason: impl Into<String>) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "illegal_argument_exception",
            reason,
        )
    }

    /// A 404 `index_not_found_exception`: the topic does not exist.
    pub(crate) fn no_topic(topic: &str) -> Self {
        let reason = format!("no such index [{topic}]");
        Self {
            topic: Some(topic.to_owned()),
            ..Self::new(StatusCode::NOT_FOUND, "index_not_found_exception", reason)
        }
    }

    /// A 403 `security_exception`: the user lacks the ACL to read the topic.
    pub(crate) fn forbidden(topic: &str) -> Self {
        let reason = format!("this user is not allowed to read the topic [{topic}]");
        Self::new(StatusCode::FORBIDDEN, "security_exception", reason)
    }

    /// A 503 error: the brokers or the leaders of the partitions do not answer.
    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, NO_SHARD, reason)
    }

    /// A 429 error: too many searches are running, or too many of their responses have not been read.
    pub(crate) fn busy() -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "es_rejected_execution_exception",
            "too many searches are running: try again later",
        )
    }

    #[cfg(test)]
    pub(crate) fn reason(&self) -> &str {
        &self.reason
    }

    /// The JSON body of the response, in Elasticsearch's error format.
    pub(crate) fn body(&self) -> Value {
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

impl From<BodyError> for ErrorResponse {
    fn from(error: BodyError) -> Self {
        let kind = match error {
            BodyError::TooLarge => "content_too_long_exception",
            BodyError::Incomplete => "timeout_exception",
        };
        Self::new(error.status(), kind, error.to_string())
    }
}

impl From<WorkerError> for ErrorResponse {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Busy => Self::busy(),
            WorkerError::Failed(_) => Self::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "exception",
                error.to_string(),
            ),
        }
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
