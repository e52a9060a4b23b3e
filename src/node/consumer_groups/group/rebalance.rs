//! The join phase: from the start of a rebalance to the next generation.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::{
    ConsumerGroup, Effects, EventTime, InitialDelay, JoinPhase, Member, PendingRequest, State,
    WriteCompletion,
};
use crate::consumer_groups::limits;

impl ConsumerGroup {
    /// Starts a rebalance, unless the members are already rejoining or the group is being removed. Waiting SyncGroup
    /// requests get a REBALANCE_IN_PROGRESS response, which is queued in `effects`.
    pub(crate) fn start_rebalance(&mut self, effects: &mut Effects) {
        match self.state {
            State::Preparing(_) | State::Dead => return,
            State::Empty => return self.prepare_first(effects),
            State::Completing { .. } => {
                self.fail_syncs(ResponseError::RebalanceInProgress, effects);
            }
            State::Stable { .. } => {}
        }
        self.unsynced.clear();
        self.set_join_phase(self.rebalance_timeout(), None, effects.now);
    }

    /// Starts the first rebalance of an empty group. The group waits `initial_delay` for more
    /// members.
    fn prepare_first(&mut self, effects: &mut Effects) {
        let initial = InitialDelay {
            remaining: self.rebalance_timeout().saturating_sub(self.initial_delay),
            joined_since: false,
        };
        self.set_join_phase(self.initial_delay, Some(initial), effects.now);
        if self.initial_delay.is_zero() {
            self.complete_join(effects);
        }
    }

    fn set_join_phase(&mut self, wait: Duration, initial: Option<InitialDelay>, now: EventTime) {
        let until = now.at + wait;
        self.transition(State::Preparing(JoinPhase { until, initial }), now);
    }

    /// Ends the join phase of a rebalance and starts the next generation, if all members have joined. Adds the
    /// resulting responses and log writes to `effects`.
    ///
    /// Does nothing while a previously empty group waits for more members (Kafka's `group.initial.rebalance.delay.ms`).
    pub(crate) fn try_complete_join(&mut self, effects: &mut Effects) {
        let State::Preparing(JoinPhase { initial: None, .. }) = self.state else {
            return;
        };
        let all_joined = self.members.values().all(Member::is_joining);
        if all_joined && self.pending.is_empty() {
            self.complete_join(effects);
        }
    }

    /// Handles the deadline of a rebalance's join phase, normally by ending the phase. Adds the resulting responses and
    /// log writes to `effects`.
    ///
    /// If the group was empty before this rebalance and members are still arriving, extends the deadline instead, up to
    /// the rebalance timeout. This avoids one rebalance per new member (KIP-134).
    pub(crate) fn handle_join_deadline(&mut self, effects: &mut Effects) {
        let State::Preparing(join_phase) = &self.state else {
            return;
        };
        match &join_phase.initial {
            Some(initial) if initial.joined_since && !initial.remaining.is_zero() => {
                let wait = self.initial_delay.min(initial.remaining);
                let initial = InitialDelay {
                    remaining: initial.remaining.saturating_sub(wait),
                    joined_since: false,
                };
                self.set_join_phase(wait, Some(initial), effects.now);
            }
            _ => self.complete_join(effects),
        }
    }

    fn complete_join(&mut self, effects: &mut Effects) {
        self.remove_missing_members();
        if !self.elect_leader() && !self.members.is_empty() {
            // No member has rejoined, and the remaining ones are static: extend the join phase
            // until one rejoins or their sessions expire.
            let wait = self.rebalance_timeout().max(limits::MIN_JOIN_PHASE);
            return self.set_join_phase(wait, None, effects.now);
        }
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        if self.members.is_empty() {
            self.end_generation_empty(effects);
        } else {
            self.start_generation(effects);
        }
    }

    /// Removes dynamic members that did not rejoin.
    fn remove_missing_members(&mut self) {
        let late: Vec<String> = self
            .members
            .values()
            .filter(|member| !member.is_joining() && member.instance.is_none())
            .map(|member| member.id.clone())
            .collect();
        for id in late {
            self.forget_member(&id);
        }
    }

    /// Keeps the leader if it rejoined. Otherwise the oldest member that rejoined becomes the
    /// leader. Returns false if no member rejoined.
    fn elect_leader(&mut self) -> bool {
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        if leader.is_some_and(Member::is_joining) {
            return true;
        }
        let joined = self.members.values().filter(|member| member.is_joining());
        let Some(oldest) = joined.min_by_key(|member| member.order) else {
            return false;
        };
        self.leader = Some(oldest.id.clone());
        true
    }

    fn end_generation_empty(&mut self, effects: &mut Effects) {
        self.protocol = None;
        self.leader = None;
        self.transition(State::Empty, effects.now);
        let record = self.metadata_record(&BTreeMap::new());
        self.write(record, WriteCompletion::Nothing, effects);
    }

    fn start_generation(&mut self, effects: &mut Effects) {
        self.protocol = Some(self.choose_protocol());
        let sync_by = effects.now.at + self.rebalance_timeout();
        let storing = false;
        self.transition(State::Completing { storing, sync_by }, effects.now);
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            let joined = self.join_response(&id);
            let member = self.member_mut(&id);
            member.is_new = false;
            member.renew_session(effects.now.at);
            if let PendingRequest::Join(request) =
                std::mem::replace(&mut member.waiting, PendingRequest::Nothing)
            {
                effects.accept_join(request, joined);
            }
            self.unsynced.insert(id);
        }
    }

    /// Returns the name of the partition assignment strategy that most members prefer. Only strategies that all members
    /// support count, and the oldest member decides a tie. Panics if there is no such strategy.
    pub(crate) fn choose_protocol(&self) -> String {
        let mut members: Vec<_> = self.members.values().collect();
        members.sort_by_key(|member| member.order);
        let common = |name: &str| members.iter().all(|member| member.supports(name));
        let mut votes: Vec<(&str, usize)> = Vec::new();
        for member in &members {
            let mut offered = member.protocols.iter().map(|offered| offered.name.as_str());
            let Some(choice) = offered.find(|name| common(name)) else {
                continue;
            };
            match votes.iter_mut().find(|(name, _)| *name == choice) {
                Some((_, count)) => *count += 1,
                None => votes.push((choice, 1)),
            }
        }
        let most = votes.iter().map(|(_, count)| *count).max();
        let winner = votes.iter().find(|(_, count)| Some(*count) == most);
        let (name, _) = winner.expect("all members share a strategy");
        (*name).to_owned()
    }

    /// The assignment of each member, by member id.
    pub(crate) fn assignment(&self) -> BTreeMap<String, Bytes> {
        self.members
            .values()
            .map(|member| (member.id.clone(), member.assignment.clone()))
            .collect()
    }
}
