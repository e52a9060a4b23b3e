//! HTTP endpoints on the metrics port: health, status, metrics, and the markers of a project's setup. Loopback only.

mod metrics;
mod status;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use chronik_model::setup::SetupMarkerRequest;
use chronik_ports::http::read_body;
use tokio::sync::watch;
use tokio::time::Instant;

use super::broker::BrokerStats;
use super::cluster;
use super::cluster::{Cluster, Readiness, StuckGroups};
use super::raft::GroupEvents;
use super::storage::Storage;
use crate::cluster::leaderless_partitions;

/// Shared state of the routes: the components that status and metrics are read from.
#[derive(Clone)]
pub(crate) struct StatusSources {
    pub cluster: Cluster,
    pub storage: Storage,
    pub events: GroupEvents,
    pub stuck: watch::Receiver<StuckGroups>,
    pub broker: Arc<BrokerStats>,
    pub ready: watch::Receiver<Readiness>,
    pub leaving: watch::Receiver<bool>,
    pub started: Instant,
}

pub(crate) fn router(sources: StatusSources) -> Router {
    Router::new()
        .route("/health/live", get(|| async { "live\n" }))
        .route("/health/ready", get(ready))
        .route("/status", get(status))
        .route("/metrics", get(metrics))
        .route("/wake", get(wake))
        .route(SetupMarkerRequest::PATH, post(mark_setup))
        .with_state(sources)
}

async fn ready(State(sources): State<StatusSources>) -> Response {
    let readiness = sources.ready.borrow().clone();
    let reason = match readiness.reason() {
        _ if *sources.leaving.borrow() => "leaving".to_owned(),
        None => return ready_text(&sources.cluster).into_response(),
        Some(reason) => format!("waiting for {reason}"),
    };
    let text = format!("not ready: {reason}\n");
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

/// The response of a node that is ready. It names the partitions that have no leader.
fn ready_text(cluster: &Cluster) -> String {
    let leaderless = leaderless_partitions(cluster);
    let lines = leaderless.iter().map(|partition| {
        let name = &partition.name;
        let running = partition.running;
        let voters = partition.voters;
        format!("no leader for {name}: {running} of {voters} voters run\n")
    });
    std::iter::once("ready\n".to_owned()).chain(lines).collect()
}

async fn wake(State(sources): State<StatusSources>) {
    sources.cluster.links().end_idle_state().await;
}

async fn mark_setup(
    State(sources): State<StatusSources>,
    body: Body,
) -> Result<Json<bool>, StatusCode> {
    let body = read_body(body).await.map_err(|error| error.status())?;
    let request: SetupMarkerRequest =
        serde_json::from_slice(&body).map_err(|_malformed| StatusCode::BAD_REQUEST)?;
    let cluster = &sources.cluster;
    if !request.secret.matches(cluster.spec().secret.as_bytes()) {
        return Err(StatusCode::FORBIDDEN);
    }
    let is_complete = cluster::mark_setup(cluster, request.marker).await;
    is_complete.map(Json).ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

async fn status(State(sources): State<StatusSources>) -> Response {
    Json(sources.status()).into_response()
}

async fn metrics(State(sources): State<StatusSources>) -> Response {
    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    match metrics::render(&sources) {
        Ok(text) => ([(header::CONTENT_TYPE, content_type)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
