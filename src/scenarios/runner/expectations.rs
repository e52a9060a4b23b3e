//! Records whether a scenario's expectations are met, such as the longest allowed outage. Time
//! limits are extended by the delays of this machine's timers and disk, so that a busy machine does
//! not make the scenario fail.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::scenario_run::ScenarioRun;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::{
    Event, Expectation, ExpectationResult, Micros, ProduceAttempt, millis,
};
use crate::scenarios::machine;
use crate::scenarios::metrics::largest_gap;

/// Length of the timer that is started again and again, to measure how late it fires.
const TIMER: Duration = Duration::from_millis(2);
/// Time limits are extended by the longest delay of a timer, times this number. A record passes
/// through at least this many processes in turn. On a busy machine, each of them can be delayed as
/// long as the timer.
const TURNS: u32 = 5;
/// Number of synced writes that a record may wait for: one that is under way, and then its own.
const SYNCS: u32 = 2;
/// Pause between two synced writes that are measured.
const SYNC_PAUSE: Duration = Duration::from_millis(50);
/// Records sent up to this time after a fault may still be acked without failing
/// [`ScenarioRun::expect_no_acks`].
pub const IN_FLIGHT: Duration = Duration::from_millis(100);

impl ScenarioRun {
    /// Records whether an expectation was met.
    pub fn expect(&self, what: &str, met: Result<(), String>) {
        self.note_expectation(
            what,
            match met {
                Ok(()) => ExpectationResult::Satisfied,
                Err(why) => ExpectationResult::Broken { why },
            },
        );
    }

    /// Records why an expectation could not be checked.
    pub fn not_observed(&self, what: &str, why: String) {
        self.note_expectation(what, ExpectationResult::NotObserved { why });
    }

    fn note_expectation(&self, what: &str, found: ExpectationResult) {
        let (at, what) = (self.now(), what.to_owned());
        self.record(Event::Expectation(Expectation { at, what, found }));
    }

    /// Records a missed deadline as a failed expectation and lets the scenario go on.
    pub fn expect_in_time(&self, waited: Result<(), ScenarioError>) -> Result<(), ScenarioError> {
        match waited {
            Err(ScenarioError::TimedOut { what, within, last }) => {
                let what = format!("{what} within {} s", within.as_secs_f64());
                self.expect(&what, Err(last));
                Ok(())
            }
            other => other,
        }
    }

    /// Expects that no record is acked that was sent more than [`IN_FLIGHT`] after `since`.
    pub fn expect_no_acks(&self, what: &str, since: Micros) {
        let acked: Option<String> = self.context.recorder.with_history(|history| {
            let mut attempts = history.attempts.iter();
            let late = |at: Micros| at.since(since) > IN_FLIGHT;
            // Apache Kafka acks an idempotent retry of a batch that it had committed before.
            let is_old = |retry: &ProduceAttempt| {
                let mut all = history.attempts.iter();
                !self.plan.engine.is_own()
                    && retry.identity.is_some()
                    && all.any(|it| it.values == retry.values && !late(it.sent))
            };
            let ack = attempts.find(|it| it.acked().is_some() && late(it.sent) && !is_old(it));
            ack.map(|ack| format!("{} acked a record sent at {}", ack.broker, ack.sent))
        });
        self.expect(what, acked.map_or(Ok(()), Err));
    }

    /// Sets the measured delays to 0, so that only later delays extend the next time limit. Returns
    /// the current time.
    pub fn reset_delays(&self) -> Micros {
        self.delays.timer_us.store(0, Ordering::Relaxed);
        self.delays.sync_us.store(0, Ordering::Relaxed);
        self.now()
    }

    /// The limit, extended by this machine's delays since [`ScenarioRun::reset_delays`].
    pub fn extended(&self, limit: Duration) -> Duration {
        limit + self.delays.timer() * TURNS + self.delays.sync() * SYNCS
    }

    /// Expects that no partition was without an ack for longer than `limit` after `since`. The
    /// limit is extended by this machine's delays. Another engine has the limit of its file.
    pub fn expect_gap_within(&self, since: Micros, limit: Duration) {
        let limit = self
            .plan
            .engine
            .file()
            .map_or(limit, |file| file.limits.outage);
        let (to, allowed) = (self.now(), self.extended(limit));
        let recorder = &self.context.recorder;
        let largest = recorder.with_history(|history| largest_gap(history, since, to));
        let met = match largest {
            Some(gap) if gap.length() <= allowed => Ok(()),
            Some(gap) => Err(format!(
                "{} have a gap of {:.0} ms from {}; on this machine timers were late by {:.0} ms, and \
                 a synced write took up to {:.0} ms",
                gap.what,
                millis(gap.length()),
                gap.from,
                millis(self.delays.timer()),
                millis(self.delays.sync()),
            )),
            None => Err(String::from("no record was acked")),
        };
        let what = format!("the largest gap is at most {} ms", limit.as_millis());
        self.expect(&what, met);
    }
}

/// Measures the longest delays of this machine's timers and disk. Stops when it is dropped.
#[derive(Debug)]
pub struct MachineDelays {
    timer_us: Arc<AtomicU64>,
    sync_us: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl MachineDelays {
    /// `disk` is a directory on the disk that the nodes write to. It is `None` if chronik-dev does
    /// not run the nodes. Then only timers are measured.
    pub fn watch(disk: Option<PathBuf>) -> Self {
        let (timer_us, sync_us) = (Arc::default(), Arc::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(watch_timers(Arc::clone(&timer_us)));
        if let Some(disk) = disk {
            tasks.spawn(watch_syncs(disk, Arc::clone(&sync_us)));
        }
        Self {
            timer_us,
            sync_us,
            _tasks: tasks,
        }
    }

    fn timer(&self) -> Duration {
        Duration::from_micros(self.timer_us.load(Ordering::Relaxed))
    }

    fn sync(&self) -> Duration {
        Duration::from_micros(self.sync_us.load(Ordering::Relaxed))
    }
}

async fn watch_timers(worst_us: Arc<AtomicU64>) {
    loop {
        let set = Instant::now();
        tokio::time::sleep(TIMER).await;
        let late = set.elapsed().saturating_sub(TIMER);
        worst_us.fetch_max(late.as_micros() as u64, Ordering::Relaxed);
    }
}

/// Measures the longest time of a synced write to `disk`. Stops at the first error: later delays of
/// the disk then do not extend the time limits.
async fn watch_syncs(disk: PathBuf, worst_us: Arc<AtomicU64>) {
    let Ok(file) = machine::unnamed_file(&disk).map(Arc::new) else {
        return;
    };
    loop {
        let file = Arc::clone(&file);
        let took = tokio::task::spawn_blocking(move || machine::sync_once(&file));
        let Ok(Ok(took)) = took.await else { return };
        worst_us.fetch_max(took.as_micros() as u64, Ordering::Relaxed);
        tokio::time::sleep(SYNC_PAUSE).await;
    }
}
