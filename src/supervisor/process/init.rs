//! The work of process 1 in a container: the kernel makes it the parent of all orphans, and delivers
//! only the signals that it handles.

#![expect(clippy::disallowed_methods, reason = "this module spawns")]

use std::io;
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use super::user_command::has_terminal;

/// Acts as a container's init process (PID 1), as `tini` does. Starts this program again as a child with the same
/// arguments, forwards signals to it, and reaps orphaned processes.
///
/// Returns the child's exit code, or 128 plus the signal that killed it. Fails if the signal handlers cannot be
/// installed or the child cannot be started.
pub fn run_as_init() -> io::Result<u8> {
    let mut signals = Signals::new([SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM])?;
    let mut command = Command::new(std::env::current_exe()?);
    let child = Pid::from_raw(
        command
            .args(std::env::args_os().skip(1))
            .spawn()?
            .id()
            .cast_signed(),
    );
    loop {
        for signal in signals.wait() {
            match signal {
                SIGCHLD => {
                    if let Some(code) = reap_all(child) {
                        return Ok(code);
                    }
                }
                // The terminal has sent it to the child, too.
                SIGINT | SIGQUIT if has_terminal() => {}
                // If the child has just exited, SIGCHLD follows.
                _ => drop(kill(child, Signal::try_from(signal).ok())),
            }
        }
    }
}

/// Reaps the processes that have exited. Returns the exit code of `child` if it is among them.
fn reap_all(child: Pid) -> Option<u8> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)).ok()? {
            WaitStatus::Exited(pid, code) if pid == child => return Some(code as u8),
            WaitStatus::Signaled(pid, signal, _) if pid == child => {
                return Some(128 + signal as u8);
            }
            WaitStatus::StillAlive => return None,
            _ => {}
        }
    }
}
