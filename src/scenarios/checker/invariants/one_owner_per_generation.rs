//! Checks that in each generation of a group only one member reads and commits a partition, and that
//! the coordinator accepts no commit of a generation that has ended.
//!
//! Clients that process a partition in transactions have no generations. They fence each other by
//! their transactional id, which other invariants check.

use std::collections::{BTreeMap, BTreeSet};

use crate::checker::facts::HistoryIndex;
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    AssignmentId, ClientId, Commit, CommitOutcome, History, Micros, TopicPartition,
};

/// A member read or committed a partition in a generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ownership<'a> {
    group: &'a str,
    partition: TopicPartition,
    generation: i32,
    sent: Micros,
    client: ClientId,
}

/// Reports partitions that two members of a consumer group owned in the same generation.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let mut owners = BTreeMap::new();
    let mut reported = BTreeSet::new();
    for next in ownerships(facts.history) {
        findings.examined += 1;
        let key = (next.group, next.partition, next.generation);
        let first = *owners.entry(key).or_insert(next);
        if first.client != next.client && reported.insert(key) {
            two_owners(first, next, findings);
        }
    }
    let commits = facts.history.commits.iter();
    for commit in commits.filter(|commit| commit.outcome == CommitOutcome::Ok) {
        let key = |generation| (&*commit.group, commit.partition, generation);
        let mut later = owners
            .range(key(commit.generation)..=key(i32::MAX))
            .map(|(_, owner)| owner);
        if let Some(owner) =
            later.find(|one| one.generation > commit.generation && one.sent < commit.sent)
        {
            stale_commit(commit, owner, findings);
        }
    }
}

/// Reports a member that used a partition while another one still owned it (KIP-848).
///
/// A member owns a partition from its first read in an epoch to its last accepted commit in that epoch: a release
/// would have changed its epoch, and after a removal the commit would have failed. Heartbeats prove less, because
/// a coordinator that was replaced may still accept them.
pub(super) fn check_releases(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let last_commits: BTreeMap<_, _> = facts
        .history
        .commits
        .iter()
        .filter(|commit| commit.outcome == CommitOutcome::Ok)
        .map(|commit| {
            (
                (commit.client, commit.partition, commit.generation),
                commit.sent,
            )
        })
        .collect();
    let mut owners = ownerships(facts.history);
    owners.dedup_by_key(|owner| (owner.client, owner.partition, owner.generation));
    let mut latest = BTreeMap::<_, (Micros, ClientId)>::new();
    for next in owners {
        findings.examined += 1;
        let previous = latest.entry((next.group, next.partition)).or_default();
        let (until, owner) = *previous;
        if owner != next.client && next.sent < until {
            findings.record_violation(
                ViolationLocation::partition(next.partition).at(next.sent),
                |name| {
                    format!(
                        "{} got {name} in epoch {}, but {owner} kept it until {until}",
                        next.client, next.generation
                    )
                },
            );
        }
        if let Some(sent) = last_commits.get(&(next.client, next.partition, next.generation)) {
            *previous = (*previous).max((*sent, next.client));
        }
    }
}

/// All reads and commits of members, sorted by group, partition, generation and time.
fn ownerships(history: &History) -> Vec<Ownership<'_>> {
    let reads = history
        .reads
        .iter()
        .filter_map(|read| match &read.assignment {
            AssignmentId::Group { group, generation } => Some(Ownership {
                group,
                partition: read.partition,
                generation: *generation,
                sent: read.sent,
                client: read.client,
            }),
            AssignmentId::Own(_) => None,
        });
    let commits = history.commits.iter().map(|commit| Ownership {
        group: &commit.group,
        partition: commit.partition,
        generation: commit.generation,
        sent: commit.sent,
        client: commit.client,
    });
    let inputs: BTreeSet<_> = history.transactions.iter().map(|one| one.input).collect();
    let mut all: Vec<_> = reads.chain(commits).collect();
    all.retain(|one| !inputs.contains(&one.partition));
    all.sort_unstable();
    all
}

fn two_owners(first: Ownership<'_>, other: Ownership<'_>, findings: &mut ViolationLog<'_>) {
    let place = ViolationLocation::partition(other.partition).at(other.sent);
    findings.record_violation(place, |name| {
        format!(
            "{} and {} both own {name} in generation {} of group {}",
            first.client, other.client, other.generation, other.group,
        )
    });
}

fn stale_commit(commit: &Commit, owner: &Ownership<'_>, findings: &mut ViolationLog<'_>) {
    let place = ViolationLocation::partition(commit.partition).at(commit.answered);
    findings.record_violation(place, |name| {
        format!(
            "{} accepted {}'s commit for {name} in generation {}, but {} owned it in generation {} \
             since {}",
            commit.broker,
            commit.client,
            commit.generation,
            owner.client,
            owner.generation,
            owner.sent,
        )
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Invariant;
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HistoryBuilder, commit, group_read, read};
    use crate::history::{Event, Read};

    /// Client 9 reads in generation 1 and commits at 50. Client 8 reads in `generation` at `at`.
    fn result(generation: i32, at: u64) -> InvariantResult {
        result_of(Invariant::OneOwnerPerGeneration, generation, at)
    }

    fn result_of(invariant: Invariant, generation: i32, at: u64) -> InvariantResult {
        let group = Arc::from("g");
        let other = Read {
            client: ClientId(8),
            assignment: AssignmentId::Group { group, generation },
            ..read(0, at, 0, &[])
        };
        let history = HistoryBuilder::new().event(group_read(0, 10, &[]));
        let history = history.event(commit(0, 50, CommitOutcome::Ok));
        history.event(Event::Read(other)).result(invariant)
    }

    #[test]
    fn the_check_fails_if_a_member_reads_a_partition_that_its_previous_owner_still_commits() {
        let read_at = |at| result_of(Invariant::ReleaseBeforeAssignment, 2, at);
        assert_eq!(read_at(60), InvariantResult::Passed);
        assert_eq!(read_at(40), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_two_members_own_a_partition_in_the_same_group_generation() {
        assert_eq!(result(2, 60), InvariantResult::Passed);
        assert_eq!(result(1, 60), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_an_offset_commit_from_an_old_group_generation_is_accepted() {
        assert_eq!(result(2, 40), InvariantResult::Failed);
    }
}
