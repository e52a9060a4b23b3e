//! The processes of nodes and supervisors.

pub mod event;
pub mod init;
pub mod lines;
pub mod spawn;
pub mod task;
pub mod termination_signals;
pub mod user_command;
