//! The processes of nodes and supervisors.

pub(crate) mod event;
pub(crate) mod init;
pub(crate) mod lines;
pub(crate) mod spawn;
pub(crate) mod task;
mod termination;
pub(crate) mod termination_signals;
pub(crate) mod user_command;
