//! Passes each request to its group. JoinGroup and OffsetCommit may create the group.

use chronik_model::Limit;
use kafka_protocol::ResponseError;

use super::Coordinator;
use crate::consumer_groups::group::server_assigned::{GroupContext, Heartbeat, JOIN_EPOCH};
use crate::consumer_groups::group::{
    CommitIdentity, ConsumerGroup, Effects, EventTime, GroupResponse, GroupWrite, JoinRequest,
    LeavingMember, OffsetChange, RequestId, SyncRequest, WriteCompletion,
};
use crate::consumer_groups::limits;
use crate::consumer_groups::records::{OffsetValue, offset_key};
use crate::coordinator::OpenTransaction;
use crate::coordinator::records::LogRecord;
use crate::metadata::MetadataImage;
use crate::planted_bugs;

impl Coordinator {
    /// Handles JoinGroup: lets a member join or rejoin the consumer group `group_id`. Responses are queued in
    /// `effects`.
    ///
    /// An unknown group is created if the request has no member id. With a member id, the request gets
    /// `UnknownMemberId` instead.
    pub(crate) fn join(
        &mut self,
        group_id: &str,
        request: JoinRequest,
        image: &MetadataImage,
        effects: &mut Effects,
    ) {
        if let Err(code) = self.check_member_bytes(request.metadata_bytes()) {
            return effects.refuse_join(request.request, code, &request.member_id);
        }
        if !self.groups.contains_key(group_id) {
            let created = if request.member_id.is_empty() {
                self.create_group(group_id, effects.now)
            } else {
                Err(ResponseError::UnknownMemberId)
            };
            if let Err(code) = created {
                return effects.refuse_join(request.request, code, &request.member_id);
            }
        }
        self.with(group_id, |group| group.join_any(request, image, effects));
    }

    /// Handles ConsumerGroupHeartbeat (KIP-848), and queues the response in `effects`. A member that joins creates the group.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        group_id: &str,
        (request, heartbeat): (RequestId, Heartbeat),
        context: GroupContext<'_>,
        effects: &mut Effects,
    ) {
        match self.prepare_heartbeat(group_id, &heartbeat, effects.now) {
            Ok(()) => {
                self.with(group_id, |group| {
                    group.consumer_heartbeat((request, heartbeat), context, effects);
                });
            }
            Err(code) => effects
                .responses
                .push((request, GroupResponse::Heartbeat(Err(code)))),
        }
    }

    fn prepare_heartbeat(
        &mut self,
        group_id: &str,
        heartbeat: &Heartbeat,
        now: EventTime,
    ) -> Result<(), ResponseError> {
        if heartbeat.subscription_bytes() > 0 {
            self.check_member_bytes(heartbeat.subscription_bytes())?;
        }
        match heartbeat.epoch {
            _ if self.groups.contains_key(group_id) => Ok(()),
            JOIN_EPOCH => self.create_group(group_id, now),
            // Kafka's GROUP_ID_NOT_FOUND would end a consumer that runs during a `reset`.
            _ => Err(ResponseError::UnknownMemberId),
        }
    }

    /// Passes a SyncGroup request to the consumer group `id`, which responds with the member's assignment once it is
    /// stored. Responses and log writes are added to `effects`. The response is `UnknownMemberId` if the group does not
    /// exist.
    pub(crate) fn sync(&mut self, id: &str, sync: SyncRequest, effects: &mut Effects) {
        let request = sync.request;
        if self.with(id, |group| group.sync(sync, effects)).is_none() {
            effects.respond_to_sync(request, Err(ResponseError::UnknownMemberId));
        }
    }

    /// Handles Heartbeat: renews a member's session in the consumer group `group_id`. Fails if the group is unknown, in
    /// its join phase or being removed. Also fails if the member is unknown, fenced or in the wrong generation.
    pub(crate) fn heartbeat(
        &mut self,
        group_id: &str,
        member: CommitIdentity<'_>,
        now: EventTime,
    ) -> Result<(), ResponseError> {
        self.with(group_id, |group| {
            group.heartbeat(member.member_id, member.instance, member.generation, now)
        })
        .map_or(
            Err(ResponseError::UnknownMemberId),
            planted_bugs::heartbeat_result,
        )
    }

    /// Handles LeaveGroup: removes `members` from the consumer group `group_id`. Returns one result per member, which
    /// is an error if the member is unknown or fenced.
    pub(crate) fn leave(
        &mut self,
        group_id: &str,
        members: &[LeavingMember],
        effects: &mut Effects,
    ) -> Vec<Result<(), ResponseError>> {
        let leave = |group: &mut ConsumerGroup| {
            members
                .iter()
                .map(|member| group.leave(member, effects))
                .collect()
        };
        self.with(group_id, leave)
            .unwrap_or_else(|| vec![Err(ResponseError::UnknownMemberId); members.len()])
    }

    /// Starts an offset commit for the consumer group `group_id` by adding a log write to `effects`. If the commit is
    /// rejected, adds an error response instead.
    ///
    /// A consumer that assigns its own partitions commits without joining the group, and so without a generation. Such
    /// a commit creates the group if it does not exist.
    pub(crate) fn commit(
        &mut self,
        group_id: &str,
        committer: CommitIdentity<'_>,
        commit: OffsetCommit,
        effects: &mut Effects,
    ) {
        let request = commit.request;
        if let Err(code) = self.try_commit(group_id, committer, commit, effects) {
            effects.queue_write_response(Some(request), Err(code));
        }
    }

    fn try_commit(
        &mut self,
        id: &str,
        committer: CommitIdentity<'_>,
        commit: OffsetCommit,
        effects: &mut Effects,
    ) -> Result<(), ResponseError> {
        let records: Vec<LogRecord> = commit
            .changes
            .iter()
            .map(|change| offset_record(id, change))
            .collect();
        limits::check_write_size(records.iter().map(LogRecord::len).sum())
            .map_err(|_| ResponseError::InvalidCommitOffsetSize)?;
        if !self.groups.contains_key(id) {
            if committer.generation >= 0 {
                return Err(match commit.transaction {
                    Some(_) => ResponseError::IllegalGeneration,
                    None => ResponseError::GroupIdNotFound,
                });
            }
            self.create_group(id, effects.now)?;
        }
        let begin = |group: &mut ConsumerGroup| {
            match commit.transaction {
                Some(_) => group.check_transactional_commit(committer, &commit.changes)?,
                None => group.check_commit(committer, &commit.changes, effects.now)?,
            }
            group.offsets_mut().begin(&commit.changes);
            Ok(())
        };
        self.with(id, begin).expect("the group exists")?;
        let request = Some(commit.request);
        if records.is_empty() {
            effects.queue_write_response(request, Ok(()));
            return Ok(());
        }
        let changes = commit.changes;
        effects.writes.push(GroupWrite {
            group: id.to_owned(),
            records,
            transaction: commit.transaction,
            done: WriteCompletion::Offsets { changes, request },
        });
        Ok(())
    }

    /// Checks the limit for the metadata of all members, over all groups of this coordinator.
    fn check_member_bytes(&self, offered: usize) -> Result<(), ResponseError> {
        let held: usize = self.groups.values().map(ConsumerGroup::member_bytes).sum();
        let fits = (offered + held <= limits::PARTITION_METADATA).then_some(());
        fits.ok_or_else(|| limits::refuse(Limit::CoordinatorBytes(limits::PARTITION_METADATA)))
    }

    fn create_group(&mut self, id: &str, now: EventTime) -> Result<(), ResponseError> {
        if self.groups.len() >= limits::GROUPS {
            return Err(limits::refuse(Limit::Groups(limits::GROUPS)));
        }
        let group = ConsumerGroup::new(id, self.initial_delay, now);
        self.groups.insert(id.to_owned(), group);
        Ok(())
    }
}

#[derive(Debug, Clone)]
pub(crate) struct OffsetCommit {
    pub request: RequestId,
    pub changes: Vec<OffsetChange>,
    /// The offsets become visible at the end of this transaction.
    pub transaction: Option<OpenTransaction>,
}

/// The `__consumer_offsets` record that stores `change`; a tombstone if the change deletes the offset.
pub(super) fn offset_record(group: &str, change: &OffsetChange) -> LogRecord {
    LogRecord {
        key: offset_key(group, &change.topic, change.partition),
        value: change.value.as_ref().map(OffsetValue::encode),
    }
}
