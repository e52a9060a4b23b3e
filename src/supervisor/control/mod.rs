//! The control socket: how commands reach a running supervisor.
//!
//! Requests and responses are JSON lines on a Unix socket that only this user can access. Each
//! response names the cluster, so that a client notices if another cluster answers. The length of a
//! request and the number of connections are limited.

mod act;
mod connectivity;
mod election;
mod injector;
mod node_waits;
mod reaction;
pub(crate) mod roles;
pub(crate) mod server;
