//! The start of a cluster: the request, the preparation before the first node process starts, and
//! the conditions for READY.

pub(crate) mod changed_settings;
mod client_ports;
pub(crate) mod conditions;
pub(crate) mod dry_run;
pub(crate) mod error;
mod notices;
pub(crate) mod prepare;
mod security;
