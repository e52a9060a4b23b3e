//! Scenarios: start or join a cluster, inject faults, record what clients see and check it.
//!
//! Scenarios reach a cluster only through its client ports and the supervisor's commands. So this
//! module uses `supervisor` and `client`, never `node`.

pub mod application;
pub mod bench;
pub mod catalog;
pub mod checker;
mod error;
pub mod history;

pub mod machine;
pub mod metrics;
mod nemesis;
pub mod report;
pub mod runner;
pub mod workload;

pub use crate::model::Invariant;
pub use error::ScenarioError;
pub use nemesis::FaultCommands;
