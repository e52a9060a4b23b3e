//! How far a test has come, and about how long the rest will take.

use std::time::Duration;

use super::Round;
use crate::round::{RoundResult, RoundStatus};

/// The first rounds say little about the later ones, so the estimate begins as if this much had taken its expected time.
const PRIOR: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The rounds that have run.
    pub done: usize,
    /// Those and the rounds that will run. It grows if the service shows another step.
    pub total: usize,
    pub remaining: Duration,
}

/// The measured times of a service.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pace {
    pub start: Duration,
    /// From a burst of inputs to its last output.
    pub catch_up: Duration,
    pub commit_interval: Duration,
}

impl Progress {
    /// If the rounds so far have taken longer than the pace explains, the later ones are expected to do so, too.
    pub(super) fn estimate(results: &[RoundResult], upcoming: &[Round], pace: Pace) -> Self {
        let run: Vec<_> = results
            .iter()
            .filter(|result| !result.took.is_zero())
            .filter(|result| !matches!(result.status, RoundStatus::NotApplicable(_)))
            .collect();
        let took: Duration = run.iter().map(|result| result.took).sum();
        let expected: Duration = run
            .iter()
            .map(|result| result.round.expected_duration(pace))
            .sum();
        let ahead: Duration = upcoming
            .iter()
            .map(|round| round.expected_duration(pace))
            .sum();
        Self {
            done: run.len(),
            total: run.len() + upcoming.len(),
            remaining: ahead.mul_f64((took + PRIOR).div_duration_f64(expected + PRIOR)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(name: &str, seconds: u64) -> RoundResult {
        RoundResult {
            took: Duration::from_secs(seconds),
            ..RoundResult::new(name.parse().unwrap(), RoundStatus::Passed)
        }
    }

    fn remaining(upcoming: &str, pace: Pace) -> Duration {
        Progress::estimate(&[], &[upcoming.parse().unwrap()], pace).remaining
    }

    #[test]
    fn a_slow_round_lengthens_the_estimate_and_a_skipped_round_does_not_count() {
        let upcoming = ["leader-kill".parse().unwrap()];
        let results = [result("sigterm", 5), result("retry-produce", 0)];
        let usual = Progress::estimate(&results, &upcoming, Pace::default());
        assert_eq!((usual.done, usual.total), (1, 2));
        let slow = Progress::estimate(&[result("sigterm", 40)], &upcoming, Pace::default());
        assert_eq!(slow.remaining, 2 * usual.remaining);
    }

    #[test]
    fn a_slow_start_lengthens_only_the_rounds_that_restart_the_service() {
        let slow = Pace {
            start: Duration::from_secs(20),
            ..Pace::default()
        };
        for (round, restarts) in [("retry-offset-fetch", true), ("retry-produce", false)] {
            let is_longer = remaining(round, slow) > remaining(round, Pace::default());
            assert_eq!(is_longer, restarts, "{round}");
        }
    }
}
