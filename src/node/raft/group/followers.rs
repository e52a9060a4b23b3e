//! What a leader does for one follower: it sends entries again, or transfers its leadership.

use openraft::raft::VoteRequest;

use super::{RaftGroup, recovery};
use crate::model::NodeId;
use crate::node::raft::types::{self, Vote};

impl RaftGroup {
    /// Sends entries and the commit index to a reconnected `peer` at once, without backoff. A restarted follower does
    /// not know the commit index. Does nothing unless this node leads the Raft group.
    pub async fn on_peer_reconnect(&self, peer: NodeId) {
        if self.status().leads {
            // These calls fail only if the group is shutting down.
            let member = self.member_on(peer).map(|member| member.0);
            drop(self.raft.trigger().reset_backoff(member).await);
            drop(self.raft.trigger().heartbeat().await);
        }
    }

    /// Sends a heartbeat with the commit index if a follower missed a request and is reachable again. A restarted node
    /// may have missed the first heartbeat, and an idle group sends no other.
    pub async fn repeat_commit_index(&self, is_reachable: impl Fn(NodeId) -> bool) {
        let due = {
            let mut failed = self.failed_appends.lock().expect("no holder panics");
            failed.extract_if(.., |node| is_reachable(*node)).count()
        };
        if due > 0 && self.status().leads {
            // This call fails only if the group is shutting down.
            drop(self.raft.trigger().heartbeat().await);
        }
    }

    /// Sends entries again to a replica that has lost them. openraft permits this only after an
    /// explicit call, because the replica had acknowledged the entries.
    pub async fn resend(&self, peer: NodeId) {
        if let Some(member) = self.member_on(peer) {
            drop(self.raft.trigger().allow_next_revert(&member.0, true).await);
        }
        self.on_peer_reconnect(peer).await;
    }

    /// Starts a leadership transfer to a follower, which must be connected and have caught up. Does not wait for the
    /// outcome. Does nothing if `to` is not a voter.
    pub async fn transfer(&self, to: NodeId) {
        if let Some(voter) = self.voter_on(to) {
            drop(self.raft.trigger().transfer_leader(voter.0).await);
        }
    }

    /// Ends this node's leadership, so that the voters elect a leader in the next term.
    ///
    /// After a failed transfer to `to`, openraft accepts no new entries in the current term, and
    /// ignores the campaign of a leader. So this node grants `to` its vote in the next term, as if
    /// `to` had requested it. If `to` campaigns later, this node checks its log as usual.
    pub async fn step_down(&self, to: NodeId) {
        let status = self.status();
        if !status.leads {
            return;
        }
        let last = self.log.state().last.map(types::log_id);
        let to = self
            .voter_on(to)
            .map_or(recovery::NO_CANDIDATE, |voter| voter.0);
        let mut request = VoteRequest::new(Vote::new(status.term + 1, to), last);
        request.leadership_transfer = true;
        if let Err(error) = self.raft.vote(request).await {
            tracing::warn!(group = %self.id, %error, "cannot end the leadership");
        }
    }
}
