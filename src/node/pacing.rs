//! Adapts pauses and timeouts to a node that has thousands of partitions.

use std::time::Duration;

use chronik_model::defaults::TIME_PER_PARTITION;
use tokio::time::Instant;

/// A scan that is shorter than this needs no pause. That is a scan of about a hundred partitions.
const SHORT_SCAN: Duration = Duration::from_micros(500);
/// A scan seems to take very long if the process is paused during it.
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// The pause after a scan that took `duration`. It limits repeated scans to a tenth of the time.
pub(crate) fn pause_after_scan(duration: Duration) -> Duration {
    if duration < SHORT_SCAN {
        Duration::ZERO
    } else {
        MAX_PAUSE.min(duration * 9)
    }
}

/// Estimates until when partitions may wait for their turn, when many need their first election.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    waiting: usize,
    ends_at: Option<Instant>,
}

impl Backlog {
    /// Notes how many partitions wait now. Returns whether the backlog can still explain that wait.
    pub(crate) fn explains_wait(&mut self, waiting: usize, now: Instant) -> bool {
        if waiting == 0 {
            self.ends_at = None;
        } else if waiting > self.waiting {
            self.ends_at = self
                .ends_at
                .max(Some(now + TIME_PER_PARTITION * waiting as u32));
        }
        self.waiting = waiting;
        self.ends_at > Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_partition_of_a_backlog_gets_the_time_of_the_whole_backlog_and_no_more() {
        let start = Instant::now();
        let mut backlog = Backlog::default();
        assert!(backlog.explains_wait(3000, start));
        assert!(backlog.explains_wait(1, start + 2999 * TIME_PER_PARTITION));
        assert!(!backlog.explains_wait(1, start + 3000 * TIME_PER_PARTITION));
    }
}
