//! Adds the names of topics to fetches that have only their ids (KIP-516), so that faults and the recording can use names.
//!
//! The versions with ids do not encode the names, so neither the client nor the node sees them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_client::{BrokerAddress, admin};
use chronik_model::TopicId;
use kafka_protocol::messages::{FetchResponse, RequestKind, ResponseKind, TopicName};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The table keeps the names of deleted topics. Above this size it is emptied, and the names in use are looked up again.
const MAX_NAMES: usize = 100_000;

/// The relays of all nodes share this table.
#[derive(Debug, Clone, Default)]
pub(super) struct TopicNames(Arc<Mutex<HashMap<TopicId, TopicName>>>);

impl TopicNames {
    /// Asks `node` for the names of unknown ids. If the node does not know an id either, the topic's name stays empty.
    pub(super) async fn add_to_request(&self, request: &mut RequestKind, node: &BrokerAddress) {
        let RequestKind::Fetch(fetch) = request else {
            return;
        };
        let is_new = |id| !self.lock().contains_key(&TopicId(id));
        if fetch
            .topics
            .iter()
            .any(|topic| topic.topic.is_empty() && is_new(topic.topic_id))
        {
            self.look_up(node).await;
        }
        for topic in &mut fetch.topics {
            self.complete(&mut topic.topic, TopicId(topic.topic_id));
        }
    }

    /// Returns false if the response has records of a topic without a known name.
    pub(super) async fn add_to_response(
        &self,
        response: &mut ResponseKind,
        node: &BrokerAddress,
    ) -> bool {
        let ResponseKind::Fetch(fetch) = response else {
            return true;
        };
        if self.complete_response(fetch) {
            return true;
        }
        self.look_up(node).await;
        self.complete_response(fetch)
    }

    fn complete_response(&self, fetch: &mut FetchResponse) -> bool {
        for topic in &mut fetch.responses {
            self.complete(&mut topic.topic, TopicId(topic.topic_id));
        }
        fetch
            .responses
            .iter()
            .filter(|topic| topic.topic.is_empty())
            .flat_map(|topic| &topic.partitions)
            .all(|partition| partition.error_code != 0)
    }

    fn complete(&self, name: &mut TopicName, id: TopicId) {
        if let Some(known) = self.lock().get(&id) {
            name.clone_from(known);
        }
    }

    async fn look_up(&self, node: &BrokerAddress) {
        let Ok(view) = admin::metadata(node, None, LOOKUP_TIMEOUT).await else {
            return;
        };
        let mut names = self.lock();
        if names.len() > MAX_NAMES {
            names.clear();
        }
        for topic in view.topics {
            names.extend(topic.id.map(|id| (id, TopicName(topic.name.into()))));
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<TopicId, TopicName>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
