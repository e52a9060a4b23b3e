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
//! A round of the task checks all groups. With thousands of groups that takes too long to do after each election, so the
//! rounds in between check only the groups whose campaigns can make progress.
//!
//! [`defaults::NEXT_CANDIDATE`]: chronik_model::defaults::NEXT_CANDIDATE

use std::collections::BTreeMap;
use std::iter::from_fn;
use std::sync::Arc;
use std::time::Duration;

use chronik_model::{GroupId, NodeId};
use chronik_platform::host::{self, HashMap, HashSet};
use futures::future::OptionFuture;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::GossipSender;
use super::campaign::{Campaign, LastLeader, Priority, VoterView};
use super::gossip::{GossipMessage, LogEnds};
use super::waiting_campaigns::WaitingCampaigns;
use crate::link::PeerTable;
use crate::pacing::pause_after_scan;
use crate::planted_bugs;
use crate::raft::{FIRST_COMMIT_TIMEOUT, RaftGroup, RaftGroups};

/// Limit for the groups in which this node campaigns at the same time, in addition to the metadata
/// group. After a start all groups need a leader. If all elections ran together, they would not
/// finish in time, and candidates would depose the winners again.
const MAX_CONCURRENT_ELECTIONS: usize = 16;
/// The limit for a partition that a client waits for. It is higher, so that such a partition need not wait until the
/// election of an idle one has ended.
const MAX_CONCURRENT_AWAITED_ELECTIONS: usize = 64;
/// If [`MAX_CONCURRENT_ELECTIONS`] delays a campaign, the task checks again after this time, or as
/// soon as a leader announces itself.
const THROTTLE_PAUSE: Duration = Duration::from_millis(5);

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
/// controller.
pub(crate) async fn run_elections(
    gossip: GossipSender,
    groups: RaftGroups,
    mut triggers: ElectionTriggers,
    delay: Duration,
) {
    let mut leaders = gossip.leaders.watch();
    let mut awaited = gossip.awaited.watch();
    let mut started = groups.watch();
    let mut elections = ElectionTask {
        peers: gossip.links.peers(),
        gossip,
        groups,
        delay,
        campaigns: HashMap::default(),
        unconfirmed: HashMap::default(),
        waiting: WaitingCampaigns::default(),
        must_check: HashSet::default(),
        next_full_round: Instant::now(),
        has_unchecked_groups: false,
    };
    loop {
        let wake = elections.wake_at();
        let wake = OptionFuture::from(wake.map(tokio::time::sleep_until));
        let alive = tokio::select! {
            changed = elections.peers.changed() => {
                elections.on_peer_change();
                changed.is_ok()
            }
            changed = leaders.changed() => changed.is_ok(),
            changed = awaited.changed() => changed.is_ok(),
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
            elections.waiting = WaitingCampaigns::default();
            elections.has_unchecked_groups = false;
            continue;
        }
        // Other tasks that are ready run first, so that one round handles the events of several groups.
        tokio::task::yield_now().await;
        while let Ok(ends) = triggers.log_ends.try_recv() {
            elections.receive(ends);
        }
        elections.run_round();
    }
}

struct ElectionTask {
    /// The setting `election.delay.ms`. It applies to partitions only: without a controller all nodes would be
    /// fenced, whereas the brokers of Apache Kafka go on.
    delay: Duration,
    gossip: GossipSender,
    groups: RaftGroups,
    peers: watch::Receiver<PeerTable>,
    campaigns: HashMap<GroupId, Campaign>,
    /// Groups whose elected leader has not announced itself yet: its term, and when this node first
    /// saw that term.
    unconfirmed: HashMap<GroupId, (u64, Instant)>,
    /// These campaigns are not in `campaigns`.
    waiting: WaitingCampaigns,
    /// The groups that the next round must check, because a peer has sent its log end, a client waits, or their turn has come.
    must_check: HashSet<GroupId>,
    /// A round before this time checks only the groups of [`Self::urgent_groups`].
    next_full_round: Instant,
    /// Whether the last round has checked only the urgent groups.
    has_unchecked_groups: bool,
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
            self.must_check.insert(group);
        }
    }

    fn campaign(&mut self, group: GroupId, now: Instant) -> &mut Campaign {
        self.campaigns.entry(group).or_insert_with(|| {
            self.waiting
                .remove(group)
                .unwrap_or_else(|| Campaign::new(now))
        })
    }

    /// The next round checks all groups, including those whose campaigns wait.
    fn on_peer_change(&mut self) {
        self.next_full_round = Instant::now();
        self.campaigns.extend(from_fn(|| self.waiting.pop()));
    }

    /// When the next round is needed without another event.
    fn wake_at(&self) -> Option<Instant> {
        let full_round = self.has_unchecked_groups.then_some(self.next_full_round);
        let next_turn = (!self.waiting.is_empty()).then(|| Instant::now() + THROTTLE_PAUSE);
        let of_campaigns = self.campaigns.values().map(Campaign::wake_at);
        of_campaigns.chain(full_round).chain(next_turn).min()
    }

    /// Checks groups, sends log ends to peers, and campaigns where it is this node's turn.
    fn run_round(&mut self) {
        if self.peers.has_changed().unwrap_or(false) {
            self.on_peer_change();
        }
        for (id, campaign) in from_fn(|| self.waiting.pop()).take(MAX_CONCURRENT_ELECTIONS) {
            self.campaigns.insert(id, campaign);
            self.must_check.insert(id);
        }
        let now = Instant::now();
        for id in self.gossip.awaited.take() {
            self.campaign(id, now).mark_awaited(now);
            self.must_check.insert(id);
        }
        self.has_unchecked_groups = now < self.next_full_round;
        if self.has_unchecked_groups {
            let groups = self.urgent_groups(now);
            self.check_groups(&groups, now);
        } else {
            self.forget_stopped();
            let mut groups = self.groups.all();
            groups.retain(|group| !self.waiting.contains(group.id()));
            self.check_groups(&groups, now);
            self.next_full_round = Instant::now() + pause_after_scan(now.elapsed());
        }
        self.must_check.clear();
    }

    /// The metadata group, the groups in `must_check`, and those whose campaigns have reached a deadline or may have been won.
    fn urgent_groups(&mut self, now: Instant) -> Vec<Arc<RaftGroup>> {
        let mut ids = std::mem::take(&mut self.must_check);
        ids.insert(GroupId::METADATA);
        for (id, campaign) in &self.campaigns {
            if campaign.wake_at() <= now || campaign.is_pending(now) {
                ids.insert(*id);
            }
        }
        let mut groups = Vec::new();
        for id in ids {
            match self.groups.get(id) {
                Some(group) => groups.push(group),
                None => drop(self.campaigns.remove(&id)),
            }
        }
        groups
    }

    fn check_groups(&mut self, groups: &[Arc<RaftGroup>], now: Instant) {
        let peers = self.peers.borrow_and_update().clone();
        let mut leaderless: Vec<_> = groups
            .iter()
            .filter_map(|group| Some((group, self.update_campaign(group, &peers, now)?)))
            .collect();
        leaderless.sort_by_cached_key(|(group, _)| self.campaigns[&group.id()].priority());
        let mut pending = self.pending_elections(now);
        let mut log_ends: BTreeMap<NodeId, LogEnds> = BTreeMap::new();
        let mut due = Vec::new();
        for (group, view) in leaderless {
            let id = group.id();
            let campaign = self.campaign(id, now);
            let limit = match campaign.priority() {
                Priority::Awaited => MAX_CONCURRENT_AWAITED_ELECTIONS,
                Priority::Idle { .. } => MAX_CONCURRENT_ELECTIONS,
            };
            if campaign.is_due(now) && (id.is_metadata() || pending < limit) {
                let pause = campaign.count_attempt(group.status().term + 1, now, host::random());
                pending += 1;
                due.push((Arc::clone(group), pause));
            }
            // After each campaign, `peers_to_notify` returns all reached voters again. If the
            // campaign made a leader step down, this node's log end wakes that leader's election
            // task, which then checks the group at once.
            for peer in campaign.peers_to_notify(&view) {
                let end = group.log().state().last;
                log_ends.entry(peer).or_default().push((id, end));
            }
            if campaign.is_due(now)
                && let Some(campaign) = self.campaigns.remove(&id)
            {
                self.waiting.insert(id, campaign);
            }
        }
        for (peer, ends) in log_ends {
            self.gossip.send([peer], &GossipMessage::LogEnds(ends));
        }
        for (group, pause) in due {
            let candidate = Arc::clone(&group);
            group.spawn(async move { candidate.campaign(pause).await });
        }
    }

    /// Plans a campaign if the group needs a leader and this node may become that leader. Otherwise returns `None`.
    fn update_campaign<'a>(
        &mut self,
        group: &'a RaftGroup,
        peers: &'a PeerTable,
        now: Instant,
    ) -> Option<VoterView<'a>> {
        let id = group.id();
        let status = group.status();
        let view = (!status.leads)
            .then(|| self.view(group, peers, now))
            .filter(|view| view.may_campaign() && group.can_campaign());
        let Some(view) = view else {
            // Log ends from other voters are kept for a short time: these voters may have
            // noticed the loss of the leader before this node does.
            if self
                .campaigns
                .get(&id)
                .is_some_and(|one| one.may_discard(now))
            {
                self.campaigns.remove(&id);
            }
            return None;
        };
        let confirmed_term = self.confirmed_term(group);
        let delay = planted_bugs::election_delay(if id.is_metadata() {
            Duration::ZERO
        } else {
            self.delay
        });
        let campaign = self.campaign(id, now);
        campaign.delay_election(now, &view, delay);
        campaign.start_exchange(now, &view);
        campaign.observe_voters(now, &view);
        campaign.back_off(status.term, confirmed_term, now, host::random());
        campaign.decide(now, &view, group.log().state().last, host::random());
        Some(view)
    }

    /// Drops the state of groups that no longer run on this node.
    fn forget_stopped(&mut self) {
        let groups = &self.groups;
        self.campaigns.retain(|id, _| groups.get(*id).is_some());
        self.unconfirmed.retain(|id, _| groups.get(*id).is_some());
    }

    /// The number of groups in which this node has campaigned, and may still win.
    fn pending_elections(&self, now: Instant) -> usize {
        let pending = self.campaigns.values().filter(|one| one.is_pending(now));
        pending.count()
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
            leaderless_groups: if group.id().is_metadata() {
                0
            } else {
                (self.campaigns.len() + self.waiting.len()) as u32
            },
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
