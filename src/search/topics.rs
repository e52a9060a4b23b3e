//! Finds the topics of a request.

use chronik_client::admin::{ClusterView, TopicView};
use chronik_protocol::topic::SCHEMAS_TOPIC;

use crate::error::ErrorResponse;
use crate::parse::{Params, matches_wildcard, shorten_and_escape};

/// Maximum topic names in one request.
const MAX_NAMES: usize = 1000;

/// The topics that `names` selects, sorted by name. `names` has names and `*` patterns, separated by commas; `None` is
/// `*`. A pattern selects no internal topic.
///
/// Fails if there are too many names, or if a named topic does not exist and the parameter `ignore_unavailable` is not set.
pub(crate) fn select_topics<'v>(
    names: Option<&str>,
    params: &Params,
    view: &'v ClusterView,
) -> Result<Vec<&'v TopicView>, ErrorResponse> {
    let names: Vec<&str> = names
        .unwrap_or("*")
        .split(',')
        .map(|name| if name == "_all" { "*" } else { name })
        .collect();
    if names.len() > MAX_NAMES {
        let reason = format!("a request can name at most {MAX_NAMES} topics");
        return Err(ErrorResponse::illegal_argument(reason));
    }
    if params.flag("ignore_unavailable")? != Some(true)
        && let Some(missing) = names
            .iter()
            .find(|name| !name.contains('*') && view.topic(name).is_none())
    {
        return Err(ErrorResponse::no_topic(&shorten_and_escape(missing)));
    }
    if let Some(excluded) = names.iter().skip(1).find(|name| name.starts_with('-')) {
        let reason = format!(
            "[{}] is not supported: a pattern cannot exclude topics",
            shorten_and_escape(excluded)
        );
        return Err(ErrorResponse::illegal_argument(reason));
    }
    let is_selected = |topic: &&TopicView| {
        let is_public = !topic.internal && topic.name != SCHEMAS_TOPIC;
        names
            .iter()
            .any(|name| *name == topic.name || (is_public && matches_wildcard(name, &topic.name)))
    };
    Ok(view.topics.iter().filter(is_selected).collect())
}
