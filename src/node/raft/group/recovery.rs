//! Limits what a replica may do while it may lack entries that it once acknowledged.
//!
//! `cluster::recovery` finds out how far the replica's log may have reached.

use std::io;
use std::sync::atomic::Ordering;

use chronik_model::Bug;
use openraft::raft::VoteRequest;
use serde::{Deserialize, Serialize};

use super::{LogLoss, RaftGroup};
use crate::planted_bugs;
use crate::raft::store::write_and_sync;
use crate::raft::types;
use crate::storage::{LogPosition, Lost, SavedVote};

/// An id that no node has: a vote for it supports no candidate.
pub(super) const NO_CANDIDATE: u64 = 0;

/// Whether a replica has every entry that it ever acknowledged, and so may take part in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RecoveryState {
    /// The replica has every entry that it ever acknowledged.
    Complete,
    /// The log may once have reached `to`. Until it reaches `to` again, the replica acknowledges
    /// entries, but it does not campaign, and it votes only for candidates whose logs reach `to`.
    CatchesUp {
        /// The furthest position at which the log may have ended.
        to: LogPosition,
    },
    /// The log is empty, but the group may be older than the data directory, so entries may be
    /// lost. The replica neither votes nor acknowledges entries until the other voters have
    /// reported how far the log may have reached.
    Empty,
    /// The log is damaged. The same limits apply as for [`RecoveryState::Empty`].
    Damaged,
}

impl RecoveryState {
    /// Whether this replica must first learn where the other voters' logs end, because its own log is empty or damaged.
    /// Until then, it may neither vote nor acknowledge entries.
    pub(crate) fn needs_log_ends(self) -> bool {
        matches!(self, Self::Empty | Self::Damaged)
    }

    /// Whether a replica in this recovery state may vote for a candidate whose log ends at `candidate_log_end` (`None`
    /// for an empty log). A replica that may have lost entries votes only if it knows how far its log could have
    /// reached, and the candidate's log reaches that far.
    pub(crate) fn allows_vote(self, candidate_log_end: Option<LogPosition>) -> bool {
        match self {
            Self::Complete => true,
            Self::CatchesUp { to } => candidate_log_end >= Some(to),
            Self::Empty | Self::Damaged => false,
        }
    }
}

impl LogLoss {
    /// An empty metadata log means a new cluster or a lost disk, and usually only the other nodes know which. But a replica
    /// stores a `vote` for a candidate only after it has recovered. With such a vote, its log is empty because the first
    /// leader was stopped before it could send an entry.
    pub(crate) fn of_metadata(vote: Option<SavedVote>) -> Self {
        if vote.is_some_and(|vote| vote.voted_for != NO_CANDIDATE) {
            Self::Impossible
        } else {
            Self::Possible
        }
    }
}

impl RaftGroup {
    /// Whether this replica's log is complete, possibly lost, damaged, or catching up after a loss.
    pub(crate) fn recovery_state(&self) -> RecoveryState {
        let state = self.log.state();
        let may_be_lost = || {
            let lost = state.last.is_none() && self.may_be_lost.load(Ordering::Acquire);
            lost && !planted_bugs::planted(Bug::VoteAfterDiskLoss)
        };
        match state.lost {
            Some(Lost::Unknown) => RecoveryState::Damaged,
            Some(Lost::UpTo(to)) => RecoveryState::CatchesUp { to },
            None if may_be_lost() => RecoveryState::Empty,
            None => RecoveryState::Complete,
        }
    }

    /// Whether this replica may start a Raft election. It must be a voter with a non-empty log, and must still have
    /// every entry that it ever acknowledged.
    pub(crate) fn can_campaign(&self) -> bool {
        // Right after the start, openraft has not published the log's membership yet.
        let is_voter = || self.is_voter() || self.members().entry.is_none();
        self.log.state().last.is_some()
            && self.recovery_state() == RecoveryState::Complete
            && is_voter()
    }

    /// Whether this replica may vote for a candidate of `term` whose log ends at `log_end` (`None` for an empty log).
    /// Returns false if this replica may have lost entries that the candidate lacks.
    pub(crate) fn may_vote_for(&self, term: u64, log_end: Option<LogPosition>) -> bool {
        match self.recovery_state() {
            RecoveryState::Empty => {
                // Term 1 of the metadata group begins only after all nodes have reported empty
                // logs. So this log cannot have lost an entry, and a vote is safe.
                let first = self.id.is_metadata() && term == 1;
                let first = first && log_end.is_some_and(|log_end| log_end.index == 0);
                if first {
                    self.may_be_lost.store(false, Ordering::Release);
                }
                first
            }
            other => other.allows_vote(log_end),
        }
    }

    /// Lets this replica rejoin its Raft group after a possible loss of data.
    ///
    /// `term` is the highest term that another voter has reported. This replica grants no more votes in that term,
    /// because it may have voted before the loss. `lost_up_to` is the furthest position that its log may have reached
    /// before the loss; `None` if nothing was lost.
    ///
    /// Fails if the replica is shutting down or cannot store these values.
    pub(crate) async fn recover(
        &self,
        term: u64,
        lost_up_to: Option<LogPosition>,
    ) -> io::Result<()> {
        let guard = self.begin_call().await;
        let _guard = guard.ok_or_else(|| io::Error::other("the replica is shutting down"))?;
        if term > 0 {
            self.adopt_term(term).await?;
        }
        if lost_up_to.is_some() || self.log.state().lost.is_some() {
            write_and_sync(|done| self.log.record_possible_loss(lost_up_to, done)).await?;
        }
        self.may_be_lost.store(false, Ordering::Release);
        Ok(())
    }

    /// Stores a vote for no candidate in `term`, so that this replica grants no vote in that term.
    /// Does nothing if the replica already knows a later term.
    async fn adopt_term(&self, term: u64) -> io::Result<()> {
        let last = self.log.state().last.map(types::log_id);
        let request = VoteRequest::new(types::Vote::new(term, NO_CANDIDATE), last);
        let response = self
            .vote_despite_lease(request)
            .await
            .map_err(io::Error::other)?;
        if response.vote.leader_id.term < term {
            return Err(io::Error::other(
                "the term of the other voters was not stored",
            ));
        }
        Ok(())
    }
}
