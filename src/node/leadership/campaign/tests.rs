use chronik_model::BootId;

use super::*;
use crate::link::PeerState;

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// A peer that exchanges pings with the nodes in `reaches`, in both directions.
fn peer(alive: bool, reaches: &[u64]) -> PeerState {
    let reaches: BTreeSet<NodeId> = reaches.iter().copied().map(NodeId).collect();
    PeerState {
        linked: alive,
        alive,
        down_cause: None,
        failed_at: None,
        boot: Some(BootId(1)),
        receives_from: reaches.clone(),
        reaches,
        leaving: false,
        reason: None,
    }
}

fn table(peers: &[(u64, PeerState)]) -> PeerTable {
    PeerTable {
        peers: peers
            .iter()
            .map(|(id, peer)| (NodeId(*id), peer.clone()))
            .collect(),
    }
}

fn view(me: u64, peers: &PeerTable, leader: u64) -> VoterView<'_> {
    let leader = LastLeader::Running(NodeId(leader));
    VoterView {
        me: NodeId(me),
        voters: Voters::uniform(&VOTERS),
        peers,
        leader,
        leaderless_groups: 1,
    }
}

fn opened(now: Instant) -> Campaign {
    let peers = PeerTable::default();
    let mut campaign = Campaign::new(now);
    campaign.start_exchange(now, &view(2, &peers, 1));
    campaign
}

fn end(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

#[test]
fn a_voter_is_allowed_to_campaign_if_no_voter_can_reach_the_leader() {
    let peers = table(&[(1, peer(false, &[1, 2, 3])), (3, peer(true, &[2, 3]))]);
    assert!(view(2, &peers, 1).may_campaign());
}

#[test]
fn a_voter_with_a_shorter_log_compares_less_often_if_thousands_of_groups_have_no_leader() {
    let peers = table(&[(1, peer(false, &[])), (3, peer(true, &[2, 3]))]);
    let now = Instant::now();
    let pause = |leaderless_groups| {
        let view = VoterView {
            leaderless_groups,
            ..view(2, &peers, 1)
        };
        let mut campaign = opened(now);
        campaign.record_log_end(NodeId(3), Some(end(1, 9)));
        campaign.decide(now, &view, Some(end(1, 8)), 0.0);
        campaign.wake_at() - (now + POSITION_TIMEOUT)
    };
    assert_eq!(pause(50), RETRY);
    assert_eq!(pause(3000), Duration::from_secs(6));
}

#[test]
fn a_voter_stops_waiting_for_a_longer_log_when_its_node_is_down() {
    let now = Instant::now();
    let all_up = table(&[(1, peer(true, &[1, 2, 3])), (3, peer(true, &[1, 2, 3]))]);
    let pause_without = |down: u64, up: u64| {
        let busy = VoterView {
            leaderless_groups: 3000,
            ..view(2, &all_up, 1)
        };
        let mut campaign = opened(now);
        campaign.record_log_end(NodeId(1), Some(end(1, 8)));
        campaign.record_log_end(NodeId(3), Some(end(1, 9)));
        campaign.decide(now, &busy, Some(end(1, 8)), 0.0);
        let peers = table(&[(down, peer(false, &[])), (up, peer(true, &[2, up]))]);
        campaign.observe_voters(now, &view(2, &peers, 1));
        campaign.wake_at() - (now + POSITION_TIMEOUT)
    };
    assert_eq!(pause_without(3, 1), RETRY);
    assert_eq!(pause_without(1, 3), Duration::from_secs(6));
}

#[test]
fn one_cut_network_link_does_not_depose_the_leader() {
    let peers = table(&[(1, peer(false, &[1, 3])), (3, peer(true, &[1, 2, 3]))]);
    assert!(!view(2, &peers, 1).may_campaign());
}

#[test]
fn an_isolated_node_never_campaigns() {
    let peers = table(&[(1, peer(false, &[1, 3])), (3, peer(false, &[1, 3]))]);
    assert!(!view(2, &peers, 1).may_campaign());
    assert!(!view(2, &peers, 2).leader_serves());
}

/// A set of one-way connections that work: one bit for each ordered pair of the three voters.
#[derive(Debug, Clone, Copy)]
struct Links(u64);

impl Links {
    fn every_set() -> impl Iterator<Item = Self> {
        (0..64).map(Self)
    }

    fn carries(self, from: NodeId, to: NodeId) -> bool {
        let pairs = VOTERS.iter().flat_map(|from| {
            VOTERS
                .iter()
                .filter(move |to| *to != from)
                .map(move |to| (*from, *to))
        });
        let bit = pairs.into_iter().position(|pair| pair == (from, to));
        from == to || bit.is_some_and(|bit| self.0 & (1 << bit) != 0)
    }

    fn connects(self, a: NodeId, b: NodeId) -> bool {
        self.carries(a, b) && self.carries(b, a)
    }

    /// The peer table of `me` after a round of pings.
    fn seen_by(self, me: NodeId) -> PeerTable {
        let row = |id: NodeId| {
            let alive = self.carries(id, me);
            let filled = |holds: &dyn Fn(NodeId) -> bool| {
                VOTERS
                    .into_iter()
                    .filter(|node| alive && holds(*node))
                    .collect()
            };
            PeerState {
                receives_from: filled(&|node| self.carries(node, id)),
                reaches: filled(&|node| self.connects(node, id)),
                ..peer(alive, &[])
            }
        };
        let others = VOTERS.into_iter().filter(|id| *id != me);
        PeerTable {
            peers: others.map(|id| (id, row(id))).collect(),
        }
    }
}

#[test]
fn a_voter_campaigns_only_if_it_reaches_a_majority_and_the_leader_does_not() {
    for links in Links::every_set() {
        for (leader, me) in VOTERS.iter().flat_map(|a| VOTERS.map(|b| (*a, b))) {
            let reached_by = |a: NodeId| {
                VOTERS
                    .into_iter()
                    .filter(move |b| *b != a)
                    .any(|b| links.connects(a, b))
            };
            let peers = links.seen_by(me);
            assert_eq!(
                view(me.0, &peers, leader.0).may_campaign(),
                reached_by(me) && !reached_by(leader),
                "{me} may campaign against {leader} with {links:?}"
            );
        }
    }
}

#[test]
fn a_follower_does_not_campaign_against_a_live_leader_whose_connectivity_is_unknown() {
    let peers = table(&[(1, peer(true, &[])), (3, peer(true, &[2, 3]))]);
    assert!(!view(2, &peers, 1).may_campaign());
}

#[test]
fn a_follower_can_campaign_if_the_raft_leader_cannot_reach_a_majority() {
    let peers = table(&[(1, peer(true, &[1])), (3, peer(true, &[1, 2, 3]))]);
    assert!(view(2, &peers, 1).may_campaign());
}

#[test]
fn a_voter_is_allowed_to_campaign_after_the_leader_restarts() {
    let peers = table(&[(1, peer(true, &[1, 2, 3])), (3, peer(true, &[1, 2, 3]))]);
    let restarted = VoterView {
        leader: LastLeader::Restarted,
        ..view(2, &peers, 1)
    };
    assert!(restarted.may_campaign());
    assert!(!view(2, &peers, 1).may_campaign());
}

#[test]
fn the_voter_with_the_longest_log_campaigns_at_once_and_the_others_wait() {
    let now = Instant::now();
    let peers = table(&[(1, peer(false, &[])), (3, peer(true, &[2, 3]))]);
    let mut shorter = opened(now);
    shorter.record_log_end(NodeId(3), Some(end(2, 9)));
    shorter.decide(now, &view(2, &peers, 1), Some(end(2, 8)), 0.0);
    assert!(!shorter.is_due(now + RETRY * 10));
    // The voter with the longer log no longer responds: the next exchange ends without it.
    let later = now + RETRY + POSITION_TIMEOUT;
    shorter.decide(later, &view(2, &peers, 1), Some(end(2, 8)), 0.0);
    assert!(shorter.is_due(later));
    let mut longer = opened(now);
    longer.record_log_end(NodeId(3), Some(end(1, 90)));
    longer.decide(now, &view(2, &peers, 1), Some(end(2, 8)), 0.0);
    assert!(longer.is_due(now));
}

#[test]
fn a_node_postpones_its_campaign_only_once_for_the_same_ongoing_election() {
    let now = Instant::now();
    let mut campaign = opened(now);
    let peers = table(&[(1, peer(false, &[])), (3, peer(true, &[2, 3]))]);
    campaign.back_off(6, 5, now, 0.0);
    campaign.decide(
        now + POSITION_TIMEOUT,
        &view(2, &peers, 1),
        Some(end(2, 8)),
        0.0,
    );
    assert!(!campaign.is_due(now + POSITION_TIMEOUT));
    let later = now + RETRY + POSITION_TIMEOUT;
    campaign.back_off(6, 5, later, 0.0);
    campaign.decide(later, &view(2, &peers, 1), Some(end(2, 8)), 0.0);
    assert!(campaign.is_due(later));
}

#[test]
fn a_candidate_does_not_delay_an_election_if_there_is_no_rival_candidate() {
    let now = Instant::now();
    let mut campaign = opened(now);
    let peers = table(&[(1, peer(false, &[])), (3, peer(true, &[2, 3]))]);
    campaign.back_off(5, 5, now, 0.0);
    campaign.decide(
        now + POSITION_TIMEOUT,
        &view(2, &peers, 1),
        Some(end(2, 8)),
        0.0,
    );
    assert!(campaign.is_due(now + POSITION_TIMEOUT));
    campaign.count_attempt(6, now, 0.0);
    let later = now + RETRY + POSITION_TIMEOUT;
    campaign.back_off(6, 5, later, 0.0);
    campaign.decide(later, &view(2, &peers, 1), Some(end(2, 8)), 0.0);
    assert!(campaign.is_due(later));
}

#[test]
fn a_campaign_is_no_longer_pending_once_a_voter_has_a_higher_term() {
    let now = Instant::now();
    let mut campaign = opened(now);
    campaign.count_attempt(6, now, 0.0);
    campaign.back_off(6, 5, now, 0.0);
    assert!(campaign.is_pending(now));
    campaign.back_off(7, 5, now, 0.0);
    assert!(!campaign.is_pending(now));
}

#[test]
fn the_delay_between_election_attempts_doubles_up_to_a_limit() {
    let mut now = Instant::now();
    let mut campaign = opened(now);
    for factor in [1, 2, 4, 8, 8] {
        campaign.count_attempt(1, now, 0.0);
        assert!(campaign.is_pending(now));
        assert_eq!(campaign.wake_at(), now + RETRY * factor + POSITION_TIMEOUT);
        assert!(!campaign.is_pending(now + FIRST_COMMIT_TIMEOUT));
        now += RETRY * factor;
    }
}

#[test]
fn the_campaign_backoff_resets_when_an_unreachable_voter_becomes_reachable() {
    let now = Instant::now();
    let without = table(&[(1, peer(false, &[])), (3, peer(true, &[2, 3]))]);
    let with = table(&[(1, peer(true, &[1, 2, 3])), (3, peer(true, &[1, 2, 3]))]);
    let mut campaign = opened(now);
    for term in 2..6 {
        campaign.observe_voters(now, &view(2, &without, 1));
        campaign.count_attempt(term, now, 0.0);
    }
    assert_eq!(campaign.wake_at(), now + RETRY * 8 + POSITION_TIMEOUT);
    campaign.observe_voters(now, &view(2, &with, 1));
    assert_eq!(campaign.wake_at(), now + RETRY + POSITION_TIMEOUT);
    assert_eq!(campaign.count_attempt(6, now, 0.0), RETRY);
    campaign.observe_voters(now, &view(2, &without, 1));
    assert_eq!(campaign.count_attempt(7, now, 0.0), RETRY * 2);
}

#[test]
fn the_election_backoff_doubles_with_each_new_term_up_to_a_limit() {
    let mut now = Instant::now();
    let mut campaign = opened(now);
    for (term, factor) in (6..).zip([1, 2, 4, 8, 8]) {
        campaign.back_off(term, 5, now, 0.0);
        assert_eq!(campaign.wake_at(), now + RETRY * factor + POSITION_TIMEOUT);
        now += RETRY * factor;
    }
}

#[test]
fn replica_order_decides_which_voter_campaigns_first_when_logs_are_equal() {
    let now = Instant::now();
    let peers = table(&[(1, peer(false, &[])), (2, peer(true, &[2, 3]))]);
    let mut second = opened(now);
    second.record_log_end(NodeId(2), Some(end(2, 8)));
    second.decide(now, &view(3, &peers, 1), Some(end(2, 8)), 0.0);
    assert!(!second.is_due(now));
}

#[test]
fn a_voter_delays_its_campaign_if_a_preferred_replica_has_not_reported_its_log_end() {
    let now = Instant::now();
    let peers = table(&[(1, peer(false, &[])), (2, peer(true, &[2, 3]))]);
    let mut second = opened(now);
    second.decide(
        now + POSITION_TIMEOUT,
        &view(3, &peers, 1),
        Some(end(2, 8)),
        0.0,
    );
    assert!(!second.is_due(now + POSITION_TIMEOUT));
    assert!(second.is_due(now + POSITION_TIMEOUT + defaults::NEXT_CANDIDATE));
}

#[test]
fn a_node_starts_an_election_even_if_a_peer_does_not_report_its_log_end_in_time() {
    let now = Instant::now();
    let peers = table(&[(1, peer(false, &[])), (3, peer(true, &[2, 3]))]);
    let mut campaign = opened(now);
    campaign.decide(now, &view(2, &peers, 1), Some(end(2, 8)), 0.0);
    assert!(!campaign.is_due(now));
    campaign.decide(
        now + POSITION_TIMEOUT,
        &view(2, &peers, 1),
        Some(end(2, 8)),
        0.0,
    );
    assert!(campaign.is_due(now + POSITION_TIMEOUT));
}

#[test]
fn jitter_lengthens_the_wait_between_two_election_campaigns() {
    let now = Instant::now();
    assert_eq!(opened(now).count_attempt(1, now, 1.0), RETRY * 2);
}

#[test]
fn overdue_campaigns_that_a_client_waits_for_start_in_the_order_of_their_ranks() {
    let now = Instant::now();
    let later = now + Duration::from_secs(5);
    for (me, other, delay) in [(2, 3, Duration::ZERO), (3, 2, defaults::NEXT_CANDIDATE)] {
        let peers = table(&[(1, peer(false, &[])), (other, peer(true, &[2, 3]))]);
        let mut campaign = opened(now);
        campaign.record_log_end(NodeId(other), Some(end(1, 8)));
        campaign.decide(now, &view(me, &peers, 1), Some(end(1, 8)), 0.0);
        campaign.mark_awaited(later);
        assert_eq!(campaign.wake_at(), later + delay);
        assert!(campaign.priority() < Priority::Idle { rank: 0 });

        // A client that asks again and again must not postpone the campaign.
        campaign.mark_awaited(later + delay);
        assert!(campaign.is_due(later + delay));
    }
}
