//! Sends SIGTERM as Docker and Kubernetes do: to the main process, which stops its own workers.
//!
//! A start script may exit at the signal without passing it on. So the other processes get SIGTERM one after the other,
//! each when the ones before it have exited. In `service | tee log`, the service thus keeps its `tee` while it shuts down.

use chronik_platform::{ProcessInfo, process_tree};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The processes of a command that is stopping.
#[derive(Debug)]
pub(super) struct Termination {
    /// Each parent comes before its children, and these are in the order of their start.
    processes: Vec<u32>,
    /// The index of the process that has last got SIGTERM. The processes before it have exited.
    current: usize,
}

impl Termination {
    /// Sends SIGTERM to `main`. Blocks while it lists the descendants.
    pub(super) fn begin(main: u32) -> Self {
        let termination = Self {
            processes: process_tree(main),
            current: 0,
        };
        send(main, Signal::SIGTERM);
        // SIGCONT lets a stopped process handle the signal.
        termination.signal_remaining(Signal::SIGCONT);
        termination
    }

    /// Adds processes that were no descendants at the beginning, such as those that a script has left in the background.
    pub(super) fn add(&mut self, found: &[u32]) {
        for pid in found {
            if !self.processes.contains(pid) {
                self.processes.push(*pid);
            }
        }
    }

    /// Sends SIGTERM to the next process if the current one has exited. Returns whether any process still runs.
    pub(super) fn advance(&mut self) -> bool {
        let running = (self.current..self.processes.len())
            .find(|index| ProcessInfo::of(self.processes[*index]).is_some());
        let Some(index) = running else { return false };
        if index > self.current {
            self.current = index;
            send(self.processes[index], Signal::SIGTERM);
        }
        true
    }

    pub(super) fn has_signaled_descendant(&self) -> bool {
        self.current > 0
    }

    pub(super) fn signal_remaining(&self, signal: Signal) {
        for pid in &self.processes[self.current..] {
            send(*pid, signal);
        }
    }
}

fn send(pid: u32, signal: Signal) {
    // This fails if the process has ended.
    let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
}
