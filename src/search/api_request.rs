//! The parsed HTTP request that handlers get, and functions that write its response.

use axum::body::{Body, Bytes};
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{FromRequest, FromRequestParts, RawPathParams, Request};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use chronik_ports::http::read_body;
use serde::Serialize;
use serde_json::Value;

use super::error::ErrorResponse;
use super::parse::{invalid, shorten_and_escape};

/// Elasticsearch's own media type. The parameter `compatible-with` names a major version.
const VENDOR: &str = "application/vnd.elasticsearch+json";
const VENDOR_LINES: &str = "application/vnd.elasticsearch+x-ndjson";
const MEDIA_ERROR: &str = "media_type_header_exception";
/// Supported values of `compatible-with`. A request with another value gets an error.
const MAJORS: [&str; 2] = ["8", "9"];

#[derive(Debug, Clone)]
pub(crate) struct ApiRequest {
    pub method: Method,
    pub uri: Uri,
    topics: Option<String>,
    body: Bytes,
    /// The media type of the response.
    media: HeaderValue,
}

impl<S: Send + Sync> FromRequest<S> for ApiRequest {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let path = RawPathParams::from_request_parts(&mut parts, state).await;
        let mut request = Self {
            method: parts.method,
            uri: parts.uri,
            topics: None,
            body: Bytes::new(),
            media: HeaderValue::from_static("application/json"),
        };
        match request.read(path, &parts.headers, body).await {
            Ok(()) => Ok(request),
            Err(error) => Err(request.error_response(&error)),
        }
    }
}

impl ApiRequest {
    async fn read(
        &mut self,
        path: Result<RawPathParams, RawPathParamsRejection>,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<(), ErrorResponse> {
        self.media = accepted(headers)?;
        if let Err(RawPathParamsRejection::InvalidUtf8InPathParam(error)) = &path {
            return Err(ErrorResponse::illegal_argument(format!(
                "Invalid URL: {error}"
            )));
        }
        self.topics = path
            .iter()
            .flatten()
            .next()
            .map(|(_, names)| names.to_owned());
        self.body = read_body(body).await?;
        if self.body.is_empty() {
            return Ok(());
        }
        check_type(headers)
    }

    /// The topic names in the path, separated by commas and possibly with wildcards. `None` if the route has none.
    pub(crate) fn topics(&self) -> Option<&str> {
        self.topics.as_deref()
    }

    /// The query string: what follows the `?`. Empty if there is none.
    pub(crate) fn query_string(&self) -> &str {
        self.uri.query().unwrap_or_default()
    }

    /// The body as JSON; null if it is empty. Fails if the JSON is invalid or nested too deeply.
    pub(crate) fn json(&self) -> Result<Value, ErrorResponse> {
        parse_json(&self.body)
    }

    /// A JSON response with status 200.
    pub(crate) fn reply(&self, value: &impl Serialize) -> Response {
        self.reply_with_status(StatusCode::OK, value)
    }

    /// A JSON response with the status and body of the error.
    pub(crate) fn error_response(&self, error: &ErrorResponse) -> Response {
        self.reply_with_status(error.status, &error.body())
    }

    pub(crate) fn reply_with_status(&self, status: StatusCode, value: &impl Serialize) -> Response {
        (status, self.reply_with_bytes(self.to_json(value).into())).into_response()
    }

    /// A response with status 200, whose body is JSON already.
    pub(crate) fn reply_with_bytes(&self, json: Bytes) -> Response {
        ([(header::CONTENT_TYPE, self.media.clone())], json).into_response()
    }

    /// Indents the JSON if the request has the parameter `pretty`.
    pub(crate) fn to_json(&self, value: &impl Serialize) -> Vec<u8> {
        let is_pretty = form_urlencoded::parse(self.query_string().as_bytes())
            .any(|(key, value)| key == "pretty" && value != "false");
        let json = if is_pretty {
            serde_json::to_string_pretty(value).map(|text| text + "\n")
        } else {
            serde_json::to_string(value)
        };
        json.expect("all keys of a response are strings")
            .into_bytes()
    }
}

/// Parses a body of one JSON value; null if it is empty. Fails if the JSON is invalid or nested too deeply.
fn parse_json(body: &[u8]) -> Result<Value, ErrorResponse> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(Value::Null);
    }
    serde_json::from_slice(body).or_else(|error| match error.to_string() {
        why if why.starts_with("recursion limit") => {
            invalid("the body is nested deeper than 127 levels")
        }
        why => invalid(format!(
            "the body is not valid JSON: {}",
            shorten_and_escape(&why)
        )),
    })
}

/// The media type of the response: Elasticsearch's own if the client accepts it.
fn accepted(headers: &HeaderMap) -> Result<HeaderValue, ErrorResponse> {
    let plain = HeaderValue::from_static("application/json");
    let Some(accept) = headers.get(header::ACCEPT) else {
        return Ok(plain);
    };
    let accept = accept.to_str().unwrap_or_default();
    let vendor = accept
        .split(',')
        .map(str::trim)
        .find(|media| media.starts_with(VENDOR));
    let Some(vendor) = vendor else {
        return Ok(plain);
    };
    let major = major(vendor)?;
    let media = format!("{VENDOR};compatible-with={major}");
    Ok(media.parse().unwrap_or(plain))
}

fn major(media: &str) -> Result<&'static str, ErrorResponse> {
    let named = media
        .split(';')
        .skip(1)
        .map(str::trim)
        .find_map(|part| part.strip_prefix("compatible-with="))
        .unwrap_or(MAJORS[0]);
    MAJORS
        .into_iter()
        .find(|major| *major == named)
        .ok_or_else(|| {
            let media = shorten_and_escape(media);
            let majors = MAJORS.join(" or ");
            let reason = format!("[{media}] is not supported: compatible-with must be {majors}");
            ErrorResponse::new(StatusCode::BAD_REQUEST, MEDIA_ERROR, reason)
        })
}

/// Requires a JSON content type, as Elasticsearch does. Without one, a body is more likely a mistake than a query.
fn check_type(headers: &HeaderMap) -> Result<(), ErrorResponse> {
    const PLAIN: [&str; 2] = ["application/json", "application/x-ndjson"];
    let given = headers
        .get(header::CONTENT_TYPE)
        .map_or("", |value| value.to_str().unwrap_or_default());
    let media = given.split(';').next().unwrap_or_default().trim();
    if media == VENDOR || media == VENDOR_LINES {
        return major(given).map(drop);
    }
    if PLAIN.contains(&media) {
        return Ok(());
    }
    let reason = format!(
        "Content-Type header [{}] is not supported: use application/json",
        shorten_and_escape(given)
    );
    Err(ErrorResponse::new(
        StatusCode::NOT_ACCEPTABLE,
        MEDIA_ERROR,
        reason,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn media(name: header::HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    #[test]
    fn the_response_content_type_repeats_the_elasticsearch_version_of_the_accept_header() {
        let asked = "application/vnd.elasticsearch+json; compatible-with=8";
        let answered = accepted(&media(header::ACCEPT, asked)).unwrap();
        assert_eq!(
            answered,
            "application/vnd.elasticsearch+json;compatible-with=8"
        );
        assert_eq!(accepted(&HeaderMap::new()).unwrap(), "application/json");
        assert_eq!(
            accepted(&media(header::ACCEPT, "*/*")).unwrap(),
            "application/json"
        );
        let asked = "application/vnd.elasticsearch+json;compatible-with=6";
        assert!(accepted(&media(header::ACCEPT, asked)).is_err());
    }

    #[test]
    fn the_search_api_rejects_a_missing_or_non_json_content_type() {
        let types = [
            "application/json",
            "application/json; charset=utf-8",
            "application/vnd.elasticsearch+x-ndjson; compatible-with=9",
        ];
        for known in types {
            assert!(
                check_type(&media(header::CONTENT_TYPE, known)).is_ok(),
                "{known}"
            );
        }
        for other in ["text/plain", "application/x-www-form-urlencoded", ""] {
            assert!(
                check_type(&media(header::CONTENT_TYPE, other)).is_err(),
                "{other}"
            );
        }
        assert!(check_type(&HeaderMap::new()).is_err());
    }
}
