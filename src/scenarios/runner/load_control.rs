//! Reduces the load until the cluster carries it. Under more, queues grow until clients miss any time limit, and the
//! verdict would be about the machine.

use std::time::Duration;

use super::RunPlan;
use crate::history::{DelaySource, Event, History, LoadReduction, Micros, ProduceOutcome};
use crate::workload::{ATTEMPT_TIMEOUT, Recorder};

/// A request costs far more than a record, so the pause comes first.
const STEPS: [LoadStep; 4] = [
    LoadStep::new(Duration::from_millis(25), 1),
    LoadStep::new(Duration::from_millis(50), 1),
    LoadStep::new(Duration::from_millis(100), 2),
    LoadStep::new(Duration::from_millis(200), MAX_DIVISOR),
];
pub(super) const MAX_DIVISOR: u8 = 4;
/// Responses in this time decide.
const WINDOW: Duration = Duration::from_secs(1);
/// A load is observed at least this long, so that the start of its clients does not decide.
const MIN_OBSERVED: Duration = Duration::from_millis(300);
const REQUEST_TIMED_OUT: i16 = 7;
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// See [`LoadReduction`].
struct LoadStep {
    pause: Duration,
    divisor: u8,
}

impl LoadStep {
    const fn new(pause: Duration, divisor: u8) -> Self {
        Self { pause, divisor }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LoadControl {
    /// The highest median time from a produce request to its ack. A group needs about twenty requests in a row after a
    /// fault, and the recovery needs CPU time, too.
    max_latency: Duration,
    has_fixed_rate: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoadDecision {
    Keep,
    Observe,
    Reduce(LoadReduction),
}

impl LoadControl {
    pub(super) fn new(plan: &RunPlan) -> Self {
        let unavoidable = plan.round_trip + plan.sync_p50.unwrap_or_default();
        Self {
            max_latency: plan.engine.request_timeout(ATTEMPT_TIMEOUT) / 10 + 3 * unavoidable,
            has_fixed_rate: plan.rate.is_some(),
        }
    }

    /// Records each reduction, until the task is aborted.
    pub(super) async fn run(self, recorder: Recorder) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let LoadDecision::Reduce(reduction) = self.decide_now(&recorder) {
                recorder.record(Event::LoadReduction(reduction));
            }
        }
    }

    pub(super) fn decide_now(self, recorder: &Recorder) -> LoadDecision {
        let decision = recorder.with_history(|history| Some(self.decide(history, recorder.now())));
        decision.unwrap_or(LoadDecision::Keep)
    }

    fn decide(self, history: &History, now: Micros) -> LoadDecision {
        let window = now.preceding(WINDOW);
        // From the first fault on, a slow cluster gets less load only if the machine is the reason.
        let without_core = history.total_delay(DelaySource::RunQueue, &window);
        let delayed = without_core.max(history.lost_time(&window).length);
        let may_reduce = history.faults.is_empty() || delayed > WINDOW / 2;
        let Some(step) = STEPS.get(history.reductions.len()).filter(|_| may_reduce) else {
            return LoadDecision::Keep;
        };
        let first_sent = history.attempts.first().map_or(now, |first| first.sent);
        let since = history.load_at(now).at.max(first_sent);
        let is_new = now.since(since) < MIN_OBSERVED;
        match median_latency(history, since.max(window.start)) {
            Some(latency) if latency <= self.max_latency => LoadDecision::Keep,
            _ if is_new => LoadDecision::Observe,
            None => LoadDecision::Keep,
            Some(_) => LoadDecision::Reduce(LoadReduction {
                at: now,
                pause: Micros::of(step.pause),
                divisor: if self.has_fixed_rate { 1 } else { step.divisor },
            }),
        }
    }
}

/// The median latency of the produce requests that ended after `since`, without rejected ones, which take no time.
fn median_latency(history: &History, since: Micros) -> Option<Duration> {
    let accepted = history
        .attempts
        .iter()
        .rev()
        .take_while(|attempt| attempt.answered >= since)
        .filter(|attempt| {
            attempt.is_acked()
                || matches!(
                    attempt.outcome,
                    ProduceOutcome::Unknown {
                        code: None | Some(REQUEST_TIMED_OUT),
                        ..
                    }
                )
        });
    chronik_platform::sync_time::median(
        accepted
            .map(|attempt| attempt.answered.since(attempt.sent))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::tests::history_builder::{HistoryBuilder, lost, plain};
    use crate::history::{FaultBegan, FaultKind, FaultNumber, MachineDelay, ProduceAttempt};

    const SECOND: Micros = Micros(1_000_000);

    fn answered_after(ms: u64) -> HistoryBuilder {
        HistoryBuilder::new().send(ProduceAttempt {
            answered: Micros(ms * 1000),
            ..plain(0, 0, lost())
        })
    }

    fn is_reduced(history: HistoryBuilder, now: Micros) -> bool {
        let control = LoadControl {
            max_latency: Duration::from_millis(30),
            has_fixed_rate: false,
        };
        matches!(control.decide(&history.cut(), now), LoadDecision::Reduce(_))
    }

    #[test]
    fn slow_responses_reduce_the_load_once_its_clients_have_started() {
        assert!(is_reduced(answered_after(100), SECOND));
        assert!(!is_reduced(answered_after(10), SECOND));
        assert!(!is_reduced(answered_after(100), Micros(200_000)));
    }

    #[test]
    fn after_a_fault_only_a_busy_machine_reduces_the_load() {
        let kill = FaultBegan {
            at: Micros(0),
            fault: FaultNumber(0),
            kind: FaultKind::Kill,
            nodes: Vec::new(),
            edges: Vec::new(),
        };
        let slow = || answered_after(100).event(Event::FaultBegan(kill.clone()));
        let starved = MachineDelay {
            at: SECOND,
            of: DelaySource::RunQueue,
            length: Micros(800_000),
        };
        assert!(!is_reduced(slow(), SECOND));
        assert!(is_reduced(
            slow().event(Event::MachineDelay(starved)),
            SECOND
        ));
    }
}
