//! Checks what clients consumed: repeated records, skipped offsets and groups that are stuck.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::report::{ClientSummary, Finding, FindingKind, moment, several, when};
use super::topics::Topics;
use crate::model::defaults::STUCK_AFTER;
use crate::supervisor::traffic::{IncidentKind, Partition, Traffic};

/// Sorted ranges of offsets that do not touch each other. An empty one is a position.
#[derive(Debug, Default)]
struct OffsetSet(Vec<Range<i64>>);

/// The offsets that the members of each group have fetched.
type FetchedByGroup<'a> = BTreeMap<(&'a str, &'a Partition), OffsetSet>;

impl OffsetSet {
    /// Returns how many of the offsets were in the set already.
    fn insert(&mut self, new: &Range<i64>) -> u64 {
        let first = self.0.partition_point(|range| range.end < new.start);
        let after = self.0.partition_point(|range| range.start <= new.end);
        let (mut merged, mut known) = (new.clone(), 0);
        for old in self.0.drain(first..after) {
            known += old.end.min(new.end).abs_diff(old.start.max(new.start));
            merged = merged.start.min(old.start)..merged.end.max(old.end);
        }
        self.0.insert(first, merged);
        known
    }

    /// The first offsets below `end` that are missing after the start of the set.
    fn first_gap(&self, end: i64) -> Option<Range<i64>> {
        let to = self.0.get(1).map_or(end, |next| next.start.min(end));
        Some(self.0.first()?.end..to).filter(|gap| !gap.is_empty())
    }
}

/// Checks the consumers' fetches and commits, and fills in their summaries.
pub fn check(traffic: &Traffic, topics: &Topics, clients: &mut [ClientSummary]) -> Vec<Finding> {
    let (mut fetched, mut findings) = (FetchedByGroup::new(), Vec::new());
    let mut repeats = vec![Vec::new(); clients.len()];
    for fetch in &traffic.fetches {
        let groups = &traffic.clients[fetch.client].groups;
        let known = groups.iter().map(|group| {
            fetched
                .entry((group, &fetch.partition))
                .or_default()
                .insert(&fetch.offsets)
        });
        // If one client id is in several groups, each of them may fetch the same record once.
        let again = known
            .max()
            .filter(|_| groups.len() == 1)
            .unwrap_or(0)
            .min(fetch.records);
        clients[fetch.client].consumed += fetch.records - again;
        clients[fetch.client].consumed_again += again;
        repeats[fetch.client].extend((again > 0).then_some(fetch));
    }
    for (client, repeats) in clients.iter().zip(repeats) {
        let Some(first) = repeats.first() else {
            continue;
        };
        // A consumer goes back after an aborted transaction, which has had no effect.
        let mut commits = traffic.commits.iter().filter(|commit| commit.transactional);
        if commits.any(|commit| client.groups.iter().any(|group| **group == *commit.group)) {
            continue;
        }
        let rebalances = traffic
            .incidents
            .iter()
            .filter(|incident| incident.kind == IncidentKind::Rebalance && incident.at < first.at);
        let own = rebalances.filter(|rebalance| {
            traffic.clients[rebalance.client].groups == traffic.clients[first.client].groups
        });
        let cause = if own.count() > 1 {
            " after a rebalance"
        } else {
            ""
        };
        let records = several(client.consumed_again, "record");
        let finding = Finding::new(
            FindingKind::ConsumedAgain,
            &client.client_id,
            format!("{records} consumed again{cause}"),
        );
        let examples = repeats.iter().map(|repeat| {
            format!(
                "{} from offset {} {}",
                repeat.partition,
                repeat.offsets.start,
                when(traffic, repeat.at)
            )
        });
        findings.push(finding.examples(examples).detail(
            "processing must tolerate this; prefetches and other readers with this client.id count, too",
        ));
    }
    findings.extend(skipped(traffic, &fetched));
    if traffic.full_at.is_none() {
        let groups: BTreeSet<&str> = fetched.keys().map(|(group, _)| *group).collect();
        findings.extend(
            groups
                .iter()
                .filter_map(|group| stuck(traffic, topics, &fetched, group)),
        );
    }
    findings
}

fn skipped(traffic: &Traffic, fetched: &FetchedByGroup<'_>) -> impl Iterator<Item = Finding> {
    let (mut reported, mut by_client) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
    for commit in &traffic.commits {
        let key @ (group, partition) = (&*commit.group, &commit.partition);
        if let Some(gap) = fetched
            .get(&key)
            .and_then(|ranges| ranges.first_gap(commit.offset))
            && reported.insert(key)
        {
            let (first, last, when) = (gap.start, gap.end - 1, when(traffic, commit.at));
            by_client
                .entry((commit.client, group))
                .or_default()
                .push(format!(
                    "{partition} offsets {first} to {last}, committed {when}"
                ));
        }
    }
    by_client.into_iter().map(|((client, group), examples)| {
        let message = format!("group {group} committed past offsets that no member fetched");
        Finding::new(
            FindingKind::SkippedOffsets,
            &traffic.clients[client].id,
            message,
        )
        .examples(examples)
        .detail("see auto.offset.reset, and calls of seek and commit")
    })
}

/// The time after the last member has left does not count.
fn stuck(
    traffic: &Traffic,
    topics: &Topics,
    fetched: &FetchedByGroup<'_>,
    group: &str,
) -> Option<Finding> {
    let members = traffic
        .clients
        .iter()
        .filter(|client| client.groups.contains(group));
    let member = members.max_by_key(|client| client.last_fetch)?;
    let until = member.left.get(group).unwrap_or(&traffic.now);
    let last_fetch = member.last_fetch?;
    // The fault that the group did not recover from. It may have fetched once more after its end.
    let healed = traffic
        .faults
        .iter()
        .map(|fault| fault.ended)
        .collect::<Option<Vec<_>>>()?;
    let next = healed.iter().filter(|ended| **ended >= last_fetch).min();
    let idle = until.saturating_sub(last_fetch.max(*next.or(healed.last())?));
    let lags = fetched
        .iter()
        .filter(|((of, _), _)| *of == group)
        .filter_map(|((_, partition), offsets)| {
            let (position, end) = (offsets.0.last()?.end, *topics.ends.get(*partition)?);
            (position < end).then(|| format!("{partition} is at offset {position} of {end}"))
        });
    let message = format!(
        "group {group} has lag, and has not fetched for {} after a fault was healed",
        moment(idle)
    );
    let finding = Finding::new(FindingKind::StuckGroup, &member.id, message).examples(lags);
    (idle >= STUCK_AFTER && !finding.details.is_empty()).then(|| {
        finding.detail(format!("last fetch {}", when(traffic, last_fetch))).detail("did an error end the poll loop? See also session.timeout.ms and max.poll.interval.ms")
    })
}
