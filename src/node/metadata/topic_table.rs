//! The topics of the cluster, by name and by id.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use chronik_model::TopicId;
use chronik_platform::host::HashMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::TopicImage;

/// Reads as a map by name. A snapshot stores it as a list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TopicTable {
    by_name: BTreeMap<String, Arc<TopicImage>>,
    by_id: HashMap<TopicId, Arc<TopicImage>>,
}

impl TopicTable {
    pub(crate) fn by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// Adds a topic, or replaces the one of that name.
    pub(crate) fn insert(&mut self, topic: TopicImage) {
        let topic = Arc::new(topic);
        if let Some(replaced) = self.by_name.insert(topic.name.clone(), Arc::clone(&topic)) {
            self.by_id.remove(&replaced.id);
        }
        self.by_id.insert(topic.id, topic);
    }

    pub(crate) fn remove(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.remove(&id)?;
        self.by_name.remove(&topic.name)
    }

    /// Changes a topic, and returns the result of `change`. `None` if the topic does not exist.
    pub(crate) fn update<T>(
        &mut self,
        id: TopicId,
        change: impl FnOnce(&mut TopicImage) -> T,
    ) -> Option<T> {
        let mut topic = Arc::unwrap_or_clone(self.remove(id)?);
        let result = change(&mut topic);
        self.insert(topic);
        Some(result)
    }
}

impl Deref for TopicTable {
    type Target = BTreeMap<String, Arc<TopicImage>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl Serialize for TopicTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.by_name.values())
    }
}

impl<'de> Deserialize<'de> for TopicTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Vec::deserialize(deserializer)?.into_iter().collect())
    }
}

impl FromIterator<TopicImage> for TopicTable {
    fn from_iter<I: IntoIterator<Item = TopicImage>>(topics: I) -> Self {
        let mut table = Self::default();
        for topic in topics {
            table.insert(topic);
        }
        table
    }
}
