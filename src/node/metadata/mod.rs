//! The metadata group: topics, configs, ACLs, partition assignment and producer id blocks.
//!
//! Leaders, in-sync replicas and live brokers are *not* part of it. Nodes exchange them by gossip
//! (`node::leadership`), because they change with every failure and must not wait for a quorum.

mod applier;
mod command;
mod config_change;
mod image;
mod reassignment;
pub(crate) mod scram;
mod setup_progress;
mod topic_table;

pub(crate) use applier::MetadataApplier;
pub(crate) use command::{Command, PRODUCER_ID_BLOCK};
pub(crate) use config_change::{ConfigChange, ConfigOperation, ListChange};
pub(crate) use image::{
    ALL_BROKERS, DeletedTopic, MetadataImage, PartitionImage, RecordLoss, TopicImage,
    fits_partition_limit, is_exempt_from_limit,
};
pub(crate) use reassignment::{Assignment, Reassignment};
pub(crate) use setup_progress::SetupProgress;
