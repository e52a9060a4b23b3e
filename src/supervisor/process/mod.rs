//! The processes of nodes and supervisors.

pub mod exit;
pub mod init;
pub mod launcher;
pub mod lines;
pub mod log_tail;
pub mod spawn;
pub mod task;
pub mod termination_signals;
pub mod user_command;
