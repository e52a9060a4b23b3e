//! A consumer is stuck if it is alive and has a partition with a readable record, and does not advance for 30 s
//! without a [disturbance](super::disturbances), or for three of its commit intervals if that is longer.
//!
//! Fetches are no progress, because clients fetch in the background.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_model::defaults::STUCK_AFTER;
use chronik_supervisor::traffic::{FetchedRange, IncidentKind, Partition, Traffic};

use super::disturbances::disturbances;
use super::non_empty;
use super::problem::{ClientProblem, Stall};
use crate::Recording;
use crate::outcome::Topics;

/// A member that joins or leaves causes up to two (KIP-429).
const MIN_LOOP_REBALANCES: usize = 3;

/// Checks a consumer's progress on the topics that no `--expect` rule has as its input. `client` is the consumer's
/// index among the recorded clients.
///
/// Returns `Stuck` if it stopped committing offsets although records were waiting. Otherwise returns `NotChecked`, a
/// warning that no rule verifies how it processed those topics. Returns `None` if there is nothing to report, for
/// example because it read no such topic.
pub(super) fn check(recording: &Recording, client: usize) -> Option<ClientProblem<'_>> {
    let Recording {
        traffic, topics, ..
    } = recording;
    let mut partitions: BTreeSet<_> = traffic
        .fetches
        .iter()
        .filter(|fetch| fetch.client == client && fetch.records > 0)
        .map(|fetch| &fetch.partition)
        .collect();
    partitions.retain(|partition| !recording.is_input(partition));
    let topic = &partitions.first().copied()?.topic;
    let stalls = partitions.into_iter().filter_map(|partition| {
        let groups = traffic.clients[client].groups.iter();
        let offset = *groups
            .filter_map(|group| topics.committed.get(group)?.get(partition))
            .max()?;
        let last_fetch = traffic.fetches.iter().rfind(|fetch| {
            let reader = &traffic.clients[fetch.client];
            fetch.partition == *partition
                && !reader.groups.is_disjoint(&traffic.clients[client].groups)
        })?;
        let time = longest_stall(
            traffic,
            last_fetch,
            readable_since(traffic, topics, partition, offset)?,
        )?;
        Some(Stall {
            partition,
            offset,
            time,
        })
    });
    // A command may list the records of any topic.
    let has_command = recording
        .options
        .rules
        .iter()
        .any(|rule| rule.input.is_store());
    non_empty(stalls)
        .map(ClientProblem::Stuck)
        .or((!has_command).then_some(ClientProblem::NotChecked { topic }))
}

/// Estimates when the first committed record at or after `offset` became readable. The estimate is the time of the
/// record's first fetch, or the record's timestamp if no client fetched it. It is measured from the start of the
/// traffic recording. Returns `None` if no such record is readable yet.
pub(super) fn readable_since(
    traffic: &Traffic,
    topics: &Topics,
    partition: &Partition,
    offset: i64,
) -> Option<Duration> {
    let log = topics.logs.get(partition)?;
    let batch = log
        .committed()
        .find(|batch| batch.end() > offset)
        .filter(|batch| batch.offset < log.last_stable_offset())?;
    // A producer may set any timestamp, so it counts only for a record that no client has fetched.
    let fetch = traffic.fetches.iter().find(|fetch| {
        fetch.partition == *partition && fetch.offsets.contains(&offset.max(batch.offset))
    });
    Some(
        fetch.map_or(traffic.time_since_start(batch.timestamp_ms), |fetch| {
            fetch.at
        }),
    )
}

/// Detects a stuck consumer: returns the longest fault-free period in which the group that has made the fetch `reader`
/// committed no offset for that partition. Only the time after its last commit and its last rebalance counts. `since` is
/// the earliest time to consider, measured from the start of the `traffic` recording.
///
/// Returns `None` if the period could be normal: under 30 seconds, or under three times the median time between
/// commits. Also returns `None` if the recording is incomplete.
pub(super) fn longest_stall(
    traffic: &Traffic,
    reader: &FetchedRange,
    since: Duration,
) -> Option<Duration> {
    if traffic.full_at.is_some() {
        return None;
    }
    let partition = &reader.partition;
    let groups = &traffic.clients[reader.client].groups;
    // Another member of the reader's group may have got the partition, and never fetched it.
    let has_one_group = groups.len() == 1;
    let possible_owners = traffic.fetches.iter().filter(|fetch| {
        has_one_group && fetch.client == reader.client && fetch.partition.topic == partition.topic
    });
    let closed = possible_owners
        .chain([reader])
        .map(|fetch| {
            traffic
                .closed
                .get(&fetch.connection)
                .unwrap_or(&traffic.now)
        })
        .max()?;
    let until = traffic.clients[reader.client].last_active?.min(*closed);
    let commits: Vec<Duration> = traffic
        .commits
        .iter()
        .filter(|commit| commit.partition == *partition)
        .filter(|commit| groups.is_empty() || groups.contains(&*commit.group))
        .map(|commit| commit.at)
        .collect();
    let joins = traffic.incidents.iter().filter(|incident| {
        incident.client == reader.client && incident.kind == IncidentKind::Rebalance
    });
    let mut from = joins
        .map(|join| join.at)
        .chain(commits.last().copied())
        .fold(since, Duration::max);
    let mut longest = Duration::ZERO;
    for disturbance in disturbances(traffic) {
        longest = longest.max(disturbance.start.min(until).saturating_sub(from));
        from = from.max(disturbance.end);
    }
    let longest = longest.max(until.saturating_sub(from));
    (longest >= STUCK_AFTER.max(median_interval(&commits).saturating_mul(3))).then_some(longest)
}

/// The number of rebalances of a consumer that keeps joining its group and fetching the same records, without a fault and
/// without a commit. `None` unless that has gone on for 30 s. New outputs are no excuse: each replay is longer than the last.
pub(super) fn rebalance_loop(traffic: &Traffic, partition: &Partition) -> Option<usize> {
    let reader = traffic
        .fetches
        .iter()
        .rfind(|fetch| fetch.partition == *partition)?
        .client;
    let fault_ends = disturbances(traffic).map(|disturbance| disturbance.end);
    let commit = traffic
        .commits
        .iter()
        .rfind(|commit| commit.client == reader);
    let from = fault_ends
        .chain(commit.map(|commit| commit.at))
        .fold(Duration::ZERO, Duration::max);
    let joins: Vec<_> = traffic
        .incidents
        .iter()
        .filter(|incident| {
            incident.client == reader
                && incident.kind == IncidentKind::Rebalance
                && incident.at > from
        })
        .map(|join| join.at)
        .collect();
    let length = joins.last()?.saturating_sub(joins[0]);
    let mut fetches = traffic
        .fetches
        .iter()
        .filter(|fetch| fetch.client == reader && fetch.records > 0 && fetch.at > from);
    let first = fetches.next()?;
    let replays = fetches.filter(|fetch| {
        fetch.partition == first.partition && fetch.offsets.contains(&first.offsets.start)
    });
    (joins.len().min(replays.count() + 1) >= MIN_LOOP_REBALANCES && length >= STUCK_AFTER)
        .then_some(joins.len())
}

pub(crate) fn median_interval(times: &[Duration]) -> Duration {
    let mut intervals: Vec<_> = times
        .windows(2)
        .map(|pair| pair[1].saturating_sub(pair[0]))
        .collect();
    intervals.sort_unstable();
    intervals
        .get(intervals.len() / 2)
        .copied()
        .unwrap_or_default()
}
