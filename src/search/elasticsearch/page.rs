//! `/_ui`: a web page for browsing and searching topics and for the state of the cluster, and the data for this page.
//!
//! The page is part of the binary. It loads nothing from other hosts and connects only to the nodes
//! of its cluster. It inserts the content of records as text, never as HTML.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{Html, IntoResponse, Response};
use chronik_model::GroupId;
use chronik_node::{Cluster, TopicImage};
use chronik_protocol::topic::SCHEMAS_TOPIC;
use serde_json::{Value, json};

use super::api_request::ApiRequest;
use super::topics::shards;
use super::{Reply, SOON, SearchApi, origins};
use crate::fan_out::ShardRequest;
use crate::{IndexStats, is_searchable};

const HTML: &str = include_str!("ui/page.html");
const CSS: &str = include_str!("ui/page.css");
/// The file that starts the page comes last.
const SCRIPT: &str = concat!(
    include_str!("ui/elements.js"),
    include_str!("ui/cluster.js"),
    include_str!("ui/records.js"),
    include_str!("ui/produce.js"),
    include_str!("ui/tables.js"),
    include_str!("ui/search.js"),
    include_str!("ui/page.js"),
);

/// The content security policy: only the page's own script and styles run, and the page connects
/// only to the nodes of this cluster. No other page can frame it, and the browser refuses to parse a string as HTML.
fn policy(nonce: &str, origins: &str) -> String {
    format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; \
         connect-src 'self' {origins}; img-src data:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    )
}

/// The HTML page. It contains the credentials of the request, because a browser does not send them to the other nodes
/// by itself.
pub async fn page(State(api): State<SearchApi>, request: HeaderMap) -> Response {
    let nonce = format!("{:032x}", rand::random::<u128>());
    let credentials = request
        .get(header::AUTHORIZATION)
        .map(HeaderValue::as_bytes);
    let credentials: String =
        form_urlencoded::byte_serialize(credentials.unwrap_or_default()).collect();
    let html = HTML
        .replace("{{nonce}}", &nonce)
        .replace("{{credentials}}", &credentials)
        .replace("{{css}}", CSS)
        .replace("{{script}}", SCRIPT);
    let policy = policy(&nonce, &origins::of_nodes(&api).join(" "));
    let headers = [
        ("content-security-policy", policy.as_str()),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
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
            "internal": topic.is_internal() || topic.name == SCHEMAS_TOPIC,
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
        "origins": origins::of_nodes(api),
        "topics": image.topics.values().map(topic).collect::<Value>(),
    })))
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
