//! CPU and memory usage of processes, from `/proc`. Without `/proc` there are no values.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::sampler::PolledNode;
use crate::cli::ui::model::ProcessUsage;
use crate::model::NodeId;
use crate::scenarios::machine::resident;

/// The kernel reports CPU time in hundredths of a second (`USER_HZ`) on all supported machines.
const TICK: Duration = Duration::from_millis(10);
/// Index of `utime` in `/proc/PID/stat`, counted from the first field after the process name.
const UTIME: usize = 11;

/// Measures the memory of processes, and their CPU usage since the last measurement.
#[derive(Debug, Default)]
pub struct UsageMeter {
    last: BTreeMap<u32, (Instant, Duration)>,
}

impl UsageMeter {
    /// The current usage of the nodes' processes. Nodes without a process are left out.
    pub fn measure(
        &mut self,
        nodes: &[PolledNode],
        now: Instant,
    ) -> BTreeMap<NodeId, ProcessUsage> {
        let before = std::mem::take(&mut self.last);
        let nodes = nodes.iter().filter_map(|node| Some((node.node, node.pid?)));
        nodes
            .filter_map(|(node, pid)| {
                let busy = busy(&read(pid, "stat")?)?;
                let memory = resident(&read(pid, "status")?)?;
                let cpu = before
                    .get(&pid)
                    .and_then(|last| percent(*last, (now, busy)));
                self.last.insert(pid, (now, busy));
                Some((node, ProcessUsage { cpu, memory }))
            })
            .collect()
    }
}

fn read(pid: u32, file: &str) -> Option<String> {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok()
}

/// CPU time of all threads, from `/proc/PID/stat`. The process name is in parentheses and may
/// itself contain `)`, so the fields are counted from the last `)`.
fn busy(stat: &str) -> Option<Duration> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut times = fields.split_whitespace().skip(UTIME);
    let mut ticks = || times.next()?.parse::<u32>().ok();
    Some(TICK * ticks()?.saturating_add(ticks()?))
}

fn percent(before: (Instant, Duration), now: (Instant, Duration)) -> Option<u32> {
    let elapsed = now.0.duration_since(before.0).as_secs_f64();
    let busy = now.1.saturating_sub(before.1).as_secs_f64();
    (elapsed > 0.0).then(|| (busy / elapsed * 100.0).round() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_spaces_and_parentheses_does_not_move_the_fields() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 3 0 1 1 1";
        assert_eq!(busy(stat), Some(Duration::from_secs(2)));
        assert_eq!(busy("7 (a"), None);
        assert_eq!(busy("7 (a) S 1 2"), None);
    }

    #[test]
    fn memory_is_rounded_up_and_absent_in_a_process_that_has_ended() {
        assert_eq!(resident("Name: x\nVmRSS:\t   14337 kB\n"), Some(15));
        assert_eq!(resident("Name: x\nState: Z (zombie)\n"), None);
    }

    #[test]
    fn a_second_of_work_in_two_is_half_a_core() {
        let start = Instant::now();
        let later = start + Duration::from_secs(2);
        let half = percent((start, Duration::ZERO), (later, Duration::from_secs(1)));
        assert_eq!(half, Some(50));
    }
}
