//! The members of a group, and changes of them.

use std::collections::BTreeSet;
use std::io;

use chronik_model::{MemberId, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{AppendEntriesRequest, Precondition};
use openraft::{ChangeMembers, EmptyNode, EntryPayload};

use super::recovery::NO_CANDIDATE;
use super::{LogLoss, RaftGroup};
use crate::raft::types::{
    self, CommittedLeaderId, Entry, LogId, RPC_TIMEOUT, StoredMembership, TypeConfig, Vote,
};
use crate::storage::LogPosition;

#[derive(Debug, Clone)]
pub(crate) struct GroupMembership {
    pub me: MemberId,
    pub nodes: ReplicaNodes,
    pub log_loss: LogLoss,
}

/// The nodes that have a replica of a group, according to metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplicaNodes {
    /// The replicas that clients see, with the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The replicas in the same order, and then the extra voters.
    pub members: Vec<MemberId>,
    /// The number of replicas before or after a move, whichever is smaller.
    pub replication_factor: usize,
    /// Whether replicas are moving to other nodes, so that not every node here is a voter.
    pub are_changing: bool,
}

impl ReplicaNodes {
    /// Creates the replica set of a Raft group that is never reassigned. Every node in `replicas` is a member from the
    /// start.
    pub(crate) fn fixed(replicas: Vec<NodeId>) -> Self {
        Self {
            members: replicas
                .iter()
                .map(|node| MemberId::new(*node, 0))
                .collect(),
            replication_factor: replicas.len(),
            replicas,
            are_changing: false,
        }
    }

    /// The node of each member of the Raft group.
    pub(crate) fn all(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().map(|member| member.node())
    }
}

/// The members of a group according to the newest membership entry of this replica's log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Members {
    /// The voters of all configurations.
    pub voters: BTreeSet<MemberId>,
    pub learners: BTreeSet<MemberId>,
    pub is_joint: bool,
    /// `None` if the log has no membership entry.
    pub entry: Option<LogPosition>,
}

impl Members {
    fn of(stored: &StoredMembership) -> Self {
        let membership = stored.membership();
        Self {
            voters: membership.voter_ids().map(MemberId).collect(),
            learners: membership.non_write_voter_ids().map(MemberId).collect(),
            is_joint: membership.get_joint_config().len() > 1,
            entry: stored.log_id().as_ref().map(types::position),
        }
    }

    /// Whether `member` is a voter or a learner.
    pub(crate) fn contains(&self, member: MemberId) -> bool {
        self.voters.contains(&member) || self.learners.contains(&member)
    }

    /// Whether the members are exactly `voters`, with no learner and no joint configuration.
    pub(crate) fn are_exactly(&self, voters: &BTreeSet<MemberId>) -> bool {
        self.voters == *voters && self.learners.is_empty() && !self.is_joint
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    AddLearners(BTreeSet<MemberId>),
    RemoveLearners(BTreeSet<MemberId>),
    /// Other voters leave the group.
    SetVoters(BTreeSet<MemberId>),
}

impl RaftGroup {
    /// This replica's id in the group.
    pub(crate) fn member(&self) -> MemberId {
        self.me
    }

    /// Returns the members of this Raft group as openraft last reported them. They may be out of date, so use
    /// [`Self::committed_members`] to plan a membership change.
    pub(crate) fn members(&self) -> Members {
        let metrics = self.raft.server_metrics();
        Members::of(&metrics.borrow_watched().membership_config)
    }

    /// Whether the Raft membership in this replica's log lists this replica as a voter. An earlier replica on the same
    /// node does not count.
    pub(crate) fn is_voter(&self) -> bool {
        self.voter_on(self.node_id()) == Some(self.me)
    }

    /// Returns the Raft group's sets of voters, as this replica knows them. There is normally one set. During a
    /// membership change there may be several (joint consensus). There is none until openraft has first
    /// reported the membership.
    pub(crate) fn voter_sets(&self) -> Vec<Vec<MemberId>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .get_joint_config()
            .iter()
            .map(|voters| voters.iter().copied().map(MemberId).collect())
            .collect()
    }

    /// The id of the voter or learner on `node`; `None` if the node has neither.
    pub(super) fn member_on(&self, node: NodeId) -> Option<MemberId> {
        let Members {
            voters, learners, ..
        } = self.members();
        voters
            .into_iter()
            .chain(learners)
            .find(|member| member.node() == node)
    }

    /// The id of the voter on `node`; `None` if the node has no voter.
    pub(super) fn voter_on(&self, node: NodeId) -> Option<MemberId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .voter_ids()
            .map(MemberId)
            .find(|voter| voter.node() == node)
    }

    /// Returns the committed membership of this Raft group, after a majority has confirmed that this node leads in
    /// `term`. Returns `None` if that confirmation fails, a membership change is still uncommitted, or the group is
    /// shutting down.
    pub(crate) async fn committed_members(&self, term: u64) -> Option<Members> {
        let guard = self.begin_call().await?;
        self.read_index_locked(&guard).await.ok()?;
        let members = self.raft.with_raft_state(move |state| {
            let newest = state.membership_state.effective();
            let committed = state.membership_state.committed();
            let is_settled =
                newest.log_id() == committed.log_id() && state.vote_ref().leader_id.term == term;
            is_settled.then(|| Members::of(newest))
        });
        members.await.ok()?
    }

    /// Waits until the replicas on `nodes` have every entry that was committed before this call, and returns true.
    /// Returns false if that takes longer than [`RPC_TIMEOUT`] or the Raft group shuts down. Later commits are ignored,
    /// so that a slow follower can finish under load.
    pub(crate) async fn wait_until_caught_up(&self, nodes: &[NodeId]) -> bool {
        let goal = self.committed();
        let mut progress = self.watch_progress();
        let have_all = || {
            let matched = self.match_indexes();
            nodes.iter().all(|node| {
                *node == self.node_id() || matched.get(node).is_some_and(|at| *at >= goal)
            })
        };
        let waited = async { while !have_all() && progress.changed().await {} };
        tokio::time::timeout(RPC_TIMEOUT, waited).await.is_ok() && have_all()
    }

    /// Adds or removes learners, or replaces the voters, as `change` says. Waits until the new membership is committed.
    /// Fails if the current membership differs from `expected_members`, this node no longer leads in `term`, or the
    /// Raft group has stopped.
    pub(crate) async fn change_members(
        &self,
        expected_members: &Members,
        change: &MembershipChange,
        term: u64,
    ) -> Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>> {
        let ids = |expected_members: &BTreeSet<MemberId>| -> BTreeSet<u64> {
            expected_members.iter().map(|member| member.0).collect()
        };
        let request = match change {
            MembershipChange::AddLearners(new) => {
                ChangeMembers::AddNodes(new.iter().map(|member| (member.0, EmptyNode {})).collect())
            }
            MembershipChange::RemoveLearners(old) => ChangeMembers::RemoveNodes(ids(old)),
            MembershipChange::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(ids(voters)),
        };
        let preconditions = [
            Precondition::CommittedLeaderId {
                committed_leader_id: CommittedLeaderId::new(term),
            },
            Precondition::LastMembershipLogId {
                last_membership_log_id: expected_members.entry.map(types::log_id),
            },
        ];
        self.raft
            .change_membership_if(request, false, preconditions)
            .await?;
        tracing::info!(partition = %self.id, ?change, "changed the set of replicas");
        Ok(())
    }

    /// Recovers a Raft group that cannot elect a leader: makes all its assigned replicas voters, then starts an
    /// election. `term` must be higher than the term of every replica.
    ///
    /// Fails if this replica's log does not end at `expected_log_end` (`None` for an empty log), the replica is
    /// shutting down, or openraft refuses the membership change.
    pub(crate) async fn force_voters(
        &self,
        term: u64,
        expected_log_end: Option<LogPosition>,
    ) -> io::Result<()> {
        let guard = self.begin_call().await;
        let _guard = guard.ok_or_else(|| io::Error::other("the replica is shutting down"))?;
        if self.log.state().last != expected_log_end {
            return Err(io::Error::other("the log has changed"));
        }
        // Entry 0 has term 0, whichever node writes it.
        let at = expected_log_end.map_or(LogPosition { term: 0, index: 0 }, |expected_log_end| {
            LogPosition {
                term,
                index: expected_log_end.index + 1,
            }
        });
        let voters = types::Voters::new_with_defaults(vec![self.member_ids()], []);
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, NO_CANDIDATE),
            prev_log_id: expected_log_end.map(types::log_id),
            entries: vec![Entry {
                log_id: types::log_id(at),
                payload: EntryPayload::Membership(voters),
            }],
            leader_commit: None::<LogId>,
        };
        let response = self
            .raft
            .append_entries(request)
            .await
            .map_err(io::Error::other)?;
        if let Err(refusal) = response {
            return Err(io::Error::other(format!(
                "the entry was refused: {refusal}"
            )));
        }
        // At once, because this replica now refuses a real leader of that term, such as a late initializer.
        self.start_election().await;
        Ok(())
    }

    /// The members according to metadata, as openraft's node ids.
    pub(super) fn member_ids(&self) -> BTreeSet<u64> {
        self.nodes().members.iter().map(|member| member.0).collect()
    }
}
