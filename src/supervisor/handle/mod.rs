//! The caller's side: launches a supervisor, and sends requests to one that runs.

pub mod cluster_handle;
pub mod launcher;
pub mod profile;
pub mod repair;
pub mod stored_cluster;
