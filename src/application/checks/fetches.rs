//! A group should fetch each offset once, and commit past none that it has not fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use chronik_supervisor::traffic::{
    CommittedOffset, FetchedRange, ManualChange, Partition, Traffic,
};

use super::non_empty;
use super::offset_set::OffsetSet;
use super::problem::{ClientProblem, Gap};
use crate::outcome::Topics;

pub(super) struct Fetches<'a> {
    traffic: &'a Traffic,
    by_group: BTreeMap<(&'a str, &'a Partition), OffsetSet>,
    pub by_client: Vec<ClientFetches<'a>>,
}

#[derive(Clone, Default)]
pub(super) struct ClientFetches<'a> {
    pub new_records: u64,
    pub repeated_records: u64,
    repeats: Vec<&'a FetchedRange>,
}

impl<'a> Fetches<'a> {
    /// Indexes the fetches in `traffic` by consumer group and partition, and counts each client's new and repeated
    /// records.
    pub(super) fn new(traffic: &'a Traffic, topics: &Topics) -> Self {
        let mut all = Self {
            traffic,
            by_group: BTreeMap::new(),
            by_client: vec![ClientFetches::default(); traffic.clients.len()],
        };
        for fetch in &traffic.fetches {
            let groups = &traffic.clients[fetch.client].groups;
            let known = groups.iter().map(|group| {
                all.by_group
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
            let client = &mut all.by_client[fetch.client];
            client.new_records += fetch.records - again;
            client.repeated_records += again;
            client.repeats.extend((again > 0).then_some(fetch));
        }
        for ((group, partition), fetched) in &mut all.by_group {
            for offsets in passed_on_request(traffic, group, partition) {
                fetched.insert(&offsets);
            }
            for offsets in topics.ignored_inputs.get(*partition).into_iter().flatten() {
                fetched.insert(offsets);
            }
        }
        all
    }

    /// Reports the already consumed records that a client fetched again. `client` is its index in the recorded traffic.
    ///
    /// Returns `None` if there are none. Also returns `None` if the client's consumer group uses transactions, because
    /// rereading after an abort is expected.
    pub(super) fn consumed_again(&self, client: usize) -> Option<ClientProblem<'a>> {
        let own = &self.by_client[client];
        let groups = &self.traffic.clients[client].groups;
        let fetches = non_empty(own.repeats.clone())?;
        // A consumer goes back after an aborted transaction, which has had no effect.
        let has_transactions = self
            .traffic
            .commits
            .iter()
            .any(|commit| commit.transactional && groups.contains(&*commit.group));
        (!has_transactions).then_some(ClientProblem::ConsumedAgain {
            records: own.repeated_records,
            fetches,
        })
    }

    /// Reports the offsets that a client in the recorded traffic skipped: it committed past them, but its consumer
    /// group never fetched them. Gaps that a manual change may have caused are reported separately.
    pub(super) fn skipped_offsets(&self, client_index: usize) -> [Option<ClientProblem<'a>>; 2] {
        let mut reported = BTreeSet::new();
        let (doubtful, certain): (Vec<_>, Vec<_>) = self
            .traffic
            .commits
            .iter()
            .filter(|commit| commit.client == client_index)
            .filter_map(|commit| {
                let key = (&*commit.group, &commit.partition);
                let offsets = self.by_group.get(&key)?.first_gap(commit.offset)?;
                reported.insert(key).then_some(Gap { commit, offsets })
            })
            .partition(|gap| is_changed_manually(self.traffic, gap.commit));
        [
            non_empty(certain).map(ClientProblem::SkippedOffsets),
            non_empty(doubtful).map(ClientProblem::SkippedAfterManualChange),
        ]
    }
}

/// Whether a user has changed the group or the topic, so that the group may have to skip records.
fn is_changed_manually(traffic: &Traffic, commit: &CommittedOffset) -> bool {
    traffic.manual_changes.iter().any(|change| match change {
        ManualChange::EmptyTopic(topic) | ManualChange::DeleteTopic(topic) => {
            *topic == *commit.partition.topic
        }
        ManualChange::ResetGroup(group) | ManualChange::DeleteGroup(group) => {
            *group == *commit.group
        }
        ManualChange::Produce(_) => false,
    })
}

/// The offsets that a group has passed because a client deleted their records.
fn passed_on_request<'a>(
    traffic: &'a Traffic,
    group: &'a str,
    partition: &'a Partition,
) -> impl Iterator<Item = Range<i64>> + 'a {
    let position_at = move |time| {
        traffic
            .fetches
            .iter()
            .filter(|fetch| fetch.partition == *partition && fetch.at < time)
            .filter(|fetch| traffic.clients[fetch.client].groups.contains(group))
            .map(|fetch| fetch.offsets.end)
            .max()
    };
    traffic
        .deleted_records
        .iter()
        .filter(move |deletion| deletion.partition == *partition)
        .filter_map(move |deletion| Some(position_at(deletion.at)?..deletion.log_start_offset))
        .filter(|offsets| !offsets.is_empty())
}
