//! One deadline per key, and the earliest of all.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// The earliest deadline first.
    queue: BTreeSet<(Instant, String)>,
    /// The same deadlines by key, to find a key's entry in `queue`.
    armed: BTreeMap<String, Instant>,
}

impl Timers {
    /// The earliest deadline; `None` if no timer is set.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Returns the keys (consumer group ids or transactional ids) of the timers that have expired at `now`, earliest
    /// first. Does not remove the timers.
    pub(crate) fn expired_keys(&self, now: Instant) -> Vec<String> {
        self.queue
            .iter()
            .take_while(|(at, _)| *at <= now)
            .map(|(_, key)| key.clone())
            .collect()
    }

    /// Sets the deadline of the timer that `key` names, replacing any previous deadline. `None` cancels the timer.
    pub(crate) fn set_deadline(&mut self, key: &str, deadline: Option<Instant>) {
        if self.armed.get(key).copied() == deadline {
            return;
        }
        if let Some(before) = self.armed.remove(key) {
            self.queue.remove(&(before, key.to_owned()));
        }
        if let Some(at) = deadline {
            self.armed.insert(key.to_owned(), at);
            self.queue.insert((at, key.to_owned()));
        }
    }
}
