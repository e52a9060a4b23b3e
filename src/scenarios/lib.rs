//! Scenarios: start or join a cluster, inject faults, record what clients see and check it.
//!
//! This crate may use `supervisor` and the crates below it, but not `node`.
//!
//! Scenarios reach a cluster only through its client ports and the supervisor's commands.

pub mod catalog;
pub mod checker;
mod error;
pub mod history;
pub mod metrics;
mod nemesis;
pub mod report;
pub mod runner;
pub mod workload;

pub use chronik_model::Invariant;
pub use error::ScenarioError;
pub use nemesis::{FaultCommands, SimulatedCluster};
