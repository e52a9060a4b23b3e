//! Decides when a node campaigns, without I/O and without a clock.
//!
//! Before an election, the voters exchange their last log positions, so that the voter with the
//! longest log becomes the first candidate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::{NodeId, Voters, defaults};
use tokio::time::Instant;

use crate::link::PeerTable;
use crate::raft::FIRST_COMMIT_TIMEOUT;
use crate::storage::LogPosition;

/// How long a voter waits for the log positions of the other voters before it decides without them.
const POSITION_TIMEOUT: Duration = Duration::from_millis(15);
/// Replaces [`POSITION_TIMEOUT`] while this node knows of no leader. It is longer, because the
/// group may have a leader whose announcement is still on its way, for example after this node's
/// start.
const FIRST_EXCHANGE: Duration = Duration::from_millis(100);
/// The pause after an election without a winner. A random time between 0 and `RETRY` is added.
const RETRY: Duration = Duration::from_millis(150);
/// A voter that leaves the election to a longer log compares the logs again after [`RETRY`], or after this time for each
/// of its groups without a leader if that is longer. With thousands of groups, the comparisons would otherwise leave no
/// time for the elections.
const RETRY_PER_GROUP: Duration = Duration::from_millis(2);
/// The pause after an election doubles with each further election of the group, at most this many
/// times.
const DOUBLINGS: u32 = 3;

/// The connections between the voters of a group, as far as this node (`me`) knows them.
pub(super) struct VoterView<'a> {
    pub me: NodeId,
    pub voters: Voters,
    pub peers: &'a PeerTable,
    pub leader: LastLeader,
    /// The number of all groups on this node that have no leader. 0 for the metadata group, which never waits for them.
    pub leaderless_groups: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LastLeader {
    Unknown,
    /// The process that was elected no longer runs.
    Restarted,
    Running(NodeId),
}

impl VoterView<'_> {
    /// The voters that this node reaches in both directions, itself included.
    pub(super) fn reachable_voters(&self) -> BTreeSet<NodeId> {
        let reached = |voter: &NodeId| self.peers.reaches(self.me, *voter);
        self.voters.iter().filter(reached).collect()
    }

    /// Whether this node may start a Raft election. It may if it is a voter, it reaches a majority of the voters, and
    /// no known leader still reaches a majority.
    pub(super) fn may_campaign(&self) -> bool {
        self.voters.contains(self.me)
            && self.peers.reaches_majority(self.me, &self.voters)
            && !self.leader_serves()
    }

    /// Whether the last known leader can still commit entries, according to the pings.
    fn leader_serves(&self) -> bool {
        let LastLeader::Running(leader) = self.leader else {
            return false;
        };
        self.voters
            .have_majority(|voter| self.may_be_connected(leader, voter))
    }

    /// Whether the leader and a voter may reach each other in both directions.
    ///
    /// The leader's last ping lists the nodes that it reaches. If there is none, the voter's last
    /// ping is used. If there is no ping from either node, the result is true, because an
    /// unnecessary election would interrupt a working leader.
    fn may_be_connected(&self, leader: NodeId, voter: NodeId) -> bool {
        if leader == self.me || leader == voter {
            return self.peers.reaches(leader, voter);
        }
        if let Some(reached) = self.reached_by(leader) {
            return reached.contains(&voter);
        }
        if voter == self.me {
            // The leader has not sent a ping to this node yet. If it is up, its first ping is on
            // the way.
            return self.peers.peers.get(&leader).is_some_and(|peer| peer.alive);
        }
        let reached = self.reached_by(voter);
        reached.is_none_or(|reached| reached.contains(&leader))
    }

    /// The nodes that a peer reaches; `None` if the peer is down or has not sent a ping yet.
    fn reached_by(&self, peer: NodeId) -> Option<&BTreeSet<NodeId>> {
        let peer = self.peers.peers.get(&peer).filter(|peer| peer.alive)?;
        (!peer.reaches.is_empty()).then_some(&peer.reaches)
    }
}

/// The order in which the campaigns of a node start, if not all of them may run at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// A client waits for the leader.
    Awaited,
    /// `rank` voters come before this node. With the lowest rank first, most partitions elect their preferred leader, and
    /// need no transfer later.
    Idle { rank: u32 },
}

/// The state of this node's campaign in one group that has lost its leader.
#[derive(Debug)]
pub(super) struct Campaign {
    /// The last log positions that the other voters have sent for the next election.
    log_ends: BTreeMap<NodeId, Option<LogPosition>>,
    notified: BTreeSet<NodeId>,
    /// When the first log position arrived or this node noticed the loss of the leader, whichever
    /// came first.
    since: Instant,
    /// When this node stops waiting for log positions. `None` until it notices the loss of the
    /// leader.
    decide_at: Option<Instant>,
    /// This node does not plan a campaign before this time: another election is in progress, or a
    /// voter with a longer log should campaign.
    hold_until: Option<Instant>,
    /// The voter with a longer log, if that is the reason for `hold_until`.
    better_voter: Option<NodeId>,
    due_at: Option<Instant>,
    last_rank: u32,
    /// Whether a client waits for the leader of the group.
    is_awaited: bool,
    /// The number of elections since the group lost its leader or a voter returned.
    elections: u32,
    /// The voters that this node reached when it last checked the group.
    reached: BTreeSet<NodeId>,
    /// Until this time, this node's last campaign may still succeed.
    pending_until: Option<Instant>,
    /// The highest term in which this node has campaigned or waited for another candidate.
    term: u64,
}

impl Campaign {
    /// Creates this node's election state for a Raft group that has lost its leader. Does not start an election yet.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            log_ends: BTreeMap::new(),
            notified: BTreeSet::new(),
            since: now,
            decide_at: None,
            hold_until: None,
            better_voter: None,
            due_at: None,
            last_rank: 0,
            is_awaited: false,
            elections: 0,
            reached: BTreeSet::new(),
            pending_until: None,
            term: 0,
        }
    }

    /// Postpones this node's campaign so that it does not disrupt the election that another node has started in `term`.
    /// `jitter` is a random number from 0 to 1 that lengthens the delay.
    ///
    /// Does nothing if that election is already over (`term <= confirmed_term`), or if this node has already campaigned
    /// or backed off in `term` or later.
    pub(super) fn back_off(&mut self, term: u64, confirmed_term: u64, now: Instant, jitter: f64) {
        if term > self.term.max(confirmed_term) {
            self.term = term;
            // This node's own election, if any, was for a lower term, so it is lost.
            self.pending_until = None;
            let pause = self.pause(jitter);
            self.repeat_exchange(now + pause);
        }
    }

    /// Records which Raft voters are reachable according to `view`. If one has become reachable again, resets the
    /// election backoff, because its vote may decide the next election. Also ends the wait for a voter with a longer log
    /// that is no longer reachable.
    pub(super) fn observe_voters(&mut self, now: Instant, view: &VoterView<'_>) {
        let reached = view.reachable_voters();
        let has_voter_returned = self.elections > 0 && !reached.is_subset(&self.reached);
        if has_voter_returned {
            self.elections = 0;
        }
        let lost_voter = self.better_voter.take_if(|voter| !reached.contains(voter));
        if has_voter_returned || lost_voter.is_some() {
            let latest = now + RETRY;
            self.hold_until = self.hold_until.map(|until| until.min(latest));
            self.decide_at = self.decide_at.map(|at| at.min(latest + POSITION_TIMEOUT));
        }
        self.reached = reached;
    }

    /// Returns how long this node waits after an election in which it or another node was the
    /// candidate. The pause grows with each election until the group has a leader: on a busy
    /// machine an election can take longer than the first pause, and candidates that do not wait
    /// for the result depose each other again and again.
    fn pause(&mut self, jitter: f64) -> Duration {
        let longer = 1 << self.elections.min(DOUBLINGS);
        self.elections += 1;
        RETRY.mul_f64(1.0 + jitter) * longer
    }

    /// Makes this node exchange log positions with the other voters again, after a pause.
    fn repeat_exchange(&mut self, pause: Instant) {
        self.log_ends.clear();
        self.notified.clear();
        self.due_at = None;
        self.better_voter = None;
        self.hold_until = Some(pause);
        self.decide_at = Some(pause + POSITION_TIMEOUT);
    }

    /// Simulates a slow failover (`election.delay.ms`): keeps this node from starting an election until `now + delay`.
    /// Call this when the leader is lost, before [`Self::start_exchange`] begins to compare the voters' logs.
    ///
    /// The delay stands for the time to detect a silent leader. It is therefore skipped if `view` has no previous
    /// leader, or shows that the leader has already restarted.
    pub(super) fn delay_election(&mut self, now: Instant, view: &VoterView<'_>, delay: Duration) {
        if !delay.is_zero()
            && self.decide_at.is_none()
            && matches!(view.leader, LastLeader::Running(_))
        {
            self.hold_until = Some(now + delay);
        }
    }

    /// Sets the deadline for the other voters to report where their logs end. This node uses their reports to decide
    /// whether to campaign. Call this when the Raft group has no leader; repeated calls keep the first deadline.
    pub(super) fn start_exchange(&mut self, now: Instant, view: &VoterView<'_>) {
        let exchange = match view.leader {
            LastLeader::Unknown => FIRST_EXCHANGE,
            LastLeader::Restarted | LastLeader::Running(_) => POSITION_TIMEOUT,
        };
        self.decide_at.get_or_insert(now + exchange);
    }

    /// Returns the reachable voters that have not yet been sent this node's last log position, and marks them as
    /// notified. Voters exchange these positions so that the one with the longest log starts the election.
    pub(super) fn peers_to_notify(&mut self, view: &VoterView<'_>) -> Vec<NodeId> {
        view.reachable_voters()
            .into_iter()
            .filter(|voter| *voter != view.me && self.notified.insert(*voter))
            .collect()
    }

    /// Whether a node that sees no need for an election may discard this campaign.
    ///
    /// A new campaign is kept for 150 ms, because it may hold log positions from voters that noticed a leader failure
    /// before this node did. After [`Self::start_exchange`], it may be discarded at any time.
    pub(super) fn may_discard(&self, now: Instant) -> bool {
        self.decide_at.is_some() || now >= self.since + RETRY
    }

    /// Records the last log position of a voter; `None` stands for an empty log.
    pub(super) fn record_log_end(&mut self, voter: NodeId, log_end: Option<LogPosition>) {
        self.log_ends.insert(voter, log_end);
    }

    /// Decides whether this node should start a Raft election, by comparing its log with those of the reachable voters.
    /// `log_end` is where this node's log ends; `None` if it is empty. Does nothing while still waiting for the voters
    /// to report their log ends.
    ///
    /// Schedules the election if none of them has a longer log. Otherwise schedules another comparison, after a pause
    /// that `jitter`, a random number from 0 to 1, lengthens.
    pub(super) fn decide(
        &mut self,
        now: Instant,
        view: &VoterView<'_>,
        log_end: Option<LogPosition>,
        jitter: f64,
    ) {
        if self.due_at.is_some() || self.hold_until.is_some_and(|until| now < until) {
            return;
        }
        let reached = view.reachable_voters();
        let complete = reached
            .iter()
            .filter(|voter| **voter != view.me)
            .all(|voter| self.log_ends.contains_key(voter));
        if !complete && self.decide_at.is_none_or(|at| now < at) {
            return;
        }
        let longest = self
            .log_ends
            .iter()
            .filter(|(node, their)| reached.contains(node) && **their > log_end)
            .max_by_key(|(_, their)| **their);
        if let Some((&voter, _)) = longest {
            let pause = RETRY.max(RETRY_PER_GROUP * view.leaderless_groups);
            self.repeat_exchange(now + pause.mul_f64(1.0 + jitter));
            self.better_voter = Some(voter);
        } else {
            self.last_rank = self.rank(view, log_end);
            self.due_at = Some(now + defaults::NEXT_CANDIDATE * self.last_rank);
        }
    }

    /// How many voters campaign before this node: the reached voters that come earlier in replica
    /// order and have an equal log. A voter that has not sent its log position yet counts too: it
    /// may notice the loss of the leader a little later than this node, and two candidates at once
    /// would split the votes.
    fn rank(&self, view: &VoterView<'_>, end: Option<LogPosition>) -> u32 {
        let reached = view.reachable_voters();
        let earlier = view.voters.iter().take_while(|voter| *voter != view.me);
        let equal = |voter: &NodeId| self.log_ends.get(voter).is_none_or(|their| *their == end);
        earlier
            .filter(|voter| reached.contains(voter) && equal(voter))
            .count() as u32
    }

    /// Records that a client waits for the leader of the group.
    ///
    /// All voters learn this at the same moment, and the campaigns of several may be overdue. So each waits for its rank
    /// again. Otherwise they would split the votes.
    pub(super) fn mark_awaited(&mut self, now: Instant) {
        if !self.is_awaited && self.is_due(now) {
            self.due_at = Some(now + defaults::NEXT_CANDIDATE * self.last_rank);
        }
        self.is_awaited = true;
    }

    pub(super) fn priority(&self) -> Priority {
        if self.is_awaited {
            Priority::Awaited
        } else {
            Priority::Idle {
                rank: self.last_rank,
            }
        }
    }

    /// Whether it is time for this node to campaign.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.due_at.is_some_and(|at| now >= at)
    }

    /// Records that this node has started a Raft election for `term`. Returns how long it must wait before it tries
    /// again. `jitter` is a random number from 0 to 1 that varies this wait.
    pub(super) fn count_attempt(&mut self, term: u64, now: Instant, jitter: f64) -> Duration {
        self.term = self.term.max(term);
        let pause = self.pause(jitter);
        self.pending_until = Some(now + FIRST_COMMIT_TIMEOUT);
        self.repeat_exchange(now + pause);
        pause
    }

    /// Whether this node has campaigned and may still win.
    pub(super) fn is_pending(&self, now: Instant) -> bool {
        self.pending_until.is_some_and(|until| now < until)
    }

    /// The time at which this node must next check whether to start an election in the campaign's Raft group.
    pub(super) fn wake_at(&self) -> Instant {
        let decide_at = self
            .decide_at
            .map(|at| self.hold_until.map_or(at, |hold| at.max(hold)));
        self.due_at.or(decide_at).unwrap_or(self.since + RETRY)
    }
}

#[cfg(test)]
mod tests;
