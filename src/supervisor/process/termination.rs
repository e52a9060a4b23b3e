//! Sends SIGTERM as Docker and Kubernetes do: to the main process, which stops its own workers.
//!
//! A start script may exit at the signal without passing it on. So each process gets SIGTERM when its parent has exited.

use std::collections::BTreeSet;

use chronik_platform::process_tree;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The processes of a command that is stopping.
#[derive(Debug)]
pub(super) struct Termination {
    /// Each parent comes before its children.
    processes: Vec<u32>,
    signaled: BTreeSet<u32>,
}

impl Termination {
    /// Sends SIGTERM to `main`. Blocks while it lists the descendants.
    pub(super) fn begin(main: u32) -> Self {
        let processes = process_tree(main);
        send(main, Signal::SIGTERM);
        // SIGCONT lets a stopped process handle the signal.
        for pid in &processes {
            send(*pid, Signal::SIGCONT);
        }
        Self {
            processes,
            signaled: BTreeSet::from([main]),
        }
    }

    /// Adds processes that were no descendants at the beginning, such as those that a script has left in the background.
    pub(super) fn add(&mut self, found: &[u32]) {
        for pid in found {
            if !self.processes.contains(pid) {
                self.processes.push(*pid);
            }
        }
    }

    /// Sends SIGTERM, once, to each process that has lost its parent. Blocks.
    pub(super) fn signal_orphans(&mut self) {
        let mut with_parent: BTreeSet<u32> = self
            .signaled
            .iter()
            .copied()
            .flat_map(process_tree)
            .collect();
        for pid in &self.processes {
            if !with_parent.contains(pid) {
                with_parent.extend(process_tree(*pid));
                send(*pid, Signal::SIGTERM);
                self.signaled.insert(*pid);
            }
        }
    }
}

fn send(pid: u32, signal: Signal) {
    // This fails if the process has ended.
    let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
}
