//! Lets a fault of a write last until the service reacts: it exits, writes a dead letter, or stops retrying.
//!
//! A service that goes on retrying gets the fault for at least `--outage`, and for more than ten attempts if its back-off
//! allows that. Ten is the default of Spring Kafka, which then skips the record. The produce requests of a service with
//! transactions also fail for longer than its transaction timeout, because its producer may report no error before that.
//!
//! A service may skip the write, and exit much later, for example by a health check. Its restart would repair the loss, so
//! the round then runs again, with outages that end before that exit.

use std::time::Duration;

use chronik_supervisor::DependencyFault;
use tokio::time::Instant;

use super::messages::{batch_timeout, record_fault};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MIN_ATTEMPTS};
use crate::finding::FindingKind;
use crate::round::SurvivedOutage;

/// The failures within this time count as one attempt, because an attempt may have several requests.
const ATTEMPT_WINDOW: Duration = Duration::from_millis(500);
/// The least time for which a service is assumed to pause before its next attempt.
const MIN_SILENCE: Duration = Duration::from_secs(5);
/// The next pause is assumed to be 3 to 10 times the longest pause so far. Three covers a doubling with jitter, and ten
/// keeps one late attempt from causing a very long wait.
const MIN_BACKOFF_GROWTH: f64 = 3.0;
const MAX_BACKOFF_GROWTH: f64 = 10.0;
/// An outage outlasts the transaction timeout by this time. Apache Kafka may need 10 s to notice the timeout and abort the
/// transaction.
const ABORT_MARGIN: Duration = Duration::from_secs(12);

/// How long an outage lasts for a service that goes on retrying.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OutageBounds {
    pub minimum: Duration,
    /// The outage ends at this time even if the service has made few attempts.
    limit: Duration,
}

impl OutageBounds {
    /// `outage` is the value of `--outage`.
    pub(crate) fn new(outage: Duration) -> Self {
        Self {
            minimum: outage,
            limit: MAX_OUTAGE_FACTOR * outage,
        }
    }

    /// Extends the outage beyond the timeout. Ignores a timeout above the limit, because waiting for it could take 15 minutes.
    pub(crate) fn outlasting(self, transaction_timeout: Option<Duration>) -> Self {
        let timeout = transaction_timeout.filter(|timeout| *timeout <= self.limit);
        let aborted = timeout.map_or(Duration::ZERO, |timeout| timeout + ABORT_MARGIN);
        Self {
            minimum: self.minimum.max(aborted),
            limit: self.limit.max(aborted),
        }
    }
}

/// The failed attempts of a service. Times count from the first one.
#[derive(Debug, Default)]
struct Attempts {
    count: u32,
    last: Duration,
    longest_pause: Duration,
    /// The factor by which `longest_pause` has most recently grown.
    growth: f64,
}

impl Attempts {
    fn note_failure(&mut self, at: Duration) {
        let pause = at.saturating_sub(self.last);
        if self.count > 0 && pause < ATTEMPT_WINDOW {
            return;
        }
        if self.count > 1 && pause > self.longest_pause {
            self.growth = pause.div_duration_f64(self.longest_pause);
        }
        self.count += 1;
        self.last = at;
        self.longest_pause = self.longest_pause.max(pause);
    }

    /// The time by which the next attempt comes, if the back-off grows as it has so far.
    fn next_expected(&self) -> Duration {
        let growth = self.growth.clamp(MIN_BACKOFF_GROWTH, MAX_BACKOFF_GROWTH);
        self.last + self.longest_pause.mul_f64(growth)
    }

    fn is_silent(&self, now: Duration) -> bool {
        self.count > 0 && now >= self.next_expected().max(self.last + MIN_SILENCE)
    }

    /// `None` unless the service has made no attempt for a long time.
    fn middle_of_last_pause(&self, now: Duration) -> Option<Duration> {
        (self.count > 0 && now >= self.last + MIN_SILENCE).then(|| (self.last + now) / 2)
    }

    /// Silence alone does not show that a service has stopped retrying, because its next pause may have any length. The
    /// service must also have written all outputs.
    fn are_enough(&self, now: Duration, bounds: OutageBounds, outputs: Outputs) -> bool {
        let has_stopped = self.count == 0 || (self.is_silent(now) && outputs == Outputs::Complete);
        let is_at_limit = now >= bounds.limit;
        now >= bounds.minimum && (self.count >= MIN_ATTEMPTS || has_stopped || is_at_limit)
    }
}

/// Whether the inputs have their outputs in spite of the fault. If they do, the service has written dead letters, or has
/// gone on without the failing write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outputs {
    Missing,
    Complete,
}

/// Waits while a fault fails the writes of the service. `failures` counts the failed requests, and `before` is that count
/// from before the fault. Returns how long the service may still sleep before its next attempt.
pub(crate) async fn wait_for_reaction(
    harness: &mut Harness<'_>,
    bounds: OutageBounds,
    failures: impl Fn(&Harness<'_>) -> u64,
    before: u64,
) -> Outcome<Duration> {
    harness.show_waiting_for("the service to retry or to give up");
    let exits = harness.instances().exits;
    let within = batch_timeout(harness);
    harness
        .wait(Load::Idle, within, |harness| {
            failures(harness) > before || harness.instances().exits > exits
        })
        .await?;
    let began = Instant::now();
    let mut attempts = Attempts::default();
    let mut seen = before;
    let mut outputs = Outputs::Missing;
    while !attempts.are_enough(began.elapsed(), bounds, outputs) {
        if harness
            .outage_limit()
            .is_some_and(|limit| began.elapsed() >= limit)
        {
            return Ok(attempts.next_expected().saturating_sub(began.elapsed()));
        }
        let allows_dead_letters = harness.plan().allows_dead_letters();
        // A check reads the stores, so it is made only if its result matters.
        let needs_check = allows_dead_letters || attempts.is_silent(began.elapsed());
        if needs_check && harness.has_all_outputs().await? {
            outputs = Outputs::Complete;
        }
        if failures(harness) > seen {
            seen = failures(harness);
            attempts.note_failure(began.elapsed());
        }
        let has_exited = harness.instances().exits > exits;
        if has_exited && let Some(at) = attempts.middle_of_last_pause(began.elapsed()) {
            harness.note_pause_before_exit(at);
        }
        if has_exited || (allows_dead_letters && outputs == Outputs::Complete) {
            return Ok(Duration::ZERO);
        }
        harness.pass_time(Load::Idle, ATTEMPT_WINDOW / 2).await?;
    }
    if attempts.count > 0 {
        harness.note_outage(SurvivedOutage {
            time: began.elapsed(),
            attempts: attempts.count,
        });
    }
    Ok(attempts.next_expected().saturating_sub(began.elapsed()))
}

/// Runs an outage of a dependency, and lets the service catch up. `fail` injects the fault, leaves it in place, and
/// returns the result of [`wait_for_reaction`].
///
/// A service that has committed too early may keep its records in memory, so it gets a second outage that ends with a kill.
pub(crate) async fn run_dependency_outage(
    harness: &mut Harness<'_>,
    dependency: usize,
    fail: impl AsyncFn(&mut Harness<'_>) -> Outcome<Duration>,
) -> Outcome {
    let backoff = fail(harness).await?;
    let needs_kill = has_committed_early(harness).await?;
    // The service must first recover by itself, because a restart would hide a stall.
    harness.heal_dependencies();
    wait_out_backoff(harness, backoff).await?;
    record_fault(harness, dependency, DependencyFault::Up).await?;
    harness.catch_up().await?;
    if needs_kill {
        fail(harness).await?;
        kill_after_early_commit(harness).await?;
        record_fault(harness, dependency, DependencyFault::Up).await?;
        harness.start().await?;
        harness.catch_up().await?;
    }
    Ok(())
}

/// Kills the service during an outage, after it has had the time to commit too early again.
pub(crate) async fn kill_after_early_commit(harness: &mut Harness<'_>) -> Outcome {
    let deadline = Instant::now() + batch_timeout(harness);
    while Instant::now() < deadline && !has_committed_early(harness).await? {
        harness.pass_time(Load::Idle, ATTEMPT_WINDOW / 2).await?;
    }
    harness.kill().await
}

/// Whether the service has committed an input that does not have its output yet.
pub(crate) async fn has_committed_early(harness: &mut Harness<'_>) -> Outcome<bool> {
    if !harness.has_committed() {
        return Ok(false);
    }
    let report = harness.check().await?;
    Ok(report.has(FindingKind::MissingOutput) || report.has(FindingKind::WrongAmount))
}

/// Waits for `--outage`, or until the service has exited more than `exits` times. Use this instead of
/// [`wait_for_reaction`] if only the client library retries the failing request.
pub(crate) async fn wait_for_exit_or_outage(harness: &mut Harness<'_>, exits: u32) -> Outcome {
    let has_exited = |harness: &Harness<'_>| harness.instances().exits > exits;
    harness
        .wait(Load::Idle, harness.plan().outage, has_exited)
        .await
        .map(drop)
}

/// Waits after an outage while the service may still be in its back-off, so that this time does not count as a stall.
pub(crate) async fn wait_out_backoff(harness: &mut Harness<'_>, backoff: Duration) -> Outcome {
    let deadline = Instant::now() + backoff;
    while Instant::now() < deadline && !harness.has_all_outputs().await? {
        harness.pass_time(Load::Idle, ATTEMPT_WINDOW / 2).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crash_test::wait_limits::MIN_OUTAGE;

    /// The seconds for which a service gets the fault if it makes its attempts at these seconds.
    fn outage_for(times: impl Iterator<Item = u64>, outputs: Outputs) -> u64 {
        let times: Vec<_> = times.collect();
        let mut attempts = Attempts::default();
        let end = (0..600).find(|second| {
            let now = Duration::from_secs(*second);
            if times.contains(second) {
                attempts.note_failure(now);
            }
            attempts.are_enough(now, OutageBounds::new(MIN_OUTAGE), outputs)
        });
        end.unwrap()
    }

    #[test]
    fn an_outage_outlasts_ten_attempts_unless_that_takes_four_times_its_minimum() {
        assert_eq!(outage_for(0..100, Outputs::Missing), 15);
        assert_eq!(outage_for((0..100).step_by(3), Outputs::Missing), 30);
        assert_eq!(
            outage_for((0..8).map(|doubling| (1 << doubling) - 1), Outputs::Missing),
            60
        );
    }

    #[test]
    fn an_outage_is_not_extended_for_a_service_that_has_gone_on_without_the_write() {
        assert_eq!(outage_for(0..3, Outputs::Complete), 15);
        assert_eq!(outage_for(0..1, Outputs::Complete), 15);
        assert_eq!(outage_for(0..0, Outputs::Missing), 15);
    }

    #[test]
    fn an_outage_outlasts_a_long_pause_while_outputs_are_missing() {
        assert_eq!(outage_for((0..100).step_by(20), Outputs::Missing), 60);
        assert_eq!(outage_for([0, 1, 6, 31].into_iter(), Outputs::Missing), 60);
        assert_eq!(outage_for([0, 1, 2, 40].into_iter(), Outputs::Missing), 60);
    }

    #[test]
    fn an_outage_outlasts_a_transaction_timeout_of_up_to_four_times_its_minimum() {
        let seconds_for = |timeout| {
            let bounds =
                OutageBounds::new(MIN_OUTAGE).outlasting(Some(Duration::from_secs(timeout)));
            (bounds.minimum.as_secs(), bounds.limit.as_secs())
        };
        assert_eq!(seconds_for(10), (22, 60));
        assert_eq!(seconds_for(30), (42, 60));
        assert_eq!(seconds_for(60), (72, 72));
        assert_eq!(seconds_for(900), (15, 60));
    }

    #[test]
    fn the_wait_for_the_next_attempt_follows_the_growth_of_the_backoff() {
        let next_after = |seconds: &[u64]| {
            let mut attempts = Attempts::default();
            for second in seconds {
                attempts.note_failure(Duration::from_secs(*second));
            }
            attempts.next_expected().as_secs()
        };
        assert_eq!(next_after(&[0, 2, 4]), 10);
        assert_eq!(next_after(&[0, 1, 6, 31]), 156);
    }
}
