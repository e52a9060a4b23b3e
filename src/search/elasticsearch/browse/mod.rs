//! The records, settings, schemas and groups of the browser page. They are read and written with Kafka requests, so
//! they need no index.

mod produce;
mod records;
mod rows;
mod scan;
mod schemas;

use std::io;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use chronik_client::CallError;
use chronik_client::admin::{
    ClusterAdmin, ConfigEntry, ConfigSource, GroupDescription, OffsetRanges,
};
use chronik_registry::client::{EncodeError, RegistryCallError, RegistryClient};
use chronik_registry::schema::STACK_BYTES;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::SearchApi;
use super::error::ErrorResponse;

/// A request that began before a node was paused ends after this time. The next one finds the new leader.
const READ_TIMEOUT: Duration = Duration::from_secs(8);

pub fn router() -> Router<SearchApi> {
    Router::new()
        .route("/_ui/records", get(records::read).post(produce::produce))
        .route("/_ui/offsets", get(offsets))
        .route("/_ui/settings", get(settings))
        .route("/_ui/schemas", get(schemas::list))
        .route("/_ui/groups", get(groups))
}

#[derive(Debug, thiserror::Error)]
enum BrowseError {
    #[error("there is no such topic")]
    NoTopic,
    #[error("the topic has no partition {0}")]
    NoPartition(u32),
    #[error("the cluster has no Schema Registry")]
    NoRegistry,
    #[error("the filter is too long")]
    LongFilter,
    #[error("invalid record: {0}")]
    InvalidRecord(#[from] serde_json::Error),
    #[error(transparent)]
    SchemaMismatch(#[from] EncodeError),
    #[error("the record was rejected: {0}")]
    Rejected(CallError),
    #[error("the record was not acknowledged, but may have been written: {0}")]
    NotAcked(CallError),
    #[error(transparent)]
    Broker(#[from] CallError),
    #[error(transparent)]
    Registry(#[from] RegistryCallError),
    #[error("the cluster did not answer in time")]
    Timeout(#[from] Elapsed),
    #[error("the thread for this request failed: {0}")]
    Thread(#[from] io::Error),
}

type Result<T> = std::result::Result<T, BrowseError>;

impl IntoResponse for BrowseError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::NoTopic | Self::NoPartition(_) | Self::NoRegistry => StatusCode::NOT_FOUND,
            Self::LongFilter
            | Self::InvalidRecord(_)
            | Self::SchemaMismatch(_)
            | Self::Rejected(_) => StatusCode::BAD_REQUEST,
            Self::NotAcked(_)
            | Self::Broker(_)
            | Self::Registry(_)
            | Self::Timeout(_)
            | Self::Thread(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        let error = ErrorResponse::new(status, "kafka_exception", self.to_string());
        (status, Json(error.body())).into_response()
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

async fn settings(
    State(api): State<SearchApi>,
    Query(query): Query<TopicQuery>,
) -> Result<Json<Vec<Setting>>> {
    let admin = connect(&api).await?;
    partition_count(&admin, &query.topic)?;
    let configs = admin
        .controller()
        .await?
        .topic_configs(&query.topic)
        .await?;
    Ok(Json(configs.into_iter().map(Setting::from).collect()))
}

/// Omits the partitions that are offline.
async fn offsets(
    State(api): State<SearchApi>,
    Query(query): Query<TopicQuery>,
) -> Result<Json<OffsetRanges>> {
    let admin = connect(&api).await?;
    let mut ranges = OffsetRanges::new();
    for partition in 0..partition_count(&admin, &query.topic)? {
        let range = timeout(READ_TIMEOUT, admin.offset_range(&query.topic, partition)).await?;
        ranges.extend(range.map(|range| (partition, range)));
    }
    Ok(Json(ranges))
}

async fn groups(State(api): State<SearchApi>) -> Result<Json<Vec<GroupDescription>>> {
    let admin = connect(&api).await?;
    Ok(Json(timeout(READ_TIMEOUT, admin.groups()).await??))
}

/// Runs `work`, which needs a timeout of its own, on a new thread. A node may have just one async thread, and decoding
/// records there would delay its pings.
async fn on_own_thread<T: Send + 'static>(
    api: &SearchApi,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let permit = timeout(READ_TIMEOUT, api.page_threads.clone().acquire_owned()).await?;
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("browser-page".into());
    thread.stack_size(STACK_BYTES).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        drop(sender.send(runtime.map(|runtime| runtime.block_on(work))));
        drop(permit);
    })?;
    result.await.map_err(io::Error::other)??
}

async fn connect(api: &SearchApi) -> Result<ClusterAdmin> {
    let brokers = &api.brokers;
    Ok(timeout(READ_TIMEOUT, brokers.connect()).await??)
}

fn registry(api: &SearchApi) -> Option<RegistryClient> {
    RegistryClient::of(&api.search.cluster.spec().all_ports)
}

/// At least 1. Fails if the topic does not exist.
fn partition_count(admin: &ClusterAdmin, topic: &str) -> Result<u32> {
    let topic = admin.view.topic(topic);
    let count = topic.map(|topic| topic.partitions.len() as u32);
    count.filter(|count| *count > 0).ok_or(BrowseError::NoTopic)
}
