//! Pre-vote: a candidate asks the other voters before it raises the term.
//!
//! On a busy machine, a node may not know yet that another candidate has won an election. Its own
//! campaign would depose the new leader. The voters that elected this leader prevent that: they do
//! not support the campaign.
//!
//! Nor does a voter support a candidate whose log is shorter than its own (Ongaro's dissertation, 9.6),
//! or than the log that it may have lost. That candidate cannot get its vote, but would raise the term
//! that the others have to exceed.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{BootId, MemberId, NodeId};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::Instant;

use super::RaftGroup;
use crate::link::{Channel, PeerMethod};
use crate::raft::codec;
use crate::raft::types::TypeConfig;
use crate::storage::LogPosition;

/// How long a new leader has to commit an entry of its term. This takes milliseconds unless a disk
/// or a connection is at fault. After that, other replicas may campaign.
pub(crate) const FIRST_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

impl RaftGroup {
    /// Bootstraps a new Raft group: stores its initial voters and starts its first election. Call it once, on only one
    /// of the group's nodes. A failure, for example because the group is already initialized, is only logged.
    pub(crate) async fn initialize(&self) {
        self.initialized_at.get_or_init(Instant::now);
        match self.raft.initialize(self.member_ids()).await {
            Ok(()) => {
                self.elections.count_campaign();
                tracing::info!(partition = %self.id, "starting the first election");
            }
            Err(error) => {
                tracing::debug!(partition = %self.id, %error, "cannot start the first election");
            }
        }
    }

    /// Tries to make this replica the Raft leader. It first asks the voters whether they would vote for it (a
    /// pre-vote). It starts an election only if a majority agrees within `timeout`, and otherwise does nothing.
    pub(crate) async fn campaign(&self, timeout: Duration) {
        // The only replica wins its first election once its vote is synced. A second election would raise the first
        // leader epoch, and librdkafka would ignore the lower epoch of a later topic with the same name.
        if self.member_ids().len() == 1
            && self
                .initialized_at
                .get()
                .is_some_and(|at| at.elapsed() < FIRST_COMMIT_TIMEOUT)
        {
            return;
        }
        let before = self.status();
        let supported = self.has_support(timeout).await;
        // This node may have voted for another candidate in the meantime.
        if supported && self.status() == before && self.supports(self.node_id()) {
            self.start_election().await;
        }
    }

    /// Raises the term and starts a Raft election at once. Skips the pre-vote, which would first check that this
    /// replica can win. Does not wait for the result. Only logs a warning if Raft has stopped.
    pub(crate) async fn start_election(&self) {
        self.elections.count_campaign();
        tracing::info!(partition = %self.id, "starting an election");
        if let Err(fatal) = self.raft.trigger().elect(false).await {
            tracing::warn!(partition = %self.id, error = %fatal, "cannot start an election");
        }
    }

    async fn has_support(&self, timeout: Duration) -> bool {
        let request = (self.node_id().0, self.log().state().last);
        let ask = async |voter: NodeId| {
            let payload = codec::encode_for(self.voter_on(voter)?, &request);
            let response = self
                .links
                .call(
                    voter,
                    Channel::Control,
                    PeerMethod::PreVote,
                    self.id,
                    payload,
                    timeout,
                )
                .await;
            let supports = response.is_ok_and(|response| codec::decode(response).unwrap_or(false));
            supports.then_some(voter)
        };
        let voters = self.voters();
        let mut responses = voters
            .iter()
            .filter(|voter| *voter != self.node_id())
            .map(ask)
            .collect::<FuturesUnordered<_>>();
        let mut supporters = vec![self.node_id()];
        while !voters.have_majority(|voter| supporters.contains(&voter)) {
            match responses.next().await {
                Some(response) => supporters.extend(response),
                None => return false,
            }
        }
        true
    }

    /// Answers a candidate's Raft vote request, once the vote is durable. Fails if openraft has stopped.
    ///
    /// During the call, this node rejects pre-votes and starts no election. A new election would raise the term and
    /// depose the leader that this node has just voted for.
    pub(crate) async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let candidate = MemberId(request.vote.leader_id.voted_for).node();
        let _pending = self.pending_votes.token();
        let response = self.vote_despite_lease(request).await?;
        if response.vote_granted {
            self.record_vote(candidate);
        }
        Ok(response)
    }

    /// Passes a vote request to openraft as a leadership transfer. Otherwise the leader lease, which never expires here,
    /// would reject it. The transfer must name this replica's current vote, so the call repeats if that has just changed.
    pub(super) async fn vote_despite_lease(
        &self,
        mut request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        loop {
            let current = self.raft.with_raft_state(|state| *state.vote_ref()).await?;
            request.leadership_transfer_from = Some(current);
            let response = self.raft.vote(request.clone()).await?;
            if response.vote_granted || response.vote == current {
                return Ok(response);
            }
        }
    }

    fn record_vote(&self, candidate: NodeId) {
        let boot = self.boot_of(candidate);
        let vote = boot.map(|boot| (candidate, boot, Instant::now()));
        *self.last_vote.lock().expect("no holder panics") = vote;
    }

    /// The boot id of another node's process; `None` if this node does not reach that node.
    fn boot_of(&self, node: NodeId) -> Option<BootId> {
        let peers = self.links.peers();
        let peers = peers.borrow();
        let reached = peers.reaches(self.node_id(), node);
        peers.peers.get(&node).filter(|_| reached)?.boot
    }

    /// Returns the encoded response to a Raft pre-vote request: whether this replica would vote for the sender. Fails
    /// if the request cannot be decoded.
    pub(crate) fn handle_pre_vote(&self, request: Bytes) -> io::Result<Bytes> {
        let (candidate, end): (u64, Option<LogPosition>) = codec::decode(request)?;
        let is_up_to_date =
            end >= self.log().state().last && self.recovery_state().allows_vote(end);
        Ok(codec::encode(
            &(is_up_to_date && self.supports(NodeId(candidate))),
        ))
    }

    /// Whether this voter supports a campaign of `candidate`. It does not if it leads the group, if
    /// it is voting, or if it has just voted for another candidate that is still up and may have won.
    fn supports(&self, candidate: NodeId) -> bool {
        if !self.pending_votes.is_empty() {
            return false;
        }
        let last_vote = *self.last_vote.lock().expect("no holder panics");
        let may_have_won = last_vote.is_some_and(|(other, boot, at)| {
            let in_time = at.elapsed() < FIRST_COMMIT_TIMEOUT;
            other != candidate && in_time && self.boot_of(other) == Some(boot)
        });
        !self.status().leads && !may_have_won
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::partition::tests::{SingleReplica, directory};
    use crate::raft::types::{self, Vote};

    fn vote_request(group: &RaftGroup, term: u64) -> VoteRequest<TypeConfig> {
        VoteRequest {
            vote: Vote::new(term, 2),
            last_log_id: group.log().state().last.map(types::log_id),
            leadership_transfer_from: None,
        }
    }

    /// Makes the leader a follower, by a vote for a node that is down.
    async fn depose(group: &RaftGroup) {
        let response = group.vote(vote_request(group, 5)).await.unwrap();
        assert!(response.vote_granted);
        let mut status = group.watch_status();
        status.wait_for(|status| !status.leads).await.unwrap();
    }

    fn supports_log(group: &RaftGroup, end: Option<LogPosition>) -> bool {
        let response = group.handle_pre_vote(codec::encode(&(3_u64, end)));
        codec::decode(response.unwrap()).unwrap()
    }

    #[tokio::test]
    async fn a_voter_rejects_pre_votes_until_its_vote_is_durable() {
        let directory = directory();
        let node = SingleReplica::start(directory.path()).await;
        let group = node.partition.raft();
        depose(group).await;
        let mut vote = pin!(group.vote(vote_request(group, 6)));
        assert!(futures::poll!(&mut vote).is_pending());
        assert!(!group.supports(group.node_id()));
        vote.await.unwrap();
        assert!(group.supports(group.node_id()));
    }

    #[tokio::test]
    async fn a_node_grants_a_pre_vote_only_if_it_is_not_leader_and_the_candidate_is_up_to_date() {
        let directory = directory();
        let node = SingleReplica::start(directory.path()).await;
        let group = node.partition.raft();
        let end = group.log().state().last;
        assert!(!supports_log(group, end));
        depose(group).await;
        assert!(supports_log(group, end));
        assert!(!supports_log(group, None));
    }

    #[tokio::test]
    async fn a_voter_that_lost_log_entries_denies_a_pre_vote_to_a_candidate_without_them() {
        let directory = directory();
        let node = SingleReplica::start(directory.path()).await;
        let group = node.partition.raft();
        depose(group).await;
        let lost = Some(LogPosition { term: 4, index: 90 });
        group.recover(0, lost).await.unwrap();
        assert!(!supports_log(group, group.log().state().last));
        assert!(supports_log(group, lost));
    }
}
