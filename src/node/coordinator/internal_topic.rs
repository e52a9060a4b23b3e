//! Finds the partition of an internal topic that holds a key. Creates the topic when a request first
//! needs it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chronik_model::InternalTopicSettings;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use kafka_protocol::ResponseError;

use super::limits;
use crate::cluster::{ApiError, Cluster, CreateMode, NewTopic, create_topics};
use crate::metadata::TopicImage;

/// Small, so that little is left to read after compaction when a coordinator starts.
const SEGMENT_BYTES: u32 = 4 << 20;

/// Compaction is due after this time, even if no segment is full. Otherwise the records of expired groups and
/// transactions would stay for weeks in a cluster that is little used.
const SEGMENT_MS: u32 = 60_000;

/// Coordinators always read the whole log, so they need neither tombstones nor transaction markers for
/// long.
const DELETE_RETENTION_MS: u32 = 60_000;

type Created = Result<Arc<TopicImage>, ApiError>;
type Pending = Shared<BoxFuture<'static, Created>>;

/// A topic that holds the state of coordinators. Concurrent requests on this node share one attempt
/// to create it, and its result.
pub(crate) struct InternalTopic {
    pub name: &'static str,
    settings: InternalTopicSettings,
    pending: Mutex<Option<Pending>>,
}

impl InternalTopic {
    pub(crate) fn new(name: &'static str, settings: InternalTopicSettings) -> Self {
        Self {
            name,
            settings,
            pending: Mutex::default(),
        }
    }

    /// Returns the metadata of this internal topic, such as `__consumer_offsets`. Creates the topic first if it does
    /// not exist. Fails if the creation is rejected, times out, or cannot reach a majority of the nodes.
    pub(crate) async fn get_or_create(&self, cluster: &Cluster) -> Created {
        if let Some(topic) = cluster.image().topic(self.name) {
            return Ok(Arc::clone(topic));
        }
        if !cluster.reaches_node_majority() {
            // Without a majority, this node cannot create the topic. Fail at once, so that the
            // client asks another broker.
            return Err(missing(self.name));
        }
        let pending = self
            .lock()
            .get_or_insert_with(|| {
                create(cluster.clone(), self.name, self.settings)
                    .boxed()
                    .shared()
            })
            .clone();
        let created = pending.await;
        // Drop only a finished creation, because another request may have started a new one.
        self.lock().take_if(|pending| pending.peek().is_some());
        created
    }

    fn lock(&self) -> MutexGuard<'_, Option<Pending>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn create(cluster: Cluster, name: &'static str, settings: InternalTopicSettings) -> Created {
    let mut configs = vec![
        ("cleanup.policy", "compact".to_owned()),
        ("segment.bytes", SEGMENT_BYTES.to_string()),
        ("segment.ms", SEGMENT_MS.to_string()),
        ("delete.retention.ms", DELETE_RETENTION_MS.to_string()),
    ];
    let min_insync = settings.min_insync_replicas;
    configs.extend(min_insync.map(|count| ("min.insync.replicas", count.to_string())));
    let configs = configs.into_iter();
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(settings.partitions),
        replication_factor: Some(settings.replicas),
        assignments: None,
        configs: configs
            .map(|(key, value)| (key.to_owned(), value))
            .collect(),
    };
    let mut created = create_topics(
        &cluster,
        vec![topic],
        limits::CREATE_WAIT,
        CreateMode::Create,
    )
    .await;
    match created.pop() {
        Some(Err(refusal)) if refusal.code == ResponseError::TopicAlreadyExists => {
            existing(&cluster, name).await
        }
        // The topic may exist, but with partitions that have no leader yet. FindCoordinator waits
        // for the leader.
        Some(Err(refusal)) if refusal.code == ResponseError::RequestTimedOut => {
            existing(&cluster, name).await.map_err(|_| refusal)
        }
        Some(created) => created,
        None => Err(missing(name)),
    }
}

/// Returns the topic that another request or node has just created.
async fn existing(cluster: &Cluster, name: &str) -> Created {
    // The barrier fails if this node reaches no majority. The error does not matter: if the topic
    // is still missing in the image, the client gets a retriable error.
    let _ = cluster.read_barrier().await;
    let image = cluster.image();
    image.topic(name).cloned().ok_or_else(|| missing(name))
}

fn missing(name: &str) -> ApiError {
    ApiError::new(
        ResponseError::CoordinatorNotAvailable,
        format!("{name} does not exist on this broker yet"),
    )
}

/// The partition that holds `key`. Uses Kafka's formula, `Utils.abs(key.hashCode) % partition_count`, so that tools
/// which read the topic look in the right partition.
pub(super) fn partition_of(key: &str, partition_count: u32) -> u32 {
    assert!(partition_count > 0, "a topic has partitions");
    let hash = java_hash(key);
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive.cast_unsigned() % partition_count
}

/// Java's `String.hashCode`: over UTF-16 units, wrapping.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_hashes_match_javas_hash_code() {
        assert_eq!(java_hash(""), 0);
        assert_eq!(java_hash("a"), 97);
        assert_eq!(java_hash("hello"), 99_162_322);
        assert_eq!(java_hash("my-group"), -1_906_497_762);
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(java_hash("\u{1F600}"), 1_772_899);
    }

    #[test]
    fn known_group_ids_hash_to_fixed_partitions_of_the_coordinator_topic() {
        assert_eq!(partition_of("polygenelubricants", 50), 0);
        assert_eq!(partition_of("hello", 50), 22);
        assert_eq!(partition_of("my-group", 50), 12);
        assert_eq!(partition_of("", 3), 0);
    }
}
