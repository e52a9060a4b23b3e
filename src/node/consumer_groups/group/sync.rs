//! Handles SyncGroup: stores the leader's assignment and sends it to the members.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::{
    ConsumerGroup, Effects, GroupResponse, PendingRequest, RequestId, State, SyncAccepted,
    WriteCompletion,
};
use crate::consumer_groups::limits;

#[derive(Debug, Clone)]
pub(crate) struct SyncRequest {
    pub request: RequestId,
    pub member_id: String,
    pub instance: Option<String>,
    pub generation: i32,
    /// `None` if the request version lacks this field.
    pub protocol_type: Option<String>,
    /// `None` if the request version lacks this field.
    pub protocol: Option<String>,
    /// The assignment of each member, by member id. Only the group leader sends it.
    pub assignment: BTreeMap<String, Bytes>,
}

impl ConsumerGroup {
    /// Responds to a SyncGroup request with the member's assignment once the leader's assignments are stored. Responses
    /// and log writes are added to `effects`. An invalid request, such as one from an unknown member or an old
    /// generation, gets an error at once.
    pub(crate) fn sync(&mut self, sync_request: SyncRequest, effects: &mut Effects) {
        let request = sync_request.request;
        if let Err(code) = self.try_sync(sync_request, effects) {
            effects.respond_to_sync(request, Err(code));
        }
    }

    fn try_sync(&mut self, sync: SyncRequest, effects: &mut Effects) -> Result<(), ResponseError> {
        if let Some(group) = &mut self.server_assigned {
            let response = GroupResponse::Sync(Ok(group.sync(&sync, effects.now.at)?));
            self.store_members(Some((sync.request, response)), effects);
            return Ok(());
        }
        self.validate_sync(&sync)?;
        match self.state {
            State::Empty | State::Dead => Err(ResponseError::UnknownMemberId),
            State::Preparing(_) => Err(ResponseError::RebalanceInProgress),
            State::Completing { .. } => {
                self.await_assignment(sync, effects);
                Ok(())
            }
            State::Stable { .. } => {
                self.unsynced.remove(&sync.member_id);
                self.member_mut(&sync.member_id)
                    .renew_session(effects.now.at);
                let synced = self.synced(&sync.member_id);
                effects.respond_to_sync(sync.request, Ok(synced));
                Ok(())
            }
        }
    }

    fn validate_sync(&self, sync: &SyncRequest) -> Result<(), ResponseError> {
        if self.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        self.validate(&sync.member_id, sync.instance.as_deref())?;
        if sync.generation != self.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        let differs =
            |asked: &Option<String>, own: &Option<String>| asked.is_some() && asked != own;
        if differs(&sync.protocol_type, &self.protocol_type)
            || differs(&sync.protocol, &self.protocol)
        {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn await_assignment(&mut self, sync: SyncRequest, effects: &mut Effects) {
        let is_leader = self.is_leader(&sync.member_id);
        self.unsynced.remove(&sync.member_id);
        let member = self.member_mut(&sync.member_id);
        let before = std::mem::replace(&mut member.waiting, PendingRequest::Sync(sync.request));
        effects.respond_with_error(before, ResponseError::RebalanceInProgress);
        if is_leader {
            self.store_assignment(sync.assignment, effects);
        }
    }

    /// Writes the leader's assignment. Members without one get an empty assignment.
    fn store_assignment(&mut self, mut assignment: BTreeMap<String, Bytes>, effects: &mut Effects) {
        let State::Completing { storing, .. } = &mut self.state else {
            unreachable!("only asked for while completing");
        };
        if std::mem::replace(storing, true) {
            return;
        }
        assignment.retain(|id, _| self.members.contains_key(id));
        let record = self.metadata_record(&assignment);
        if limits::check_write_size(record.len()).is_err() {
            let result = Err(ResponseError::UnknownServerError);
            return self.complete_sync(self.generation, BTreeMap::new(), result, effects);
        }
        let done = WriteCompletion::Assignment {
            generation: self.generation,
            assignment,
        };
        self.write(record, done, effects);
    }

    /// Answers the waiting SyncGroup requests with each member's part of `assignment`. `result` is the outcome of
    /// writing the assignment to the log; an error fails the requests and starts a new rebalance. Does nothing if the
    /// group no longer waits for the assignment of `generation`.
    pub(crate) fn complete_sync(
        &mut self,
        generation: i32,
        mut assignment: BTreeMap<String, Bytes>,
        result: Result<(), ResponseError>,
        effects: &mut Effects,
    ) {
        let State::Completing { sync_by, .. } = self.state else {
            return;
        };
        if generation != self.generation {
            return;
        }
        if let Err(code) = result {
            self.fail_syncs(code, effects);
            return self.start_rebalance(effects);
        }
        for member in self.members.values_mut() {
            member.assignment = assignment.remove(&member.id).unwrap_or_default();
        }
        self.transition(State::Stable { sync_by }, effects.now);
        self.answer_syncs(effects);
    }

    fn answer_syncs(&mut self, effects: &mut Effects) {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            let synced = self.synced(&id);
            let member = self.member_mut(&id);
            if let PendingRequest::Sync(request) = member.waiting {
                member.waiting = PendingRequest::Nothing;
                member.renew_session(effects.now.at);
                effects.respond_to_sync(request, Ok(synced));
            }
        }
    }

    /// Clears the partition assignments of all members. For each waiting SyncGroup request, adds a response with the
    /// error `code` to `effects`.
    pub(crate) fn fail_syncs(&mut self, code: ResponseError, effects: &mut Effects) {
        for member in self.members.values_mut() {
            member.assignment.clear();
            if let PendingRequest::Sync(request) = member.waiting {
                member.waiting = PendingRequest::Nothing;
                member.renew_session(effects.now.at);
                effects.respond_to_sync(request, Err(code));
            }
        }
    }

    fn synced(&self, id: &str) -> SyncAccepted {
        SyncAccepted {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: self
                .members
                .get(id)
                .map_or_default(|member| member.assignment.clone()),
        }
    }
}
