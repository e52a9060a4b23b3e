//! Measures how long the threads of the nodes, the supervisor and the clients wait for a core or for the disk.
//!
//! A timer does not show that: the kernel promptly wakes a thread that mostly sleeps, even while busy ones get a
//! fraction of the time that they need.

use std::time::Duration;

use chronik_platform::host::{HashMap, HashSet};
use chronik_platform::{
    ProcessInfo, ThreadTimes, load_average, process_tree, thread_times, throttled_time,
};
use tokio::time::Instant;

use crate::history::{DelaySource, LostTime};
use crate::workload::ProcessRole;

/// The counters of the kernel at one time.
pub(super) struct WaitCounters {
    at: Instant,
    threads: HashMap<u32, ThreadTimes>,
    /// By process id: the CPU time of a node.
    nodes: HashMap<u32, Duration>,
    throttled: Duration,
}

/// Leaves out the threads of a process that have lowered their priority, such as the one for compaction. They wait for
/// a core on purpose, and no client waits for them.
fn without_background(mut threads: Vec<ThreadTimes>) -> Vec<ThreadTimes> {
    let normal = threads.iter().map(|thread| thread.niceness).min();
    threads.retain(|thread| Some(thread.niceness) == normal);
    threads
}

impl WaitCounters {
    /// Blocks.
    pub(super) fn read(processes: &HashMap<u32, ProcessRole>) -> Self {
        // The process of another engine's node may be a script, whose children format the storage and run the broker.
        let nodes: Vec<u32> = processes
            .iter()
            .filter(|(_, role)| **role == ProcessRole::Node)
            .flat_map(|(pid, _)| process_tree(*pid))
            .collect();
        let all: HashSet<u32> = processes.keys().chain(&nodes).copied().collect();
        let threads = all
            .into_iter()
            .flat_map(|pid| without_background(thread_times(pid)));
        Self {
            nodes: nodes
                .iter()
                .filter_map(|pid| Some((*pid, ProcessInfo::of(*pid)?.cpu_time)))
                .collect(),
            threads: threads.map(|thread| (thread.id, thread)).collect(),
            throttled: throttled_time().unwrap_or_default(),
            at: Instant::now(),
        }
    }

    /// The longest wait of each kind since `before`. Threads wait at the same time, so their waits are not added up.
    pub(super) fn waits_since(&self, before: &Self, cores: u32) -> [LostTime; 4] {
        let elapsed = self.at - before.at;
        let mut pairs = self
            .threads
            .values()
            .filter_map(|now| Some((before.threads.get(&now.id)?, now)));
        let run_queue = pairs
            .clone()
            .map(|(before, now)| now.run_queue.saturating_sub(before.run_queue))
            .max();
        // A thread that syncs often is often in state D, but it also runs in between.
        let is_blocked = pairs.any(|(before, now)| {
            before.waits_for_disk
                && now.waits_for_disk
                && now.running.saturating_sub(before.running) < elapsed / 200
        });
        [
            LostTime {
                source: DelaySource::RunQueue,
                length: run_queue.unwrap_or_else(|| estimate_from_load(elapsed, cores)),
            },
            LostTime {
                source: DelaySource::Throttling,
                length: (self.throttled.saturating_sub(before.throttled) / cores).min(elapsed),
            },
            LostTime {
                source: DelaySource::Disk,
                length: if is_blocked { elapsed } else { Duration::ZERO },
            },
            // Other programs delay the nodes by at most the CPU time that the nodes did not get.
            LostTime {
                source: DelaySource::BusyNodes,
                length: self
                    .node_time_since(before)
                    .saturating_sub(elapsed * (cores - 1))
                    .min(elapsed),
            },
        ]
    }

    fn node_time_since(&self, before: &Self) -> Duration {
        self.nodes
            .iter()
            .filter_map(|(pid, now)| now.checked_sub(*before.nodes.get(pid)?))
            .sum()
    }
}

/// For systems without counters, such as macOS: the part of `elapsed` that a busy thread waits if all get an equal share.
fn estimate_from_load(elapsed: Duration, cores: u32) -> Duration {
    let per_core = load_average().unwrap_or(0.0) / f64::from(cores);
    elapsed.mul_f64(1.0 - 1.0 / per_core.max(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The waits in ms of two threads that are in state D, and have run and waited for these times in a second.
    fn waits(running_ms: u64, queued_ms: [u64; 2]) -> [u128; 4] {
        let start = Instant::now();
        let after = |seconds: u32| {
            let threads = (0..).zip(queued_ms).map(|(id, queued)| {
                let times = ThreadTimes {
                    id,
                    running: Duration::from_millis(running_ms) * seconds,
                    run_queue: Duration::from_millis(queued) * seconds,
                    waits_for_disk: true,
                    niceness: 0,
                };
                (id, times)
            });
            WaitCounters {
                at: start + SECOND * seconds,
                threads: threads.collect(),
                nodes: HashMap::from_iter([(1, Duration::from_millis(2 * running_ms) * seconds)]),
                throttled: SECOND * seconds,
            }
        };
        after(8)
            .waits_since(&after(7), 2)
            .map(|lost| lost.length.as_millis())
    }

    #[test]
    fn the_wait_of_a_thread_with_a_low_priority_excuses_nothing() {
        let thread = |id, niceness| ThreadTimes {
            id,
            niceness,
            ..ThreadTimes::default()
        };
        let threads = without_background(vec![thread(1, 5), thread(2, 10), thread(3, 5)]);
        assert_eq!(threads, [thread(1, 5), thread(3, 5)]);
    }

    #[test]
    fn only_the_longest_wait_for_a_core_counts() {
        assert_eq!(waits(100, [300, 400]), [400, 500, 0, 0]);
    }

    #[test]
    fn a_thread_that_stays_in_state_d_waits_for_the_disk() {
        assert_eq!(waits(0, [0, 0]), [0, 500, 1000, 0]);
    }

    #[test]
    fn nodes_that_leave_less_than_a_core_are_busy() {
        assert_eq!(waits(900, [100, 100]), [100, 500, 0, 800]);
    }
}
