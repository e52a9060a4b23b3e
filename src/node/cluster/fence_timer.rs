//! Decides when a node has been without the controller for too long.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chronik_model::defaults::{FENCE_AFTER, FENCING_TIMEOUT};
use tokio::time::Instant;

/// A node whose tick is this late was paused, so its view of the peers is from before the pause.
const PAUSED_AFTER: Duration = Duration::from_millis(1500);

/// The timer that `run_metadata_contact` updates. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SharedFenceTimer(Arc<Mutex<FenceTimer>>);

impl SharedFenceTimer {
    pub(crate) fn start() -> Self {
        Self(Arc::new(Mutex::new(FenceTimer::new(Instant::now()))))
    }

    /// Whether this process was paused a moment ago. Its peers may have stopped waiting for it meanwhile.
    pub(crate) fn was_paused_lately(&self) -> bool {
        self.lock().was_paused_lately(Instant::now())
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, FenceTimer> {
        self.0.lock().expect("no holder panics")
    }
}

/// Counts time, not ticks, so that a pause of this process counts as time without contact. It reads no clock.
#[derive(Debug)]
pub(super) struct FenceTimer {
    deadline: Instant,
    last_tick: Instant,
    last_pause_ended: Option<Instant>,
}

impl FenceTimer {
    fn new(now: Instant) -> Self {
        Self {
            deadline: now + FENCE_AFTER,
            last_tick: now,
            last_pause_ended: None,
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the node must be fenced now. If so, the timer starts again.
    pub(super) fn take_expiry(&mut self, now: Instant) -> bool {
        let has_expired = now >= self.deadline;
        if has_expired {
            self.deadline = now + FENCE_AFTER;
        }
        has_expired
    }

    /// Notes a tick at which the node seems to reach the controller.
    pub(super) fn on_tick_with_contact(&mut self, now: Instant) {
        if !self.is_tick_late(now) {
            self.deadline = now + FENCE_AFTER;
        }
        self.on_tick(now);
    }

    /// Notes that the controller has confirmed this node's metadata, in response to a request from `asked_at`.
    pub(super) fn on_confirmation(&mut self, asked_at: Instant) {
        self.deadline = self.deadline.max(asked_at + FENCE_AFTER);
    }

    pub(super) fn on_tick(&mut self, now: Instant) {
        if self.is_tick_late(now) {
            self.last_pause_ended = Some(now);
        }
        self.last_tick = now;
    }

    /// Also true between the end of a pause and the next tick, because a request may run first.
    pub(super) fn was_paused_lately(&self, now: Instant) -> bool {
        self.is_tick_late(now)
            || self
                .last_pause_ended
                .is_some_and(|ended| now - ended < FENCING_TIMEOUT)
    }

    /// Whether the process was paused since the last tick.
    pub(super) fn is_tick_late(&self, now: Instant) -> bool {
        now - self.last_tick > PAUSED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_short_pause_does_not_fence_the_node() {
        let start = Instant::now();
        let mut timer = FenceTimer::new(start);
        for seconds in [2, 3, 4, 5] {
            let now = start + seconds * SECOND;
            assert!(!timer.take_expiry(now));
            assert!(timer.was_paused_lately(now));
            timer.on_tick_with_contact(now);
        }
    }

    #[test]
    fn a_confirmation_after_a_pause_counts_as_contact() {
        let start = Instant::now();
        let mut timer = FenceTimer::new(start);
        let resumed = start + Duration::from_millis(3500);
        timer.on_tick_with_contact(resumed);
        timer.on_confirmation(resumed);
        assert!(!timer.take_expiry(resumed + SECOND));
        assert!(timer.take_expiry(resumed + FENCE_AFTER));
    }

    #[test]
    fn the_view_from_before_a_pause_does_not_count_as_contact() {
        let start = Instant::now();
        let mut timer = FenceTimer::new(start);
        assert!(!timer.was_paused_lately(start + SECOND));
        timer.on_tick_with_contact(start + 3 * SECOND);
        assert!(timer.take_expiry(start + FENCE_AFTER));
    }
}
