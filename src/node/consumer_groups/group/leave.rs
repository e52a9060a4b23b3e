//! Handles heartbeats, and removes members that leave or miss a timeout.

use kafka_protocol::ResponseError;

use super::{CommitIdentity, ConsumerGroup, Effects, EventTime, State};
use crate::planted_bugs;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeavingMember {
    /// Empty to remove a static member by its instance id alone.
    pub member_id: String,
    pub instance: Option<String>,
}

impl ConsumerGroup {
    /// Renews the session of a member. `instance` is the `group.instance.id` of a static member.
    ///
    /// Fails with REBALANCE_IN_PROGRESS if the member must rejoin. Also fails if the member is unknown or fenced,
    /// `generation` is not the current one, or the group is being removed.
    pub(crate) fn heartbeat(
        &mut self,
        member_id: &str,
        instance: Option<&str>,
        generation: i32,
        now: EventTime,
    ) -> Result<(), ResponseError> {
        if self.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        if let Some(group) = &mut self.server_assigned {
            return group.classic_heartbeat(
                CommitIdentity {
                    member_id,
                    instance,
                    generation,
                },
                now.at,
            );
        }
        self.validate(member_id, instance)?;
        if generation != self.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        self.member_mut(member_id).renew_session(now.at);
        match self.state {
            State::Empty | State::Dead => Err(ResponseError::UnknownMemberId),
            State::Preparing(_) if planted_bugs::hides_rebalance(self.members.len()) => Ok(()),
            State::Preparing(_) => Err(ResponseError::RebalanceInProgress),
            State::Stable { .. } if planted_bugs::invents_rebalance(self.members.len()) => {
                Err(ResponseError::RebalanceInProgress)
            }
            State::Completing { .. } | State::Stable { .. } => Ok(()),
        }
    }

    /// Removes a member from the group, and adds the resulting responses and log writes to `effects`. Fails if the
    /// member is unknown or fenced, or if the group is being removed.
    pub(crate) fn leave(
        &mut self,
        leaving_member: &LeavingMember,
        effects: &mut Effects,
    ) -> Result<(), ResponseError> {
        if self.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        if let Some(group) = &mut self.server_assigned {
            group.leave(leaving_member)?;
            self.store_members(None, effects);
            return Ok(());
        }
        if self.pending.remove(&leaving_member.member_id).is_some() {
            self.try_complete_join(effects);
            return Ok(());
        }
        let id = self.leaving_member(leaving_member)?;
        self.remove_member(&id, effects);
        Ok(())
    }

    fn leaving_member(&self, leaving: &LeavingMember) -> Result<String, ResponseError> {
        let instance = leaving.instance.as_deref();
        if !leaving.member_id.is_empty() {
            self.validate(&leaving.member_id, instance)?;
            return Ok(leaving.member_id.clone());
        }
        instance
            .and_then(|instance| self.statics.get(instance))
            .cloned()
            .ok_or(ResponseError::UnknownMemberId)
    }

    /// Handles the session, join and sync timeouts that are due, and removes the members that missed them.
    /// [`ConsumerGroup::deadline`] returns the time of the next one.
    pub(crate) fn expire(&mut self, effects: &mut Effects) {
        if let Some(group) = &mut self.server_assigned {
            group.expire(effects.now.at);
            return self.store_members(None, effects);
        }
        let pending = self.pending.len();
        self.pending.retain(|_, expires| *expires > effects.now.at);
        if self.pending.len() < pending {
            self.try_complete_join(effects);
        }
        for id in self.silent_members(effects.now) {
            self.remove_member(&id, effects);
        }
        match &self.state {
            State::Preparing(join_phase) if join_phase.until <= effects.now.at => {
                self.handle_join_deadline(effects);
            }
            State::Completing { sync_by, .. } | State::Stable { sync_by }
                if *sync_by <= effects.now.at && !self.unsynced.is_empty() =>
            {
                self.drop_unsynced(effects);
            }
            _ => {}
        }
    }

    fn silent_members(&self, now: EventTime) -> Vec<String> {
        self.members
            .values()
            .filter(|member| member.deadline().is_some_and(|at| at <= now.at))
            .map(|member| member.id.clone())
            .collect()
    }

    /// Removes members that joined a generation and never sent SyncGroup.
    fn drop_unsynced(&mut self, effects: &mut Effects) {
        for id in std::mem::take(&mut self.unsynced) {
            self.remove_member(&id, effects);
        }
    }

    /// Removes a member and starts a rebalance of the others.
    fn remove_member(&mut self, id: &str, effects: &mut Effects) {
        let Some(waiting) = self.forget_member(id) else {
            return;
        };
        // This error makes a client that is still running join again as a new member.
        effects.respond_with_error(waiting, ResponseError::UnknownMemberId);
        self.start_rebalance(effects);
        self.try_complete_join(effects);
    }

    /// Removes the member `id` without starting a rebalance. Returns its unanswered JoinGroup or SyncGroup request, or
    /// `PendingRequest::Nothing` if it has neither. Returns `None` if the member is unknown.
    pub(crate) fn forget_member(&mut self, id: &str) -> Option<super::PendingRequest> {
        let member = self.members.remove(id)?;
        self.unsynced.remove(id);
        if let Some(instance) = &member.instance
            && self
                .statics
                .get(instance)
                .is_some_and(|current| current == id)
        {
            self.statics.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.first_member();
        }
        Some(member.waiting)
    }
}
