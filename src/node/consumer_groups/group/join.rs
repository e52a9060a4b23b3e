//! Handles JoinGroup: checks the member, adds or updates it, and starts a rebalance if needed.

use std::time::Duration;

use chronik_model::Limit;
use kafka_protocol::ResponseError;

use super::{
    AssignmentProtocol, ConsumerGroup, Effects, JoinAccepted, JoinedMember, Member, PendingRequest,
    RequestId, State, WriteCompletion,
};
use crate::consumer_groups::limits;
use crate::planted_bugs;

/// The first JoinGroup version in which a dynamic member gets its id before it joins (KIP-394).
const KNOWN_MEMBER_VERSION: i16 = 4;
/// The first JoinGroup version whose response can tell the group leader to keep the current
/// assignment (KIP-814).
const SKIP_ASSIGNMENT_VERSION: i16 = 9;

/// A JoinGroup whose fields are within their limits.
#[derive(Debug, Clone)]
pub(crate) struct JoinRequest {
    pub request: RequestId,
    pub version: i16,
    /// Empty if the member has no id yet.
    pub member_id: String,
    /// The id to assign if the member has none yet.
    pub new_id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
    pub protocol_type: String,
    /// Offered strategies, the preferred one first.
    pub protocols: Vec<AssignmentProtocol>,
    pub group_max_size: usize,
}

impl JoinRequest {
    /// Whether the member must first get its id, and join again with it (KIP-394).
    pub(crate) fn needs_member_id(&self) -> bool {
        self.member_id.is_empty() && self.instance.is_none() && self.version >= KNOWN_MEMBER_VERSION
    }

    /// The bytes of the metadata of all offered strategies.
    pub(crate) fn metadata_bytes(&self) -> usize {
        self.protocols
            .iter()
            .map(|protocol| protocol.metadata.len())
            .sum()
    }
}

impl ConsumerGroup {
    /// Adds or updates the member that sent a JoinGroup request, and queues the response in `effects`. If a rebalance
    /// is needed, the response is held back until its join phase ends.
    pub(crate) fn join(&mut self, join: JoinRequest, effects: &mut Effects) {
        let request = join.request;
        let member_id = join.member_id.clone();
        match self.admit(join, effects) {
            Ok(()) => self.try_complete_join(effects),
            Err(code) => effects.refuse_join(request, code, &member_id),
        }
    }

    fn admit(&mut self, join: JoinRequest, effects: &mut Effects) -> Result<(), ResponseError> {
        if self.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        self.check_room(&join)?;
        if !self.supports(&join) {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        if join.member_id.is_empty() {
            self.join_without_id(join, effects);
            return Ok(());
        }
        if self.pending.contains_key(&join.member_id) {
            let id = join.member_id.clone();
            self.add_member(id, join, effects);
            return Ok(());
        }
        self.validate(&join.member_id, join.instance.as_deref())?;
        self.rejoin(join, effects)
    }

    fn check_room(&self, join: &JoinRequest) -> Result<(), ResponseError> {
        let replaced = match &join.instance {
            Some(instance) => self.statics.get(instance),
            None => Some(&join.member_id),
        };
        let replaced = replaced.filter(|id| self.members.contains_key(*id));
        let is_known = replaced.is_some() || self.pending.contains_key(&join.member_id);
        let size = self.members.len() + self.pending.len();
        if !is_known && (size >= join.group_max_size || planted_bugs::is_group_full(size)) {
            return Err(limits::refuse(Limit::GroupMembers(join.group_max_size)));
        }
        let bytes = self
            .members
            .values()
            .filter(|member| Some(&member.id) != replaced)
            .map(Member::metadata_len)
            .sum::<usize>()
            + join.metadata_bytes();
        if bytes > limits::GROUP_METADATA {
            return Err(limits::refuse(Limit::GroupBytes(limits::GROUP_METADATA)));
        }
        Ok(())
    }

    /// Whether the member fits into the group: it has the group's protocol type, and offers a
    /// strategy that all members support.
    fn supports(&self, join: &JoinRequest) -> bool {
        if self.is_empty() {
            return !join.protocol_type.is_empty() && !join.protocols.is_empty();
        }
        let common = |protocol: &AssignmentProtocol| {
            self.members
                .values()
                .all(|member| member.supports(&protocol.name))
        };
        self.protocol_type() == join.protocol_type && join.protocols.iter().any(common)
    }

    fn join_without_id(&mut self, join: JoinRequest, effects: &mut Effects) {
        let id = join.new_id.clone();
        if let Some(instance) = &join.instance {
            match self.statics.get(instance).cloned() {
                Some(old) => self.replace_static(&old, join, effects),
                None => self.add_member(id, join, effects),
            }
            return;
        }
        if !join.needs_member_id() {
            return self.add_member(id, join, effects);
        }
        effects.refuse_join(join.request, ResponseError::MemberIdRequired, &id);
        self.pending
            .insert(id, effects.now.at + join.session_timeout);
    }

    fn add_member(&mut self, id: String, join: JoinRequest, effects: &mut Effects) {
        if self.members.is_empty() {
            self.protocol_type = Some(join.protocol_type);
        }
        if let Some(instance) = &join.instance {
            self.statics.insert(instance.clone(), id.clone());
        }
        if let State::Preparing(join_phase) = &mut self.state
            && let Some(initial) = &mut join_phase.initial
        {
            initial.joined_since = true;
        }
        self.pending.remove(&id);
        self.leader.get_or_insert_with(|| id.clone());
        self.joins += 1;
        let member = Member {
            id: id.clone(),
            instance: join.instance,
            client_id: join.client_id,
            client_host: join.client_host,
            assignment: bytes::Bytes::new(),
            rebalance_timeout: join.rebalance_timeout,
            session_timeout: join.session_timeout,
            protocols: join.protocols,
            waiting: PendingRequest::Join(join.request),
            is_new: true,
            expires: effects.now.at + limits::NEW_MEMBER_JOIN,
            order: self.joins,
        };
        self.members.insert(id, member);
        self.start_rebalance(effects);
    }

    fn rejoin(&mut self, join: JoinRequest, effects: &mut Effects) -> Result<(), ResponseError> {
        let id = join.member_id.clone();
        let unchanged = self.member_mut(&id).protocols == join.protocols;
        let as_before = match &self.state {
            State::Empty | State::Dead => return Err(ResponseError::UnknownMemberId),
            State::Preparing(_) => false,
            // A member that joins again with the same strategies may have missed the JoinGroup
            // response, so the group sends it once more.
            State::Completing { .. } => unchanged,
            // A group leader rejoins to start a rebalance, for example when topics have changed.
            State::Stable { .. } => unchanged && !self.is_leader(&id),
        };
        if as_before {
            self.member_mut(&id).renew_session(effects.now.at);
            let joined = self.join_response(&id);
            effects.accept_join(join.request, joined);
            return Ok(());
        }
        self.update_member(&id, join, effects);
        self.start_rebalance(effects);
        Ok(())
    }

    fn update_member(&mut self, id: &str, join: JoinRequest, effects: &mut Effects) {
        let member = self.member_mut(id);
        member.protocols = join.protocols;
        member.rebalance_timeout = join.rebalance_timeout;
        member.session_timeout = join.session_timeout;
        let before = std::mem::replace(&mut member.waiting, PendingRequest::Join(join.request));
        effects.respond_with_error(before, ResponseError::RebalanceInProgress);
    }

    /// Replaces a static member that joins again under a new id.
    ///
    /// If the group is stable and would choose the same strategy, there is no rebalance: the new id
    /// is stored, and the member keeps its assignment.
    fn replace_static(&mut self, old: &str, join: JoinRequest, effects: &mut Effects) {
        let request = join.request;
        let version = join.version;
        let leader_before = self.leader.clone();
        let id = self.rename_static(old, &join, effects);
        self.update_member(&id, join, effects);
        match &self.state {
            State::Empty | State::Dead => unreachable!("a static member was in the group"),
            State::Preparing(_) => {}
            State::Completing { .. } => self.start_rebalance(effects),
            State::Stable { .. } if self.protocol != Some(self.choose_protocol()) => {
                self.start_rebalance(effects);
            }
            State::Stable { .. } => {
                let joined = self.rejoined_static(&id, version, leader_before);
                let assignment = self.assignment();
                let done = WriteCompletion::StaticRejoin {
                    request,
                    joined: Box::new(joined),
                };
                self.write(self.metadata_record(&assignment), done, effects);
            }
        }
    }

    fn rename_static(&mut self, old: &str, join: &JoinRequest, effects: &mut Effects) -> String {
        let id = join.new_id.clone();
        let mut member = self
            .members
            .remove(old)
            .expect("every static id belongs to a member");
        let waiting = std::mem::replace(&mut member.waiting, PendingRequest::Nothing);
        effects.respond_with_error(waiting, ResponseError::FencedInstanceId);
        member.id.clone_from(&id);
        member.client_id.clone_from(&join.client_id);
        member.client_host.clone_from(&join.client_host);
        member.session_timeout = join.session_timeout;
        if member.is_new {
            member.expires = effects.now.at + limits::NEW_MEMBER_JOIN;
        } else {
            member.renew_session(effects.now.at);
        }
        if self.is_leader(old) {
            self.leader = Some(id.clone());
        }
        if self.unsynced.remove(old) {
            self.unsynced.insert(id.clone());
        }
        if let Some(instance) = &member.instance {
            self.statics.insert(instance.clone(), id.clone());
        }
        self.members.insert(id.clone(), member);
        id
    }

    /// Response to a static member that rejoined without a rebalance.
    ///
    /// A group leader must not compute a new assignment, because a stable group would not
    /// distribute it. From version 9 on, the response has a flag for this. Older versions name the
    /// member's old id as the leader, so that the client acts as a follower.
    fn rejoined_static(
        &self,
        id: &str,
        version: i16,
        leader_before: Option<String>,
    ) -> JoinAccepted {
        let mut joined = self.join_response(id);
        if version >= SKIP_ASSIGNMENT_VERSION {
            joined.skip_assignment = self.is_leader(id);
        } else {
            joined.leader = leader_before.unwrap_or_default();
            joined.members.clear();
        }
        joined
    }

    /// Completes the JoinGroup request of a restarted static member (KIP-345) after the attempt to store its new member
    /// id. Queues `success_response` in `effects`, or the error if `write_result` is one.
    ///
    /// Queues nothing if `request` is no longer pending. A success is also not reported during a rebalance, which sends
    /// its own response.
    pub(crate) fn complete_static_rejoin(
        &mut self,
        request: RequestId,
        success_response: JoinAccepted,
        write_result: Result<(), ResponseError>,
        effects: &mut Effects,
    ) {
        let is_stable = matches!(self.state, State::Stable { .. });
        let same_generation = self.generation == success_response.generation;
        let Some(member) = self.members.get_mut(&success_response.member_id) else {
            return;
        };
        // Send nothing if the member no longer waits for this JoinGroup, or if a rebalance has
        // started: the JoinGroup then gets its response at the end of the join phase.
        if member.waiting != PendingRequest::Join(request) || (write_result.is_ok() && !is_stable) {
            return;
        }
        assert!(
            write_result.is_err() || same_generation,
            "a new generation answers all joins"
        );
        member.waiting = PendingRequest::Nothing;
        member.renew_session(effects.now.at);
        match write_result {
            Ok(()) => effects.accept_join(request, success_response),
            Err(code) => effects.refuse_join(request, code, ""),
        }
    }

    /// Builds the successful JoinGroup response for the member `id`. Only the group leader gets the member list.
    pub(crate) fn join_response(&self, id: &str) -> JoinAccepted {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let joined_member = |member: &Member| JoinedMember {
            id: member.id.clone(),
            instance: member.instance.clone(),
            metadata: member.metadata(protocol),
        };
        let members = if self.is_leader(id) {
            self.members.values().map(joined_member).collect()
        } else {
            Vec::new()
        };
        JoinAccepted {
            member_id: id.to_owned(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment: false,
            members,
        }
    }
}
