//! How long the kernel has kept threads from running.

use std::fs::{read_dir, read_to_string};
use std::path::Path;
use std::time::Duration;

use crate::ThreadTimes;
use crate::process::scan_process_tree;

/// A process and its descendants, depth first, with older children before younger ones. Blocks.
pub fn process_tree(pid: u32) -> Vec<u32> {
    // Only a kernel with CONFIG_PROC_CHILDREN has this file.
    if !Path::new("/proc/thread-self/children").exists() {
        return scan_process_tree(pid);
    }
    let mut tree = vec![pid];
    for thread in read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten()
    {
        let children = read_to_string(thread.path().join("children")).unwrap_or_default();
        tree.extend(
            children
                .split(' ')
                .flat_map(str::parse)
                .flat_map(process_tree),
        );
    }
    tree
}

/// The times of each thread of a process. Empty if it has exited, or the kernel has no `schedstat`. Blocks.
pub fn thread_times(pid: u32) -> Vec<ThreadTimes> {
    read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .filter_map(|thread| read_thread(&thread.ok()?.path()))
        .collect()
}

/// The fields are those of proc_pid_stat(5), and of the kernel's `sched-stats.rst`.
fn read_thread(dir: &Path) -> Option<ThreadTimes> {
    let schedstat = read_to_string(dir.join("schedstat")).ok()?;
    let mut times = schedstat
        .split(' ')
        .flat_map(str::parse)
        .map(Duration::from_nanos);
    let stat = read_to_string(dir.join("stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(") ")?;
    Some(ThreadTimes {
        id: stat.split(' ').next()?.parse().ok()?,
        running: times.next()?,
        run_queue: times.next()?,
        waits_for_disk: after_name.starts_with('D'),
        niceness: after_name.split(' ').nth(16)?.parse().ok()?,
    })
}

/// The total time for which a CPU limit has stopped the control group of this process, summed over the cores.
/// `None` without the controller `cpu` of cgroup v2. Blocks.
pub fn throttled_time() -> Option<Duration> {
    let groups = read_to_string("/proc/self/cgroup").ok()?;
    let group = groups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let stat = read_to_string(format!("/sys/fs/cgroup{group}/cpu.stat")).ok()?;
    let micros = stat
        .lines()
        .find_map(|line| line.strip_prefix("throttled_usec "))?;
    micros.parse().ok().map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_tree_has_the_children_and_not_the_parent() {
        let child = std::process::id();
        let parent = std::os::unix::process::parent_id();
        assert!(process_tree(parent).contains(&child));
        assert!(!process_tree(child).contains(&parent));
    }

    #[test]
    fn the_name_of_a_thread_is_not_taken_for_its_state() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("schedstat"), "5000 70000 3\n").unwrap();
        std::fs::write(
            dir.path().join("stat"),
            "42 (a) S b) D 1 42 42 0 -1 64 5 0 0 0 1 2 0 0 30 10 4\n",
        )
        .unwrap();
        let expected = ThreadTimes {
            id: 42,
            running: Duration::from_micros(5),
            run_queue: Duration::from_micros(70),
            waits_for_disk: true,
            niceness: 10,
        };
        assert_eq!(read_thread(dir.path()), Some(expected));
    }
}
