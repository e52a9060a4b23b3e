//! Searches topics by reading them, behind `_search` and `_count` of Elasticsearch's API.
//!
//! This crate may use `registry`, `client`, `ports` and the crates below them. It has no index. It is a `read_committed`
//! consumer that tests each record, so it finds exactly what such a consumer would read, on any topic.
//!
//! ```text
//!  HTTP ─▶ parse ─▶ Query ─▶ reader (Fetch, schemas) ─▶ matcher ─▶ order ─▶ hits
//! ```
//!
//! A request for anything else, such as ranking or aggregations, gets an error that names it.

mod api_request;
mod dates;
mod document;
mod error;
mod health;
mod highlight;
mod hits;
mod matcher;
mod order;
mod parse;
mod query;
mod reader;
mod scalar;
mod search;
#[cfg(test)]
mod tests;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use chronik_client::admin::{BrokerAddresses, ClusterAdmin};
use chronik_model::Settings;
use chronik_ports::http::{Login, WorkerThreads};
use chronik_registry::client::RegistryClient;
use chronik_registry::schema::STACK_BYTES;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::api_request::ApiRequest;
use self::error::ErrorResponse;
use self::parse::{Params, TOPICS, shorten_and_escape};
use self::topics::select_topics;

/// The reported version of Elasticsearch; the official clients check it.
const ELASTICSEARCH_VERSION: &str = "8.15.0";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes of all responses that clients have not read yet.
const MAX_UNSENT_BYTES: usize = 256 << 20;

/// The state of the routes.
#[derive(Clone)]
struct SearchApi {
    cluster_name: String,
    brokers: BrokerAddresses,
    registry: Option<RegistryClient>,
    workers: WorkerThreads,
    unsent_bytes: Arc<Semaphore>,
    /// See [`reader::ShardReader::skipped_offsets`].
    skipped_offsets: i64,
}

type Reply = Result<Response, ErrorResponse>;

/// The routes of the API, for the cluster with these brokers. Of `settings`, only a planted bug matters.
pub fn router(
    cluster_name: &str,
    brokers: BrokerAddresses,
    registry: Option<RegistryClient>,
    settings: &Settings,
) -> Router {
    const READ: MethodFilter = MethodFilter::GET;
    const QUERY: MethodFilter = MethodFilter::GET.or(MethodFilter::POST);
    let api = SearchApi {
        cluster_name: cluster_name.to_owned(),
        brokers,
        registry,
        workers: WorkerThreads::new(STACK_BYTES),
        unsent_bytes: Arc::new(Semaphore::new(MAX_UNSENT_BYTES)),
        skipped_offsets: planted_skip(settings),
    };
    Router::new()
        .route("/", route(READ, about))
        .route("/_search", route(QUERY, search_on_worker))
        .route("/{topic}/_search", route(QUERY, search_on_worker))
        .route("/_count", route(QUERY, count_on_worker))
        .route("/{topic}/_count", route(QUERY, count_on_worker))
        .route("/_cluster/health", route(READ, health::health))
        .route("/_cluster/health/{topic}", route(READ, health::health))
        .route("/{topic}", route(MethodFilter::HEAD, topic_exists))
        .fallback(unsupported)
        .method_not_allowed_fallback(unsupported)
        .layer(axum::middleware::map_response(with_product))
        .with_state(api)
}

/// The routes of a cluster that was created with `--no-search`. Each request gets an error that says so.
pub fn disabled_router() -> Router {
    Router::new().fallback(async |request: ApiRequest| {
        let reason = "search is off, because the cluster was created with --no-search";
        request.error_response(&ErrorResponse::illegal_argument(reason.to_owned()))
    })
}

#[cfg(feature = "planted-bugs")]
fn planted_skip(settings: &Settings) -> i64 {
    if settings.bug() == Some(chronik_model::Bug::SearchEndsEarly) {
        10
    } else {
        0
    }
}

#[cfg(not(feature = "planted-bugs"))]
fn planted_skip(_: &Settings) -> i64 {
    0
}

/// Writes the error of a handler in the format that the request has asked for.
fn route<Handling>(
    methods: MethodFilter,
    handler: fn(SearchApi, ApiRequest) -> Handling,
) -> MethodRouter<SearchApi>
where
    Handling: Future<Output = Reply> + Send + 'static,
{
    on(
        methods,
        async move |State(mut api): State<SearchApi>, Extension(login), request: ApiRequest| {
            if let Login::User(principal) = login {
                api.brokers = api.brokers.acting_as(&principal);
            }
            let reply = handler(api, request.clone()).await;
            reply.unwrap_or_else(|error| request.error_response(&error))
        },
    )
}

async fn search_on_worker(api: SearchApi, request: ApiRequest) -> Reply {
    api.workers
        .clone()
        .run(|| search::search(api, request))
        .await?
}

async fn count_on_worker(api: SearchApi, request: ApiRequest) -> Reply {
    api.workers
        .clone()
        .run(|| search::count(api, request))
        .await?
}

/// A response body that counts toward [`MAX_UNSENT_BYTES`] until it is dropped.
struct UnsentBody {
    json: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for UnsentBody {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

impl SearchApi {
    /// Loads the metadata of all topics. Fails if no broker answers.
    async fn connect(&self) -> Result<ClusterAdmin, ErrorResponse> {
        match tokio::time::timeout(CONNECT_TIMEOUT, self.brokers.connect()).await {
            Ok(Ok(admin)) => Ok(admin),
            Ok(Err(error)) => Err(ErrorResponse::unavailable(format!(
                "no broker answers: {error}"
            ))),
            Err(_elapsed) => Err(ErrorResponse::unavailable("no broker answers in time")),
        }
    }

    /// Fails if clients leave too many large responses unread.
    fn reserve_memory(&self, json: Vec<u8>) -> Result<UnsentBody, ErrorResponse> {
        let permit = Arc::clone(&self.unsent_bytes)
            .try_acquire_many_owned(json.len() as u32)
            .map_err(|_exhausted| ErrorResponse::busy())?;
        Ok(UnsentBody {
            json,
            _permit: permit,
        })
    }
}

/// Adds the header by which the official clients recognize Elasticsearch.
async fn with_product(mut response: Response) -> Response {
    let product = HeaderName::from_static("x-elastic-product");
    response
        .headers_mut()
        .insert(product, HeaderValue::from_static("Elasticsearch"));
    response
}

/// `GET /`: the versions that clients check.
async fn about(api: SearchApi, request: ApiRequest) -> Reply {
    Params::parse(request.query_string(), &[])?;
    Ok(request.reply(&json!({
        "name": api.cluster_name,
        "cluster_name": api.cluster_name,
        "cluster_uuid": "_na_",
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

/// `HEAD /{topics}`: the status says whether the topics exist.
async fn topic_exists(api: SearchApi, request: ApiRequest) -> Reply {
    let params = Params::parse(request.query_string(), &[TOPICS])?;
    let view = api.connect().await?.view;
    let found = select_topics(request.topics(), &params, &view)?;
    let status = if found.is_empty() {
        StatusCode::NOT_FOUND
    } else {
        StatusCode::OK
    };
    Ok(request.reply_with_status(status, &()))
}

/// Names the endpoint, such as `_msearch`, or else the whole request.
async fn unsupported(request: ApiRequest) -> Response {
    let path = request.uri.path();
    let is_served = |name: &&str| ["_all", "_search", "_count"].contains(name);
    let what = path
        .split('/')
        .filter(|name| !is_served(name))
        .find(|name| name.starts_with('_'))
        .map_or_else(|| format!("{} {path}", request.method), str::to_owned);
    let mut error = ErrorResponse::illegal_argument(format!(
        "[{}] is not supported: this API is read-only, and serves _search, _count and _cluster/health",
        shorten_and_escape(&what)
    ));
    if matches!(request.method, Method::PUT | Method::DELETE | Method::PATCH) {
        error.status = StatusCode::METHOD_NOT_ALLOWED;
    }
    request.error_response(&error)
}
