//! The data of a run's charts: the load in bins of 10 ms, latencies over time, and a row for each
//! node and partition.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_model::NodeId;
use kafka_protocol::ResponseError;

use crate::history::{
    FaultKind, History, LoadClient, Micros, NodeChange, ProduceAttempt, RecordedFault,
    TopicPartition,
};
use crate::metrics::{self, Interval, Metric, Metrics};

/// Time in µs that the detail chart shows before and after the outage and the election.
const AROUND: (u64, u64) = (150_000, 350_000);
/// If the detail chart would cover more time than this, it is left out.
const LONGEST_DETAIL: Duration = Duration::from_secs(3);
/// The load chart counts records in bins of this width in µs.
pub(super) const BIN: u64 = 10_000;
/// Maximum number of bins in the load chart, for a run of one hour.
const MAX_BINS: usize = 360_000;
/// Approximate maximum number of windows in the latency chart. A longer run has wider windows.
const WINDOWS: u64 = 240;
/// Minimum width of a window in the latency chart, in µs.
const NARROWEST: u64 = 50_000;
/// Maximum number of partitions that have a row in the timeline.
const MAX_LEADERS: usize = 9;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderChange {
    pub at: Micros,
    pub what: String,
}

#[derive(Debug, Clone)]
pub struct TimelineData {
    /// From the start of the run to shortly after the last event.
    pub whole: Interval,
    /// The time range of an additional chart that shows an outage and an election in detail.
    pub detail: Option<Interval>,
    pub load: LoadSeries,
    pub faults: Vec<Interval>,
    pub elections: Vec<Interval>,
    pub changes: Vec<LeaderChange>,
    pub nodes: Vec<TimelineRow>,
    pub leaders: Vec<TimelineRow>,
    /// Number of partitions that are left out of `leaders`, which has at most [`MAX_LEADERS`]
    /// rows.
    pub more_leaders: usize,
    /// A node's index in this list selects its color.
    pub palette: Vec<NodeId>,
}

impl TimelineData {
    /// Extracts the data for a run's timeline charts: load, faults, elections, node states and leaders.
    pub(crate) fn from_history(history: &History, metrics: &Metrics) -> Self {
        let brokers = history.attempts.iter().map(|attempt| attempt.broker);
        let mut palette: Vec<NodeId> = brokers.chain(history.header.nodes.clone()).collect();
        palette.sort_unstable();
        palette.dedup();
        let load = LoadSeries::of(history, &palette);
        let changes = changes(history);
        let whole = whole(history, &load, &changes);
        let elections = metrics::elections(history);
        let (leaders, more_leaders) = leaders(history, &elections, whole.to);
        let faults = history.faults.iter().map(|fault| Interval {
            from: fault.began.at,
            to: fault.ended.unwrap_or(whole.to),
            what: fault.to_string(),
        });
        // After a fault, the elections of all affected partitions begin at the same time. Keep only
        // the longest.
        let mut elections: Vec<Interval> = elections.into_iter().map(|(_, one)| one).collect();
        elections.sort_by_key(|one| (one.from, std::cmp::Reverse(one.to)));
        elections.dedup_by_key(|one| one.from);
        Self {
            detail: detail(metrics, &whole),
            faults: faults.collect(),
            elections,
            nodes: nodes(history, whole.to),
            leaders,
            more_leaders,
            changes,
            load,
            whole,
            palette,
        }
    }
}

fn whole(history: &History, load: &LoadSeries, changes: &[LeaderChange]) -> Interval {
    let faults = history
        .faults
        .iter()
        .map(|fault| fault.ended.unwrap_or(fault.began.at));
    let nodes = history.nodes.iter().map(|event| event.at);
    let changes = changes.iter().map(|change| change.at);
    let load = Micros(load.missed.len() as u64 * BIN);
    let last = faults
        .chain(nodes)
        .chain(changes)
        .chain([load])
        .max()
        .unwrap_or_default()
        .0
        .max(BIN);
    Interval {
        from: Micros(0),
        to: Micros(last + last / 50),
        what: String::from("the whole run"),
    }
}

/// The time range of the detail chart. It includes the outage and the election, which can be far
/// apart on a busy machine. `None` if nothing was measured or the range is too long.
fn detail(metrics: &Metrics, whole: &Interval) -> Option<Interval> {
    let wanted = [Metric::Failover, Metric::HandoverGap, Metric::Election];
    let gap = wanted
        .into_iter()
        .find_map(|metric| metrics.measured_interval(metric))?;
    let election = metrics.measured_interval(Metric::Election).unwrap_or(gap);
    let from = gap.from.min(election.from).0.saturating_sub(AROUND.0);
    let to = gap.to.max(election.to).0 + AROUND.1;
    let detail = Interval {
        from: Micros(from),
        to: Micros(to).min(whole.to),
        what: format!("change of leader ({})", gap.what),
    };
    let length = detail.length();
    (length <= LONGEST_DETAIL && length * 2 < whole.length()).then_some(detail)
}

/// Latencies of the records that were due in one window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LatencyWindow {
    /// The middle of the window.
    pub at: Micros,
    pub p50: Duration,
    pub p99: Duration,
    pub max: Duration,
}

#[derive(Debug, Clone, Default)]
pub struct LoadSeries {
    /// Records acked in each bin. The rows are the brokers of [`TimelineData::palette`].
    pub acked: Vec<Vec<u32>>,
    /// Records that were not acked, by the bin in which their produce request ended.
    pub missed: Vec<u32>,
    /// Latency from the intended send time to the ack, for each window in which records were due.
    pub latencies: Vec<LatencyWindow>,
}

impl LoadSeries {
    fn of(history: &History, palette: &[NodeId]) -> Self {
        let bins = history
            .attempts
            .iter()
            .map(|attempt| attempt.answered.0)
            .max()
            .map_or(0, |last| (last / BIN) as usize + 1)
            .min(MAX_BINS);
        let mut load = Self {
            acked: vec![vec![0; bins]; palette.len()],
            missed: vec![0; bins],
            latencies: latencies(history),
        };
        for attempt in charted_attempts(history) {
            let bin = (attempt.answered.0 / BIN) as usize;
            let place = palette.binary_search(&attempt.broker);
            let row = match (attempt.is_acked(), place) {
                (true, Ok(place)) => &mut load.acked[place],
                _ => &mut load.missed,
            };
            if let Some(count) = row.get_mut(bin) {
                *count = count.saturating_add(attempt.values.1);
            }
        }
        load
    }

    /// The number of records that all brokers acked in one time bin.
    pub fn total(&self, bin: usize) -> u32 {
        self.acked.iter().map(|row| row[bin]).sum()
    }
}

/// Some producers stay with one broker, to provoke a wrong ack. Followers refuse them throughout a healthy run, so the
/// chart omits these refusals. Such a producer has no span.
fn charted_attempts(history: &History) -> impl Iterator<Item = &ProduceAttempt> {
    let producers = history.spans.iter().filter_map(|span| match span.client {
        LoadClient::Producer { id, .. } => Some(id),
        _ => None,
    });
    let seeking_the_leader: BTreeSet<_> = producers.collect();
    history.attempts.iter().filter(move |attempt| {
        seeking_the_leader.contains(&attempt.client)
            || attempt.code() != Some(ResponseError::NotLeaderOrFollower.code())
    })
}

fn latencies(history: &History) -> Vec<LatencyWindow> {
    let mut samples: Vec<(Micros, Duration, u32)> = history
        .attempts
        .iter()
        .filter(|attempt| attempt.is_acked())
        .map(|attempt| {
            let latency = attempt.answered.since(attempt.intended);
            (attempt.intended, latency, attempt.values.1)
        })
        .collect();
    samples.sort_unstable();
    let (Some(first), Some(last)) = (samples.first(), samples.last()) else {
        return Vec::new();
    };
    let width = ((last.0.0 - first.0.0) / WINDOWS).max(NARROWEST);
    let windows = samples.chunk_by(|a, b| a.0.0 / width == b.0.0 / width);
    windows.map(|window| latency(window, width)).collect()
}

fn latency(window: &[(Micros, Duration, u32)], width: u64) -> LatencyWindow {
    let mut sorted: Vec<(Duration, u32)> = window.iter().map(|one| (one.1, one.2)).collect();
    sorted.sort_unstable();
    let all: u64 = sorted.iter().map(|one| u64::from(one.1)).sum();
    let percentile = |percent: u64| {
        let rank = (all * percent).div_ceil(100);
        let mut seen = 0;
        let found = sorted.iter().find(|one| {
            seen += u64::from(one.1);
            seen >= rank
        });
        found.map_or(Duration::ZERO, |one| one.0)
    };
    LatencyWindow {
        at: Micros(window[0].0.0 / width * width + width / 2),
        p50: percentile(50),
        p99: percentile(99),
        max: percentile(100),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimelineState {
    Up,
    /// A node that has started but is not ready.
    Starting,
    /// A node that is running but affected by a fault.
    Broken,
    LedBy(NodeId),
    /// A partition without a leader.
    Electing,
}

/// A node or a partition, with its states over time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimelineRow {
    pub name: String,
    pub spans: Vec<(TimelineState, Interval)>,
}

fn span(
    state: TimelineState,
    from: Micros,
    to: Micros,
    what: impl Into<String>,
) -> (TimelineState, Interval) {
    let what = what.into();
    (state, Interval { from, to, what })
}

/// One row for each node: when it was starting or up, and the faults while it was running.
fn nodes(history: &History, end: Micros) -> Vec<TimelineRow> {
    let rows = history.header.nodes.iter().map(|node| {
        let mut spans = node_states(history, *node, end);
        let faults = history.faults.iter().filter(|fault| hits(fault, *node));
        spans.extend(faults.map(|fault| {
            let ended = fault.ended.unwrap_or(end);
            let kind = fault.began.kind.to_string();
            span(TimelineState::Broken, fault.began.at, ended, kind)
        }));
        TimelineRow {
            name: node.to_string(),
            spans,
        }
    });
    rows.collect()
}

fn node_states(history: &History, node: NodeId, end: Micros) -> Vec<(TimelineState, Interval)> {
    let mut events: Vec<_> = history
        .nodes
        .iter()
        .filter(|event| event.node == node)
        .collect();
    events.sort_by_key(|event| event.at);
    // If the cluster was already running, its nodes have no `Spawned` event and were up from the
    // start.
    let began_up = events
        .first()
        .is_none_or(|first| !matches!(first.change, NodeChange::Spawned { .. }));
    let mut now = began_up.then_some((TimelineState::Up, Micros(0), "up"));
    let mut spans = Vec::new();
    for event in events {
        // A node may report more than once that it is ready. Only the first report matters.
        if event.change == NodeChange::Ready && matches!(now, Some((TimelineState::Up, ..))) {
            continue;
        }
        spans.extend(now.map(|(state, since, word)| span(state, since, event.at, word)));
        now = match event.change {
            NodeChange::Spawned { .. } => Some((TimelineState::Starting, event.at, "starting")),
            NodeChange::Ready => Some((TimelineState::Up, event.at, "up")),
            NodeChange::Exited { .. } => None,
        };
    }
    spans.extend(now.map(|(state, since, word)| span(state, since, end, word)));
    spans
}

/// Whether a fault affects a node without stopping it.
fn hits(fault: &RecordedFault, node: NodeId) -> bool {
    let began = &fault.began;
    match began.kind {
        // During these faults the node is down, which its row already shows as a gap.
        FaultKind::Kill
        | FaultKind::Stop
        | FaultKind::DiskLoss
        | FaultKind::DiskDamage
        | FaultKind::PowerLoss => false,
        FaultKind::Cut | FaultKind::Slow if began.nodes.is_empty() => {
            has_most_edges(&began.edges, node)
        }
        FaultKind::Pause
        | FaultKind::Cut
        | FaultKind::Slow
        | FaultKind::DiskFull
        | FaultKind::DiskSlow
        | FaultKind::Client => began.nodes.contains(&node),
    }
}

/// Whether a node has the most links among those that a fault affects. If the fault names only
/// links, this node is its target.
fn has_most_edges(edges: &[(NodeId, NodeId)], node: NodeId) -> bool {
    let touched = |node: NodeId| {
        edges
            .iter()
            .filter(|(a, b)| *a == node || *b == node)
            .count()
    };
    let most = edges
        .iter()
        .flat_map(|(a, b)| [*a, *b])
        .map(touched)
        .max()
        .unwrap_or(0);
    most > 0 && touched(node) == most
}

/// The leaders of a partition, each with the time at which its epoch was first reported.
fn leaders_of(history: &History, partition: TopicPartition) -> Vec<(Micros, i32, NodeId)> {
    let mut leaders: Vec<_> = history
        .metadata_of(partition)
        .filter_map(|(response, seen)| Some((response.at, seen.epoch, seen.leader?)))
        .collect();
    leaders.sort_by_key(|(at, ..)| *at);
    let mut newest = None;
    leaders.retain(|(_, epoch, _)| {
        let newer = newest.is_none_or(|newest| *epoch > newest);
        newest = newest.max(Some(*epoch));
        newer
    });
    leaders
}

/// Every change of a partition's leader to another node.
fn changes(history: &History) -> Vec<LeaderChange> {
    let mut changes: Vec<LeaderChange> = history
        .partitions()
        .flat_map(|partition| {
            let name = history.name_of(partition);
            let leaders = leaders_of(history, partition);
            let changes = leaders
                .windows(2)
                .filter(|pair| pair[0].2 != pair[1].2)
                .map(|pair| {
                    let (.., old) = pair[0];
                    let (at, epoch, new) = pair[1];
                    let what = format!("{name}: {old} → {new}, epoch {epoch}");
                    LeaderChange { at, what }
                });
            changes.collect::<Vec<_>>()
        })
        .collect();
    changes.sort_by(|a, b| (a.at, &a.what).cmp(&(b.at, &b.what)));
    changes
}

/// The rows of the partitions under load, and the number of partitions that are not shown.
fn leaders(
    history: &History,
    elections: &[(TopicPartition, Interval)],
    end: Micros,
) -> (Vec<TimelineRow>, usize) {
    let mut loaded: Vec<_> = history.attempts.iter().map(|one| one.partition).collect();
    loaded.sort_unstable();
    loaded.dedup();
    let mut rows: Vec<TimelineRow> = loaded
        .into_iter()
        .filter_map(|partition| {
            let leaders = leaders_of(history, partition);
            leaders.first()?;
            let ends = leaders.iter().skip(1).map(|next| next.0).chain([end]);
            let led = leaders
                .iter()
                .zip(ends)
                .map(|((since, epoch, leader), until)| {
                    let what = format!("{leader} leads in epoch {epoch}");
                    span(TimelineState::LedBy(*leader), *since, until, what)
                });
            let electing = elections
                .iter()
                .filter(|(of, _)| *of == partition)
                .map(|(_, one)| span(TimelineState::Electing, one.from, one.to, "no leader"));
            Some(TimelineRow {
                name: history.name_of(partition),
                spans: led.chain(electing).collect(),
            })
        })
        .collect();
    let left_out = rows.len().saturating_sub(MAX_LEADERS);
    rows.truncate(MAX_LEADERS);
    (rows, left_out)
}
