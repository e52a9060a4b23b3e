//! Decides which peers are down. It gets events with their times, and returns a table of peers.
//!
//! The detector has no clock and does no I/O. It marks a peer as down in one of two cases:
//!
//! - *Connection refused*: a stream to or from the peer was lost, the peer has no open stream to
//!   this node, and a connection attempt made since then has failed before the peer's HELLO
//!   (refused, reset, end of file). So no process listens at the peer's address any more.
//! - *Ping timeout*: no ping arrived for [`defaults::DEAD_AFTER`]. The timeout is longer if
//!   the timer of one of the two nodes has recently fired late, because the machine is busy.
//!
//! The ping timeout runs on this node's own clock, and only while this node runs on time. When the
//! detector's timer fires late, every peer's deadline moves by the same delay. So a node without
//! CPU time does not mark healthy peers as down: it was late itself, and their pings may still be
//! unread.
//!
//! A HELLO or a ping marks a peer as up again.
//!
//! An idle node pings less often, and reports a delay of 250 ms. So both ends of a link use a ping timeout of 750 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::{BootId, NodeId, defaults};
use peer_table::DownCause;
pub(crate) use peer_table::{PeerState, PeerTable};
use tokio::time::Instant;

/// A timer delay of up to this is normal and does not extend the ping timeouts.
const TIMER_GRAIN: Duration = Duration::from_millis(10);

/// The ping timeout is at least this many times the longest recent delay of a timer.
const LATENESS_FACTOR: u32 = 3;
/// A delay is reported for one to two such periods.
const LATENESS_PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub(super) enum PeerEvent {
    /// This node's control stream to the peer is open: the peer answered with its HELLO.
    Dialed { boot: BootId },
    /// A connection attempt ended before the peer's HELLO.
    DialFailed { began: Instant, reason: String },
    /// A connection attempt timed out. This does not prove that the peer is down.
    DialTimeout { reason: String },
    /// This node's control stream to the peer was lost.
    DialedLost { reason: String },
    /// The peer opened its control stream to this node with a valid HELLO.
    Accepted { boot: BootId },
    /// A control stream that the peer had opened was lost.
    AcceptedLost,
    /// The peer has announced its shutdown in a request.
    Leaving,
    Pinged {
        /// The process that sent the ping.
        boot: BootId,
        /// The sender is shutting down.
        leaving: bool,
        /// The nodes whose pings the sender receives.
        receives_from: BTreeSet<NodeId>,
        /// The nodes that the sender reaches in both directions.
        reaches: BTreeSet<NodeId>,
        /// The longest recent delay of the sender's timer.
        lateness: Duration,
    },
}

/// What the caller has to do after an event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PeerEventEffects {
    /// The peer table has changed.
    pub publish: bool,
    /// Send pings now, so that the peers learn which nodes this node receives and reaches.
    pub ping: bool,
    /// Connect to the peer now.
    pub redial: bool,
}

/// What the caller has to do after its timer fired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimerEffects {
    /// The peer table has changed.
    pub publish: bool,
    /// A ping to every peer is due.
    pub ping: bool,
    pub late: Duration,
    /// When to call [`Detector::on_tick`] again.
    pub next: Instant,
}

pub(super) struct Detector {
    me: NodeId,
    peers: BTreeMap<NodeId, Peer>,
    ping_at: Instant,
    next_wake: Instant,
    lateness: WorstLateness,
    idle_at: Instant,
    /// Changes only with a tick or a use, so that each ping announces the interval that follows it.
    is_idle: bool,
}

/// The longest delays of this node's timer in the current and the previous period.
struct WorstLateness {
    period_ends: Instant,
    current: Duration,
    previous: Duration,
}

impl WorstLateness {
    fn add(&mut self, now: Instant, late: Duration) {
        if now >= self.period_ends {
            self.period_ends = now + LATENESS_PERIOD;
            self.previous = std::mem::take(&mut self.current);
        }
        // A longer delay does not count, because the process was probably paused. Otherwise the
        // peers would notice its next pause too late.
        if late < defaults::DEAD_AFTER {
            self.current = self.current.max(late);
        }
    }
}

struct Peer {
    boot: Option<BootId>,
    /// This node's control stream to the peer is open.
    out: bool,
    /// Open control streams from the peer: 2 for a moment while a new one replaces an old one.
    inbound: usize,
    /// When a stream was first lost after the peer's last ping or HELLO.
    lost_at: Option<Instant>,
    /// If no ping arrives before this time, the peer is marked as down.
    deadline: Instant,
    /// The peer is marked as down after this time without a ping.
    ping_timeout: Duration,
    last_ping_at: Option<Instant>,
    liveness: Liveness,
    leaving: bool,
    receives_from: BTreeSet<NodeId>,
    reaches: BTreeSet<NodeId>,
    /// Why this node has no stream to the peer.
    reason: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Liveness {
    /// Not known to be down.
    Alive,
    /// Like `Alive`, but `extend_deadline` has already given the peer one more ping interval. It
    /// does so only once between two pings or HELLOs of the peer.
    Extended,
    Down(DownCause),
}

impl Detector {
    /// Creates the failure detector of `local_node`. All `peers` initially count as up, and their ping timeouts start
    /// at `now`.
    pub(super) fn new(
        local_node: NodeId,
        peers: impl IntoIterator<Item = NodeId>,
        now: Instant,
    ) -> Self {
        let peers = peers.into_iter().map(|id| (id, Peer::new(now))).collect();
        Self {
            me: local_node,
            peers,
            ping_at: now,
            next_wake: now,
            idle_at: now + defaults::IDLE_AFTER,
            is_idle: false,
            lateness: WorstLateness {
                period_ends: now + LATENESS_PERIOD,
                current: Duration::ZERO,
                previous: Duration::ZERO,
            },
        }
    }

    /// A snapshot of each peer's state, such as whether it is up.
    pub(super) fn table(&self) -> PeerTable {
        let peers = self.peers.iter().map(|(id, peer)| (*id, peer.state(*id)));
        PeerTable {
            peers: peers.collect(),
        }
    }

    /// The peers whose pings this node receives, in ascending order.
    pub(super) fn ping_senders(&self) -> impl Iterator<Item = NodeId> {
        self.peers
            .iter()
            .filter(|(_, peer)| peer.is_receiving())
            .map(|(id, _)| *id)
    }

    /// The peers that this node reaches in both directions, in ascending order.
    pub(super) fn reachable_peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers
            .iter()
            .filter(|(_, peer)| peer.receives_from(self.me))
            .map(|(id, _)| *id)
    }

    /// Returns the longest recent delay of the failure detector's own timer. Delays are tracked in windows of
    /// [`LATENESS_PERIOD`], and the result covers the current window and the previous one.
    pub(super) fn max_timer_delay(&self) -> Duration {
        self.lateness.current.max(self.lateness.previous)
    }

    /// When the peer's last ping or HELLO arrived. `None` before the first, or for an unknown peer.
    pub(super) fn last_ping_at(&self, peer: NodeId) -> Option<Instant> {
        self.peers.get(&peer)?.last_ping_at
    }

    /// Updates the state of peer `id` with `event`, and returns what the caller must do next. Ignores unknown peers.
    pub(super) fn handle_event(
        &mut self,
        id: NodeId,
        now: Instant,
        event: PeerEvent,
    ) -> PeerEventEffects {
        let own_lateness = self.reported_delay();
        let Some(peer) = self.peers.get_mut(&id) else {
            return PeerEventEffects::default();
        };
        if let PeerEvent::Pinged { lateness, .. } = &event {
            peer.set_ping_timeout(own_lateness.max(*lateness));
        }
        let was_receiving = peer.is_receiving();
        let was_reached = peer.receives_from(self.me);
        let is_ping = matches!(event, PeerEvent::Pinged { .. });
        let mut effects = peer.on(now, event);
        effects.ping |=
            peer.is_receiving() != was_receiving || peer.receives_from(self.me) != was_reached;
        // Nodes ping at the same time, which wakes the CPU once per interval instead of once per node.
        effects.ping |= is_ping && now + self.ping_interval() / 2 >= self.ping_at;
        if effects.ping {
            self.ping_at = now + self.ping_interval();
        }
        effects
    }

    /// Handles a timer tick: marks a peer as down if its pings have timed out. If the tick is late, first extends the
    /// timeouts, so that a stall of this node does not count against its peers. Returns what the caller must do next,
    /// and when to call again.
    pub(super) fn on_tick(&mut self, now: Instant) -> TimerEffects {
        let late = now.saturating_duration_since(self.next_wake);
        self.lateness.add(now, late);
        self.is_idle = now >= self.idle_at;
        if late > TIMER_GRAIN {
            for peer in self.peers.values_mut() {
                peer.extend_deadline(now, late);
            }
        }
        let mut died = false;
        for peer in self.peers.values_mut() {
            died |= now >= peer.deadline && peer.mark_down();
        }
        let ping_due = now >= self.ping_at;
        if ping_due {
            self.ping_at = now.max(self.ping_at) + self.ping_interval();
        }
        let deadline = self
            .peers
            .values()
            .filter(|peer| peer.is_alive())
            .map(|peer| peer.deadline)
            .min();
        self.next_wake = deadline.map_or(self.ping_at, |at| at.min(self.ping_at));
        TimerEffects {
            publish: died,
            ping: ping_due || died,
            late,
            next: self.next_wake,
        }
    }
}

impl Peer {
    fn new(now: Instant) -> Self {
        Self {
            boot: None,
            out: false,
            inbound: 0,
            lost_at: None,
            deadline: now + defaults::DEAD_AFTER,
            ping_timeout: defaults::DEAD_AFTER,
            last_ping_at: None,
            liveness: Liveness::Alive,
            leaving: false,
            receives_from: BTreeSet::new(),
            reaches: BTreeSet::new(),
            reason: Some("not dialed yet".to_owned()),
        }
    }

    fn state(&self, id: NodeId) -> PeerState {
        let linked = self.out && self.inbound > 0;
        let reason = match (linked, self.out) {
            (true, _) => None,
            (false, true) => Some(format!("{id} has not dialed back")),
            (false, false) => self.reason.clone(),
        };
        PeerState {
            linked,
            alive: self.is_alive(),
            down_cause: match self.liveness {
                Liveness::Down(cause) => Some(cause),
                Liveness::Alive | Liveness::Extended => None,
            },
            failed_at: self
                .last_ping_at
                .filter(|_| !self.is_alive() && !self.leaving),
            boot: self.boot,
            receives_from: self.receives_from.clone(),
            reaches: self.reaches.clone(),
            leaving: self.leaving,
            reason,
        }
    }

    fn is_receiving(&self) -> bool {
        self.last_ping_at.is_some() && self.is_alive()
    }

    /// Whether the peer's last ping reports that the peer receives the pings of `node`.
    fn receives_from(&self, node: NodeId) -> bool {
        self.is_alive() && self.receives_from.contains(&node)
    }

    fn is_alive(&self) -> bool {
        matches!(self.liveness, Liveness::Alive | Liveness::Extended)
    }

    fn on(&mut self, now: Instant, event: PeerEvent) -> PeerEventEffects {
        match event {
            PeerEvent::Dialed { boot } => self.on_dialed(now, boot),
            PeerEvent::DialFailed { began, reason } => self.dial_failed(began, reason),
            PeerEvent::DialTimeout { reason } => {
                PeerEventEffects::published(self.set_reason(reason))
            }
            PeerEvent::DialedLost { reason } => self.dialed_lost(now, reason),
            PeerEvent::Accepted { boot } => self.on_accepted(now, boot),
            PeerEvent::AcceptedLost => self.accepted_lost(now),
            PeerEvent::Leaving => {
                PeerEventEffects::published(!std::mem::replace(&mut self.leaving, true))
            }
            PeerEvent::Pinged {
                boot,
                leaving,
                receives_from,
                reaches,
                lateness: _,
            } => {
                if self.boot != Some(boot) {
                    return PeerEventEffects::default();
                }
                // The request may have overtaken this ping.
                let leaving = leaving || self.leaving;
                let was = (self.is_alive(), self.leaving);
                self.mark_up(now);
                let changed = was != (true, leaving)
                    || self.receives_from != receives_from
                    || self.reaches != reaches;
                self.leaving = leaving;
                self.receives_from = receives_from;
                self.reaches = reaches;
                PeerEventEffects::published(changed)
            }
        }
    }

    fn on_dialed(&mut self, now: Instant, boot: BootId) -> PeerEventEffects {
        assert!(!self.out, "one dialed control stream at a time");
        self.out = true;
        self.reason = None;
        self.hello(now, boot);
        PeerEventEffects {
            publish: true,
            ping: true,
            redial: false,
        }
    }

    fn on_accepted(&mut self, now: Instant, boot: BootId) -> PeerEventEffects {
        self.inbound += 1;
        self.hello(now, boot);
        PeerEventEffects {
            publish: true,
            ping: false,
            redial: !self.out,
        }
    }

    fn accepted_lost(&mut self, now: Instant) -> PeerEventEffects {
        assert!(self.inbound > 0, "a stream is lost once");
        self.inbound -= 1;
        self.lost_at.get_or_insert(now);
        PeerEventEffects {
            publish: self.inbound == 0,
            ping: true,
            redial: !self.out,
        }
    }

    fn dialed_lost(&mut self, now: Instant, reason: String) -> PeerEventEffects {
        assert!(self.out, "a stream is lost once");
        self.out = false;
        self.reason = Some(reason);
        self.lost_at.get_or_insert(now);
        PeerEventEffects {
            publish: true,
            ping: true,
            redial: false,
        }
    }

    /// Marks the peer as down if the failed attempt began after a stream was lost and the peer has
    /// no open stream to this node.
    fn dial_failed(&mut self, began: Instant, reason: String) -> PeerEventEffects {
        let is_new = self.set_reason(reason);
        let after_loss = self.lost_at.is_some_and(|lost| began >= lost);
        let exited = Liveness::Down(DownCause::Exited);
        let died = after_loss && self.inbound == 0 && self.liveness != exited;
        if died {
            self.mark_down();
            self.liveness = exited;
        }
        PeerEventEffects::published(is_new || died)
    }

    /// A HELLO shows that the peer is up. If the peer has a new process, this clears the state that
    /// the old process reported in its pings.
    fn hello(&mut self, now: Instant, boot: BootId) {
        if self.boot != Some(boot) {
            self.boot = Some(boot);
            self.receives_from.clear();
            self.reaches.clear();
            self.leaving = false;
        }
        self.mark_up(now);
    }

    /// `lateness` is the longer delay of the two nodes, so that both use the same timeout.
    /// Otherwise an isolated leader could serve old data after the others have replaced it.
    fn set_ping_timeout(&mut self, lateness: Duration) {
        self.ping_timeout = defaults::DEAD_AFTER.max(lateness * LATENESS_FACTOR);
    }

    fn mark_up(&mut self, now: Instant) {
        self.liveness = Liveness::Alive;
        self.lost_at = None;
        self.last_ping_at = Some(now);
        self.deadline = now + self.ping_timeout;
    }

    /// Moves the deadline by the delay of this node's timer, but to at most the ping timeout from
    /// now.
    ///
    /// Pings of the peer may still be unread in this node's sockets. To leave time for reading
    /// them, the first extension after a ping or HELLO moves the deadline to at least one ping
    /// interval from now.
    fn extend_deadline(&mut self, now: Instant, late: Duration) {
        self.deadline = (self.deadline + late).min(now + self.ping_timeout);
        let soon = now + defaults::PING_EVERY;
        if self.deadline < soon && self.liveness == Liveness::Alive {
            self.liveness = Liveness::Extended;
            self.deadline = soon;
        }
    }

    /// Returns whether the peer was up until now. A peer that is already down keeps its cause.
    fn mark_down(&mut self) -> bool {
        self.receives_from.clear();
        self.reaches.clear();
        let was_alive = self.is_alive();
        if was_alive {
            self.liveness = Liveness::Down(DownCause::Silent);
        }
        was_alive
    }

    fn set_reason(&mut self, reason: String) -> bool {
        if self.reason.as_ref() == Some(&reason) {
            return false;
        }
        self.reason = Some(reason);
        true
    }
}

impl PeerEventEffects {
    fn published(publish: bool) -> Self {
        Self {
            publish,
            ..Self::default()
        }
    }
}

mod idle;
mod peer_table;
#[cfg(test)]
mod tests;
