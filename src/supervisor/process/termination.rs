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
    main: u32,
    /// The process that got SIGTERM last.
    signaled: u32,
    /// Each parent comes before its children, and these are in the order of their start.
    remaining: Vec<KnownProcess>,
}

/// The start time tells a process from a later one with the same pid.
#[derive(Debug, PartialEq, Eq)]
struct KnownProcess {
    pid: u32,
    started: u64,
}

impl KnownProcess {
    /// `None` if the process has exited.
    fn of(pid: u32) -> Option<Self> {
        let started = ProcessInfo::of(pid)?.started;
        Some(Self { pid, started })
    }

    fn runs(&self) -> bool {
        Self::of(self.pid).as_ref() == Some(self)
    }
}

impl Termination {
    /// Sends SIGTERM to `main`. Blocks while it lists the descendants.
    pub(super) fn begin(main: u32) -> Self {
        let tree = process_tree(main);
        send(main, Signal::SIGTERM);
        let termination = Self {
            main,
            signaled: main,
            remaining: tree.into_iter().filter_map(KnownProcess::of).collect(),
        };
        // SIGCONT lets a stopped process handle the signal.
        termination.signal_remaining(Signal::SIGCONT);
        termination
    }

    /// Adds members of the process group that were not descendants at SIGTERM, such as a script's orphaned background jobs.
    pub(super) fn add(&mut self, members: &[u32]) {
        for process in members.iter().copied().filter_map(KnownProcess::of) {
            if !self.remaining.contains(&process) {
                self.remaining.push(process);
            }
        }
    }

    /// Sends SIGTERM to the next process if the last one has exited. Returns whether any process still runs.
    pub(super) fn advance(&mut self) -> bool {
        self.remaining.retain(KnownProcess::runs);
        let Some(next) = self.remaining.first() else {
            return false;
        };
        if next.pid != self.signaled {
            self.signaled = next.pid;
            send(next.pid, Signal::SIGTERM);
        }
        true
    }

    pub(super) fn has_exited_before_children(&self) -> bool {
        self.signaled != self.main
    }

    pub(super) fn signal_remaining(&self, signal: Signal) {
        for process in self.remaining.iter().filter(|process| process.runs()) {
            send(process.pid, signal);
        }
    }
}

fn send(pid: u32, signal: Signal) {
    // This fails if the process has ended.
    let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
}
