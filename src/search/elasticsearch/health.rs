//! `_cluster/health`: green, yellow or red, from what this node knows about the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use chronik_node::{Cluster, TopicImage};
use serde_json::{Value, json};

use super::api_request::ApiRequest;
use super::error::ErrorResponse;
use super::parse::{Params, TOPICS, parse_duration, wrong_value};
use super::topics::{MissingTopicsPolicy, resolve};
use super::{Reply, SearchApi};

/// Maximum time that a request can wait for the status it asks for.
const MOST: Duration = Duration::from_mins(1);
/// Time that a request waits for the status if it sets no timeout.
const USUAL: Duration = Duration::from_secs(30);

/// The status of the partitions. A worse status compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Green,
    /// Every partition has a leader, but not all replicas are in sync.
    Yellow,
    Red,
}

impl Health {
    /// The status as Elasticsearch spells it, such as `green`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Green => "green",
            Self::Yellow => "yellow",
            Self::Red => "red",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Count {
    partitions: usize,
    led: usize,
    replicas: usize,
    in_sync: usize,
}

impl Count {
    fn of<'a>(cluster: &Cluster, topics: impl Iterator<Item = &'a Arc<TopicImage>>) -> Self {
        let mut count = Self::default();
        for topic in topics {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let leadership = cluster.leadership(topic.group(index as u32));
                count.partitions += 1;
                count.replicas += partition.replicas.len();
                if leadership.leader.is_some() {
                    count.led += 1;
                    count.in_sync += leadership.isr.len();
                }
            }
        }
        count
    }

    fn health(self) -> Health {
        if self.led < self.partitions {
            Health::Red
        } else if self.in_sync < self.replicas {
            Health::Yellow
        } else {
            Health::Green
        }
    }
}

/// The Elasticsearch health (green, yellow or red) of one topic's partitions.
pub fn topic_health(cluster: &Cluster, topic: &Arc<TopicImage>) -> Health {
    Count::of(cluster, std::iter::once(topic)).health()
}

/// `GET /_cluster/health`: reports the health once it is `wait_for_status` or better. Responds with HTTP 408 if
/// `timeout` expires first. Fails on an unknown or invalid parameter, or a topic that is unknown or not searchable.
pub async fn health(api: &SearchApi, request: &ApiRequest) -> Reply {
    let known = "wait_for_status, timeout, level, local";
    let params = Params::parse(request.query_string(), &[known, TOPICS])?;
    let wanted = match params.get("wait_for_status") {
        None | Some("red") => Health::Red,
        Some("yellow") => Health::Yellow,
        Some("green") => Health::Green,
        Some(other) => {
            return Err(wrong_value(
                "wait_for_status",
                "green, yellow or red",
                other,
            ));
        }
    };
    let timeout = params
        .get("timeout")
        .map(|text| parse_duration("timeout", text));
    let timeout = timeout.transpose()?.unwrap_or(Some(USUAL)).unwrap_or(MOST);
    let until = Instant::now() + timeout.min(MOST);
    if !matches!(params.get("level"), None | Some("cluster")) {
        return Err(ErrorResponse::illegal_argument("[level] must be [cluster]"));
    }
    let missing = MissingTopicsPolicy::from_params(&params)?;
    let cluster = &api.search.cluster;
    let count = || match request.topics() {
        None => Ok(Count::of(cluster, cluster.image().topics.values())),
        names => resolve(api, names, missing).map(|topics| Count::of(cluster, topics.iter())),
    };
    count()?;
    let is_reached = || count().map_or(true, |count| count.health() <= wanted);
    let reached = tokio::time::timeout_at(until.into(), api.search.wait_for(is_reached)).await;
    let status = match reached {
        Ok(()) => StatusCode::OK,
        Err(_) => StatusCode::REQUEST_TIMEOUT,
    };
    let body = summary(cluster, count()?, reached.is_err());
    Ok(request.reply_with_status(status, &body))
}

fn summary(cluster: &Cluster, count: Count, timed_out: bool) -> Value {
    let nodes = cluster.live_nodes().len();
    let active = if count.replicas == 0 {
        100.0
    } else {
        count.in_sync as f64 * 100.0 / count.replicas as f64
    };
    json!({
        "cluster_name": cluster.spec().cluster_name,
        "status": count.health().as_str(),
        "timed_out": timed_out,
        "number_of_nodes": nodes,
        "number_of_data_nodes": nodes,
        "active_primary_shards": count.led,
        "active_shards": count.in_sync,
        "relocating_shards": 0,
        "initializing_shards": 0,
        "unassigned_shards": count.replicas - count.in_sync.min(count.replicas),
        "delayed_unassigned_shards": 0,
        "number_of_pending_tasks": 0,
        "number_of_in_flight_fetch": 0,
        "task_max_waiting_in_queue_millis": 0,
        "active_shards_percent_as_number": active,
    })
}
