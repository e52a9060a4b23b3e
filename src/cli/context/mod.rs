//! What commands share: options, the cluster that they talk to, and the launch of a new one.

pub mod client_options;
pub mod cluster;
pub mod cluster_options;
pub mod container_options;
pub mod duration;
pub mod engine;
pub mod fault_names;
pub mod full_disk;
pub mod launch;
pub mod log_position;
pub mod open_files;
pub mod project;
pub mod runtime;
pub mod target;
