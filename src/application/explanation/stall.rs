//! Explains why a consumer does not get past an offset.

use std::ops::Range;
use std::time::Duration;

use chronik_supervisor::traffic::{CommittedOffset, FetchedRange, IncidentKind, Partition};
use chronik_supervisor::{Fault, ServiceFault};

use super::Analysis;
use super::diagnosis::{self, Diagnosis};
use super::faults::has_lost_broker;
use super::participants::kafka;
use super::steps::{StepList, Window};
use super::writes::failed_writes;
use crate::Recording;

/// An event that has happened this often without progress is a loop.
const MIN_REPETITIONS: usize = 3;
/// An error this long before the rules last held may have stopped a consumer.
const RECENT: Duration = Duration::from_secs(10);

/// The recorded events of the first record that waits.
struct WaitingRecord<'a> {
    recording: &'a Recording,
    /// All fetches of its partition.
    reads: Vec<&'a FetchedRange>,
    /// Those that have returned the record.
    fetches: Vec<&'a FetchedRange>,
    /// From the last progress until the end of the recording.
    window: Window,
}

/// `offset` is that of the first record that waits.
pub(super) fn explain<'a>(
    recording: &'a Recording,
    partition: &Partition,
    offset: i64,
) -> Analysis<'a> {
    let traffic = &recording.traffic;
    let reads: Vec<_> = traffic
        .fetches
        .iter()
        .filter(|fetch| fetch.partition == *partition)
        .collect();
    let mut fetches = reads.clone();
    fetches.retain(|fetch| fetch.offsets.contains(&offset));
    let commit = traffic
        .commits
        .iter()
        .rfind(|commit| commit.partition == *partition);
    if let Some(commit) = commit.filter(|commit| commit.offset > offset) {
        return passed_by_other_group(recording, commit);
    }
    let last_commit = commit.map_or_default(|commit| commit.at);
    let since = last_commit.max(recording.topics.settled_at.saturating_sub(RECENT));
    let since = fetches.first().map_or(since, |fetch| fetch.at.min(since));
    let record = WaitingRecord {
        recording,
        reads,
        fetches,
        window: since..=traffic.now,
    };

    let mut steps = StepList::new(recording, since);
    if let Some(commit) = commit {
        steps.add_commit(commit, ", its last commit for this partition");
    }
    steps.add_fetches(&record.fetches);
    steps.add_faults_and_failures(&record.window);
    steps.add_errors(&record.window);
    steps.add_refusals(&record.window);
    let diagnosis = record.diagnose(&mut steps, commit.map_or(0, |commit| commit.offset));
    let missing = if record.fetches.is_empty() {
        "the record is never fetched"
    } else {
        "the record is never finished"
    };
    steps.add_missing(missing, kafka());
    steps.conclude(diagnosis)
}

/// One group has committed past the record, and another one no longer reads. The service may have changed its group.
fn passed_by_other_group<'a>(recording: &'a Recording, last: &CommittedOffset) -> Analysis<'a> {
    let traffic = &recording.traffic;
    let mut commits = traffic
        .commits
        .iter()
        .filter(|commit| commit.partition == last.partition);
    let old = commits.clone().rfind(|commit| commit.group != last.group);
    let new = commits
        .find(|commit| commit.group == last.group)
        .unwrap_or(last);
    let since = old.map_or(new.at, |old| old.at.min(new.at));
    let mut steps = StepList::new(recording, since);
    for commit in old.into_iter().chain([new]) {
        steps.add_commit(commit, &format!(" for the group {:?}", commit.group));
    }
    steps.add_faults(&(since..=new.at));
    steps.add_missing("the record is never finished", kafka());
    let has_changed = old.is_some_and(|old| old.at < new.at);
    steps.conclude(if has_changed {
        diagnosis::CHANGED_GROUP
    } else {
        diagnosis::UNEXPLAINED_STALL
    })
}

impl WaitingRecord<'_> {
    /// Adds the steps that only this cause needs. `committed` is the last committed offset.
    fn diagnose(&self, steps: &mut StepList<'_>, committed: i64) -> Diagnosis {
        let traffic = &self.recording.traffic;
        let after_fetch = self.fetches.first().map_or(traffic.now, |fetch| fetch.at)..=traffic.now;
        let exits = traffic.faults.iter().filter(|period| {
            period.fault == Fault::Application(ServiceFault::Exit)
                && after_fetch.contains(&period.began)
        });
        let rebalances = traffic.incidents.iter().filter(|incident| {
            incident.kind == IncidentKind::Rebalance && after_fetch.contains(&incident.at)
        });
        let is_repeated = self.fetches.len() >= MIN_REPETITIONS;
        if self.reads.is_empty() {
            diagnosis::PARTITION_NOT_READ
        } else if is_repeated && exits.count() >= MIN_REPETITIONS {
            diagnosis::EXITS_AT_RECORD
        } else if is_repeated && rebalances.count() >= MIN_REPETITIONS {
            steps.add_rebalance(&after_fetch);
            diagnosis::REBALANCES_FOREVER
        } else if self.is_retried() {
            diagnosis::RETRIES_FOREVER
        } else if has_lost_broker(traffic, &(traffic.now..=traffic.now)) {
            diagnosis::WAITS_FOR_BROKER
        } else if self.has_failed_request(steps) {
            diagnosis::STOPPED_AFTER_ERROR
        } else if let Some(gap) = self.fetch_with_gap(committed) {
            let Range { start, end } = gap.offsets;
            steps.add_fetch(
                gap,
                &format!(
                    "gets offsets {start} to {}, but some of them have no committed record",
                    end - 1
                ),
            );
            diagnosis::STOPPED_AT_GAP
        } else {
            diagnosis::UNEXPLAINED_STALL
        }
    }

    /// Whether one connection keeps fetching the record. Each restart and each other group also fetches it once.
    fn is_retried(&self) -> bool {
        self.fetches.last().is_some_and(|last| {
            let own = self
                .fetches
                .iter()
                .filter(|fetch| fetch.connection == last.connection);
            own.count() >= MIN_REPETITIONS
        })
    }

    fn has_failed_request(&self, steps: &StepList<'_>) -> bool {
        let mut incidents = self.recording.traffic.incidents.iter();
        let writes = failed_writes(steps.participants, &self.window);
        incidents.any(|incident| {
            matches!(incident.kind, IncidentKind::Error(..)) && self.window.contains(&incident.at)
        }) || writes.iter().any(|write| write.noticed.is_some())
    }

    /// The first fetch beyond the committed offset, if its offsets include a marker or an aborted record.
    fn fetch_with_gap(&self, committed: i64) -> Option<&FetchedRange> {
        let fetch = self.reads.iter().find(|fetch| {
            self.window.contains(&fetch.at)
                && !fetch.offsets.is_empty()
                && fetch.offsets.end > committed
        })?;
        let Range { start, end } = fetch.offsets;
        let log = self.recording.topics.logs.get(&fetch.partition)?;
        let records: i64 = log
            .committed()
            .map(|batch| (batch.end().min(end) - batch.offset.max(start)).max(0))
            .sum();
        (end <= log.end && records < end - start).then_some(fetch)
    }
}
