//! CPU and memory usage of processes.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_platform::ProcessInfo;
use tokio::time::Instant;

use super::sampler::PolledNode;
use crate::cli::commands::ui::model::ProcessUsage;

/// Measures the memory of processes, and their CPU usage since the last measurement.
#[derive(Debug, Default)]
pub(super) struct UsageMeter {
    last: BTreeMap<u32, (Instant, Duration)>,
}

impl UsageMeter {
    /// Each node's resident memory, and its CPU usage since the last call. Nodes without a process are left out.
    pub(super) fn measure(
        &mut self,
        nodes: &[PolledNode],
        now: Instant,
    ) -> BTreeMap<NodeId, ProcessUsage> {
        let before = std::mem::take(&mut self.last);
        nodes
            .iter()
            .filter_map(|node| Some((node.node, node.pid?)))
            .filter_map(|(node, pid)| {
                let process = ProcessInfo::of(pid)?;
                let busy = process.cpu_time;
                let memory = process.resident_mib();
                let cpu = before
                    .get(&pid)
                    .and_then(|last| percent(*last, (now, busy)));
                self.last.insert(pid, (now, busy));
                Some((node, ProcessUsage { cpu, memory }))
            })
            .collect()
    }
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
    fn cpu_usage_is_50_percent_for_one_second_of_cpu_time_in_two_seconds() {
        let start = Instant::now();
        let later = start + Duration::from_secs(2);
        let half = percent((start, Duration::ZERO), (later, Duration::from_secs(1)));
        assert_eq!(half, Some(50));
    }
}
