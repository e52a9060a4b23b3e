//! The cluster metadata as an immutable value that readers share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use chronik_model::acl::Acl;
use chronik_model::configs::{DynamicConfigs, GroupConfigs, TopicConfigs};
use chronik_model::{GroupId, NodeId, Settings, TopicId, defaults};
use chronik_protocol::topic::SCHEMAS_TOPIC;
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::Instant;

use super::scram::ScramChanges;
use super::topic_table::TopicTable;
use super::{Reassignment, SetupProgress};

/// Stands for all brokers in [`MetadataImage::broker_configs`]. No node has this id.
pub(crate) const ALL_BROKERS: NodeId = NodeId(0);

/// Whether a new topic fits into a cluster that has `present` of at most `limit` partitions. An exempt topic has a limit of
/// its own.
pub(crate) fn fits_partition_limit(
    topic: &str,
    partitions: usize,
    present: usize,
    limit: usize,
) -> bool {
    if is_exempt_from_limit(topic) {
        partitions <= limit.max(defaults::MAX_PARTITIONS)
    } else {
        present.saturating_add(partitions) <= limit
    }
}

/// Whether a topic does not count toward `max.partitions`. Groups, transactions and schemas must work at the limit.
pub(crate) fn is_exempt_from_limit(topic: &str) -> bool {
    is_internal(topic) || topic == SCHEMAS_TOPIC
}

fn is_internal(topic: &str) -> bool {
    matches!(topic, "__consumer_offsets" | "__transaction_state")
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PartitionImage {
    /// The preferred leader comes first. While replicas move to other nodes, the replicas that will
    /// be removed come last.
    pub replicas: Vec<NodeId>,
    /// The node that stores a third copy of a partition with two replicas, so that the partition
    /// survives the loss of one node. Clients do not see this copy, and it is never in the ISR.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_voter: Option<NodeId>,
    /// The replica that initializes the partition's Raft group. If it does not do so in time,
    /// another replica replaces it.
    pub initializer: NodeId,
    /// The metadata log index at which the partition was added to an existing topic. 0 if it was
    /// created with the topic.
    pub added_at: u64,
    #[serde(default, skip_serializing_if = "Reassignment::is_empty")]
    pub reassignment: Reassignment,
    #[serde(default, skip_serializing_if = "RecordLoss::is_none")]
    pub loss: RecordLoss,
}

/// The last time that a partition went on without records that may have been committed. All zero if it never has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct RecordLoss {
    /// The log end after the loss.
    pub offset: i64,
    /// [`MetadataImage::next_producer_id`] at that time. Producers with lower ids may have lost batches.
    pub next_producer_id: i64,
    /// When the loss was found, in ms since the Unix epoch.
    pub at_ms: i64,
    /// The number of losses so far.
    pub count: u64,
}

impl RecordLoss {
    /// Whether the partition has never lost records.
    pub(crate) fn is_none(&self) -> bool {
        self.count == 0
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicImage {
    pub name: String,
    /// Logs are stored under this id, not under the name.
    pub id: TopicId,
    /// The metadata log index at which the topic was created. A node that has lost its disk uses
    /// the index to decide whether the disk may have had records of the topic.
    pub created_at: u64,
    /// [`MetadataImage::next_producer_id`] when the topic was created. Producers with lower ids may
    /// have written to a deleted topic with the same name.
    pub next_producer_id: i64,
    pub partitions: Vec<PartitionImage>,
    /// Configs that were set, by their Kafka names. All others have the broker's default.
    pub configs: BTreeMap<String, String>,
}

impl TopicImage {
    /// The metadata log index at which a partition was created.
    pub(crate) fn partition_created_at(&self, partition: u32) -> u64 {
        let added = self.partitions.get(partition as usize);
        self.created_at
            .max(added.map_or(0, |partition| partition.added_at))
    }

    /// Returns the first producer id that was allocated after this topic was created, or after its last data loss if it
    /// had one. The topic's producer state is complete only from this id on. Batches of older producers may have been
    /// lost, or written to a deleted topic of the same name.
    pub(crate) fn first_remembered_producer(&self) -> i64 {
        self.partitions
            .iter()
            .map(|partition| partition.loss.next_producer_id)
            .fold(self.next_producer_id, i64::max)
    }

    /// The id of a partition's Raft group.
    pub(crate) fn group(&self, partition: u32) -> GroupId {
        GroupId::partition(self.id, partition)
    }

    /// Whether Kafka creates this topic itself and hides it from wildcard subscriptions.
    pub(crate) fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MetadataImage {
    /// The last log index of the metadata group that this image includes.
    pub applied: u64,
    pub topics: TopicTable,
    /// The ids of the last [`defaults::MAX_DELETED_TOPIC_IDS`] deleted topics, oldest first. If a node was killed before it removed the
    /// logs of a deleted topic, it finds these logs by the topic's id after its restart.
    pub deleted: VecDeque<TopicId>,
    /// The first producer id that is still free.
    pub next_producer_id: i64,
    /// Configs that were set for brokers while they run.
    pub broker_configs: BTreeMap<NodeId, BTreeMap<String, String>>,
    /// By user name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scram_users: BTreeMap<String, ScramChanges>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub acls: Arc<BTreeSet<Acl>>,
    /// Configs that were set for consumer groups, by group id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub group_configs: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default)]
    pub setup: SetupProgress,
    /// The topics whose deletion this node has applied within the last [`defaults::FENCING_TIMEOUT`], and perhaps
    /// older ones. Other nodes may not know of these deletions yet.
    #[serde(serialize_with = "serialize_open_deletions")]
    pub recently_deleted: Vec<DeletedTopic>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletedTopic {
    pub topic: Arc<TopicImage>,
    /// A metadata log index that includes the deletion.
    pub index: u64,
    /// By then each node has applied the deletion or is fenced. After a snapshot is restored, the wait begins again.
    #[serde(skip, default = "fencing_deadline")]
    pub closed_by: Instant,
}

fn fencing_deadline() -> Instant {
    Instant::now() + defaults::FENCING_TIMEOUT
}

fn serialize_open_deletions<S: Serializer>(
    deletions: &[DeletedTopic],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let now = Instant::now();
    serializer.collect_seq(deletions.iter().filter(|deleted| deleted.closed_by > now))
}

impl MetadataImage {
    /// The configs that apply to a consumer group: its own, or else the cluster's settings.
    pub(crate) fn configs_of_group<'a>(
        &'a self,
        group: &str,
        settings: &'a Settings,
    ) -> GroupConfigs<'a> {
        GroupConfigs {
            own: self.group_configs.get(group),
            settings,
        }
    }

    /// Removes a topic by the log entry at `index`. Returns false if the topic does not exist.
    pub(crate) fn delete_topic(&mut self, id: TopicId, index: u64) -> bool {
        let Some(topic) = self.topics.remove(id) else {
            return false;
        };
        self.deleted.push_back(id);
        if self.deleted.len() > defaults::MAX_DELETED_TOPIC_IDS {
            self.deleted.pop_front();
        }
        self.note_recent_deletion(topic, index);
        true
    }

    /// Whether [`Self::deleted`] may lack a topic.
    pub(crate) fn may_lack_deletions(&self) -> bool {
        self.deleted.len() >= defaults::MAX_DELETED_TOPIC_IDS
    }

    /// Replaces this image by that of a snapshot. The topics that the snapshot lacks count as recently deleted.
    pub(crate) fn replace_by_snapshot(&mut self, snapshot: Self) {
        let previous = std::mem::replace(self, snapshot);
        self.recently_deleted.extend(previous.recently_deleted);
        for topic in previous.topics.values() {
            if self.topic_by_id(topic.id).is_none() {
                self.note_recent_deletion(Arc::clone(topic), self.applied);
            }
        }
    }

    /// A topic stays listed for [`defaults::FENCING_TIMEOUT`], because a node that missed the deletion may commit records to
    /// it until then.
    fn note_recent_deletion(&mut self, topic: Arc<TopicImage>, index: u64) {
        let now = Instant::now();
        self.recently_deleted
            .retain(|deleted| deleted.closed_by > now);
        self.recently_deleted.push(DeletedTopic {
            topic,
            index,
            closed_by: fencing_deadline(),
        });
    }

    /// Returns the configs that were set at runtime for `broker`, together with those set for all brokers.
    pub(crate) fn dynamic_configs(&self, broker: NodeId) -> DynamicConfigs<'_> {
        DynamicConfigs {
            broker: (self.broker_configs.get(&broker)).filter(|_| broker != ALL_BROKERS),
            all: self.broker_configs.get(&ALL_BROKERS),
        }
    }

    /// Returns the configs that apply to `topic` on `broker`. The topic's own configs take precedence, then the
    /// broker's dynamic configs, then the static `settings`.
    pub(crate) fn topic_configs<'a>(
        &'a self,
        topic: &'a TopicImage,
        (broker, settings): (NodeId, &'a Settings),
    ) -> TopicConfigs<'a> {
        TopicConfigs::new(&topic.configs, self.dynamic_configs(broker), settings)
    }

    /// The topic with this name; `None` if it does not exist.
    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(name)
    }

    /// The topic with this id; `None` if it does not exist.
    pub(crate) fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.by_id(id)
    }

    /// The name of a Raft group for users, such as `orders/0`. Falls back to the group's id if its topic is unknown.
    pub(crate) fn name_of(&self, group: GroupId) -> String {
        match self.topic_by_id(group.topic) {
            Some(topic) => format!("{}/{}", topic.name, group.partition),
            None => group.to_string(),
        }
    }

    /// Returns how often the partition may have lost committed records, and the details of the latest loss. The count
    /// is 0 if there was no loss.
    pub(crate) fn loss(&self, id: GroupId) -> RecordLoss {
        self.partition(id)
            .map_or_default(|partition| partition.loss)
    }

    /// The partitions that have lost records, each with its last loss.
    pub(crate) fn losses(&self) -> impl Iterator<Item = (GroupId, RecordLoss)> {
        let partitions = self.topics.values().flat_map(|topic| {
            (0..)
                .zip(&topic.partitions)
                .map(|(index, partition)| (topic.group(index), partition.loss))
        });
        partitions.filter(|(_, loss)| !loss.is_none())
    }

    /// The partition of a Raft group; `None` if the topic or the partition does not exist.
    pub(crate) fn partition(&self, id: GroupId) -> Option<&PartitionImage> {
        self.topic_by_id(id.topic)?
            .partitions
            .get(id.partition as usize)
    }

    /// The number of partitions that count toward `max.partitions`.
    pub(crate) fn partition_count(&self) -> usize {
        self.topics
            .values()
            .filter(|topic| !is_exempt_from_limit(&topic.name))
            .map(|topic| topic.partitions.len())
            .sum()
    }
}
