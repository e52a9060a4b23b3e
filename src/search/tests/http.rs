//! Tests of the HTTP API that need no cluster: bodies, methods and media types.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, header};
use axum::response::Response;
use axum::routing::get;
use chronik_ports::http::MAX_BODY_BYTES;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::api_request::ApiRequest;

async fn echo(request: ApiRequest) -> Response {
    match request.json() {
        Ok(body) => request.reply(&body),
        Err(error) => request.error_response(&error),
    }
}

async fn named(request: ApiRequest) -> Response {
    request.reply(&request.topics())
}

/// Routes that return their input.
fn routes() -> Router {
    Router::new()
        .route("/", get(echo).post(echo))
        .route("/{topic}/_count", get(named))
        .fallback(crate::unsupported)
        .method_not_allowed_fallback(crate::unsupported)
        .layer(axum::middleware::map_response(crate::with_product))
}

async fn answer(request: Request<Body>) -> (StatusCode, Value) {
    let response = routes()
        .oneshot(request)
        .await
        .expect("routes always answer");
    let status = response.status();
    let body = to_bytes(response.into_body(), usize::MAX)
        .await
        .expect("a body");
    (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
}

fn post(body: impl Into<Body>) -> Request<Body> {
    Request::post("/?pretty")
        .header(header::HOST, "localhost")
        .header(header::CONTENT_TYPE, "application/json")
        .body(body.into())
        .expect("a request")
}

#[tokio::test]
async fn the_search_api_rejects_a_request_body_over_the_limit_with_status_413() {
    assert_eq!(
        answer(post("{\"a\":1}")).await,
        (StatusCode::OK, json!({ "a": 1 }))
    );
    let text = format!("\"{}\"", "x".repeat(MAX_BODY_BYTES - 2));
    assert_eq!(answer(post(text)).await.0, StatusCode::OK);
    let (status, body) = answer(post("x".repeat(MAX_BODY_BYTES + 1))).await;
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
    assert_eq!(body["error"]["type"], "content_too_long_exception");
    assert_eq!(body["status"], 413);
}

#[tokio::test]
async fn deeply_nested_json_is_rejected_with_a_parsing_exception() {
    for open in ["[", "{\"bool\":{\"must\":"] {
        let (status, body) = answer(post(open.repeat(1000))).await;
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert_eq!(body["error"]["type"], "parsing_exception");
        let reason = body["error"]["reason"].as_str().expect("a reason");
        assert!(reason.contains("nested deeper"), "{reason}");
    }
}

#[tokio::test]
async fn a_non_utf8_path_is_rejected_with_a_json_error() {
    for (uri, answered) in [
        ("/a%20b/_count", Some(json!("a b"))),
        ("/%ff%fe/_count", None),
    ] {
        let request = Request::get(uri).header(header::HOST, "localhost");
        let (status, body) = answer(request.body(Body::empty()).expect("a request")).await;
        if let Some(answered) = answered {
            assert_eq!((status, body), (StatusCode::OK, answered), "{uri}");
        } else {
            assert_eq!(status, StatusCode::BAD_REQUEST, "{uri}");
            assert_eq!(body["error"]["type"], "illegal_argument_exception", "{uri}");
        }
    }
}

#[tokio::test]
async fn unsupported_methods_and_paths_return_json_errors() {
    let put = Request::put("/").header(header::HOST, "localhost");
    let (status, body) = answer(put.body(Body::empty()).expect("a request")).await;
    assert_eq!(status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(body["status"], 405);
    let other = Request::get("/orders/_update/1").header(header::HOST, "localhost");
    let (status, body) = answer(other.body(Body::empty()).expect("a request")).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let reason = body["error"]["reason"].as_str().expect("a reason");
    assert!(reason.contains("[_update]"), "{reason}");
}

#[tokio::test]
async fn the_search_api_rejects_a_form_encoded_request_with_status_406() {
    let mut request = post("{}");
    let form = "application/x-www-form-urlencoded".parse().expect("a type");
    request.headers_mut().insert(header::CONTENT_TYPE, form);
    assert_eq!(answer(request).await.0, StatusCode::NOT_ACCEPTABLE);
}

#[tokio::test]
async fn every_response_has_the_elastic_product_header() {
    for uri in ["/", "/nope/nope/nope"] {
        let request = Request::get(uri).header(header::HOST, "localhost");
        let request = request.body(Body::empty()).expect("a request");
        let response = routes()
            .oneshot(request)
            .await
            .expect("routes always answer");
        assert_eq!(
            response.headers()["x-elastic-product"],
            "Elasticsearch",
            "{uri}"
        );
    }
}
