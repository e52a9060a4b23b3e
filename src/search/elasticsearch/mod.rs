//! The HTTP API of search: the read-only part of Elasticsearch's API, and a web page.
//!
//! Any node answers for the whole cluster. The API accepts requests from this machine only, and only the page's
//! form for records writes. Unsupported requests get an error in Elasticsearch's format that names what is
//! unsupported.

mod aggregations;
mod api_request;
mod browse;
mod cat;
mod document;
mod error;
mod health;
mod hits;
mod mapping;
mod msearch;
mod origins;
mod page;
mod parse;
mod search;
mod topics;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, get, on};
use axum::{Json, Router};
use chronik_client::admin::BrokerAddresses;
use chronik_client::profiles::BrokerProfile;
use chronik_node::{StatusSources, now_ms};
use chronik_ports::http_guard;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::Semaphore;

use self::api_request::ApiRequest;
use self::error::ErrorResponse;
use self::parse::{Params, shorten_and_escape};
use super::Search;

/// Time limit for reading mappings, index statistics and single documents.
const SOON: Duration = Duration::from_secs(2);
/// The requests of the browser page that read or write records at the same time. This limits their memory.
const MAX_PAGE_THREADS: usize = 4;
/// The reported version of Elasticsearch; the official clients check it.
const ELASTICSEARCH_VERSION: &str = "8.15.0";

#[derive(Clone)]
pub struct SearchApi {
    search: Search,
    brokers: BrokerAddresses,
    node: StatusSources,
    page_threads: Arc<Semaphore>,
}

impl SearchApi {
    /// Creates the Elasticsearch-compatible HTTP API. `search` runs the queries, and `status_sources` provides the
    /// status of this node and its cluster.
    pub fn new(search: Search, status_sources: StatusSources) -> Self {
        let spec = search.cluster.spec();
        let profile = BrokerProfile::secured_by(&spec.security);
        Self {
            brokers: BrokerAddresses::direct(&spec.all_ports, &profile),
            search,
            node: status_sources,
            page_threads: Arc::new(Semaphore::new(MAX_PAGE_THREADS)),
        }
    }
}

type Reply = Result<Response, ErrorResponse>;
type Handler = for<'a> fn(&'a SearchApi, &'a ApiRequest) -> BoxFuture<'a, Reply>;

fn route(methods: MethodFilter, handler: Handler) -> MethodRouter<SearchApi> {
    let handle = move |State(api): State<SearchApi>, request: ApiRequest| async move {
        let reply = handler(&api, &request).await;
        reply.unwrap_or_else(|error| request.error_response(&error))
    };
    on(methods, handle)
}

pub fn router(api: SearchApi) -> Router {
    const READ: MethodFilter = MethodFilter::GET;
    const QUERY: MethodFilter = MethodFilter::GET.or(MethodFilter::POST);
    let search = route(QUERY, |api, request| search::search(api, request).boxed());
    let count = route(QUERY, |api, request| search::count(api, request).boxed());
    let msearch = route(QUERY, |api, request| msearch::msearch(api, request).boxed());
    let document = route(READ, |api, request| {
        document::document(api, request).boxed()
    });
    let mapping = route(READ, |api, request| mapping::mapping(api, request).boxed());
    let indices = route(READ, |api, request| cat::indices(api, request).boxed());
    let health = route(READ, |api, request| health::health(api, request).boxed());
    let topic = route(READ, |api, request| {
        mapping::describe_index(api, request).boxed()
    });
    let cluster = route(READ, |api, request| page::cluster(api, request).boxed());
    let page_data = browse::router()
        .route("/_ui/cluster", cluster)
        .route_layer(from_fn_with_state(api.clone(), origins::own_pages_only));
    Router::new()
        .route(
            "/",
            route(READ, |api, request| async { about(api, request) }.boxed()),
        )
        .route("/_search", search.clone())
        .route("/{topic}/_search", search)
        .route("/_count", count.clone())
        .route("/{topic}/_count", count)
        .route("/_msearch", msearch.clone())
        .route("/{topic}/_msearch", msearch)
        .route("/{topic}/_doc/{id}", document)
        .route("/_mapping", mapping.clone())
        .route("/{topic}/_mapping", mapping)
        .route("/_cat/indices", indices.clone())
        .route("/_cat/indices/{topic}", indices)
        .route("/_cluster/health", health.clone())
        .route("/_cluster/health/{topic}", health)
        .route("/_ui", get(page::page))
        .route("/_ui/", get(page::page))
        .merge(page_data)
        .route("/{topic}", topic)
        .fallback(not_found)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(api.clone(), authenticated_only))
        .layer(from_fn_with_state(api.clone(), origins::allow_other_nodes))
        .layer(axum::middleware::map_response(with_product))
        .layer(axum::middleware::from_fn(local_only))
        .with_state(api)
}

/// Rejects requests whose `Host` or `Origin` header does not name this machine.
async fn local_only(request: Request, next: Next) -> Response {
    if http_guard::is_local(request.headers()) {
        return next.run(request).await;
    }
    let status = StatusCode::FORBIDDEN;
    let kind = "security_exception";
    let error = ErrorResponse::new(status, kind, http_guard::LOCAL_ONLY);
    (status, Json(error.body())).into_response()
}

async fn authenticated_only(
    State(api): State<SearchApi>,
    request: Request,
    next: Next,
) -> Response {
    if http_guard::is_authenticated(request.headers(), &api.search.cluster.spec().security) {
        return next.run(request).await;
    }
    let status = StatusCode::UNAUTHORIZED;
    let error = ErrorResponse::new(
        status,
        "security_exception",
        "this cluster requires the user and password that `chronik-dev env` prints",
    );
    (
        status,
        [(
            "www-authenticate",
            r#"Basic realm="chronik-dev", charset="UTF-8""#,
        )],
        Json(error.body()),
    )
        .into_response()
}

/// Adds the header by which the official clients recognize Elasticsearch.
async fn with_product(mut response: Response) -> Response {
    let product = HeaderName::from_static("x-elastic-product");
    let value = HeaderValue::from_static("Elasticsearch");
    response.headers_mut().insert(product, value);
    response
}

/// `GET /`: information about the node.
fn about(api: &SearchApi, request: &ApiRequest) -> Reply {
    Params::parse(request.query_string(), &[])?;
    let spec = api.search.cluster.spec();
    Ok(request.reply(&json!({
        "name": spec.node.to_string(),
        "cluster_name": spec.cluster_name,
        "cluster_uuid": spec.cluster_id.to_string(),
        "version": {
            "number": ELASTICSEARCH_VERSION,
            "build_flavor": "default",
            "build_type": "chronik-dev",
            "build_hash": env!("CARGO_PKG_VERSION"),
            "build_date": "1970-01-01T00:00:00.000Z",
            "build_snapshot": false,
            "lucene_version": "9.11.1",
            "minimum_wire_compatibility_version": "7.17.0",
            "minimum_index_compatibility_version": "7.0.0",
        },
        "chronik": { "version": env!("CARGO_PKG_VERSION") },
        "tagline": "You Know, for Search",
    })))
}

async fn not_found(request: ApiRequest) -> Response {
    request.error_response(&no_handler(&request))
}

fn no_handler(request: &ApiRequest) -> ErrorResponse {
    ErrorResponse::illegal_argument(format!(
        "no handler found for uri [{}] and method [{}]: supported are _search, _count, _msearch, \
         _doc, _mapping, _cat/indices and _cluster/health, read-only",
        shorten_and_escape(request.uri.path()),
        request.method
    ))
}

async fn wrong_method(request: ApiRequest) -> Response {
    let reason = format!(
        "incorrect HTTP method for uri [{}] and method [{}]: this API is read-only, use a Kafka \
         client to produce records",
        shorten_and_escape(request.uri.path()),
        request.method
    );
    let kind = "illegal_argument_exception";
    request.error_response(&ErrorResponse::new(
        StatusCode::METHOD_NOT_ALLOWED,
        kind,
        reason,
    ))
}

/// Elapsed ms, for the field `took`.
fn took(since: Instant) -> u64 {
    since.elapsed().as_millis() as u64
}
