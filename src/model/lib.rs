//! Types that all crates share: ids, specs, defaults, and the messages between a node and its
//! parent process.
//!
//! This crate may use only `platform`.
//!
//! No I/O, no clock, no async. All data that the supervisor and its nodes exchange is defined here.

pub mod acl;
mod broker_ids;
mod bug;
mod client_listener;
mod cluster;
pub mod configs;
pub mod defaults;
mod duration;
pub mod engine;
mod host_port;
mod ids;
mod invariant;
mod limit;
mod metadata_outcome;
mod micros;
mod node;
mod passwords;
mod refusal;
mod report;
pub mod rule;
mod seal;
pub mod security;
mod settings;
pub mod setup;
mod spelling;
mod status;
pub mod template;
mod voters;

pub use broker_ids::BrokerIds;
pub use bug::Bug;
pub use client_listener::{ClientListener, DOCKER_HOST, Forwarder, host_for_containers};
pub use cluster::{ClusterSpec, NodePorts, PlannedPort, PortPlan, Service};
pub use duration::{DurationError, parse_duration, show_duration};
pub use engine::{Capability, Engine};
pub use host_port::{ContainerAddresses, HostPort, InvalidHostPort};
pub use ids::{BootId, ClusterId, GroupId, MemberId, NodeId, TopicId};
pub use invariant::Invariant;
pub use limit::Limit;
pub use metadata_outcome::MetadataOutcome;
pub use micros::{Micros, millis};
pub use node::{NodeSpec, Peer};
pub use passwords::{log_line_without_secrets, without_passwords};
pub use refusal::{MissingFeature, Refusal};
pub use report::{NodeExit, NodeReport};
pub use seal::{SealError, seal, unseal, unseal_any_version};
pub use settings::{InternalTopicSettings, SettingError, Settings, SyncMode};
pub use spelling::closest_match;
pub use status::{
    LastingRetry, LinkStatus, LostRecords, MetadataStatus, NodeStatus, PartitionStatus,
    ReplicaRole, StuckReplica,
};
pub use voters::Voters;
