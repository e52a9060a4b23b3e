//! The metadata group: topics, configs, partition assignment and producer id blocks.
//!
//! Leaders, in-sync replicas and live brokers are *not* part of it. Nodes exchange them by gossip
//! (`node::leadership`), because they change with every failure and must not wait for a quorum.

mod applier;
mod command;
mod config_change;
mod image;
mod reassignment;
pub mod scram;

pub use applier::MetadataApplier;
pub use command::{Command, PRODUCER_ID_BLOCK};
pub use config_change::{ConfigChange, ConfigOperation, ListChange};
pub use image::{ALL_BROKERS, DeletedTopic, MetadataImage, PartitionImage, RecordLoss, TopicImage};
pub use reassignment::{Assignment, Reassignment};
