//! Decides when the setup of a project begins.

use std::time::Duration;

use tokio::time::Instant;

/// How long a setup waits for running nodes that have not joined the others. New topics would get no leaders on them.
const LATE_NODES_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a setup that no command has requested. It separates the attempts after a failure. After a success, it
/// gives the nodes time to report that they no longer wait.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) struct NodeCounts {
    /// The nodes that have a process, and are not paused.
    pub running: usize,
    /// The running nodes that are ready, or lack only the setup.
    pub joined: usize,
    /// The running nodes that lack only the setup.
    pub awaiting_setup: usize,
    /// How many nodes must have joined before a setup.
    pub required: usize,
}

/// Why a setup runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SetupReason {
    /// A command has given the supervisor a project.
    Requested,
    /// A setup has failed for a temporary reason.
    Retry,
    /// A node makes its clients wait.
    AwaitedByNode,
}

#[derive(Debug, Default)]
pub(crate) struct SetupSchedule {
    /// Why the next setup must run even if no node waits for one.
    planned: Option<SetupReason>,
    /// Since when a setup is needed, and enough nodes have joined.
    possible_since: Option<Instant>,
    next_begin: Option<Instant>,
    last_begin: Option<Instant>,
    last_end: Option<Instant>,
}

impl SetupSchedule {
    pub(super) fn request(&mut self) {
        self.planned = Some(SetupReason::Requested);
    }

    pub(super) fn plan_retry(&mut self) {
        self.planned.get_or_insert(SetupReason::Retry);
    }

    pub(super) fn cancel_retry(&mut self) {
        self.planned.take_if(|reason| *reason == SetupReason::Retry);
    }

    /// Whether a requested setup has not begun yet.
    pub(super) fn is_requested(&self) -> bool {
        self.planned == Some(SetupReason::Requested)
    }

    /// When the next setup begins unless the nodes change. `None` if no setup is planned.
    pub(crate) fn next_begin(&self) -> Option<Instant> {
        self.next_begin
    }

    /// Returns why a setup must begin now; `None` if none must. Call this only while none is running.
    pub(super) fn take_if_due(&mut self, nodes: NodeCounts, now: Instant) -> Option<SetupReason> {
        let awaited = (nodes.awaiting_setup > 0).then_some(SetupReason::AwaitedByNode);
        let reason = self.planned.or(awaited);
        let is_possible = reason.is_some() && nodes.joined >= nodes.required;
        self.possible_since = is_possible.then(|| self.possible_since.unwrap_or(now));
        self.next_begin = self
            .possible_since
            .map(|since| self.earliest_begin(nodes, since));
        if self.next_begin.is_none_or(|begin| now < begin) {
            return None;
        }
        *self = Self {
            last_begin: Some(now),
            ..Self::default()
        };
        reason
    }

    fn earliest_begin(&self, nodes: NodeCounts, possible_since: Instant) -> Instant {
        let begin = if nodes.joined < nodes.running {
            possible_since + LATE_NODES_TIMEOUT
        } else {
            possible_since
        };
        match self.last_end {
            Some(end) if !self.is_requested() => begin.max(end + REPEAT_PAUSE),
            _ => begin,
        }
    }

    /// Records the end of a setup, and returns how long it took.
    pub(super) fn end(&mut self, now: Instant) -> Duration {
        self.last_end = Some(now);
        now - self.last_begin.expect("a setup has begun")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_three(joined: usize, awaiting_setup: usize) -> NodeCounts {
        NodeCounts {
            running: 3,
            joined,
            awaiting_setup,
            required: 2,
        }
    }

    #[test]
    fn a_setup_needs_a_majority_and_waits_briefly_for_the_other_nodes() {
        let now = Instant::now();
        let mut schedule = SetupSchedule::default();
        schedule.request();
        assert!(schedule.take_if_due(of_three(1, 1), now).is_none());
        assert_eq!(schedule.next_begin(), None);
        assert!(schedule.take_if_due(of_three(2, 2), now).is_none());
        assert!(
            schedule
                .take_if_due(of_three(2, 2), now + LATE_NODES_TIMEOUT)
                .is_some()
        );
    }

    #[test]
    fn a_setup_is_repeated_only_on_request_or_while_a_node_waits_for_it() {
        let now = Instant::now();
        let mut schedule = SetupSchedule::default();
        assert!(schedule.take_if_due(of_three(3, 3), now).is_some());
        schedule.end(now);
        assert!(schedule.take_if_due(of_three(3, 1), now).is_none());
        let later = now + REPEAT_PAUSE;
        assert!(schedule.take_if_due(of_three(3, 0), later).is_none());
        assert!(schedule.take_if_due(of_three(3, 1), later).is_some());
        schedule.end(later);
        schedule.request();
        assert!(schedule.take_if_due(of_three(3, 0), later).is_some());
    }

    #[test]
    fn a_retry_waits_for_a_majority_and_for_the_pause() {
        let now = Instant::now();
        let mut schedule = SetupSchedule::default();
        schedule.request();
        assert!(schedule.take_if_due(of_three(3, 0), now).is_some());
        schedule.end(now);
        schedule.plan_retry();
        let later = now + REPEAT_PAUSE;
        assert_eq!(schedule.take_if_due(of_three(3, 0), now), None);
        assert_eq!(schedule.take_if_due(of_three(1, 0), later), None);
        assert_eq!(
            schedule.take_if_due(of_three(3, 0), later),
            Some(SetupReason::Retry)
        );
    }
}
