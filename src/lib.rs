//! chronik-dev runs a Raft-replicated, Kafka-compatible cluster on one machine.
//!
//! ARCHITECTURE.md describes the modules and the allowed imports between them, which
//! `tests/it/imports.rs` checks.

mod cli;
pub mod client;
pub mod model;
mod node;
mod platform;
mod ports;
pub mod protocol;
pub mod scenarios;
pub mod supervisor;

pub use cli::main;
#[cfg(fuzzing)]
pub use node::damage_and_recover;
