//! Moves a group from the classic protocol to that of KIP-848 and back, and stores the state of the latter.
//!
//! Both protocols use one record, so a change of the protocol is atomic. A member gets an epoch or an assignment only
//! after the record with it is committed.

use std::collections::BTreeMap;

use chronik_model::Limit;
use chronik_protocol::assign;
use kafka_protocol::ResponseError;

use super::server_assigned::{
    GroupContext, Heartbeat, HeartbeatAccepted, JOIN_EPOCH, ServerAssignedGroup,
};
use super::{
    ConsumerGroup, Effects, GroupResponse, JoinRequest, LogRecord, Member, RequestId, State,
    WriteCompletion,
};
use crate::consumer_groups::limits;
use crate::metadata::MetadataImage;

/// The last record that was queued for a server-assigned group.
#[derive(Debug, Default)]
pub(super) struct LastWrite {
    pub record: Option<LogRecord>,
    number: u64,
    is_committed: bool,
}

impl ConsumerGroup {
    /// The members, if the coordinator assigns their partitions; `None` for a classic group.
    pub(crate) fn server_assigned(&self) -> Option<&ServerAssignedGroup> {
        self.server_assigned.as_ref()
    }

    /// Handles ConsumerGroupHeartbeat, and queues the response to `request` or a write that precedes it.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        (request, heartbeat): (RequestId, Heartbeat),
        context: GroupContext<'_>,
        effects: &mut Effects,
    ) {
        match self.try_heartbeat(heartbeat, context, effects) {
            Ok(accepted) => self.store_members(
                Some((request, GroupResponse::Heartbeat(Ok(accepted)))),
                effects,
            ),
            Err(code) => effects
                .responses
                .push((request, GroupResponse::Heartbeat(Err(code)))),
        }
    }

    fn try_heartbeat(
        &mut self,
        heartbeat: Heartbeat,
        context: GroupContext<'_>,
        effects: &mut Effects,
    ) -> Result<HeartbeatAccepted, ResponseError> {
        if self.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        let stored_bytes = self
            .server_assigned()
            .and_then(|group| group.members.get(&heartbeat.member_id))
            .map_or(0, |member| member.subscription.bytes());
        self.check_record_size(heartbeat.subscription_bytes().saturating_sub(stored_bytes))?;
        if let Some(group) = &mut self.server_assigned {
            return group.heartbeat(heartbeat, context, effects.now.at);
        }
        if heartbeat.epoch != JOIN_EPOCH {
            return Err(ResponseError::UnknownMemberId);
        }
        // A new member has no partitions, and may not know its id. It joins again.
        let members = self.members.values().filter(|member| !member.is_new);
        let mut group = ServerAssignedGroup::from_classic(members, self.generation, context.image)
            .filter(|_| self.members.is_empty() || self.protocol_type() == assign::PROTOCOL)
            .ok_or(ResponseError::GroupIdNotFound)?;
        group.restart_sessions(effects.now.at);
        let accepted = group.heartbeat(heartbeat, context, effects.now.at)?;
        for member in self.members.values() {
            effects.respond_with_error(member.waiting, ResponseError::RebalanceInProgress);
        }
        self.clear_membership();
        self.protocol_type = Some(assign::PROTOCOL.to_owned());
        self.server_assigned = Some(group);
        Ok(accepted)
    }

    /// Half of the record stays free for the assignments.
    fn check_record_size(&self, added_bytes: usize) -> Result<(), ResponseError> {
        let fits = added_bytes == 0 || self.member_bytes() + added_bytes <= limits::RECORD / 2;
        fits.then_some(())
            .ok_or_else(|| limits::refuse(Limit::GroupBytes(limits::RECORD / 2)))
    }

    /// Handles JoinGroup in a group of either protocol. An empty group becomes a classic one.
    pub(crate) fn join_any(
        &mut self,
        join: JoinRequest,
        image: &MetadataImage,
        effects: &mut Effects,
    ) {
        let room = self.check_record_size(join.metadata_bytes());
        let Some(group) = self
            .server_assigned
            .as_mut()
            .filter(|group| !group.members.is_empty())
        else {
            self.server_assigned = None;
            return self.join(join, effects);
        };
        match room.and_then(|()| group.join(&join, image, effects.now.at)) {
            Ok(joined) => self.store_members(
                Some((join.request, GroupResponse::Join(Ok(joined)))),
                effects,
            ),
            Err(code @ ResponseError::MemberIdRequired) => {
                effects.refuse_join(join.request, code, &join.new_id);
            }
            Err(code) => effects.refuse_join(join.request, code, &join.member_id),
        }
    }

    /// Stores the server-assigned group unless the log has its state already, and then sends the response.
    pub(super) fn store_members(
        &mut self,
        response: Option<(RequestId, GroupResponse)>,
        effects: &mut Effects,
    ) {
        let group = self
            .server_assigned
            .as_ref()
            .expect("only called for such a group");
        self.generation = group.assignment_epoch;
        let record = match group.to_classic(effects.now.at) {
            Some(members) if !members.is_empty() => self.become_classic(members, effects),
            Some(_) => {
                self.since = effects.now.wall_ms;
                self.metadata_record(&BTreeMap::new())
            }
            None => self.metadata_record(&BTreeMap::new()),
        };
        if self.last_write.is_committed && self.last_write.record.as_ref() == Some(&record) {
            return effects.responses.extend(response);
        }
        let number = self.last_write.number + 1;
        self.last_write = LastWrite {
            record: Some(record.clone()),
            number,
            is_committed: false,
        };
        self.write(
            record,
            WriteCompletion::Members {
                number,
                response: response.map(Box::new),
            },
            effects,
        );
    }

    /// Notes that a write of [`Self::store_members`] is committed.
    pub(crate) fn confirm_write(&mut self, number: u64) {
        self.last_write.is_committed |= self.last_write.number == number;
    }

    /// Returns the record to store. That is still of a server-assigned group: a classic one would be loaded as stable,
    /// and the partitions of the member that has left would get no owner.
    fn become_classic(&mut self, members: Vec<Member>, effects: &mut Effects) -> LogRecord {
        let record = self.metadata_record(&BTreeMap::new());
        self.server_assigned = None;
        self.restore_members(members, effects.now);
        self.protocol = Some(self.choose_protocol());
        self.start_rebalance(effects);
        record
    }

    /// Makes these the members of a stable classic group.
    pub(super) fn restore_members(
        &mut self,
        members: impl IntoIterator<Item = Member>,
        now: super::EventTime,
    ) {
        for member in members {
            if let Some(instance) = &member.instance {
                self.statics.insert(instance.clone(), member.id.clone());
            }
            self.members.insert(member.id.clone(), member);
        }
        self.joins = self.members.len() as u64;
        self.leader = self.first_member();
        self.state = State::Stable { sync_by: now.at };
    }
}
