//! The browser page at `/_ui`: topics, records, consumer groups and schemas.
//!
//! This crate may use `registry`, `client`, `ports` and the crates below them. It knows a cluster only through Kafka
//! requests and the Schema Registry, so any process can serve the page, for any engine. The page's search view calls
//! `_search` on the same port.
//!
//! The page reads from the nodes' own ports, so a recording has none of its reads. It writes and deletes through the
//! ports of all other clients, so that a verdict knows of these changes.

mod chores;
mod cluster;
mod page;
mod produce;
mod records;
mod rows;
mod schemas;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use axum::extract::{FromRequestParts, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use chronik_client::admin::{
    BrokerAddresses, ClusterAdmin, ConfigEntry, ConfigSource, GroupDescription, OffsetRanges,
    TopicSize, topic_sizes,
};
use chronik_client::{CallError, ErrorCode, PAGE_CLIENT_ID};
use chronik_model::acl::Principal;
use chronik_ports::http::{BodyError, Login, WorkerError, WorkerThreads, read_body};
use chronik_registry::client::{EncodeError, RegistryCallError, RegistryClient};
use chronik_registry::schema::STACK_BYTES;
use serde::{Deserialize, Serialize};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// A request that began before a node was paused ends after this time. The next one finds the new leader.
const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// The state of the routes.
#[derive(Clone)]
struct Browser {
    cluster_name: String,
    brokers: BrokerAddresses,
    /// The same brokers, behind the relays if the cluster has any.
    recorded_brokers: BrokerAddresses,
    registry: Option<RegistryClient>,
    workers: WorkerThreads,
}

/// The routes of the page and its data. `brokers` must list all brokers, node 1 first, and `client_ports` the port
/// at which clients reach each of them.
pub fn router(
    cluster_name: &str,
    brokers: BrokerAddresses,
    client_ports: impl IntoIterator<Item = u16>,
    registry: Option<RegistryClient>,
) -> Router {
    let browser = Browser {
        cluster_name: cluster_name.to_owned(),
        recorded_brokers: brokers.recorded_as(PAGE_CLIENT_ID, client_ports),
        brokers,
        registry,
        workers: WorkerThreads::new(STACK_BYTES),
    };
    Router::new()
        .route("/_ui", get(page::page))
        .route("/_ui/", get(page::page))
        .route("/_ui/cluster", get(cluster::describe))
        .route("/_ui/records", get(records::read).post(produce::produce))
        .route("/_ui/offsets", get(offsets))
        .route("/_ui/settings", get(settings))
        .route("/_ui/schemas", get(schemas::list))
        .route("/_ui/groups", get(groups))
        .route("/_ui/sizes", get(sizes))
        .route("/_ui/chores", post(chores::run))
        .with_state(browser)
}

#[derive(Debug, thiserror::Error)]
enum BrowseError {
    #[error("there is no such topic")]
    NoTopic,
    #[error("the topic has no partition {0}")]
    NoPartition(u32),
    #[error("the cluster needs this topic for itself")]
    InternalTopic,
    #[error("a compacted topic can only be emptied with cleanup.policy=compact,delete")]
    CompactedTopic,
    #[error("there is no such group")]
    NoGroup,
    #[error("the group has members; stop its consumers first")]
    ActiveGroup,
    #[error(
        "the group has no offsets, or no ACL lets the user of this page describe its topics; another user can log in at /_login"
    )]
    NoOffsets,
    #[error("the cluster has no Schema Registry")]
    NoRegistry,
    #[error("the filter is too long")]
    LongFilter,
    #[error("invalid input: {0}")]
    InvalidInput(#[from] serde_json::Error),
    #[error(transparent)]
    SchemaMismatch(#[from] EncodeError),
    #[error("the record was rejected: {0}")]
    Rejected(CallError),
    #[error("the record was not acknowledged, but may have been written: {0}")]
    NotAcked(CallError),
    #[error(transparent)]
    Broker(CallError),
    #[error(
        "no ACL gives the user of this page that right on the topic; log in as another user at /_login"
    )]
    Denied,
    #[error(transparent)]
    Registry(#[from] RegistryCallError),
    #[error("the cluster did not answer in time")]
    Timeout(#[from] Elapsed),
    #[error("the content type must be application/json")]
    NotJson,
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Worker(#[from] WorkerError),
}

type Result<T> = std::result::Result<T, BrowseError>;

impl From<CallError> for BrowseError {
    fn from(error: CallError) -> Self {
        match error.code() {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Self::Denied,
            _ => Self::Broker(error),
        }
    }
}

impl IntoResponse for BrowseError {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::Denied => StatusCode::FORBIDDEN,
            Self::NotJson => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Body(error) => error.status(),
            Self::InternalTopic | Self::CompactedTopic | Self::ActiveGroup | Self::NoOffsets => {
                StatusCode::CONFLICT
            }
            Self::Broker(error) if !error.is_retriable() => StatusCode::BAD_REQUEST,
            Self::NoTopic | Self::NoGroup | Self::NoPartition(_) | Self::NoRegistry => {
                StatusCode::NOT_FOUND
            }
            Self::LongFilter
            | Self::InvalidInput(_)
            | Self::SchemaMismatch(_)
            | Self::Rejected(_) => StatusCode::BAD_REQUEST,
            Self::NotAcked(_)
            | Self::Broker(_)
            | Self::Registry(_)
            | Self::Timeout(_)
            | Self::Worker(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        (status, self.to_string()).into_response()
    }
}

#[derive(Deserialize)]
struct TopicQuery {
    topic: String,
}

#[derive(Serialize)]
struct Setting {
    name: String,
    value: Option<String>,
    /// Where the value is set: `topic`, `broker` or `default`.
    source: &'static str,
}

impl From<ConfigEntry> for Setting {
    fn from(entry: ConfigEntry) -> Self {
        Self {
            name: entry.name,
            value: entry.value,
            source: match entry.source {
                ConfigSource::Topic => "topic",
                ConfigSource::DynamicBroker | ConfigSource::Broker => "broker",
                ConfigSource::Default | ConfigSource::Other(_) => "default",
            },
        }
    }
}

async fn settings(browser: Browser, Query(query): Query<TopicQuery>) -> Result<Json<Vec<Setting>>> {
    let admin = browser.connect().await?;
    partition_count(&admin, &query.topic)?;
    let configs = admin
        .controller()
        .await?
        .topic_configs(&query.topic)
        .await?;
    Ok(Json(configs.into_iter().map(Setting::from).collect()))
}

/// Omits the partitions that are offline.
async fn offsets(browser: Browser, Query(query): Query<TopicQuery>) -> Result<Json<OffsetRanges>> {
    let admin = browser.connect().await?;
    let mut ranges = OffsetRanges::new();
    for partition in 0..partition_count(&admin, &query.topic)? {
        let range = timeout(READ_TIMEOUT, admin.offset_range(&query.topic, partition)).await?;
        ranges.extend(range.map(|range| (partition, range)));
    }
    Ok(Json(ranges))
}

async fn sizes(browser: Browser) -> Result<Json<BTreeMap<String, TopicSize>>> {
    let admin = browser.connect().await?;
    Ok(Json(topic_sizes(&admin.view).await))
}

/// Reads the body of a request that changes something. It requires a content type that no HTML form can send, and that a
/// script of another origin can send only after a preflight request.
async fn json_body(request: Request) -> Result<Bytes> {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    if !content_type.is_some_and(|media| media.as_bytes().starts_with(b"application/json")) {
        return Err(BrowseError::NotJson);
    }
    Ok(read_body(request.into_body()).await?)
}

async fn groups(browser: Browser) -> Result<Json<Vec<GroupDescription>>> {
    let admin = browser.connect().await?;
    Ok(Json(timeout(READ_TIMEOUT, admin.groups()).await??))
}

/// A handler gets the state with brokers that apply the ACLs of the request's user.
impl FromRequestParts<Self> for Browser {
    type Rejection = Infallible;

    fn from_request_parts(
        parts: &mut Parts,
        state: &Self,
    ) -> impl Future<Output = std::result::Result<Self, Infallible>> {
        let principal = match parts.extensions.get() {
            Some(Login::SuperUser) => return ready(Ok(state.clone())),
            Some(Login::User(principal)) => principal,
            None => &Principal::anonymous(),
        };
        let mut browser = state.clone();
        browser.brokers = browser.brokers.acting_as(principal);
        browser.recorded_brokers = browser.recorded_brokers.acting_as(principal);
        ready(Ok(browser))
    }
}

impl Browser {
    async fn connect(&self) -> Result<ClusterAdmin> {
        Ok(timeout(READ_TIMEOUT, self.brokers.connect()).await??)
    }

    /// For the requests that change a topic or its records.
    async fn connect_recorded(&self) -> Result<ClusterAdmin> {
        Ok(timeout(READ_TIMEOUT, self.recorded_brokers.connect()).await??)
    }
}

/// At least 1. Fails if the topic does not exist.
fn partition_count(admin: &ClusterAdmin, topic: &str) -> Result<u32> {
    let topic = admin.view.topic(topic);
    let count = topic.map(|topic| topic.partitions.len() as u32);
    count.filter(|count| *count > 0).ok_or(BrowseError::NoTopic)
}
