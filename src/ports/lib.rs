//! Chooses the loopback ports of a cluster, reserves them, and binds them for the nodes. [`http`] serves the
//! HTTP ports.
//!
//! This crate may use `model` and `platform`.
//!
//! Two supervisors of one user never get overlapping plans. A leased port refuses connections until
//! its node listens, and it stays leased while that node is down. The caller chooses with
//! [`PlanPolicy`] what happens if a port is taken. Only loopback addresses are bound, except for a
//! short check by the crate `portpicker`. On macOS no socket is kept, and only the lock file reserves
//! a port.
//!
//! ```text
//! supervisor                                        node
//! lock file per port  (decides between supervisors)
//! bind + listen, REUSEADDR; close  (is it free?)
//! bind, REUSEPORT only, no listen  (kept)  ───────▶ bind, REUSEADDR + REUSEPORT; listen
//!                                          down ──▶ connections are refused, port stays reserved
//! ```

mod acquire;
mod holder;
pub mod http;
mod lease;
mod limit_reports;
mod listener;
mod locks;
mod loopback;
pub mod panics;
mod peers;
mod plan;
#[cfg(test)]
mod tests;

pub use acquire::{AcquiredPorts, PlanPolicy, acquire};
pub use holder::{PortHolder, holder_of};
pub use lease::{LeaseError, PortLease, PortTaken, find_taken, lease};
pub use limit_reports::{LimitReports, report_limit};
pub use listener::{ACCEPT_PAUSE, Listener, accept, bind_for_node};
pub use locks::{LockError, PortLocks, create_private_dir};
pub use loopback::{BindError, Family, bind_address, bind_listener, bind_loopback, families};
pub use plan::{PAGE_OFFSET, PortLayout, RegistryPort, SearchPortUse, base_port, plan};
