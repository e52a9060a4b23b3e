//! The start of a cluster: the request, the preparation before the first node process starts, and
//! the conditions for READY.

pub mod conditions;
pub mod error;
pub mod prepare;
