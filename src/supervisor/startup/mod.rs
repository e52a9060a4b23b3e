//! The start of a cluster: the request, the preparation before the first node process starts, and
//! the conditions for READY.

mod client_ports;
pub mod conditions;
pub mod dry_run;
pub mod error;
pub mod prepare;
mod security;
