//! The name, state and resource usage of a process.

use std::time::Duration;

use sysinfo::{Pid, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessInfo {
    /// The name of the program, without control characters.
    pub name: String,
    /// Whether a signal has stopped the process (state T).
    pub is_stopped: bool,
    pub resident_bytes: u64,
    /// User and system time of all threads.
    pub cpu_time: Duration,
    /// The start of the process, in whole seconds since the Unix epoch.
    pub started: u64,
}

/// The scheduler's counters for a thread, since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ThreadTimes {
    pub id: u32,
    pub running: Duration,
    /// The time in which it could have run, but had no core.
    pub run_queue: Duration,
    /// Whether it is in an uninterruptible sleep now (state D).
    pub waits_for_disk: bool,
    /// From -20 to 19. A higher value is a lower priority.
    pub niceness: i8,
}

impl ProcessInfo {
    /// Reads the name, state and resource usage of a process. `None` if the process has exited, or is not visible to
    /// this user.
    pub fn of(pid: u32) -> Option<Self> {
        let mut system = System::new().ok()?;
        let pid = Pid::from_u32(pid);
        let wanted = ProcessRefreshKind::nothing()
            .without_tasks()
            .with_memory()
            .with_cpu();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, wanted);
        let process = system.process(pid)?;
        let status = process.status();
        let name = process.name().to_string_lossy();
        (status != ProcessStatus::Zombie).then(|| Self {
            name: name.chars().filter(|letter| !letter.is_control()).collect(),
            is_stopped: matches!(status, ProcessStatus::Stop | ProcessStatus::Tracing),
            resident_bytes: process.memory(),
            cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
            started: process.start_time(),
        })
    }

    /// The resident memory in MiB, rounded up.
    pub fn resident_mib(&self) -> u64 {
        self.resident_bytes.div_ceil(1 << 20)
    }
}

/// Lists this process's file descriptors from `/dev/fd`. The list is empty if that directory cannot be read. One listed
/// descriptor is already closed: the one that was used to read the directory.
pub fn open_files() -> Vec<std::os::fd::RawFd> {
    std::fs::read_dir("/dev/fd")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_info_reports_the_state_and_memory_usage_of_a_running_process() {
        let own = ProcessInfo::of(std::process::id()).unwrap();
        assert!(!own.is_stopped && own.resident_mib() > 1, "{own:?}");
        assert_eq!(ProcessInfo::of(u32::MAX / 2), None);
    }
}
