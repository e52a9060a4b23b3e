//! How far a test has come, and about how long the rest will take.

use std::time::Duration;

use super::Round;
use crate::round::RoundResult;

/// The first rounds say little about the pace, so the estimate begins as if this much had taken its usual time.
const PRIOR: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The rounds that have run.
    pub done: usize,
    /// Those and the rounds that will run. It grows if the service shows another step.
    pub total: usize,
    pub remaining: Duration,
}

impl Progress {
    /// A service that has been slower than usual is expected to stay so.
    pub(super) fn estimate(results: &[RoundResult], upcoming: &[Round]) -> Self {
        let run: Vec<_> = results
            .iter()
            .filter(|result| !result.took.is_zero())
            .collect();
        let took: Duration = run.iter().map(|result| result.took).sum();
        let usual: Duration = run.iter().map(|result| result.round.usual_duration()).sum();
        let ahead: Duration = upcoming.iter().map(|round| round.usual_duration()).sum();
        Self {
            done: run.len(),
            total: run.len() + upcoming.len(),
            remaining: ahead.mul_f64((took + PRIOR).div_duration_f64(usual + PRIOR)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_service_gets_a_longer_estimate_and_a_skipped_round_does_not_count() {
        let result = |name: &str, seconds| RoundResult {
            took: Duration::from_secs(seconds),
            ..RoundResult::new(name.parse().unwrap(), crate::round::RoundStatus::Passed)
        };
        let upcoming = ["leader-kill".parse().unwrap()];
        let usual = Progress::estimate(
            &[result("sigterm", 5), result("retry-produce", 0)],
            &upcoming,
        );
        assert_eq!(
            (usual.done, usual.total, usual.remaining.as_secs()),
            (1, 2, 10)
        );
        assert_eq!(
            Progress::estimate(&[result("sigterm", 25)], &upcoming)
                .remaining
                .as_secs(),
            30
        );
    }
}
