//! Relays, which inject network faults: between two nodes, and between clients and nodes.

pub(crate) mod kafka;
pub(crate) mod peers;
pub(crate) mod runtime;
