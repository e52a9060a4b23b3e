//! Relays, which inject network faults: between two nodes, and between clients and nodes.

pub mod kafka;
pub mod peers;
pub mod runtime;
