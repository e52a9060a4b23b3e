//! The data of the timeline in the HTML report. `timeline.js` draws it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_model::millis;
use chronik_supervisor::traffic::{FaultPeriod, IncidentKind, Traffic};
use serde::Serialize;

use super::ApplicationReport;
use super::format::{fault_clause, format_seconds};
use crate::Recording;

/// The timeline shows this many clients, those with the most records.
const MAX_CLIENTS: usize = 12;
/// The times of a row are rounded until it has at most this many points. That bounds the size of the page.
const MAX_POINTS: usize = 10_000;
/// The finest unit of time.
const MIN_UNIT: Duration = Duration::from_micros(100);

/// All times are milliseconds since the start of the cluster.
#[derive(Serialize)]
pub(super) struct Timeline {
    end: f64,
    rows: Vec<Row>,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
enum Row {
    Heading {
        name: String,
    },
    /// Periods and single events, each with a text.
    Spans {
        name: &'static str,
        color: &'static str,
        spans: Vec<Span>,
    },
    /// Each point is a time and a number of records or requests.
    Counts {
        name: &'static str,
        color: &'static str,
        points: Vec<(f64, i64)>,
    },
    /// Each point is a time and the change of the level.
    Level {
        name: &'static str,
        color: &'static str,
        points: Vec<(f64, i64)>,
    },
}

#[derive(Serialize)]
struct Span {
    from: f64,
    to: f64,
    text: String,
}

impl Timeline {
    pub(super) fn of(report: &ApplicationReport) -> Self {
        let recording = &report.recording;
        let traffic = &recording.traffic;
        let rounds = recording
            .crash_test
            .iter()
            .flat_map(|test| &test.rounds)
            .filter(|result| !result.took.is_zero());
        let rounds =
            rounds.map(|result| Span::new(result.began, result.took, result.round.to_string()));
        let mut rows = Vec::from_iter(spans("rounds", "up", rounds));
        rows.extend(spans(
            "faults",
            "bad",
            traffic
                .faults
                .iter()
                .map(|period| fault_span(traffic, period)),
        ));
        rows.extend(points(lag_changes(recording)).map(|points| Row::Level {
            name: "lag",
            color: "c6",
            points,
        }));
        if recording.crash_test.is_some() {
            rows.extend(client_rows("Service", traffic, |_| true));
            let requests = recording
                .service
                .requests
                .iter()
                .map(|request| (request.sent, 1));
            rows.extend(counts("dependency", "c3", requests));
        } else {
            let mut clients: Vec<_> = report
                .clients
                .iter()
                .enumerate()
                .filter(|(_, client)| client.is_active())
                .collect();
            clients.sort_by_key(|(_, client)| Reverse(client.produced + client.consumed));
            for (index, summary) in clients.into_iter().take(MAX_CLIENTS) {
                rows.extend(client_rows(&summary.client_id, traffic, |client| {
                    client == index
                }));
            }
        }
        Self {
            end: millis(traffic.now),
            rows,
        }
    }
}

impl Span {
    fn new(from: Duration, length: Duration, text: String) -> Self {
        Self {
            from: millis(from),
            to: millis(from.saturating_add(length)),
            text,
        }
    }
}

/// Describes a fault, with its length and the election that it has caused.
pub(super) fn describe_fault_period(period: &FaultPeriod) -> String {
    let mut text = fault_clause(&period.fault).unwrap_or_else(|| period.fault.to_string());
    let ended = period.ended.filter(|_| !period.fault.is_instant());
    text.extend(ended.map(|ended| {
        format!(
            ", for {}",
            format_seconds(ended.saturating_sub(period.began))
        )
    }));
    text.extend(
        period
            .election
            .map(|took| format!("; new leader after {}", format_seconds(took))),
    );
    text
}

fn fault_span(traffic: &Traffic, period: &FaultPeriod) -> Span {
    let length = period
        .ended
        .unwrap_or(traffic.now)
        .saturating_sub(period.began);
    Span::new(period.began, length, describe_fault_period(period))
}

fn client_rows(
    name: &str,
    traffic: &Traffic,
    is_own: impl Fn(usize) -> bool,
) -> impl Iterator<Item = Row> {
    let fetched = traffic.fetches.iter().filter(|fetch| is_own(fetch.client));
    let acked = traffic
        .batches
        .iter()
        .filter(|batch| is_own(batch.client) && batch.acked_offset().is_some());
    let commits = traffic
        .commits
        .iter()
        .filter(|commit| is_own(commit.client));
    let incidents = traffic
        .incidents
        .iter()
        .filter(|incident| is_own(incident.client));
    let event = |at, text| Span::new(at, Duration::ZERO, text);
    let errors = incidents
        .clone()
        .filter_map(|incident| match incident.kind {
            IncidentKind::Error(api, code) => Some(event(
                incident.at,
                format!("{api:?}: {}", ErrorCode(code).name()),
            )),
            IncidentKind::NoResponse => Some(event(incident.at, "Produce: no response".into())),
            IncidentKind::Rebalance => None,
        });
    let rebalances = incidents.filter(|incident| incident.kind == IncidentKind::Rebalance);
    let rows = [
        Some(Row::Heading {
            name: name.to_owned(),
        }),
        counts(
            "fetched",
            "c1",
            fetched.map(|fetch| (fetch.at, fetch.records as i64)),
        ),
        counts(
            "acknowledged",
            "c0",
            acked.map(|batch| (batch.ended, batch.records.into())),
        ),
        counts("commits", "c2", commits.map(|commit| (commit.at, 1))),
        spans("errors", "bad", errors),
        spans(
            "rebalances",
            "c6",
            rebalances.map(|join| event(join.at, "joined its group".into())),
        ),
    ];
    rows.into_iter().flatten()
}

/// The lag is the number of offsets of the rules' inputs that are not committed. An input counts from its timestamp.
fn lag_changes(recording: &Recording) -> impl Iterator<Item = (Duration, i64)> {
    let traffic = &recording.traffic;
    let mut changes = Vec::new();
    for (partition, log) in recording
        .topics
        .logs
        .iter()
        .filter(|(partition, _)| recording.is_input(partition))
    {
        let mut end = 0;
        for batch in &log.batches {
            changes.push((
                traffic.time_since_start(batch.timestamp_ms),
                batch.end() - end,
            ));
            end = batch.end();
        }
        let mut committed = 0;
        for commit in traffic
            .commits
            .iter()
            .filter(|commit| commit.partition == *partition)
        {
            let offset = commit.offset.min(end).max(0);
            changes.push((commit.at, committed - offset));
            committed = offset;
        }
    }
    changes.into_iter()
}

/// `None` without any span. Of too many spans, it keeps an even sample.
fn spans(name: &'static str, color: &'static str, all: impl Iterator<Item = Span>) -> Option<Row> {
    let all: Vec<_> = all.collect();
    let stride = all.len().div_ceil(MAX_POINTS);
    (stride > 0).then(|| Row::Spans {
        name,
        color,
        spans: all.into_iter().step_by(stride).collect(),
    })
}

fn counts(
    name: &'static str,
    color: &'static str,
    events: impl Iterator<Item = (Duration, i64)>,
) -> Option<Row> {
    points(events).map(|points| Row::Counts {
        name,
        color,
        points,
    })
}

/// Sums the events of each unit of time. `None` if there is none.
fn points(events: impl Iterator<Item = (Duration, i64)>) -> Option<Vec<(f64, i64)>> {
    let mut unit = MIN_UNIT;
    let mut sums = BTreeMap::<u128, i64>::new();
    for (at, number) in events.filter(|(_, number)| *number != 0) {
        *sums.entry(at.as_micros() / unit.as_micros()).or_default() += number;
        while sums.len() > MAX_POINTS {
            unit *= 2;
            for (index, sum) in std::mem::take(&mut sums) {
                *sums.entry(index / 2).or_default() += sum;
            }
        }
    }
    let time = |index: u128| (index * unit.as_micros()) as f64 / 1e3;
    let points: Vec<_> = sums
        .into_iter()
        .map(|(index, sum)| (time(index), sum))
        .collect();
    (!points.is_empty()).then_some(points)
}
