//! How long `crash-test` waits for a service before it decides a round.

use std::time::Duration;

use crate::finding::FindingKind;

/// The default of `auto.commit.interval.ms`.
pub(super) const AUTO_COMMIT: Duration = Duration::from_secs(5);
/// Well below auto commit. A test can afford to wait many times for a commit with such an interval.
pub(super) const SHORT_COMMIT_INTERVAL: Duration = Duration::from_millis(2500);
/// A consumer that has rejoined its group for 30 s, and has had no new output for this time, may be waiting for a lock.
pub(super) const IDLE_IN_LOOP: Duration = Duration::from_secs(15);
/// Long enough for a client to react, or to send its next requests.
pub(super) const MOMENT: Duration = Duration::from_millis(400);
/// A step that has not come after this time under load may need a pause of the feed. It is above the usual flush timers.
pub(super) const LOAD_BEFORE_PAUSE: Duration = Duration::from_secs(11);
/// Above the usual timeouts of a poll.
pub(super) const FEED_PAUSE: Duration = Duration::from_secs(6);
/// A service that exits this often without a new output does not recover.
pub(super) const MAX_EXITS: u32 = 5;
/// The default of `--timeout`: above the 60 s between the commits of Kafka Connect.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(75);
/// The default of `--outage`: longer than ten attempts with pauses of a second.
pub const MIN_OUTAGE: Duration = Duration::from_secs(15);
/// An outage outlasts ten attempts, after which Spring Kafka skips a record by default.
pub(super) const MIN_ATTEMPTS: u32 = 11;
/// For a service with a long back-off, an outage lasts up to this many times `--outage`. An outage that outlasts a
/// transaction timeout lasts until the broker has aborted the transaction.
pub(super) const MAX_OUTAGE_FACTOR: u32 = 4;
/// A round that has not seen the state that it aims at runs again, up to this many times in all.
pub(super) const MAX_TRIES: u32 = 3;
/// A service that meets this many defects of its library in a row does not recover from them.
pub(super) const MAX_DEFECTS_IN_A_ROW: usize = 4;
/// The messages of a record are each held for a commit interval, as long as that adds up to less than this.
const MAX_TOTAL_HOLD: Duration = Duration::from_secs(45);
/// The longest wait without a new output: above the default timeout of a transaction, and the check for it.
const PENDING_TIMEOUT: Duration = Duration::from_secs(100);
/// The records that a round may leave to a slow service, which may handle them as one batch.
const BACKLOG: u32 = 250;

/// The observed pace of a service, and the timeouts of the user.
#[derive(Debug, Default)]
pub(super) struct WaitLimits {
    /// The shortest wait for a step, which the user chooses.
    pub timeout: Duration,
    /// The shortest wait for an output, which the user chooses.
    pub settle: Duration,
    pub time_per_record: Duration,
    /// `None` until the service has committed.
    pub commit_interval: Option<Duration>,
    pub has_transactions: bool,
    /// Whether a command lists the inputs of a rule. No commit shows that the service has passed those.
    pub has_command_input: bool,
    /// Whether the service consumes a topic that it writes to. A committed input may then still be on its way.
    pub has_intermediate_topic: bool,
    /// How long a service may restart itself or its consumer without a new output. After a fault, a correct service may do
    /// so until the lock of its earlier instance has expired.
    pub restart_time: Duration,
}

impl WaitLimits {
    /// The longest wait for a step of the service. An open transaction of an earlier instance may hold it up.
    pub(super) fn for_step(&self) -> Duration {
        let least = if self.has_transactions {
            PENDING_TIMEOUT.max(self.timeout)
        } else {
            self.timeout
        };
        least
            .max(2 * self.commit_interval.unwrap_or_default())
            .max(BACKLOG * self.time_per_record)
    }

    /// How long a message to a dependency is held before a kill, so that a commit can overtake it. `number` counts the
    /// messages of a record from 1. A service that commits by hand may have left auto commit on, too.
    pub(super) fn for_held_message(&self, number: u32) -> Duration {
        MOMENT
            + match self.commit_interval {
                Some(interval) if number == 1 => with_margin(interval).max(AUTO_COMMIT),
                Some(interval) if interval * number < MAX_TOTAL_HOLD => with_margin(interval),
                _ => Duration::ZERO,
            }
    }

    /// How long a finding must last, without a new output, until it decides the round.
    pub(super) fn for_finding(&self, kind: FindingKind) -> Duration {
        let least = match kind {
            // No later output repairs these.
            FindingKind::RepeatedOutput
            | FindingKind::OutOfOrder
            | FindingKind::WrongStartOffset
            | FindingKind::RebalanceLoop => {
                return Duration::ZERO;
            }
            FindingKind::Pending | FindingKind::NoTraffic => PENDING_TIMEOUT.max(self.for_step()),
            FindingKind::StoppedConsumer => self.for_step(),
            FindingKind::StuckGroup if self.commit_interval.is_none() => {
                PENDING_TIMEOUT.max(self.timeout)
            }
            // After a kill, a correct service may wait until its own lock on a record has expired.
            FindingKind::StuckGroup => self.timeout.max(BACKLOG * self.time_per_record),
            FindingKind::MissingOutput | FindingKind::WrongAmount
                if self.has_intermediate_topic =>
            {
                self.for_step()
            }
            FindingKind::MissingOutput if self.has_command_input => self.timeout,
            _ => Duration::ZERO,
        };
        least
            .max(self.settle)
            .max(3 * self.commit_interval.unwrap_or_default())
    }
}

/// A commit interval comes from a single measurement, and a client on a busy machine commits late. If a round ended just
/// before a wrong commit, the service would pass, so the test waits a quarter longer than the interval.
pub(super) fn with_margin(commit_interval: Duration) -> Duration {
    commit_interval + commit_interval / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_output_counts_after_three_commits_and_a_duplicate_at_once() {
        let limits = WaitLimits {
            settle: Duration::from_secs(10),
            commit_interval: Some(Duration::from_secs(30)),
            ..WaitLimits::default()
        };
        assert_eq!(limits.for_finding(FindingKind::MissingOutput).as_secs(), 90);
        assert!(limits.for_finding(FindingKind::RepeatedOutput).is_zero());
    }

    #[test]
    fn a_missing_output_gets_the_time_of_a_step_if_it_may_wait_in_an_intermediate_topic() {
        let mut limits = WaitLimits {
            timeout: STEP_TIMEOUT,
            settle: Duration::from_secs(10),
            ..WaitLimits::default()
        };
        assert_eq!(
            limits.for_finding(FindingKind::MissingOutput),
            limits.settle
        );
        limits.has_intermediate_topic = true;
        assert_eq!(limits.for_finding(FindingKind::MissingOutput), STEP_TIMEOUT);
    }

    #[test]
    fn a_slow_service_gets_the_time_to_work_off_its_backlog() {
        let limits = WaitLimits {
            time_per_record: Duration::from_secs(1),
            commit_interval: Some(Duration::ZERO),
            ..WaitLimits::default()
        };
        assert_eq!(limits.for_step().as_secs(), 250);
        assert_eq!(limits.for_finding(FindingKind::StuckGroup).as_secs(), 250);
    }

    #[test]
    fn a_consumer_that_waits_for_a_lock_is_not_stuck_before_the_timeout() {
        let limits = WaitLimits {
            timeout: STEP_TIMEOUT,
            commit_interval: Some(Duration::ZERO),
            ..WaitLimits::default()
        };
        assert_eq!(limits.for_finding(FindingKind::StuckGroup), STEP_TIMEOUT);
    }

    #[test]
    fn a_group_that_has_never_committed_gets_the_longest_wait() {
        assert_eq!(
            WaitLimits::default().for_finding(FindingKind::StuckGroup),
            PENDING_TIMEOUT
        );
    }
}
