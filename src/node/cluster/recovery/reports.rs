//! What a replica concludes from the reports of the other members, without I/O.

use std::collections::BTreeMap;

use chronik_model::{MemberId, NodeId};
use serde::{Deserialize, Serialize};

use crate::raft::{RaftGroup, RecoveryState};
use crate::storage::LogPosition;

/// A member's report about its replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplicaReport {
    pub member: MemberId,
    pub term: u64,
    pub last: Option<LogPosition>,
    pub recovery: RecoveryState,
    pub leads: bool,
    /// The voters that its log names, by configuration. `None` if the replica cannot campaign.
    pub configurations: Option<Vec<Vec<MemberId>>>,
}

impl ReplicaReport {
    /// The current term, last log entry, role and recovery state of this node's replica of `group`.
    pub(super) fn of(group: &RaftGroup) -> Self {
        let state = group.log().state();
        let voted = state.vote.map_or(0, |vote| vote.term);
        Self {
            term: voted.max(group.status().term),
            last: state.last,
            recovery: group.recovery_state(),
            member: group.member(),
            leads: group.status().leads,
            configurations: group.can_campaign().then(|| group.voter_sets()),
        }
    }

    /// Whether the voter knows where its log ended before any entries were lost.
    fn knows_end(&self) -> bool {
        !self.recovery.needs_log_ends()
    }

    /// Entry 0 names the first voters, and is written before any election.
    fn has_entry_of_leader(&self) -> bool {
        self.last.is_some_and(|last| last.index > 0)
    }

    /// The furthest position that the log may have reached before any entries were lost.
    fn end(&self) -> Option<LogPosition> {
        match self.recovery {
            RecoveryState::CatchesUp { to } => self.last.max(Some(to)),
            _ => self.last,
        }
    }
}

/// The highest term and the furthest log end in the reports of the other voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecoveryTarget {
    pub term: u64,
    pub end: Option<LogPosition>,
    /// Whether committed entries may be on no replica any more.
    pub may_lose_records: bool,
}

/// A replica that recovers, and the reports of the other voters.
pub(super) struct RecoveringReplica {
    pub own: ReplicaReport,
    pub others: Vec<NodeId>,
    /// Whether replicas are moving to other nodes, so that not every node in `others` is a voter.
    pub are_changing: bool,
    pub reports: BTreeMap<NodeId, ReplicaReport>,
    /// The highest term that any node knows from a leader's announcement, or that of the last loss. Nodes
    /// ignore the leaders of lower terms, also if every replica has lost that term.
    pub announced_term: u64,
}

impl RecoveringReplica {
    fn term(&self) -> u64 {
        self.reports
            .values()
            .map(|report| report.term)
            .max()
            .unwrap_or(0)
    }

    /// Returns the term and log end that this replica must reach to recover from data loss, based on the other Raft
    /// voters' reports about their logs.
    ///
    /// Returns `None` until all other voters have reported, because any of them could be a leader that still relies on
    /// this replica for the lost entries. Also returns `None` if so many voters have lost data that the reports could
    /// miss a committed entry.
    pub(super) fn recovery_target(&self) -> Option<RecoveryTarget> {
        let voters = self.others.len() + 1;
        let ends: Vec<_> = self
            .reports
            .values()
            .filter(|report| report.knows_end())
            .map(ReplicaReport::end)
            .collect();
        // Every majority that includes this replica must also include a voter that knows the end of
        // its own log. So more than `voters - majority` of the other voters must know it.
        let needed = if self.are_changing {
            self.others.len()
        } else {
            (voters - voters / 2).min(self.others.len())
        };
        let enough = ends.len() >= needed;
        if self.reports.len() < self.others.len() {
            return None;
        }
        if !enough {
            return self.conclusion_for_new_group();
        }
        // A log that ends at entry 0 counts as empty: this entry is the same whichever node
        // initializes the group, so its loss does not matter.
        Some(RecoveryTarget {
            term: self.term().max(self.announced_term),
            end: ends.into_iter().max().flatten().filter(|end| end.index > 0),
            may_lose_records: self.is_only_voter(),
        })
    }

    /// Whether this replica has committed entries alone, because all other members are learners.
    fn is_only_voter(&self) -> bool {
        let is_learner = |report: &ReplicaReport| {
            self.are_changing
                && report.recovery == RecoveryState::Complete
                && report.configurations.is_none()
        };
        self.reports.values().all(is_learner)
    }

    /// Whether this replica's Raft group is known to have ever stored log entries. Checks the local recovery state and
    /// the log ends that the other replicas reported.
    pub(super) fn group_had_entries(&self) -> bool {
        self.own.recovery != RecoveryState::Empty
            || self
                .reports
                .values()
                .any(ReplicaReport::has_entry_of_leader)
    }

    /// Returns the other Raft voters from which this recovering replica has no reliable report of where their log ends.
    /// Such a voter either has not responded, or cannot give a reliable report because it may have lost entries too.
    pub(super) fn voters_without_report(&self) -> Vec<NodeId> {
        let knows = |node: &NodeId| self.reports.get(node).is_some_and(ReplicaReport::knows_end);
        self.others
            .iter()
            .copied()
            .filter(|node| !knows(node))
            .collect()
    }

    /// A group is new if no log is damaged, and none has the entry of a leader. Its first election may have been interrupted,
    /// so a replica may have voted. If a majority has lost its disks, a group with records looks the same.
    fn conclusion_for_new_group(&self) -> Option<RecoveryTarget> {
        let new = self.all().all(|report| {
            let is_intact = matches!(
                report.recovery,
                RecoveryState::Empty | RecoveryState::Complete
            );
            is_intact && !report.has_entry_of_leader()
        });
        let lost = self.all().filter(|report| !report.knows_end()).count();
        new.then_some(RecoveryTarget {
            term: self.term(),
            end: None,
            may_lose_records: 2 * lost > self.all().count(),
        })
    }

    /// Returns the term and log end to which this replica must recover, using the most up-to-date log among the Raft
    /// voters. Returns `None` until all other voters have reported their log ends.
    ///
    /// Even that log may lack committed entries, so call this only if the user has accepted data loss.
    pub(super) fn best_recovery_target(&self) -> Option<RecoveryTarget> {
        let lasts = self.reports.values().map(|report| report.last);
        let end = lasts.chain([self.own.last]).max().flatten();
        let term = self.term().max(self.announced_term);
        (self.reports.len() == self.others.len()).then_some(RecoveryTarget {
            term,
            end,
            may_lose_records: true,
        })
    }

    /// Decides whether this replica must unblock a Raft group in which no replica can win an election, by forcibly
    /// making all replicas voters. Returns the new term in which to do so, or `None` if this replica must not act.
    ///
    /// Only the replica with the most up-to-date log may act, and only after all others have reported their log ends.
    pub(super) fn term_to_force_voters(&self) -> Option<u64> {
        let me = self.own.member.node();
        let is_behind = |(node, report): (&NodeId, &ReplicaReport)| {
            let wins_tie = report.last == self.own.last && *node < me;
            report.knows_end() && report.end() <= self.own.last && !wins_tie
        };
        let is_best = self.own.recovery == RecoveryState::Complete
            && self.reports.len() == self.others.len()
            && self.reports.iter().all(is_behind)
            && !self.all().any(|candidate| self.can_be_elected(candidate));
        is_best.then(|| self.term().max(self.own.term).max(self.announced_term) + 1)
    }

    fn all(&self) -> impl Iterator<Item = &ReplicaReport> {
        self.reports.values().chain([&self.own])
    }

    fn can_be_elected(&self, candidate: &ReplicaReport) -> bool {
        let grants = |voter: &&MemberId| {
            self.all()
                .any(|report| report.member == **voter && report.end() <= candidate.last)
        };
        let has_majority =
            |voters: &Vec<MemberId>| voters.iter().filter(grants).count() > voters.len() / 2;
        let configurations = candidate.configurations.as_ref();
        candidate.leads
            || configurations.is_some_and(|configurations| configurations.iter().all(has_majority))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report of a replica that cannot campaign, and whose log ends at `index`.
    fn report(node: u64, index: Option<u64>, recovery: RecoveryState) -> ReplicaReport {
        ReplicaReport {
            member: MemberId(node),
            term: 2,
            last: index.map(|index| LogPosition { term: 1, index }),
            recovery,
            leads: false,
            configurations: None,
        }
    }

    fn forces(own: &ReplicaReport, other: &ReplicaReport) -> Option<u64> {
        let replica = RecoveringReplica {
            own: own.clone(),
            others: vec![other.member.node()],
            are_changing: true,
            reports: [(other.member.node(), other.clone())].into(),
            announced_term: 5,
        };
        replica.term_to_force_voters()
    }

    #[test]
    fn two_empty_replicas_recover_only_if_the_third_has_no_entry_of_a_leader() {
        let target_beside = |index| {
            let third = report(1, Some(index), RecoveryState::Complete);
            let second = report(2, None, RecoveryState::Empty);
            let replica = RecoveringReplica {
                own: report(3, None, RecoveryState::Empty),
                others: vec![NodeId(1), NodeId(2)],
                are_changing: false,
                reports: [(NodeId(1), third), (NodeId(2), second)].into(),
                announced_term: 0,
            };
            replica
                .recovery_target()
                .map(|target| (target.term, target.end))
        };
        assert_eq!(target_beside(0), Some((2, None)));
        assert_eq!(target_beside(1), None);
    }

    #[test]
    fn recovery_picks_the_lower_node_id_if_both_replicas_have_empty_logs() {
        let [one, two] = [1, 2].map(|node| report(node, None, RecoveryState::Complete));
        assert_eq!((forces(&one, &two), forces(&two, &one)), (Some(6), None));
    }

    #[test]
    fn a_learner_forces_a_membership_change_only_if_no_voter_is_left_and_no_log_is_longer() {
        let learner = report(2, Some(9), RecoveryState::Complete);
        let lost = |index| {
            let to = LogPosition { term: 1, index };
            report(1, None, RecoveryState::CatchesUp { to })
        };
        assert_eq!(forces(&learner, &lost(9)), Some(6));
        let behind = report(1, Some(3), RecoveryState::Complete);
        let voter = ReplicaReport {
            configurations: Some(vec![vec![MemberId(1)]]),
            ..behind
        };
        for other in [lost(10), report(1, None, RecoveryState::Empty), voter] {
            assert_eq!(forces(&learner, &other), None, "{other:?}");
        }
    }

    #[test]
    fn recovery_forces_a_raft_membership_change_if_a_replica_has_outdated_voters() {
        let naming = |voters: &[u64]| ReplicaReport {
            configurations: Some(vec![voters.iter().copied().map(MemberId).collect()]),
            ..report(1, Some(9), RecoveryState::Complete)
        };
        let other = report(4, None, RecoveryState::Complete);
        assert_eq!(forces(&naming(&[1, 2, 3]), &other), Some(6));
        assert_eq!(forces(&naming(&[1, 2, 4]), &other), None);
    }
}
