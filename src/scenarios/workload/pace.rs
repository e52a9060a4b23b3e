//! Determines when records are due. The load is open-loop: a late ack does not postpone the next record.

use std::time::Duration;

use tokio::time::Instant;

/// The full load on a partition, in records per second. An idempotent and a plain producer that
/// send to the same partition share this load.
const PER_SECOND: f64 = 1_000.0;
/// Maximum number of bytes a second for each partition. A laptop's disk can write this much on all
/// replicas.
const MAX_BYTES: f64 = 2_097_152.0;

/// Returns the workload's maximum produce rate for one partition, in records per second, for values of `value_size`
/// bytes.
pub(super) fn max_produce_rate(value_size: usize) -> f64 {
    PER_SECOND.min(MAX_BYTES / value_size as f64)
}

/// Whether records become due; shared by all producers of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum LoadState {
    #[default]
    Off,
    /// Records become due from this time on.
    On(Instant),
    /// No more records become due, and records that are already overdue are not sent. The time is
    /// still the start of the load.
    Stopped(Instant),
}

/// The load of one producer for one partition.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct LoadRate {
    pub per_second: f64,
    /// The load ends after this many records.
    pub most: u64,
}

impl LoadRate {
    /// Returns how many records a producer at this rate should have sent between the start of `load` and `now`. Returns
    /// 0 if `load` is not running.
    pub(super) fn records_due(self, load: LoadState, now: Instant) -> u64 {
        let LoadState::On(since) = load else {
            return 0;
        };
        let elapsed = now.saturating_duration_since(since).as_secs_f64();
        // The first record is due immediately.
        ((elapsed * self.per_second) as u64 + 1).min(self.most)
    }

    /// Returns when record `number`, counted from 0, must be sent to keep this rate. `load` supplies the workload's
    /// start time. `None` if the workload has not started.
    pub(super) fn send_time(self, load: LoadState, number: u64) -> Option<Instant> {
        let (LoadState::On(since) | LoadState::Stopped(since)) = load else {
            return None;
        };
        let after = number as f64 / self.per_second;
        since.checked_add(Duration::from_secs_f64(after))
    }

    /// Whether a test producer that has created `record_count` records should stop, because `load` was stopped or the
    /// record limit is reached.
    pub(super) fn should_stop(self, load: LoadState, record_count: u64) -> bool {
        match load {
            LoadState::Off => false,
            LoadState::On(_) => record_count >= self.most,
            LoadState::Stopped(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACE: LoadRate = LoadRate {
        per_second: 750.0,
        most: 1_000,
    };

    #[test]
    fn the_workload_schedules_records_at_a_constant_rate() {
        let since = Instant::now();
        let at = |ms| since + Duration::from_millis(ms);
        assert_eq!(PACE.records_due(LoadState::Off, at(5)), 0);
        assert_eq!(PACE.records_due(LoadState::On(since), at(0)), 1);
        assert_eq!(PACE.records_due(LoadState::On(since), at(100)), 76);
        assert_eq!(PACE.records_due(LoadState::On(since), at(10_000)), 1_000);
        assert_eq!(PACE.records_due(LoadState::Stopped(since), at(100)), 0);
        let moment = PACE.send_time(LoadState::On(since), 75).unwrap();
        assert_eq!(moment, at(100));
    }

    #[test]
    fn a_workload_ends_when_it_is_stopped_or_has_sent_all_its_records() {
        let since = Instant::now();
        assert!(PACE.should_stop(LoadState::Stopped(since), 75));
        assert!(!PACE.should_stop(LoadState::On(since), 999));
        assert!(PACE.should_stop(LoadState::On(since), 1_000));
    }
}
