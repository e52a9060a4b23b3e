//! Metrics of the process, under the names that all Prometheus clients use.
//!
//! The collector in the `prometheus` crate works on Linux only. It counts CPU time in whole seconds,
//! which is too coarse for a node that uses a tenth of a second.

use chronik_platform::{ProcessInfo, open_files};
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;

use super::families::MetricFamilies;

/// Adds the `process_*` metrics, such as CPU time. Omits those that cannot be read.
pub(super) fn add(families: &mut MetricFamilies) {
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let spent = usage.user_time() + usage.system_time();
        let seconds = spent.num_microseconds() as f64 / 1e6;
        let help = "Total user and system CPU time spent in seconds.";
        families.add("process_cpu_seconds_total", help, seconds);
    }
    for (name, help, value) in gauges() {
        if let Some(value) = value {
            families.add(name, help, value);
        }
    }
}

fn gauges() -> [(&'static str, &'static str, Option<f64>); 4] {
    let own = ProcessInfo::of(std::process::id());
    [
        (
            "process_resident_memory_bytes",
            "Resident memory size in bytes.",
            own.as_ref().map(|own| own.resident_bytes as f64),
        ),
        (
            "process_start_time_seconds",
            "Start time of the process since unix epoch in seconds.",
            own.as_ref().map(|own| own.started as f64),
        ),
        (
            "process_open_fds",
            "Number of open file descriptors.",
            open_files().len().checked_sub(1).map(|files| files as f64),
        ),
        (
            "process_max_fds",
            "Maximum number of open file descriptors.",
            getrlimit(Resource::RLIMIT_NOFILE)
                .ok()
                .map(|(soft, _)| soft as f64),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_metrics_report_a_plausible_start_time_memory_size_and_open_file_count() {
        let mut families = MetricFamilies::default();
        add(&mut families);
        let families = families.into_sorted();
        let value = |name: &str| {
            families
                .iter()
                .find(|family| family.name() == name)
                .unwrap()
                .get_metric()[0]
                .get_gauge()
                .get_value()
        };
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // The system reports its boot time in whole seconds.
        assert!(value("process_start_time_seconds") < now.unwrap().as_secs_f64() + 1.0);
        assert!(value("process_start_time_seconds") > 1e9);
        assert!(value("process_resident_memory_bytes") > 1e6);
        assert!(value("process_open_fds") >= 3.0);
        assert!(value("process_max_fds") >= value("process_open_fds"));
    }
}
