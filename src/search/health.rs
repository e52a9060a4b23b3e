//! `_cluster/health`: green, yellow or red, from the cluster's metadata. Clients use it to wait for a cluster.

use std::time::Duration;

use axum::http::StatusCode;
use chronik_client::admin::{PartitionView, TopicView};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::api_request::ApiRequest;
use crate::parse::{Params, TOPICS, parse_timeout, wrong_value};
use crate::topics::select_topics;
use crate::{Reply, SearchApi};

/// How long a request waits for the status that it asks for, unless it sets a timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A worse status compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Health {
    Green,
    /// Every partition has a leader, but not all replicas are in sync.
    Yellow,
    Red,
}

#[derive(Serialize)]
struct HealthBody<'a> {
    cluster_name: &'a str,
    status: Health,
    timed_out: bool,
    number_of_nodes: usize,
    number_of_data_nodes: usize,
    /// The partitions that have a leader.
    active_primary_shards: usize,
    /// Their replicas that are in sync.
    active_shards: usize,
    unassigned_shards: usize,
}

/// `GET /_cluster/health`: reports the health once it is `wait_for_status` or better. Responds with HTTP 408 if
/// `timeout` expires first. Fails on an unknown or invalid parameter, on an unknown topic, or if no broker answers.
pub(crate) async fn health(api: SearchApi, request: ApiRequest) -> Reply {
    let params = Params::parse(
        request.query_string(),
        &["wait_for_status, timeout, local", TOPICS],
    )?;
    let wanted = params.get("wait_for_status").unwrap_or("red");
    let wanted: Health = serde_json::from_value(wanted.into())
        .map_err(|_unknown| wrong_value("wait_for_status", "green, yellow or red", wanted))?;
    let deadline = Instant::now() + parse_timeout(params.get("timeout"), DEFAULT_TIMEOUT)?;
    loop {
        let view = api.connect().await?.view;
        let mut body = summarize(
            &api.cluster_name,
            view.brokers.len(),
            &select_topics(request.topics(), &params, &view)?,
        );
        if view.controller.is_none() {
            body.status = Health::Red;
        }
        if body.status <= wanted {
            return Ok(request.reply(&body));
        }
        if Instant::now() >= deadline {
            body.timed_out = true;
            return Ok(request.reply_with_status(StatusCode::REQUEST_TIMEOUT, &body));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn summarize<'a>(cluster_name: &'a str, nodes: usize, topics: &[&TopicView]) -> HealthBody<'a> {
    let partitions: Vec<&PartitionView> =
        topics.iter().flat_map(|topic| &topic.partitions).collect();
    let led: Vec<_> = partitions
        .iter()
        .filter(|partition| partition.leader.is_some())
        .collect();
    let replicas: usize = partitions
        .iter()
        .map(|partition| partition.replicas.len())
        .sum();
    let in_sync: usize = led.iter().map(|partition| partition.isr.len()).sum();
    let status = if led.len() < partitions.len() {
        Health::Red
    } else if in_sync < replicas {
        Health::Yellow
    } else {
        Health::Green
    };
    HealthBody {
        cluster_name,
        status,
        timed_out: false,
        number_of_nodes: nodes,
        number_of_data_nodes: nodes,
        active_primary_shards: led.len(),
        active_shards: in_sync,
        unassigned_shards: replicas.saturating_sub(in_sync),
    }
}
