//! The Kafka protocol: requests and responses, record batches and topic names. The crate
//! `kafka-protocol` decodes the messages, after a guard has checked the frame. Record batches have
//! their own codec here.
//!
//! This crate uses no other crate of the workspace.
//!
//! No I/O, no clock, no async. Input is never trusted: every count is compared with the remaining
//! bytes before a codec may allocate memory for it, and invalid input returns a typed error. The
//! broker decodes requests and encodes responses; the client does the reverse.

pub mod api;
pub mod assign;
pub mod frame;
pub mod records;
pub mod topic;
