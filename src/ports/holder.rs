//! The process that has a port.

use std::fmt;

use chronik_platform::{ProcessInfo, listening_pid};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortHolder {
    pub pid: u32,
    pub name: String,
}

impl fmt::Display for PortHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} ({})", self.pid, self.name)
    }
}

/// The process that listens on a loopback port. `None` if there is none, or if it is not visible to
/// this user.
pub fn holder_of(port: u16) -> Option<PortHolder> {
    find_process(listening_pid(port)?)
}

/// A running process and its name; `None` if no process has this pid.
pub(crate) fn find_process(pid: u32) -> Option<PortHolder> {
    let name = ProcessInfo::of(pid)?.name;
    Some(PortHolder { pid, name })
}
