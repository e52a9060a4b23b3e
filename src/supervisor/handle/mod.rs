//! The caller's side: launches a supervisor, and sends requests to one that runs.

pub(crate) mod cluster_handle;
mod connection;
pub(crate) mod launcher;
pub(crate) mod profile;
pub(crate) mod repair;
pub(crate) mod stored_cluster;
