//! The delays of the machine, and whether they explain a missed time limit.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use chronik_model::defaults::{
    DELAY_COUNTS_FOR, DELAYED_PROCESSES, DELAYED_SYNCS, TOLERATED_DELAY,
};
use serde::{Deserialize, Serialize};

use super::{History, Micros, millis};

/// A delay of the machine that runs the scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineDelay {
    /// When the delay ended.
    pub at: Micros,
    pub of: DelaySource,
    pub length: Micros,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DelaySource {
    /// A timer fired late.
    Timer,
    /// A synced write to the nodes' disk.
    Sync,
    /// A thread of a node, the supervisor or the clients could have run, but had no core.
    RunQueue,
    /// A CPU limit has stopped the control group.
    Throttling,
    /// A thread was blocked by the disk.
    Disk,
    /// The nodes themselves used all cores. Waits for a core in this time are not the machine's fault.
    BusyNodes,
}

/// Returns how much to extend the time limit of a waiting client, so that a slow test machine does not fail the
/// scenario. `delays` lists the machine's late timers and slow disk syncs; only those during `wait_period` or at most
/// `DELAY_COUNTS_FOR` before it count.
pub fn time_limit_extension(delays: &[MachineDelay], wait_period: &Range<Micros>) -> Duration {
    let longest = |source| {
        let overlapping = delays.iter().filter(|delay| {
            delay.of == source
                && wait_period.start.since(delay.at) <= DELAY_COUNTS_FOR
                && delay.at.since(wait_period.end) <= delay.length.duration()
        });
        overlapping
            .map(|delay| delay.length.duration())
            .max()
            .unwrap_or_default()
    };
    longest(DelaySource::Timer) * DELAYED_PROCESSES + longest(DelaySource::Sync) * DELAYED_SYNCS
}

/// The clients put less load on the cluster from this time on, because it did not carry more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReduction {
    pub at: Micros,
    /// What each client adds to the time between two of its requests.
    pub pause: Micros,
    /// The records a second are divided by this.
    pub divisor: u8,
}

impl Default for LoadReduction {
    fn default() -> Self {
        Self {
            at: Micros(0),
            pause: Micros(0),
            divisor: 1,
        }
    }
}

/// The time that the machine has taken from a period, for one reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostTime {
    pub source: DelaySource,
    pub length: Duration,
}

/// How a wait compares with its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timeliness {
    InTime,
    /// Without the delays of the machine, it might have kept the limit.
    Explained(LostTime),
    Late(LostTime),
}

impl History {
    /// The load at a time.
    pub(crate) fn load_at(&self, at: Micros) -> LoadReduction {
        let earlier = self.reductions.iter().rfind(|reduction| reduction.at <= at);
        earlier.copied().unwrap_or_default()
    }

    /// The part of a period that the delays of one source took.
    pub(crate) fn total_delay(&self, source: DelaySource, period: &Range<Micros>) -> Duration {
        let overlap = |delay: &MachineDelay| {
            let began = Micros(delay.at.0.saturating_sub(delay.length.0));
            delay.at.min(period.end).since(began.max(period.start))
        };
        let total = self
            .delays
            .iter()
            .filter(|delay| delay.of == source)
            .map(overlap)
            .fold(Duration::ZERO, Duration::saturating_add);
        total.min(period.end.since(period.start))
    }

    /// The source of delays that took most of a period, without the waits that the nodes cause themselves. Sources are not
    /// added up, because they often measure the same delay.
    pub(crate) fn lost_time(&self, period: &Range<Micros>) -> LostTime {
        use DelaySource::{BusyNodes, Disk, RunQueue, Sync, Throttling, Timer};
        let left_to_others = period
            .end
            .since(period.start)
            .saturating_sub(self.total_delay(BusyNodes, period));
        let totals = [Timer, Sync, Disk, Throttling, RunQueue].map(|source| {
            let total = self.total_delay(source, period);
            let length = match source {
                Timer | RunQueue => total.min(left_to_others),
                _ => total,
            };
            LostTime { source, length }
        });
        let longest = totals.into_iter().max_by_key(|lost| lost.length);
        longest.expect("there are sources")
    }

    /// Judges a wait that has ended.
    pub(crate) fn timeliness(&self, wait: &Range<Micros>, limit: Duration) -> Timeliness {
        let excess = wait.end.since(wait.start).saturating_sub(limit);
        let extension = time_limit_extension(&self.delays, wait);
        let lost = self.lost_time(wait);
        if excess <= extension.min(limit.max(TOLERATED_DELAY)) {
            Timeliness::InTime
        } else if excess <= extension + lost.length {
            Timeliness::Explained(lost)
        } else {
            Timeliness::Late(lost)
        }
    }

    /// The delays that explain why a wait was given up; `None` unless they took three quarters of it. A healthy cluster
    /// needs a small part of each deadline, and on two quiet cores its own threads wait for half of the time.
    pub(crate) fn excuse_for_deadline(&self, wait: &Range<Micros>) -> Option<LostTime> {
        let lost = self.lost_time(wait);
        let delayed = lost.length.max(time_limit_extension(&self.delays, wait));
        (!wait.is_empty() && delayed > wait.end.since(wait.start) * 3 / 4).then_some(lost)
    }

    /// The delays that explain why the run was given up before `wait`. Its nodes may still have been starting then.
    pub(crate) fn excuse_for_end_before(&self, wait: &Range<Micros>) -> Option<LostTime> {
        let ending = self
            .ending_expectation()
            .filter(|ending| ending.at <= wait.start && !wait.is_empty())?;
        self.excuse_for_deadline(&(ending.began?..ending.at))
    }
}

impl LostTime {
    /// The reason for an unknown result. `missed` describes the limit that was missed.
    pub fn explain(self, missed: &str) -> String {
        format!("the machine was too slow to judge, with {self}: {missed}")
    }
}

impl fmt::Display for LostTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.source {
            DelaySource::Timer => "late timers",
            DelaySource::Sync | DelaySource::Disk => "waits for the disk",
            DelaySource::RunQueue => "waits for a core",
            DelaySource::Throttling => "CPU throttling",
            DelaySource::BusyNodes => "nodes that used all cores",
        };
        write!(f, "{:.0} ms of {what}", millis(self.length))
    }
}
