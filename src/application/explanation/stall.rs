//! Explains why a consumer does not get past an offset.

use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_supervisor::traffic::{FetchedRange, Incident, IncidentKind, Partition};
use chronik_supervisor::{Fault, ServiceFault};

use super::diagnosis::{self, Diagnosis};
use super::faults::{has_broker_fault, request_name};
use super::participants::kafka;
use super::steps::{StepList, Window, step_at};
use super::writes::failed_writes;
use crate::Recording;

/// An event that has happened this often without progress is a loop.
const MIN_REPETITIONS: usize = 3;
/// An error this long before the rules last held may have stopped a consumer.
const RECENT: Duration = Duration::from_secs(10);

/// `offset` is that of the first record that waits.
pub(super) fn explain<'a>(
    recording: &'a Recording,
    partition: &Partition,
    offset: i64,
) -> (StepList<'a>, Diagnosis) {
    let traffic = &recording.traffic;
    let reads: Vec<_> = traffic
        .fetches
        .iter()
        .filter(|fetch| fetch.partition == *partition)
        .collect();
    let fetches: Vec<_> = reads
        .iter()
        .copied()
        .filter(|fetch| fetch.offsets.contains(&offset))
        .collect();
    let commit = traffic
        .commits
        .iter()
        .rfind(|commit| commit.partition == *partition);
    let last_commit = commit.map_or_default(|commit| commit.at);
    let since = last_commit.max(recording.topics.settled_at.saturating_sub(RECENT));
    let since = fetches.first().map_or(since, |fetch| fetch.at.min(since));
    let window = since..=traffic.now;
    let mut steps = StepList::new(recording, since);
    if let Some(commit) = commit {
        steps.add_commit(commit, ", its last one of this partition");
    }
    steps.add_fetches(&fetches);
    steps.add_trouble(&window);
    let errors = add_errors(&mut steps, &window);
    let has_failed_write = failed_writes(steps.names, &window)
        .iter()
        .any(|write| write.noticed.is_some());
    let after_fetch = fetches.first().map_or(traffic.now, |fetch| fetch.at)..=traffic.now;
    let exits = traffic.faults.iter().filter(|period| {
        period.fault == Fault::Application(ServiceFault::Exit)
            && after_fetch.contains(&period.began)
    });
    let rebalances = traffic.incidents.iter().filter(|incident| {
        incident.kind == IncidentKind::Rebalance && after_fetch.contains(&incident.at)
    });
    let diagnosis = match fetches.len() {
        0 if reads.is_empty() => diagnosis::PARTITION_NOT_READ,
        MIN_REPETITIONS.. if exits.count() >= MIN_REPETITIONS => diagnosis::EXITS_AT_RECORD,
        MIN_REPETITIONS.. if rebalances.count() >= MIN_REPETITIONS => {
            steps.add_rebalance(&after_fetch);
            diagnosis::REBALANCES_FOREVER
        }
        MIN_REPETITIONS.. => diagnosis::RETRIES_FOREVER,
        _ if has_broker_fault(traffic, &(traffic.now..=traffic.now)) => diagnosis::WAITS_FOR_BROKER,
        _ if errors > 0 || has_failed_write => diagnosis::STOPPED_AFTER_ERROR,
        _ if let Some(gap) = fetch_with_gap(recording, &reads, since) => {
            let action = format!(
                "gets offsets {} to {}, but some of them have no committed record",
                gap.offsets.start,
                gap.offsets.end - 1
            );
            steps.add_fetch(gap, &action);
            diagnosis::STOPPED_AT_GAP
        }
        _ => diagnosis::UNEXPLAINED_STALL,
    };
    let action = if fetches.is_empty() {
        "the record is fetched"
    } else {
        "the record is finished and committed"
    };
    steps.add_missing(action, kafka());
    (steps, diagnosis)
}

/// Adds the errors that Kafka has returned by itself, apart from those for batches. Returns the number of all errors.
pub(super) fn add_errors(steps: &mut StepList<'_>, window: &Window) -> usize {
    let traffic = &steps.names.recording.traffic;
    let is_injected = |incident: &Incident, code: i16| {
        traffic.faults.iter().any(|period| {
            matches!(&period.fault, Fault::Client(client) if matches!(client.effect, chronik_supervisor::ClientEffect::Fail(_, error) if error.code == code))
                && period.began <= incident.at
                && window.contains(&period.began)
        })
    };
    let mut count = 0;
    for incident in traffic
        .incidents
        .iter()
        .filter(|incident| window.contains(&incident.at))
    {
        if let IncidentKind::Error(api, code) = incident.kind {
            count += 1;
            if api != chronik_supervisor::FaultApi::Produce && !is_injected(incident, code) {
                let action = format!(
                    "sends {}, and gets {}",
                    request_name(api),
                    ErrorCode(code).name()
                );
                steps.add(
                    step_at(incident.at, steps.names.service_at(incident.at), &action)
                        .to(kafka())
                        .failed(),
                );
            }
        }
    }
    count
}

/// The first fetch since `since` whose offsets include a marker or an aborted record, if no commit has passed that fetch.
fn fetch_with_gap<'a>(
    recording: &Recording,
    reads: &[&'a FetchedRange],
    since: Duration,
) -> Option<&'a FetchedRange> {
    reads
        .iter()
        .copied()
        .filter(|fetch| fetch.at >= since)
        .find(|fetch| {
            let Some(log) = recording.topics.logs.get(&fetch.partition) else {
                return false;
            };
            let committed: i64 = log
                .committed()
                .map(|batch| {
                    (batch.end().min(fetch.offsets.end) - batch.offset.max(fetch.offsets.start))
                        .max(0)
                })
                .sum();
            let is_passed = recording.traffic.commits.iter().any(|commit| {
                commit.partition == fetch.partition && commit.offset >= fetch.offsets.end
            });
            !is_passed
                && fetch.offsets.end <= log.end
                && committed < fetch.offsets.end - fetch.offsets.start
        })
}
