//! `/_ui`: a web page for browsing and searching topics and for the state of the cluster, and the data for this page.
//!
//! The page is part of the binary. It loads nothing from other hosts and connects only to the nodes
//! of its cluster. It inserts the content of records as text, never as HTML.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::{Html, IntoResponse, Response};
use chronik_model::GroupId;
use chronik_node::{Cluster, TopicImage};
use serde_json::{Value, json};

use super::api_request::ApiRequest;
use super::topics::shards;
use super::{Reply, SOON, SearchApi};
use crate::fan_out::ShardRequest;
use crate::{IndexStats, is_searchable};

const HTML: &str = include_str!("ui/page.html");
const CSS: &str = include_str!("ui/page.css");
const SCRIPT: &str = concat!(include_str!("ui/page.js"), include_str!("ui/browse.js"));

/// The content security policy: only the page's own script and styles run, and the page connects
/// only to the nodes of this cluster.
fn policy(nonce: &str, origins: &str) -> String {
    format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; \
         connect-src 'self' {origins}; img-src data:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'"
    )
}

/// The HTML page of the web UI.
pub async fn page(State(api): State<SearchApi>) -> Response {
    let nonce = format!("{:032x}", rand::random::<u128>());
    let html = HTML
        .replace("{{nonce}}", &nonce)
        .replace("{{css}}", CSS)
        .replace("{{script}}", SCRIPT);
    let headers: [(HeaderName, String); 4] = [
        (
            header::CONTENT_SECURITY_POLICY,
            policy(&nonce, &origins(&api).join(" ")),
        ),
        (header::X_CONTENT_TYPE_OPTIONS, String::from("nosniff")),
        (header::REFERRER_POLICY, String::from("no-referrer")),
        (header::CACHE_CONTROL, String::from("no-store")),
    ];
    (headers, Html(html)).into_response()
}

/// Responds with the nodes, topics and partitions as this node sees them, as JSON for the web UI. Never fails.
pub async fn cluster(api: &SearchApi, request: &ApiRequest) -> Reply {
    let cluster = &api.search.cluster;
    let node = api.node.status();
    let image = cluster.image();
    let searchable = image.topics.values();
    let searchable = searchable.filter(|topic| is_searchable(cluster, topic));
    let searchable: Vec<Arc<TopicImage>> = searchable.cloned().collect();
    let shards = shards(&searchable);
    let until = Instant::now() + SOON;
    let stats = api.search.index_stats(&shards, ShardRequest::Stats, until);
    let stats = stats.await;
    let stats_of = |group: GroupId| {
        let mut both = shards.iter().zip(&stats);
        let (_, stats) = both.find(|(shard, _)| shard.topic.group(shard.partition) == group)?;
        stats.as_ref().ok()
    };
    let topic = |topic: &Arc<TopicImage>| {
        let groups = (0..topic.partitions.len() as u32).map(|index| topic.group(index));
        let partitions = groups.map(|group| partition(cluster, topic, group, stats_of(group)));
        json!({
            "name": topic.name,
            "internal": topic.is_internal(),
            "searchable": is_searchable(cluster, topic),
            "partitions": partitions.collect::<Value>(),
        })
    };
    Ok(request.reply(&json!({
        "cluster": cluster.spec().cluster_name,
        "node": node.node.0,
        "ready": node.ready,
        "waiting_for": node.not_ready_reason,
        "leaving": node.leaving,
        "uptime_ms": node.uptime_ms,
        "controller": node.metadata.leader,
        "term": node.metadata.term,
        "nodes": nodes(cluster),
        "origins": origins(api),
        "topics": image.topics.values().map(topic).collect::<Value>(),
    })))
}

/// Adds a CORS header to `response` if the request comes from a browser page that a node of this cluster served. This
/// lets the page switch to another node when its own node goes down.
pub async fn allow_other_nodes(
    State(api): State<SearchApi>,
    headers: HeaderMap,
    mut response: Response,
) -> Response {
    let is_node = |origin: &str| origins(&api).contains(&origin.replace("localhost", "127.0.0.1"));
    if let Some(origin) = headers.get(header::ORIGIN)
        && origin.to_str().is_ok_and(is_node)
    {
        response
            .headers_mut()
            .insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    }
    response
}

fn origins(api: &SearchApi) -> Vec<String> {
    let nodes = api.search.cluster.spec().all_ports.iter();
    nodes
        .filter_map(|ports| Some(format!("http://127.0.0.1:{}", ports.search?)))
        .collect()
}

fn partition(
    cluster: &Cluster,
    topic: &TopicImage,
    group: GroupId,
    stats: Option<&IndexStats>,
) -> Value {
    let leadership = cluster.leadership(group);
    let log_end = cluster.leaders().get(group).map(|info| info.log_end);
    json!({
        "partition": group.partition,
        "leader": leadership.leader,
        "epoch": leadership.epoch,
        "isr": leadership.isr,
        "replicas": topic.partitions[group.partition as usize].replicas,
        "log_end": log_end,
        "records": stats.map(|stats| stats.records),
        "lag": stats.map(|stats| stats.lag),
    })
}

/// The state of each node as this node sees it.
fn nodes(cluster: &Cluster) -> Vec<Value> {
    let me = json!({ "id": cluster.spec().node, "self": true, "alive": true, "linked": true });
    let peers = cluster.links().peers_and_silence().into_iter();
    let peers = peers.map(|(id, peer, heard_ms)| {
        json!({
            "id": id,
            "self": false,
            "alive": peer.alive,
            "linked": peer.linked,
            "leaving": peer.leaving,
            "hears": peer.receives_from,
            "heard_ms": heard_ms,
            "reason": peer.reason,
        })
    });
    let mut nodes: Vec<Value> = peers.chain([me]).collect();
    nodes.sort_by_key(|node| node["id"].as_u64());
    nodes
}
