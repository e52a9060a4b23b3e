//! Computes a node's figures from a series of scrapes.
//!
//! Rates compare the first and the last scrape since the node's last start. Latencies cover the
//! operations between these two scrapes. If there were none, latencies cover all operations since
//! the node's start; [`LatencyScope`] says which. An unknown value is `None`, never 0.

use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::json;

use super::histogram::Quantile;
use super::scrape::{LabelFilter, Scrape};

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TimedScrape {
    /// Time since the start of the measurement.
    pub at: Duration,
    pub scrape: Scrape,
}

/// A node's figures. The fields have the same names in the JSON output.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct NodeFigures {
    #[serde(skip)]
    pub ready: bool,
    pub role: Option<String>,
    pub term: Option<f64>,
    /// Partitions with a replica on this node.
    pub partitions: usize,
    /// Partitions that this node leads.
    pub led: usize,
    /// Partitions whose replica on this node may have lost entries, and recovers them from its
    /// peers.
    pub repairing: usize,
    /// Records that this node's replicas still lack; `None` if a partition has no leader.
    pub lag_records: Option<f64>,
    /// Produce requests and appended bytes.
    pub produce: OperationFigures,
    /// Fetch requests and sent bytes. Latencies include the time that consumers wait for records.
    pub fetch: OperationFigures,
    /// Syncs of the write-ahead log and written bytes.
    pub sync: OperationFigures,
    pub cpu_percent: Option<f64>,
    pub memory_bytes: Option<f64>,
    pub open_files: Option<f64>,
    /// Leader changes in all Raft groups of this node since its start.
    pub leader_changes: Option<f64>,
    pub candidacies: Option<f64>,
    pub elections_won: Option<f64>,
}

/// Throughput and latency of one kind of operation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct OperationFigures {
    pub bytes_per_s: Option<f64>,
    pub per_s: Option<f64>,
    /// Bytes per second between each scrape and the next.
    pub course_bytes_per_s: Vec<f64>,
    /// `None` if there was no operation since the node's start.
    #[serde(rename = "latency_ms")]
    pub latency: Option<Latency>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Latency {
    /// In seconds.
    pub p50: Quantile,
    /// In seconds.
    pub p99: Quantile,
    /// Number of operations in each histogram bucket.
    pub counts: Vec<f64>,
    pub over: LatencyScope,
}

/// The time that a latency covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LatencyScope {
    Window,
    /// The latency covers all operations since the node's start, because there was none during the
    /// measurement.
    SinceStart,
}

/// Metric names and labels of one kind of operation.
struct Source<'a> {
    bytes: &'static str,
    latency: &'static str,
    labels: &'a [LabelFilter<'a>],
}

const PRODUCE: Source<'static> = Source {
    bytes: "chronik_produced_bytes_total",
    latency: "chronik_request_seconds",
    labels: &[("api", "Produce")],
};
const FETCH: Source<'static> = Source {
    bytes: "chronik_fetched_bytes_total",
    latency: "chronik_request_seconds",
    labels: &[("api", "Fetch")],
};
const SYNC: Source<'static> = Source {
    bytes: "chronik_wal_bytes_total",
    latency: "chronik_wal_sync_seconds",
    labels: &[],
};

/// Computes a node's state, rates and latencies from its scrapes (oldest first) since its last start. `None` if
/// there are no scrapes.
pub(crate) fn digest(scrapes: &[TimedScrape]) -> Option<NodeFigures> {
    let incarnation = since_last_start(scrapes);
    let now = &incarnation.last()?.scrape;
    let number = |name| now.sum(name, &[]);
    let partitions = now.count("chronik_partition_role", &[("role", "leader")]);
    let cpu = rate(incarnation, "process_cpu_seconds_total");
    Some(NodeFigures {
        ready: number("chronik_ready") == Some(1.0),
        role: now
            .active_label_value("chronik_metadata_role", "role")
            .map(str::to_owned),
        term: number("chronik_metadata_term"),
        partitions,
        led: in_role(now, "leader"),
        repairing: in_role(now, "repairing"),
        lag_records: lag(now, partitions),
        produce: operation_figures(incarnation, &PRODUCE),
        fetch: operation_figures(incarnation, &FETCH),
        sync: operation_figures(incarnation, &SYNC),
        cpu_percent: cpu.map(|share| rounded(share * 100.0)),
        memory_bytes: number("process_resident_memory_bytes"),
        open_files: number("process_open_fds"),
        leader_changes: number("chronik_leader_changes_total"),
        candidacies: number("chronik_candidacies_total"),
        elections_won: number("chronik_elections_won_total"),
    })
}

fn in_role(now: &Scrape, role: &str) -> usize {
    now.sum("chronik_partition_role", &[("role", role)])
        .unwrap_or(0.0) as usize
}

fn lag(now: &Scrape, partitions: usize) -> Option<f64> {
    const LAG: &str = "chronik_partition_lag_records";
    if now.count(LAG, &[]) < partitions {
        return None;
    }
    now.sum(LAG, &[]).or(Some(0.0))
}

/// The scrapes since the node's last start, which reset its counters.
fn since_last_start(shots: &[TimedScrape]) -> &[TimedScrape] {
    let start_time = |shot: &TimedScrape| shot.scrape.sum("process_start_time_seconds", &[]);
    let Some(last) = shots.last().map(start_time) else {
        return shots;
    };
    let earlier = shots.iter().rposition(|shot| start_time(shot) != last);
    &shots[earlier.map_or(0, |at| at + 1)..]
}

/// Increase of a counter per second.
fn rate(incarnation: &[TimedScrape], name: &str) -> Option<f64> {
    let first = incarnation.first()?;
    let last = incarnation.last()?;
    between(first, last, |scrape| scrape.sum(name, &[]))
}

fn between(
    one: &TimedScrape,
    other: &TimedScrape,
    number: impl Fn(&Scrape) -> Option<f64>,
) -> Option<f64> {
    let seconds = other.at.saturating_sub(one.at).as_secs_f64();
    let grown = number(&other.scrape)? - number(&one.scrape)?;
    (seconds > 0.0 && grown >= 0.0).then(|| grown / seconds)
}

fn operation_figures(incarnation: &[TimedScrape], source: &Source<'_>) -> OperationFigures {
    let count = |scrape: &Scrape| {
        let histogram = scrape.histogram(source.latency, source.labels)?;
        Some(histogram.count())
    };
    let ends = incarnation.first().zip(incarnation.last());
    let course = incarnation
        .windows(2)
        .filter_map(|pair| between(&pair[0], &pair[1], |scrape| scrape.sum(source.bytes, &[])));
    OperationFigures {
        bytes_per_s: rate(incarnation, source.bytes).map(rounded),
        per_s: ends
            .and_then(|(first, last)| between(first, last, count))
            .map(rounded),
        course_bytes_per_s: course.map(rounded).collect(),
        latency: ends.and_then(|(first, last)| latency(first, last, source)),
    }
}

fn latency(first: &TimedScrape, last: &TimedScrape, source: &Source<'_>) -> Option<Latency> {
    let histogram = |scrape: &TimedScrape| scrape.scrape.histogram(source.latency, source.labels);
    let all = histogram(last)?;
    let recent = histogram(first).and_then(|earlier| all.since(&earlier));
    let (histogram, over) = match recent {
        Some(recent) if recent.count() > 0.0 => (recent, LatencyScope::Window),
        _ => (all, LatencyScope::SinceStart),
    };
    Some(Latency {
        p50: histogram.quantile(0.5)?,
        p99: histogram.quantile(0.99)?,
        counts: histogram.counts(),
        over,
    })
}

fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

impl Serialize for Latency {
    /// A quantile above the largest finite bucket bound is written as that bound, as in Prometheus,
    /// and listed in the JSON field `exceeds`.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ms = |quantile| match quantile {
            Quantile::About(seconds) | Quantile::MoreThan(seconds) => rounded(seconds * 1e3),
        };
        let exceeds = [("p50", self.p50), ("p99", self.p99)]
            .into_iter()
            .filter(|(_, quantile)| matches!(quantile, Quantile::MoreThan(_)));
        let over = match self.over {
            LatencyScope::Window => "window",
            LatencyScope::SinceStart => "life",
        };
        json!({
            "p50": ms(self.p50),
            "p99": ms(self.p99),
            "exceeds": exceeds.map(|(name, _)| name).collect::<Vec<_>>(),
            "over": over,
        })
        .serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{three_scrapes, timed_scrape};
    use super::*;

    #[test]
    fn rates_and_latencies_are_computed_from_the_differences_between_scrapes() {
        let figures = digest(&three_scrapes()).unwrap();
        assert!(figures.ready);
        assert_eq!(figures.role.as_deref(), Some("leader"));
        assert_eq!((figures.led, figures.partitions), (1, 2));
        assert_eq!(figures.lag_records, Some(7.0));
        assert_eq!(figures.produce.bytes_per_s, Some(1000.0));
        assert_eq!(figures.produce.course_bytes_per_s, [1500.0, 500.0]);
        assert_eq!(figures.produce.per_s, Some(5.0));
        let latency = figures.produce.latency.unwrap();
        assert_eq!(latency.over, LatencyScope::Window);
        assert_eq!(latency.counts, [0.0, 10.0, 0.0]);
        let Quantile::About(p50) = latency.p50 else {
            panic!("{latency:?}");
        };
        assert!((p50 - 0.0055).abs() < 1e-9, "{p50}");
        assert_eq!(figures.cpu_percent, Some(25.0));
        assert_eq!(figures.leader_changes, Some(9.0));
    }

    #[test]
    fn the_metrics_command_shows_the_latency_since_startup_if_there_are_no_recent_requests() {
        let figures = digest(&three_scrapes()).unwrap();
        let fetch = figures.fetch.latency.unwrap();
        assert_eq!(fetch.over, LatencyScope::SinceStart);
        assert_eq!(figures.fetch.per_s, Some(0.0));
        assert_eq!(figures.sync.latency, None, "there never was a sync");
    }

    #[test]
    fn rates_ignore_scrapes_from_before_a_restart() {
        let mut shots = three_scrapes();
        shots.push(timed_scrape(
            3.0,
            "process_start_time_seconds 500\nchronik_produced_bytes_total 5\n",
        ));
        let figures = digest(&shots).unwrap();
        assert_eq!(figures.produce.bytes_per_s, None, "one scrape has no rate");
        shots.push(timed_scrape(
            4.0,
            "process_start_time_seconds 500\nchronik_produced_bytes_total 9\n",
        ));
        let figures = digest(&shots).unwrap();
        assert_eq!(figures.produce.bytes_per_s, Some(4.0));
        assert_eq!(figures.produce.course_bytes_per_s, [4.0]);
        assert!(!figures.ready, "a missing metric counts as not ready");
    }

    #[test]
    fn lag_is_not_reported_for_a_partition_without_a_leader() {
        let shots = [timed_scrape(
            0.0,
            "chronik_partition_role{topic=\"a\",partition=\"0\",role=\"leader\"} 0\n",
        )];
        assert_eq!(digest(&shots).unwrap().lag_records, None);
        assert_eq!(digest(&[]), None);
    }
}
