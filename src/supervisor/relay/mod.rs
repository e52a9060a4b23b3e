//! Relays, which inject network faults: between two nodes, and between clients and nodes.

pub mod clients;
pub mod peers;
mod runtime;
