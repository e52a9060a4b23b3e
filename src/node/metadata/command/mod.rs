//! Metadata commands: the changes that nodes propose, how they are applied, and their results.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_model::acl::Acl;
use chronik_model::setup::SetupMarker;
use chronik_model::{GroupId, MetadataOutcome, NodeId, TopicId};
use serde::{Deserialize, Serialize};

use super::Assignment;
use super::config_change::ConfigChange;
use super::image::{MetadataImage, PartitionImage, RecordLoss, TopicImage, fits_partition_limit};
use super::scram::ScramChanges;

/// Number of producer ids that a node gets at a time.
pub(crate) const PRODUCER_ID_BLOCK: i64 = 1000;

/// A metadata change. The controller appends it, and every node applies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub(crate) enum Command {
    CreateTopic {
        topic: TopicImage,
        /// Limit for the partitions of the whole cluster, the new topic included.
        max_partitions: usize,
    },
    DeleteTopic {
        id: TopicId,
    },
    AlterConfigs {
        topic: TopicId,
        change: ConfigChange,
    },
    AlterBrokerConfigs {
        /// `ALL_BROKERS` for all brokers.
        broker: NodeId,
        change: ConfigChange,
    },
    AlterGroupConfigs {
        group: String,
        change: ConfigChange,
    },
    AlterScramUser {
        user: String,
        changes: ScramChanges,
    },
    CreateAcls {
        acls: Vec<Acl>,
    },
    DeleteAcls {
        acls: Vec<Acl>,
    },
    /// Adds partitions to a topic.
    CreatePartitions {
        topic: TopicId,
        /// The index of the first one of `partitions`. If the topic has grown since the command was
        /// proposed, only the partitions that it still lacks are added.
        first: usize,
        partitions: Vec<PartitionImage>,
        /// Limit for the partitions of the whole cluster, the new ones included.
        max_partitions: usize,
    },
    /// Allocates a block of [`PRODUCER_ID_BLOCK`] producer ids.
    AllocateProducerIds,
    /// Makes another replica initialize a partition's Raft group, because the previous one did not.
    SetInitializer {
        topic: TopicId,
        partition: u32,
        node: NodeId,
    },
    /// Starts to move the replicas of a partition to other nodes, or changes the target of a move.
    Move {
        topic: TopicId,
        partition: u32,
        target: Assignment,
    },
    /// Makes the original replicas the target of a move.
    CancelMove {
        topic: TopicId,
        partition: u32,
    },
    /// Ends a move, if its target is still the one of this version.
    EndMove {
        topic: TopicId,
        partition: u32,
        version: u64,
    },
    /// Stores that a partition goes on without its records from `offset` on.
    RecordLoss {
        id: GroupId,
        offset: i64,
        at_ms: i64,
    },
    MarkSetup {
        marker: SetupMarker,
    },
}

impl Command {
    /// Changes the cluster metadata in `image` as this command specifies, for example by creating a topic. Returns the
    /// result of the change, or why it was rejected. `index` is the command's index in the metadata log.
    pub(crate) fn apply(self, image: &mut MetadataImage, index: u64) -> MetadataOutcome {
        match self {
            Self::CreateTopic {
                topic,
                max_partitions,
            } => create(image, topic, max_partitions, index),
            Self::DeleteTopic { id } => delete(image, id, index),
            Self::AlterConfigs { topic, change } => alter_topic(image, topic, change, index),
            Self::AlterBrokerConfigs { broker, change } => {
                alter_configs(&mut image.broker_configs, broker, change, index)
            }
            Self::AlterScramUser { user, changes } => alter_user(image, user, changes, index),
            Self::CreateAcls { acls } => create_acls(image, acls, index),
            Self::DeleteAcls { acls } => delete_acls(image, &acls, index),
            Self::AlterGroupConfigs { group, change } => {
                alter_configs(&mut image.group_configs, group, change, index)
            }
            Self::CreatePartitions {
                topic,
                first,
                partitions,
                max_partitions,
            } => {
                let added = added_at(partitions, index);
                create_partitions(image, topic, (first, &added), max_partitions)
            }
            Self::AllocateProducerIds => allocate_producer_ids(image),
            Self::SetInitializer {
                topic,
                partition,
                node,
            } => change_partition(image, topic, partition, |partition| {
                partition.initializer = node;
            }),
            Self::Move {
                topic,
                partition,
                target,
            } => change_partition(image, topic, partition, |moving| {
                moving.start_reassignment(&target, index);
            }),
            Self::CancelMove { topic, partition } => cancel_move(image, topic, partition, index),
            Self::EndMove {
                topic,
                partition,
                version,
            } => change_partition(image, topic, partition, |moving| {
                if moving.reassignment.version == version {
                    moving.complete_reassignment();
                }
            }),
            Self::RecordLoss { id, offset, at_ms } => record_loss(image, id, offset, at_ms),
            Self::MarkSetup { marker } => MetadataOutcome::Setup {
                is_complete: image.setup.apply(marker),
            },
        }
    }
}

fn added_at(mut partitions: Vec<PartitionImage>, index: u64) -> Vec<PartitionImage> {
    for partition in &mut partitions {
        partition.added_at = index;
    }
    partitions
}

fn alter_user(
    image: &mut MetadataImage,
    user: String,
    changes: ScramChanges,
    index: u64,
) -> MetadataOutcome {
    image.scram_users.entry(user).or_default().extend(changes);
    MetadataOutcome::ConfigsAltered { index }
}

fn create_acls(image: &mut MetadataImage, acls: Vec<Acl>, index: u64) -> MetadataOutcome {
    Arc::make_mut(&mut image.acls).extend(acls);
    MetadataOutcome::ConfigsAltered { index }
}

fn delete_acls(image: &mut MetadataImage, acls: &[Acl], index: u64) -> MetadataOutcome {
    for acl in acls {
        Arc::make_mut(&mut image.acls).remove(acl);
    }
    MetadataOutcome::ConfigsAltered { index }
}

fn record_loss(image: &mut MetadataImage, id: GroupId, offset: i64, at_ms: i64) -> MetadataOutcome {
    let next_producer_id = image.next_producer_id;
    change_partition(image, id.topic, id.partition, |partition| {
        partition.loss = RecordLoss {
            offset,
            at_ms,
            next_producer_id,
            count: partition.loss.count + 1,
        };
    })
}

fn allocate_producer_ids(image: &mut MetadataImage) -> MetadataOutcome {
    let first = image.next_producer_id;
    image.next_producer_id += PRODUCER_ID_BLOCK;
    MetadataOutcome::ProducerIds { first }
}

fn alter_topic(
    image: &mut MetadataImage,
    topic: TopicId,
    change: ConfigChange,
    at: u64,
) -> MetadataOutcome {
    change_topic(image, topic, |topic| {
        change.apply(&mut topic.configs);
        MetadataOutcome::ConfigsAltered { index: at }
    })
}

fn alter_configs<K: Ord>(
    all: &mut BTreeMap<K, BTreeMap<String, String>>,
    resource: K,
    change: ConfigChange,
    at: u64,
) -> MetadataOutcome {
    change.apply(all.entry(resource).or_default());
    all.retain(|_, configs| !configs.is_empty());
    MetadataOutcome::ConfigsAltered { index: at }
}

fn create(
    image: &mut MetadataImage,
    mut topic: TopicImage,
    max: usize,
    log_index: u64,
) -> MetadataOutcome {
    topic.created_at = log_index;
    topic.next_producer_id = image.next_producer_id;
    if let Some(existing) = image.topic(&topic.name) {
        // The same creation was proposed twice, because the result of the first one was unknown.
        return if existing.id == topic.id {
            MetadataOutcome::Done
        } else {
            MetadataOutcome::TopicExists
        };
    }
    let have = image.partition_count();
    if !fits_partition_limit(&topic.name, topic.partitions.len(), have, max) {
        return MetadataOutcome::TooManyPartitions { have, max };
    }
    image.topics.insert(topic);
    MetadataOutcome::Done
}

fn change_topic(
    image: &mut MetadataImage,
    id: TopicId,
    change: impl FnOnce(&mut TopicImage) -> MetadataOutcome,
) -> MetadataOutcome {
    image
        .topics
        .update(id, change)
        .unwrap_or(MetadataOutcome::NoSuchTopic)
}

fn create_partitions(
    image: &mut MetadataImage,
    id: TopicId,
    (first, partitions): (usize, &[PartitionImage]),
    max: usize,
) -> MetadataOutcome {
    let have = image.partition_count();
    change_topic(image, id, |topic| {
        let existing = topic.partitions.len();
        let known = existing.checked_sub(first);
        let missing = known
            .and_then(|known| partitions.get(known..))
            .unwrap_or_default();
        if missing.is_empty() {
            return MetadataOutcome::PartitionsExist { have: existing };
        }
        if have + missing.len() > max {
            return MetadataOutcome::TooManyPartitions { have, max };
        }
        topic.partitions.extend_from_slice(missing);
        MetadataOutcome::Done
    })
}

fn delete(image: &mut MetadataImage, id: TopicId, index: u64) -> MetadataOutcome {
    if image.delete_topic(id, index) {
        MetadataOutcome::Done
    } else {
        MetadataOutcome::NoSuchTopic
    }
}

fn cancel_move(image: &mut MetadataImage, id: TopicId, partition: u32, at: u64) -> MetadataOutcome {
    let found = image.partition(GroupId::partition(id, partition));
    if found.is_some_and(|partition| !partition.reassignment.is_active()) {
        return MetadataOutcome::NoMove;
    }
    change_partition(image, id, partition, |partition| {
        partition.start_reassignment(&partition.original_assignment(), at);
    })
}

fn change_partition(
    image: &mut MetadataImage,
    id: TopicId,
    partition: u32,
    change: impl FnOnce(&mut PartitionImage),
) -> MetadataOutcome {
    change_topic(image, id, |topic| {
        let Some(partition) = topic.partitions.get_mut(partition as usize) else {
            return MetadataOutcome::NoSuchTopic;
        };
        change(partition);
        MetadataOutcome::Done
    })
}

#[cfg(test)]
mod tests;
