//! Measures the metrics of a scenario from the events of its history.
//!
//! A metric without the necessary events is `None`, never 0. If a duration was measured for several
//! partitions, faults or nodes, the metric is the longest one. If one of them has no end, the
//! metric is `None`, because the others could make the result look too good. This module does not
//! check limits. The checker does.

mod gaps;
mod leadership;
mod node_times;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub use gaps::{
    ClientProgress, ExceptedTime, Gap, OffsetAtTime, allowed_stall_times, is_source_down,
    measure_waits, reached_offsets, readable_offsets, received_records,
};
pub use leadership::stops_node;
use leadership::{Acks, LeaderLoss, leader_losses};
use serde::Serialize;

use super::history::{History, Micros, TopicPartition, millis};

/// The milestone at which the supervisor reports the cluster as ready, as it does to `up`.
pub const FORMED: &str = "formed";
/// The milestone at which a restarted node is in sync again. The event names the node.
pub(crate) const REJOINED: &str = "rejoined";
/// The milestone at the end of an administrative operation that a fault has overlapped.
pub(crate) const OVERLAPPED: &str = "overlapped";

/// A period of the run, for example a measured duration, a fault or the state of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interval {
    pub from: Micros,
    pub to: Micros,
    /// The cause and the affected partition or node, for example `kill node-1, orders-0`.
    pub what: String,
}

impl Interval {
    pub fn length(&self) -> Duration {
        self.to.since(self.from)
    }
}

/// The metrics that could be measured in one run of a scenario.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metrics {
    times: BTreeMap<Metric, Interval>,
    counts: BTreeMap<Metric, u64>,
}

impl Metrics {
    /// Returns when the period that `metric` measures, such as a failover, started and ended. `None` if no such period
    /// was measured.
    pub(crate) fn measured_interval(&self, metric: Metric) -> Option<&Interval> {
        self.times.get(&metric)
    }

    /// The value in the metric's unit: milliseconds or a count. `None` if it was not measured.
    pub fn value(&self, metric: Metric) -> Option<f64> {
        let time = self.times.get(&metric).map(|time| millis(time.length()));
        time.or_else(|| Some(*self.counts.get(&metric)? as f64))
    }
}

/// Computes the metrics of a scenario run, such as the election time and record counts. If an event such as an election
/// happened several times, its longest duration is reported.
pub fn measure(history: &History) -> Metrics {
    let acks = Acks::of(history);
    let losses = leader_losses(history, &acks);
    let (handed_over, failed): (Vec<_>, Vec<_>) =
        losses.iter().partition(|loss| loss.is_handover());
    let outage = |loss: &&LeaderLoss<'_>| {
        // A broker that forwards requests acks at another node without any failover.
        loss.outage(history, &acks)
            .filter(|_| loss.has_new_leader(history))
    };
    let times = [
        (Metric::Formation, node_times::startup_interval(history)),
        (
            Metric::Election,
            longest(losses.iter().map(|loss| loss.election(history))),
        ),
        (Metric::Failover, longest(failed.iter().map(outage))),
        (
            Metric::Rejoin,
            longest(node_times::rejoin_intervals(history)),
        ),
        (Metric::Shutdown, longest(node_times::shutdowns(history))),
        (Metric::HandoverGap, longest(handed_over.iter().map(outage))),
        (Metric::LongestGap, longest_gap(history)),
    ];
    let counts = [
        (Metric::Replicated, records::count_replicated(history)),
        (Metric::Recovered, records::count_surviving(history)),
        (Metric::Topics, node_times::agreed_topic_count(history)),
        (Metric::Consumed, records::count_consumed(history)),
        (Metric::Overlapped, overlapped(history)),
    ];
    Metrics {
        times: seen(times),
        counts: seen(counts),
    }
}

/// Drops the metrics that were not measured.
fn seen<T>(all: impl IntoIterator<Item = (Metric, Option<T>)>) -> BTreeMap<Metric, T> {
    all.into_iter()
        .filter_map(|(metric, value)| Some((metric, value?)))
        .collect()
}

/// Returns the partition and the time interval of each leader election in the history. An interval runs from the fault
/// that hit the old leader until a Metadata response first names a new one. Elections without such a response are left
/// out.
pub fn elections(history: &History) -> Vec<(TopicPartition, Interval)> {
    let losses = leader_losses(history, &Acks::of(history));
    let seen = losses.iter().filter_map(|loss| {
        let election = loss.election(history)?;
        Some((loss.partition, election))
    });
    seen.collect()
}

fn overlapped(history: &History) -> Option<u64> {
    Some(
        history
            .milestones
            .iter()
            .filter(|one| one.what == OVERLAPPED)
            .count() as u64,
    )
    .filter(|count| *count > 0)
}

fn longest_gap(history: &History) -> Option<Interval> {
    measure_waits(history)
        .into_iter()
        .filter_map(|client| client.longest_wait(history))
        .max_by_key(Interval::length)
}

/// Returns the longest duration. `None` if there are no durations, or if one has no end.
fn longest(cases: impl IntoIterator<Item = Option<Interval>>) -> Option<Interval> {
    let all: Option<Vec<_>> = cases.into_iter().collect();
    all?.into_iter().max_by_key(Interval::length)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Metric {
    /// From the first start of a node process to [`FORMED`].
    Formation,
    /// From the fault until a surviving node first names the new leader in a Metadata response.
    Election,
    /// The outage of a partition whose leader failed: from the fault to the new leader's first ack.
    /// If the old leader still acked after the fault, the outage begins with its last ack.
    Failover,
    /// From the start of a restarted node's process until the node is in sync again.
    Rejoin,
    /// From SIGTERM until the process is reaped.
    Shutdown,
    /// The outage of a partition whose leader got SIGTERM, measured like [`Self::Failover`].
    HandoverGap,
    /// The longest time for which a producer, a consumer or a group was not served in a partition.
    LongestGap,
    /// Acked records that every replica returned at the end.
    Replicated,
    /// Acked records that at least one replica returned at the end.
    Recovered,
    /// Topics that every node lists, without internal ones. Not measured if the nodes list different
    /// numbers of topics.
    Topics,
    /// Acked records that each running consumer and group of their topic received.
    Consumed,
    /// Moves, DeleteRecords, CreatePartitions and deletions of topics during which a fault was active.
    Overlapped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Millis,
    Count,
}

impl Metric {
    /// All metrics, in the order in which reports list them.
    pub const ALL: [Self; 12] = [
        Self::Formation,
        Self::Election,
        Self::Rejoin,
        Self::Failover,
        Self::Shutdown,
        Self::HandoverGap,
        Self::LongestGap,
        Self::Replicated,
        Self::Recovered,
        Self::Topics,
        Self::Consumed,
        Self::Overlapped,
    ];

    /// The name in JSON.
    pub fn key(self) -> &'static str {
        match self {
            Self::Formation => "formation_ms",
            Self::Election => "election_ms",
            Self::Failover => "failover_ms",
            Self::Rejoin => "rejoin_ms",
            Self::Shutdown => "shutdown_ms",
            Self::HandoverGap => "handover_gap_ms",
            Self::LongestGap => "longest_gap_ms",
            Self::Replicated => "messages_replicated",
            Self::Recovered => "messages_recovered",
            Self::Topics => "topics",
            Self::Consumed => "messages_consumed",
            Self::Overlapped => "operations_during_faults",
        }
    }

    /// The metric's name in messages and reports, such as `Leader Election Time`.
    pub fn label(self) -> &'static str {
        match self {
            Self::Formation => "Cluster Formation Time",
            Self::Election => "Leader Election Time",
            Self::Failover => "Leader Failover Time",
            Self::Rejoin => "Node Rejoin Time",
            Self::Shutdown => "Graceful Shutdown Time",
            Self::HandoverGap => "Handover Gap",
            Self::LongestGap => "Longest Gap",
            Self::Replicated => "Messages Replicated",
            Self::Recovered => "Messages Recovered",
            Self::Topics => "Metadata Topics Count",
            Self::Consumed => "Messages Consumed",
            Self::Overlapped => "Operations During Faults",
        }
    }

    pub fn unit(self) -> Unit {
        match self {
            Self::Replicated
            | Self::Recovered
            | Self::Topics
            | Self::Consumed
            | Self::Overlapped => Unit::Count,
            _ => Unit::Millis,
        }
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

/// The distribution of a metric over several runs, in the metric's unit.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Distribution {
    pub min: f64,
    pub p50: f64,
    pub p95: f64,
    pub max: f64,
}

impl Distribution {
    /// Computes the distribution of the measured values. `None` if there are no values.
    ///
    /// Each figure is one of the values (nearest rank), without interpolation.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_unstable_by(f64::total_cmp);
        let min = *values.first()?;
        let max = *values.last()?;
        Some(Self {
            min,
            p50: rank(&values, 50),
            p95: rank(&values, 95),
            max,
        })
    }
}

fn rank(sorted: &[f64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted[rank.max(1) - 1]
}
