//! Adapts pauses and timeouts to a node that has thousands of partitions.

use std::time::Duration;

use chronik_model::defaults::TIME_PER_PARTITION;

/// A scan that is shorter than this needs no pause. That is a scan of about a hundred partitions.
const SHORT_SCAN: Duration = Duration::from_micros(500);

/// The pause after a scan that took `duration`. It limits repeated scans to a tenth of the time.
pub(crate) fn pause_after_scan(duration: Duration) -> Duration {
    if duration < SHORT_SCAN {
        Duration::ZERO
    } else {
        duration * 9
    }
}

/// Estimates how long a partition may wait for its turn, when many need their first election.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The most partitions that have waited since the backlog was last empty.
    largest: usize,
}

impl Backlog {
    /// The time by which a timeout must grow, now that `waiting` partitions are left.
    pub(crate) fn extra_time(&mut self, waiting: usize) -> Duration {
        self.largest = match waiting {
            0 => 0,
            _ => self.largest.max(waiting),
        };
        TIME_PER_PARTITION * self.largest as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_partition_of_a_backlog_gets_the_time_of_the_whole_backlog() {
        let mut backlog = Backlog::default();
        let whole = backlog.extra_time(3000);
        assert_eq!(backlog.extra_time(1), whole);
        backlog.extra_time(0);
        assert_eq!(backlog.extra_time(1), TIME_PER_PARTITION);
    }
}
