//! Lets a fault of a write last until the service reacts: it exits, writes a dead letter, or stops retrying.
//!
//! A service that goes on retrying gets the fault for at least `--outage`, and for more than ten attempts if its back-off
//! allows that. Ten is the default of Spring Kafka, which then skips the record.

use std::time::Duration;

use tokio::time::Instant;

use super::messages::batch_timeout;
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MIN_ATTEMPTS};
use crate::round::SurvivedOutage;

/// The failures within this time count as one attempt, because an attempt may have several requests.
const ATTEMPT_WINDOW: Duration = Duration::from_millis(500);
/// A service has stopped retrying if it is silent for this long, and for longer than its back-off can have grown.
const MIN_SILENCE: Duration = Duration::from_secs(5);
/// A pause between two attempts is assumed to be at most this many times as long as the longest earlier pause.
const BACKOFF_GROWTH: u32 = 3;

/// The failed attempts of a service. Times count from the first one.
#[derive(Debug, Default)]
struct Attempts {
    count: u32,
    last: Duration,
    longest_pause: Duration,
}

impl Attempts {
    fn note_failure(&mut self, at: Duration) {
        let pause = at.saturating_sub(self.last);
        if self.count == 0 || pause >= ATTEMPT_WINDOW {
            self.count += 1;
            self.last = at;
            self.longest_pause = self.longest_pause.max(pause);
        }
    }

    /// Whether the service may still make another attempt. After a single attempt, its back-off is unknown.
    fn may_continue(&self, now: Duration, outputs: Outputs) -> bool {
        let is_backoff_unknown = self.count == 1 && outputs == Outputs::Missing;
        is_backoff_unknown || now < self.last + MIN_SILENCE.max(BACKOFF_GROWTH * self.longest_pause)
    }

    fn are_enough(&self, now: Duration, minimum: Duration, outputs: Outputs) -> bool {
        let may_retry = self.may_continue(now, outputs) && now < MAX_OUTAGE_FACTOR * minimum;
        now >= minimum && (self.count >= MIN_ATTEMPTS || !may_retry)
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
    while !attempts.are_enough(began.elapsed(), harness.plan().outage, outputs) {
        let allows_dead_letters = allows_dead_letters(harness);
        // A check reads the stores, so it is made only if its result matters.
        if (allows_dead_letters || attempts.count == 1) && harness.has_all_outputs().await? {
            outputs = Outputs::Complete;
        }
        if harness.instances().exits > exits
            || (allows_dead_letters && outputs == Outputs::Complete)
        {
            return Ok(Duration::ZERO);
        }
        if failures(harness) > seen {
            seen = failures(harness);
            attempts.note_failure(began.elapsed());
        }
        harness.pass_time(Load::Idle, ATTEMPT_WINDOW / 2).await?;
    }
    if attempts.count > 0 {
        harness.note_outage(SurvivedOutage {
            time: began.elapsed(),
            attempts: attempts.count,
        });
    }
    let next_attempt = attempts.last + BACKOFF_GROWTH * attempts.longest_pause;
    Ok(next_attempt.saturating_sub(began.elapsed()))
}

/// Waits after an outage while the service may still be in its back-off, so that this time does not count as a stall.
pub(crate) async fn wait_out_backoff(harness: &mut Harness<'_>, backoff: Duration) -> Outcome {
    let deadline = Instant::now() + backoff;
    while Instant::now() < deadline && !harness.has_all_outputs().await? {
        harness.pass_time(Load::Idle, ATTEMPT_WINDOW / 2).await?;
    }
    Ok(())
}

fn allows_dead_letters(harness: &Harness<'_>) -> bool {
    let rules = &harness.plan().options.rules;
    rules.iter().any(|rule| rule.outputs.len() > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds for which a service gets the fault if it makes its attempts at these seconds.
    fn outage_for(times: impl Iterator<Item = u64>, outputs: Outputs) -> u64 {
        let times: Vec<_> = times.collect();
        let mut attempts = Attempts::default();
        let end = (0..600).find(|second| {
            let now = Duration::from_secs(*second);
            if times.contains(second) {
                attempts.note_failure(now);
            }
            attempts.are_enough(now, Duration::from_secs(15), outputs)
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
    fn an_outage_is_not_extended_for_a_service_that_has_stopped_retrying() {
        assert_eq!(outage_for(0..3, Outputs::Missing), 15);
        assert_eq!(outage_for(0..0, Outputs::Missing), 15);
    }

    #[test]
    fn an_outage_waits_for_the_second_attempt_unless_the_service_has_gone_on_without_the_write() {
        assert_eq!(outage_for((0..100).step_by(20), Outputs::Missing), 60);
        assert_eq!(outage_for(0..1, Outputs::Complete), 15);
    }
}
