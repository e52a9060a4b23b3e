//! Finds the topics of a request.

use std::sync::Arc;

use chronik_node::{Cluster, MetadataImage, TopicImage};

use super::SearchApi;
use super::error::ErrorResponse;
use super::parse::{Params, matches_wildcard, shorten_and_escape};
use crate::fan_out::Shard;
use crate::is_searchable;

/// Maximum topic names in one request.
const MAX_NAMES: usize = 1000;

#[derive(Debug, Clone, Copy)]
pub struct MissingTopicsPolicy {
    /// Ignore names for which there is no searchable topic.
    pub ignore_unavailable: bool,
    /// Accept a request for which no topic is found.
    pub allow_none: bool,
}

impl MissingTopicsPolicy {
    /// Reads from the URL parameters whether a request may name topics that do not exist. Fails if `ignore_unavailable`
    /// or `allow_no_indices` is not a boolean, or if `expand_wildcards` has an unsupported value.
    pub fn from_params(params: &Params) -> Result<Self, ErrorResponse> {
        match params.get("expand_wildcards") {
            None | Some("open" | "all" | "open,hidden") => {}
            Some(other) => {
                let reason = format!(
                    "[expand_wildcards] [{}] is not supported",
                    shorten_and_escape(other)
                );
                return Err(ErrorResponse::illegal_argument(reason));
            }
        }
        Ok(Self {
            ignore_unavailable: params.flag("ignore_unavailable", false)?,
            allow_none: params.flag("allow_no_indices", true)?,
        })
    }
}

/// Returns the searchable topics that match `names`, sorted by name. `names` is a comma-separated list of names and `*`
/// patterns; `None` matches all topics.
///
/// Fails if the list has more than `MAX_NAMES` items. Unless `policy` allows it, also fails if nothing matches, or if
/// a topic named without a wildcard is unknown or not searchable.
pub fn resolve(
    api: &SearchApi,
    names: Option<&str>,
    policy: MissingTopicsPolicy,
) -> Result<Vec<Arc<TopicImage>>, ErrorResponse> {
    let cluster = &api.search.cluster;
    let image = cluster.image();
    let names = names.unwrap_or("*");
    if names.split(',').nth(MAX_NAMES).is_some() {
        let reason = format!("a request can name at most {MAX_NAMES} topics");
        return Err(ErrorResponse::illegal_argument(reason));
    }
    let mut found: Vec<Arc<TopicImage>> = Vec::new();
    for name in names.split(',') {
        match name.strip_prefix('-').filter(|_| !found.is_empty()) {
            Some(excluded) => found.retain(|topic| !matches_wildcard(excluded, &topic.name)),
            None if name == "_all" || name.contains('*') => {
                let pattern = if name == "_all" { "*" } else { name };
                let topics = image
                    .topics
                    .values()
                    .filter(|topic| matches_wildcard(pattern, &topic.name));
                found.extend(
                    topics
                        .filter(|topic| is_searchable(cluster, topic))
                        .cloned(),
                );
            }
            None => match named(cluster, &image, name) {
                Ok(topic) => found.push(topic),
                Err(_) if policy.ignore_unavailable => {}
                Err(refusal) => return Err(refusal),
            },
        }
    }
    if found.is_empty() && !policy.allow_none {
        return Err(ErrorResponse::no_topic(&shorten_and_escape(names)));
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    found.dedup_by(|a, b| a.name == b.name);
    Ok(found)
}

fn named(
    cluster: &Cluster,
    image: &MetadataImage,
    name: &str,
) -> Result<Arc<TopicImage>, ErrorResponse> {
    let topic = image.topic(name);
    let topic = topic.ok_or_else(|| ErrorResponse::no_topic(&shorten_and_escape(name)))?;
    if !is_searchable(cluster, topic) {
        return Err(ErrorResponse::not_searchable(name));
    }
    Ok(Arc::clone(topic))
}

/// Looks up a topic by its exact name. Fails if it does not exist or is not searchable.
pub fn find_searchable(api: &SearchApi, name: &str) -> Result<Arc<TopicImage>, ErrorResponse> {
    let cluster = &api.search.cluster;
    named(cluster, &cluster.image(), name)
}

/// All partitions of the topics, sorted by topic and partition.
pub fn shards(topics: &[Arc<TopicImage>]) -> Vec<Shard> {
    let of_topic = |topic: &Arc<TopicImage>| {
        let topic = Arc::clone(topic);
        (0..topic.partitions.len() as u32).map(move |partition| Shard {
            topic: Arc::clone(&topic),
            partition,
        })
    };
    topics.iter().flat_map(of_topic).collect()
}
