//! The pace of the pings, which is slower while the cluster is not used.

use std::time::Duration;

use chronik_model::defaults;
use tokio::time::Instant;

use super::{Detector, LATENESS_FACTOR};

impl Detector {
    /// Postpones the idle state by [`defaults::IDLE_AFTER`]. Returns true if the node was idle: [`Self::on_tick`] is
    /// then due at once.
    pub(crate) fn stay_active(&mut self, now: Instant) -> bool {
        self.idle_at = now + defaults::IDLE_AFTER;
        if self.is_idle {
            self.ping_at = now;
            // A tick that is already overdue must still extend the deadlines.
            self.next_wake = self.next_wake.min(now);
        }
        std::mem::take(&mut self.is_idle)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Whether a peer that is up still has the ping timeout of the idle state.
    pub(crate) fn has_idle_timeout(&self) -> bool {
        self.peers.values().any(|peer| {
            peer.is_alive() && peer.ping_timeout >= defaults::DEAD_AFTER * LATENESS_FACTOR
        })
    }

    pub(crate) fn ping_interval(&self) -> Duration {
        if self.is_idle {
            defaults::IDLE_PING_EVERY
        } else {
            defaults::PING_EVERY
        }
    }

    /// The timer delay that this node's pings report. Both ends of a link compute the ping timeout from it.
    pub(crate) fn reported_delay(&self) -> Duration {
        if self.is_idle {
            defaults::DEAD_AFTER
        } else {
            self.max_timer_delay()
        }
    }
}
