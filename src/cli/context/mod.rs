//! What commands share: options, the cluster that they talk to, and the launch of a new one.

pub(super) mod client_options;
pub(super) mod cluster;
pub(super) mod cluster_options;
pub(super) mod container_options;
pub(super) mod duration;
pub(super) mod engine;
pub(super) mod fault_names;
pub(crate) mod faults;
pub(super) mod full_disk;
pub(super) mod launch;
pub(super) mod log_position;
pub(super) mod open_files;
pub(super) mod panics;
pub(super) mod postgres;
pub(super) mod project;
pub(super) mod runtime;
pub(super) mod target;
