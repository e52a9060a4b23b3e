//! The code for Linux.

mod listener;
mod scheduler;
mod splice;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

pub use listener::listening_pid;
use nix::sys::signal::Signal;
pub use scheduler::{process_tree, thread_times, throttled_time};
pub use splice::Pipe;

/// A socket that is bound but does not listen refuses connections, so it can reserve a port.
pub const HOLDS_PORTS: bool = true;
/// Whether [`die_with_parent`] has an effect.
pub const HAS_PARENT_DEATH_SIGNAL: bool = true;
/// Whether all of 127.0.0.0/8 can be bound.
pub const HAS_LOOPBACK_RANGE: bool = true;
/// Whether containers run on this kernel, behind a bridge.
pub const HAS_CONTAINER_BRIDGE: bool = true;
/// The longest path of a Unix socket in bytes.
pub const MAX_SOCKET_PATH: usize = 107;

/// The `nice` value of background threads. 0 is the normal priority, 19 the lowest.
const NICENESS: i32 = 10;

/// Makes the kernel kill this process when the thread that spawned it ends, even if this process is paused.
/// `exec` keeps this setting. Fails if the kernel rejects the `prctl` call.
pub fn die_with_parent() -> io::Result<()> {
    Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?)
}

/// Opens a file so that each write bypasses the page cache and is durable on return. `None` if the
/// file system does not support that.
pub fn open_direct(path: &Path) -> Option<File> {
    let flags = nix::libc::O_DIRECT | nix::libc::O_DSYNC;
    OpenOptions::new()
        .write(true)
        .custom_flags(flags)
        .open(path)
        .ok()
}

/// Lowers the CPU priority of the current thread, so that its background work does not delay acks to producers. A
/// failure is only logged.
pub fn lower_priority() {
    let current = rustix::process::getpriority_process(None);
    // If the process runs with an even lower priority (`nice -n 19`), the thread keeps it.
    let lower = current.map_or(NICENESS, |current| current.max(NICENESS));
    if let Err(error) = rustix::process::setpriority_process(None, lower) {
        tracing::warn!(%error, "cannot lower the priority of a thread");
    }
}

/// Whether this process ignores SIGHUP, as it does under `nohup`.
pub fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (Signal::SIGHUP as u32 - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn lowering_the_priority_of_one_thread_does_not_affect_other_threads() {
        let own = getpriority_process(None).unwrap();
        let other = std::thread::spawn(|| {
            lower_priority();
            getpriority_process(None)
        });
        assert_eq!(other.join().unwrap(), Ok(NICENESS.max(own)));
        assert_eq!(getpriority_process(None), Ok(own));
    }
}
