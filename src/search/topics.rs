//! Finds the topics of a request.

use chronik_client::admin::{ClusterView, TopicView};
use chronik_protocol::topic::SCHEMAS_TOPIC;

use crate::error::ErrorResponse;
use crate::parse::{Params, matches_wildcard, shorten_and_escape};

/// Maximum topic names in one request.
const MAX_NAMES: usize = 1000;

/// The topics that a request names.
#[derive(Debug)]
pub struct TopicSelection {
    /// Names and `*` patterns, separated by commas. `-PATTERN` removes topics that an earlier one has selected.
    names: String,
    /// Whether a name without a topic is ignored.
    ignore_unavailable: bool,
    /// Whether the selection may be empty.
    allow_none: bool,
}

impl TopicSelection {
    /// Without `names`, it selects all topics. Fails if there are too many names, or if a parameter about missing topics
    /// has an unsupported value.
    pub fn new(names: Option<&str>, params: &Params) -> Result<Self, ErrorResponse> {
        let names = names.unwrap_or("*");
        if names.split(',').nth(MAX_NAMES).is_some() {
            let reason = format!("a request can name at most {MAX_NAMES} topics");
            return Err(ErrorResponse::illegal_argument(reason));
        }
        if let Some(other) = params
            .get("expand_wildcards")
            .filter(|which| !["open", "all", "open,hidden"].contains(which))
        {
            let reason = format!(
                "[expand_wildcards] [{}] is not supported",
                shorten_and_escape(other)
            );
            return Err(ErrorResponse::illegal_argument(reason));
        }
        Ok(Self {
            names: names.to_owned(),
            ignore_unavailable: params.flag("ignore_unavailable", false)?,
            allow_none: params.flag("allow_no_indices", true)?,
        })
    }

    /// The selected topics, sorted by name. A pattern selects no internal topic. Unless the request allows it, fails if
    /// a named topic does not exist, or if nothing is selected.
    pub fn resolve<'v>(&self, view: &'v ClusterView) -> Result<Vec<&'v TopicView>, ErrorResponse> {
        let mut found: Vec<&TopicView> = Vec::new();
        for name in self.names.split(',') {
            let name = if name == "_all" { "*" } else { name };
            if let Some(excluded) = name.strip_prefix('-').filter(|_| !found.is_empty()) {
                found.retain(|topic| !matches_wildcard(excluded, &topic.name));
            } else if name.contains('*') {
                let is_public = |topic: &&TopicView| !topic.internal && topic.name != SCHEMAS_TOPIC;
                found.extend(
                    view.topics
                        .iter()
                        .filter(is_public)
                        .filter(|topic| matches_wildcard(name, &topic.name)),
                );
            } else if let Some(topic) = view.topic(name) {
                found.push(topic);
            } else if !self.ignore_unavailable {
                return Err(ErrorResponse::no_topic(&shorten_and_escape(name)));
            }
        }
        if found.is_empty() && !self.allow_none {
            return Err(ErrorResponse::no_topic(&shorten_and_escape(&self.names)));
        }
        found.sort_by_key(|topic| &topic.name);
        found.dedup_by_key(|topic| &topic.name);
        Ok(found)
    }
}
