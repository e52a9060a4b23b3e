//! The node's election task. It watches peers, leader announcements and Raft groups, and campaigns
//! in the groups that have lost their leader.
//!
//! When a group has no valid leader, the remaining voters send each other their last log positions.
//! The voter with the longest log campaigns at once. Voters with equal logs campaign in replica
//! order, each [`defaults::NEXT_CANDIDATE`] after the previous one. Repeated attempts have random
//! pauses.
//!
//! A node campaigns only while it reaches a majority of the voters in both directions and the last
//! known leader reaches no majority. So one broken connection never makes two nodes depose each
//! other again and again.
//!
//! [`defaults::NEXT_CANDIDATE`]: chronik_model::defaults::NEXT_CANDIDATE

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_model::{GroupId, NodeId};
use futures::future::OptionFuture;
use tokio::sync::{mpsc, watch};

use super::GossipSender;
use super::campaign::{Campaign, LastLeader, VoterView};
use super::gossip::{GossipMessage, LogEnds};
use crate::link::PeerTable;
use crate::planted_bugs;
use crate::raft::{FIRST_COMMIT_TIMEOUT, RaftGroup, RaftGroups};

/// Limit for the groups in which this node campaigns at the same time, in addition to the metadata
/// group. After a start all groups need a leader. If all elections ran together, they would not
/// finish in time, and candidates would depose the winners again.
const MAX_CONCURRENT_ELECTIONS: usize = 16;
/// If [`MAX_CONCURRENT_ELECTIONS`] delays a campaign, the task checks again after this time, or as
/// soon as a leader announces itself.
const THROTTLE_PAUSE: Duration = Duration::from_millis(5);
/// In a round the election task checks all groups. After a round that is shorter than this, the
/// task does not pause.
const SHORT_ROUND: Duration = Duration::from_micros(500);

/// Events that wake the election task, in addition to changes of peers, leaders and groups.
pub(crate) struct ElectionTriggers {
    pub log_ends: mpsc::Receiver<(NodeId, LogEnds)>,
    /// True when this node is shutting down: it no longer campaigns.
    pub leaving: watch::Receiver<bool>,
    /// Changes when a group loses its leader.
    pub leader_lost: watch::Receiver<u64>,
    /// Without another event, the task checks all groups at each of these ticks.
    pub ticks: watch::Receiver<u64>,
}

/// Watches this node's Raft groups, and starts an election in each one that loses its leader. Runs until the node shuts
/// down.
///
/// `delay` (the setting `election.delay.ms`) postpones the elections of partition leaders. It does not apply to the
/// metadata leader.
pub(crate) async fn run_elections(
    gossip: GossipSender,
    groups: RaftGroups,
    mut triggers: ElectionTriggers,
    delay: Duration,
) {
    let mut leaders = gossip.leaders.watch();
    let mut started = groups.watch();
    let mut elections = ElectionTask {
        peers: gossip.links.peers(),
        gossip,
        groups,
        delay,
        campaigns: HashMap::new(),
        unconfirmed: HashMap::new(),
    };
    let mut earliest = Instant::now();
    let mut next_round = earliest;
    loop {
        let wake = elections.campaigns.values().map(Campaign::wake_at).min();
        let wake =
            OptionFuture::from(wake.map(|at| tokio::time::sleep_until(at.max(earliest).into())));
        let alive = tokio::select! {
            changed = elections.peers.changed() => changed.is_ok(),
            changed = leaders.changed() => changed.is_ok(),
            changed = started.changed() => changed.is_ok(),
            changed = triggers.leader_lost.changed() => changed.is_ok(),
            changed = triggers.leaving.changed() => changed.is_ok(),
            ends = triggers.log_ends.recv() => match ends {
                Some(ends) => { elections.receive(ends); true }
                None => false,
            },
            changed = triggers.ticks.changed() => changed.is_ok(),
            Some(()) = wake => true,
        };
        if !alive {
            return;
        }
        if *triggers.leaving.borrow() {
            elections.campaigns.clear();
            continue;
        }
        tokio::time::sleep_until(next_round.into()).await;
        while let Ok(ends) = triggers.log_ends.try_recv() {
            elections.receive(ends);
        }
        let began = Instant::now();
        let outcome = elections.run_round();
        let ended = Instant::now();
        next_round = ended + pause_after(ended - began);
        earliest = match outcome {
            RoundOutcome::All => ended,
            RoundOutcome::Throttled => ended + THROTTLE_PAUSE,
        };
    }
}

/// The pause after a round. In a round the task checks all groups, even after an event of a single
/// group. With many groups this could take all CPU time, so rounds are limited to a fifth of the
/// time.
fn pause_after(round: Duration) -> Duration {
    if round < SHORT_ROUND {
        Duration::ZERO
    } else {
        round * 4
    }
}

struct ElectionTask {
    /// The setting `election.delay.ms`. It applies to partitions only: without a metadata leader all nodes would be
    /// fenced, whereas the brokers of Apache Kafka go on.
    delay: Duration,
    gossip: GossipSender,
    groups: RaftGroups,
    peers: watch::Receiver<PeerTable>,
    campaigns: HashMap<GroupId, Campaign>,
    /// Groups whose elected leader has not announced itself yet: its term, and when this node first
    /// saw that term.
    unconfirmed: HashMap<GroupId, (u64, Instant)>,
}

/// Whether every campaign that was due has started.
enum RoundOutcome {
    All,
    /// Some campaigns were postponed because of [`MAX_CONCURRENT_ELECTIONS`].
    Throttled,
}

impl ElectionTask {
    /// Records the last log positions that a peer has sent, for groups whose leader the peer does
    /// not know. If this node knows a valid leader, it replies with that leader's announcement.
    fn receive(&mut self, (from, ends): (NodeId, LogEnds)) {
        let me = (self.gossip.me, self.gossip.boot);
        let peers = self.peers.borrow();
        let valid = ends
            .iter()
            .filter_map(|(group, _)| self.gossip.leaders.get(*group))
            .filter(|info| info.is_valid(me, &peers))
            .collect();
        drop(peers);
        self.gossip.send([from], &GossipMessage::Leaders(valid));
        for (group, end) in ends {
            self.campaign(group, Instant::now())
                .record_log_end(from, end);
        }
    }

    fn campaign(&mut self, group: GroupId, now: Instant) -> &mut Campaign {
        let campaign = self.campaigns.entry(group);
        campaign.or_insert_with(|| Campaign::new(now))
    }

    /// Checks every group, sends log ends to peers, and campaigns where it is this node's turn.
    fn run_round(&mut self) -> RoundOutcome {
        let peers = self.peers.borrow_and_update().clone();
        let now = Instant::now();
        let groups = self.groups.all();
        self.forget_stopped();
        let mut free = self.free(now);
        let mut outcome = RoundOutcome::All;
        let mut log_ends: BTreeMap<NodeId, LogEnds> = BTreeMap::new();
        let mut due = Vec::new();
        for group in groups {
            let id = group.id();
            let end = group.log().state().last;
            let status = group.status();
            let view = self.view(&group, &peers, now);
            if status.leads || !group.can_campaign() || !view.may_campaign() {
                // Log ends from other voters are kept for a short time: these voters may have
                // noticed the loss of the leader before this node does.
                if self
                    .campaigns
                    .get(&id)
                    .is_some_and(|one| one.may_discard(now))
                {
                    self.campaigns.remove(&id);
                }
                continue;
            }
            let confirmed_term = self.confirmed_term(&group);
            let delay = planted_bugs::election_delay(if id.is_metadata() {
                Duration::ZERO
            } else {
                self.delay
            });
            let campaign = self.campaign(id, now);
            campaign.delay_election(now, &view, delay);
            campaign.start_exchange(now, &view);
            campaign.observe_voters(now, &view);
            campaign.back_off(status.term, confirmed_term, now, rand::random());
            campaign.decide(now, &view, end, rand::random());
            if campaign.is_due(now) {
                if id.is_metadata() || free > 0 {
                    let pause = campaign.count_attempt(status.term + 1, now, rand::random());
                    free = free.saturating_sub(1);
                    due.push((Arc::clone(&group), pause));
                } else {
                    outcome = RoundOutcome::Throttled;
                }
            }
            // After each campaign, `peers_to_notify` returns all reached voters again. If the
            // campaign made a leader step down, this node's log end wakes that leader's election
            // task, which then checks the group at once.
            for peer in campaign.peers_to_notify(&view) {
                log_ends.entry(peer).or_default().push((id, end));
            }
        }
        for (peer, ends) in log_ends {
            self.gossip.send([peer], &GossipMessage::LogEnds(ends));
        }
        for (group, pause) in due {
            let candidate = Arc::clone(&group);
            group.spawn(async move { candidate.campaign(pause).await });
        }
        outcome
    }

    /// Drops the state of groups that no longer run on this node.
    fn forget_stopped(&mut self) {
        let groups = &self.groups;
        self.campaigns.retain(|id, _| groups.get(*id).is_some());
        self.unconfirmed.retain(|id, _| groups.get(*id).is_some());
    }

    /// The number of further groups in which this node may campaign now.
    fn free(&self, now: Instant) -> usize {
        let pending = self.campaigns.values().filter(|one| one.is_pending(now));
        MAX_CONCURRENT_ELECTIONS.saturating_sub(pending.count())
    }

    fn view<'a>(
        &mut self,
        group: &'a RaftGroup,
        peers: &'a PeerTable,
        now: Instant,
    ) -> VoterView<'a> {
        let me = (self.gossip.me, self.gossip.boot);
        let info = self.gossip.leaders.get(group.id());
        let leader = match self.unconfirmed_leader(group, now) {
            Some(elected) if elected != me.0 => LastLeader::Running(elected),
            _ => match info.as_ref().and_then(|info| Some((info, info.leader?))) {
                None => LastLeader::Unknown,
                Some((info, leader)) if info.is_same_process(me, peers) => {
                    LastLeader::Running(leader)
                }
                Some(_) => LastLeader::Restarted,
            },
        };
        VoterView {
            me: me.0,
            voters: group.voters(),
            peers,
            leader,
        }
    }

    /// Returns the leader that Raft has elected but that has not announced itself yet. A leader
    /// announces itself once it has committed an entry of its term. If this takes longer than
    /// [`FIRST_COMMIT_TIMEOUT`], the result is `None`.
    fn unconfirmed_leader(&mut self, group: &RaftGroup, now: Instant) -> Option<NodeId> {
        let status = group.status();
        if status.leader.is_none() || status.term <= self.confirmed_term(group) {
            self.unconfirmed.remove(&group.id());
            return None;
        }
        let seen = self.unconfirmed.entry(group.id());
        let seen = seen.or_insert((status.term, now));
        if seen.0 != status.term {
            *seen = (status.term, now);
        }
        let in_time = now < seen.1 + FIRST_COMMIT_TIMEOUT;
        status.leader.filter(|_| in_time)
    }

    /// The last term whose election is over: its leader has announced itself, or the term is from
    /// before the start of this process.
    fn confirmed_term(&self, group: &RaftGroup) -> u64 {
        let announced = self.gossip.leaders.term(group.id());
        announced.max(group.term_at_startup())
    }
}
