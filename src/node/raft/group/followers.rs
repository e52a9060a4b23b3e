//! What a leader does for one follower: it sends entries again, or transfers its leadership.

use chronik_model::NodeId;
use openraft::raft::VoteRequest;

use super::{RaftGroup, recovery};
use crate::raft::types::{self, Vote};

impl RaftGroup {
    /// Sends missing entries and the commit index to a reconnected `peer` without backoff. The peer may have restarted
    /// and lost its commit index. Does nothing if this node is not the leader or the Raft group is shutting down.
    pub(crate) async fn on_peer_reconnect(&self, peer: NodeId) {
        if self.status().leads {
            // These calls fail only if the group is shutting down.
            let member = self.member_on(peer).map(|member| member.0);
            drop(self.raft.trigger().reset_backoff(member).await);
            drop(self.raft.trigger().heartbeat().await);
        }
    }

    /// Sends the commit index in a Raft heartbeat if a follower missed an AppendEntries request and is reachable again.
    /// An idle Raft group sends no periodic heartbeats, so that follower might otherwise never learn the index.
    /// This also ends the backoff for that follower.
    ///
    /// Does nothing if this node is not the leader or the group is shutting down.
    pub(crate) async fn repeat_commit_index(&self, is_reachable: impl Fn(NodeId) -> bool) {
        let due: Vec<NodeId> = {
            let mut failed = self.failed_appends.lock().expect("no holder panics");
            failed.extract_if(.., |node| is_reachable(*node)).collect()
        };
        for follower in due {
            self.on_peer_reconnect(follower).await;
        }
    }

    /// Lets the leader resend log entries that `peer` acknowledged and then lost, for example with its disk. By
    /// default, openraft assumes that a replica never loses acknowledged entries. Ignores errors from openraft.
    pub(crate) async fn resend_lost_entries(&self, peer: NodeId) {
        if let Some(member) = self.member_on(peer) {
            drop(self.raft.trigger().allow_next_revert(&member.0, true).await);
        }
        self.on_peer_reconnect(peer).await;
    }

    /// Starts to transfer the Raft leadership to `follower`, which must be connected and caught up. Does nothing if it
    /// is not a voter. Neither waits for the outcome nor reports a failure, so the caller must watch for the leader
    /// change.
    pub(crate) async fn transfer_leadership(&self, follower: NodeId) {
        if let Some(voter) = self.voter_on(follower) {
            drop(self.raft.trigger().transfer_leader(voter.0).await);
        }
    }

    /// Gives up leadership after a failed leadership transfer to the node `target`. This is needed because openraft
    /// accepts no more entries in a term once a transfer has begun. Does nothing if this node is not the leader. Errors
    /// are only logged.
    ///
    /// Steps down by voting for `target` in the next term. The vote is safe, because `target` still needs an up-to-date
    /// log to win.
    pub(crate) async fn step_down(&self, target: NodeId) {
        let status = self.status();
        if !status.leads {
            return;
        }
        let last = self.log.state().last.map(types::log_id);
        let target = self
            .voter_on(target)
            .map_or(recovery::NO_CANDIDATE, |voter| voter.0);
        let request = VoteRequest::new(Vote::new(status.term + 1, target), last);
        if let Err(error) = self.vote_despite_lease(request).await {
            tracing::warn!(partition = %self.id, %error, "cannot step down as the leader");
        }
    }
}
