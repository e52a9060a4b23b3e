//! The machine: everything that differs between operating systems, the allocator, and measurements of processes and disks.
//! [`host`] is the part that the simulation replaces.
//!
//! This crate uses no other crate of the workspace.
//!
//! `linux` and `portable` have the same items. `portable` is for macOS. The feature `portable` selects
//! it on Linux too, so that its code is tested there.

#[cfg_attr(
    all(target_os = "linux", not(feature = "portable")),
    path = "linux/mod.rs"
)]
#[cfg_attr(
    any(not(target_os = "linux"), feature = "portable"),
    path = "portable/mod.rs"
)]
mod system;

pub mod host;
mod process;
pub mod sync_time;

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub use process::{ProcessInfo, ThreadTimes, open_files};
pub use system::{
    HAS_CONTAINER_BRIDGE, HAS_LOOPBACK_RANGE, HAS_PARENT_DEATH_SIGNAL, HOLDS_PORTS,
    MAX_SOCKET_PATH, Pipe, SHOWS_PEERS, container_bridges, die_with_parent, ignores_hangup,
    listening_pid, lower_priority, open_direct, process_tree, sync_together, tcp_sockets,
    thread_times, throttled_time,
};

/// glibc's allocator keeps the memory of deleted partitions.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Returns memory that has been unused for some seconds to the system. The allocator has no thread for that: without
/// these calls, a node that became idle after a load kept over 100 MiB. It may block.
pub fn release_unused_memory() {
    mimalloc::collect(false);
}

/// A TCP socket that a process has open. An IPv4 address is never in the form of an IPv6 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpSocket {
    pub pid: u32,
    pub local: SocketAddr,
    /// `None` for a listening socket, and for all sockets unless [`SHOWS_PEERS`] is true.
    pub peer: Option<SocketAddr>,
}

/// The bytes of a file system.
#[derive(Debug, Clone, Copy)]
pub struct DiskSpace {
    /// The free space for users other than root.
    pub free: u64,
    pub total: u64,
}

/// The space of the file system that contains `path`. Fails if the file system does not report its size.
pub fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let found = rustix::fs::statvfs(path)?;
    if found.f_blocks == 0 {
        return Err(io::Error::other("the file system does not report its size"));
    }
    Ok(DiskSpace {
        free: found.f_bavail.saturating_mul(found.f_frsize),
        total: found.f_blocks.saturating_mul(found.f_frsize),
    })
}

/// The load average of the last minute, if the system provides it.
pub fn load_average() -> Option<f64> {
    Some(sysinfo::System::load_average().ok()?.one)
}

/// The soft limit of open files of this process.
pub fn open_file_limit() -> u64 {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current.unwrap_or(u64::MAX)
}

/// The mounts that a process sees, in the format of proc_pid_mountinfo(5). `None` if the process does not exist, or the
/// system has no such table.
pub fn mount_table(pid: u32) -> Option<String> {
    std::fs::read_to_string(format!("/proc/{pid}/mountinfo")).ok()
}

/// Identifies the network namespace of this process. `None` on a system without namespaces.
pub fn network_namespace() -> Option<u64> {
    Some(std::fs::metadata("/proc/self/ns/net").ok()?.ino())
}
