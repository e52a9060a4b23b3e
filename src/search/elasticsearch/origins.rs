//! Decides which web pages may use this port. The pages of all nodes may, so that a page outlives its own node.

use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::SearchApi;
use super::error::ErrorResponse;

/// The origins at which the nodes serve the page.
pub fn of_nodes(api: &SearchApi) -> Vec<String> {
    let nodes = api.search.cluster.spec().all_ports.iter();
    nodes
        .filter_map(|ports| Some(format!("http://127.0.0.1:{}", ports.search?)))
        .collect()
}

/// Rejects a request from a page that no node has served, even if that page is on this machine. Browsers name the
/// origin of each POST request.
pub async fn own_pages_only(
    State(api): State<SearchApi>,
    request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    if !headers.contains_key(header::ORIGIN) || own_origin(&api, headers).is_some() {
        return next.run(request).await;
    }
    let status = StatusCode::FORBIDDEN;
    let reason = "only the browser page of this cluster may send this request";
    let error = ErrorResponse::new(status, "security_exception", reason);
    (status, Json(error.body())).into_response()
}

/// Implements CORS for the pages of the other nodes. It precedes authentication, because a preflight request has no
/// credentials.
pub async fn allow_other_nodes(
    State(api): State<SearchApi>,
    request: Request,
    next: Next,
) -> Response {
    let origin = own_origin(&api, request.headers());
    let mut response = if origin.is_some() && request.method() == Method::OPTIONS {
        [(
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            "authorization, content-type",
        )]
        .into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Some(origin) = origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    response
}

/// The `Origin` header, if it names a node, or the loopback port that was dialed, which may be a forwarded one.
fn own_origin(api: &SearchApi, headers: &HeaderMap) -> Option<HeaderValue> {
    let origin = headers.get(header::ORIGIN)?;
    let authority = origin.to_str().ok()?.strip_prefix("http://")?;
    let (name, port) = authority.rsplit_once(':')?;
    let is_loopback = matches!(name, "localhost" | "127.0.0.1" | "[::1]");
    let is_dialed = headers.get(header::HOST)? == authority;
    let is_node = of_nodes(api).contains(&format!("http://127.0.0.1:{port}"));
    (is_loopback && (is_dialed || is_node)).then(|| origin.clone())
}
