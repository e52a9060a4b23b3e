//! One consumer group: a pure state machine without I/O and without a clock.
//!
//! Each event comes with its time and produces [`Effects`]. [`ConsumerGroup::deadline`] returns the
//! next timer and [`ConsumerGroup::expire`] fires it.
//!
//! ```text
//!            join                 all rejoined               assignment stored
//!   Empty ─────────► Preparing ───────────────► Completing ─────────────────► Stable
//!     ▲                │  ▲                         │ join, leave, expiry        │
//!     │   all left     │  └─────────────────────────┴────────────────────────────┘
//!     └────────────────┘             removal: Empty ──► Dead
//! ```
//! A generation is stored before a member gets its assignment, so a group that is loaded from the
//! log is either stable or empty.
//!
//! These are the states of the classic protocol. They stay at `Empty` while `server_assigned` has the members.

mod effects;
mod join;
mod leave;
mod live_members;
mod member;
mod migration;
mod offsets;
mod rebalance;
pub(super) mod server_assigned;
mod sync;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
pub(super) use effects::{
    Effects, GroupResponse, GroupWrite, JoinAccepted, JoinRefused, JoinedMember, OffsetChange,
    SyncAccepted, WriteCompletion,
};
pub(super) use join::JoinRequest;
use kafka_protocol::ResponseError;
pub(super) use leave::LeavingMember;
pub(super) use live_members::LiveMembers;
pub(super) use member::{AssignmentProtocol, Member, PendingRequest};
use migration::LastWrite;
pub(super) use offsets::{CommitIdentity, GroupOffsets};
use server_assigned::ServerAssignedGroup;
pub(super) use sync::SyncRequest;
use tokio::time::Instant;

use super::records::{GroupValue, group_key};
use crate::coordinator::records::{LogRecord, RecordError};
pub(super) use crate::coordinator::{EventTime, RequestId};

/// The state of a group, with the data that exists only in that state.
#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    /// No members. The group may still have committed offsets.
    Empty,
    /// Waits for members to join or rejoin.
    Preparing(JoinPhase),
    /// Waits for the leader's assignment.
    Completing {
        /// True while the assignment is being written.
        storing: bool,
        /// Members that have not sent SyncGroup by this time are removed.
        sync_by: Instant,
    },
    /// The assignment is stored and members can fetch it.
    Stable {
        /// Members that have not sent SyncGroup by this time are removed.
        sync_by: Instant,
    },
    /// The group is being removed.
    Dead,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct JoinPhase {
    /// Dynamic members that have not joined by this time are removed.
    until: Instant,
    /// Set while a group that was empty waits for more members.
    initial: Option<InitialDelay>,
}

/// How long a group that was empty waits for more members (`group.initial.rebalance.delay.ms`).
#[derive(Debug, Clone, PartialEq, Eq)]
struct InitialDelay {
    /// By how much the delay may still be extended.
    remaining: Duration,
    /// Whether a member has joined since the delay last began. If so, the delay is extended when it
    /// ends.
    joined_since: bool,
}

#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    id: String,
    state: State,
    /// When the group entered its state (Unix time in ms).
    since: i64,
    generation: i32,
    protocol_type: Option<String>,
    protocol: Option<String>,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// Member id of each static member, by instance id.
    statics: BTreeMap<String, String>,
    /// Ids of new members that have received an id but have not joined with it yet (KIP-394). Each
    /// id has an expiry time.
    pending: BTreeMap<String, Instant>,
    /// Members of this generation that have not sent SyncGroup.
    unsynced: BTreeSet<String>,
    joins: u64,
    initial_delay: Duration,
    offsets: GroupOffsets,
    server_assigned: Option<ServerAssignedGroup>,
    last_write: LastWrite,
}

impl ConsumerGroup {
    /// An empty group, whose first rebalance waits `initial_delay` for more members.
    pub(crate) fn new(id: &str, initial_delay: Duration, now: EventTime) -> Self {
        Self {
            id: id.to_owned(),
            state: State::Empty,
            since: now.wall_ms,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            statics: BTreeMap::new(),
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            joins: 0,
            initial_delay,
            offsets: GroupOffsets::default(),
            server_assigned: None,
            last_write: LastWrite::default(),
        }
    }

    /// Restores the group's members, leader and generation from its record in `__consumer_offsets`. Does not change the
    /// committed offsets. Fails if the members of a server-assigned group cannot be decoded.
    pub(crate) fn restore(&mut self, value: GroupValue, now: EventTime) -> Result<(), RecordError> {
        self.clear_membership();
        self.generation = value.generation;
        self.protocol_type = Some(value.protocol_type).filter(|kind| !kind.is_empty());
        self.since = value.since;
        if !value.server_assigned.is_empty() {
            self.server_assigned = Some(
                rmp_serde::from_slice(&value.server_assigned).map_err(|_| RecordError::Length)?,
            );
        }
        let Some(protocol) = value.protocol.filter(|_| !value.members.is_empty()) else {
            return Ok(());
        };
        let members = (0..)
            .zip(value.members)
            .map(|(order, member)| Member::restore(member, &protocol, order, now.at));
        self.restore_members(members, now);
        if let Some(leader) = value
            .leader
            .filter(|leader| self.members.contains_key(leader))
        {
            self.leader = Some(leader);
        }
        self.protocol = Some(protocol);
        Ok(())
    }

    /// Removes all members and resets the generation, for example when the log has a tombstone for
    /// the group's metadata record. Keeps the offsets, which have their own tombstones.
    pub(crate) fn clear_membership(&mut self) {
        self.state = State::Empty;
        self.generation = 0;
        self.protocol_type = None;
        self.protocol = None;
        self.leader = None;
        self.members.clear();
        self.statics.clear();
        self.pending.clear();
        self.unsynced.clear();
        self.server_assigned = None;
        self.last_write.record = None;
    }

    /// Restarts each member's session timeout at `now`. A new coordinator calls this after loading the group, so that
    /// the members have time to reconnect.
    pub(crate) fn restart_sessions(&mut self, now: Instant) {
        if let Some(group) = &mut self.server_assigned {
            group.restart_sessions(now);
        }
        for member in self.members.values_mut() {
            member.renew_session(now);
        }
    }

    /// Returns the name that Kafka uses for the group's current state, such as `Stable`.
    pub(crate) fn state_name(&self) -> &'static str {
        match self.state {
            State::Empty => self
                .server_assigned()
                .map_or("Empty", ServerAssignedGroup::state_name),
            State::Preparing(_) => "PreparingRebalance",
            State::Completing { .. } => "CompletingRebalance",
            State::Stable { .. } => "Stable",
            State::Dead => "Dead",
        }
    }

    /// The members' protocol type, such as "consumer" or "connect"; empty if no member ever joined.
    pub(crate) fn protocol_type(&self) -> &str {
        self.protocol_type.as_deref().unwrap_or_default()
    }

    /// The partition assignment strategy that the group has chosen, such as `range`. `None` unless the group is in the
    /// state `Stable`.
    pub(crate) fn stable_protocol(&self) -> Option<&str> {
        self.protocol
            .as_deref()
            .filter(|_| matches!(self.state, State::Stable { .. }))
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Bytes of the metadata and assignments of all members.
    pub(crate) fn member_bytes(&self) -> usize {
        if self.server_assigned.is_some() {
            return self.last_write.record.as_ref().map_or(0, LogRecord::len);
        }
        let member_bytes = |member: &Member| member.metadata_len() + member.assignment.len();
        self.members.values().map(member_bytes).sum()
    }

    /// Whether the group is in Kafka's `Empty` state: it has no members, but may have offsets.
    pub(crate) fn is_empty(&self) -> bool {
        self.state == State::Empty
            && self
                .server_assigned()
                .is_none_or(|group| group.members.is_empty())
    }

    /// Whether the group is being removed.
    pub(crate) fn is_dead(&self) -> bool {
        self.state == State::Dead
    }

    /// Whether this consumer group can be dropped from memory. That is the case if it is still in generation 0 and has
    /// no members, pending members or offsets.
    pub(crate) fn can_drop(&self) -> bool {
        self.generation == 0 && self.has_no_members_or_offsets()
    }

    /// Whether the group has neither members nor offsets, so that it can be deleted from `__consumer_offsets`.
    pub(crate) fn has_no_members_or_offsets(&self) -> bool {
        self.is_empty() && self.pending.is_empty() && self.offsets.can_drop()
    }

    /// When the group entered its state (Unix time in ms); -1 if unknown.
    pub(crate) fn state_since_ms(&self) -> i64 {
        self.since
    }

    pub(crate) fn offsets(&self) -> &GroupOffsets {
        &self.offsets
    }

    pub(crate) fn offsets_mut(&mut self) -> &mut GroupOffsets {
        &mut self.offsets
    }

    /// Moves the consumer group to the `Dead` state, which starts its removal. Panics if the group is not empty.
    pub(crate) fn mark_dead(&mut self, now: EventTime) {
        assert!(self.is_empty(), "only an empty group is removed");
        self.transition(State::Dead, now);
    }

    /// Cancels the removal of the group, because its tombstones could not be written.
    pub(crate) fn cancel_removal(&mut self, now: EventTime) {
        assert!(self.is_dead(), "only a removal in progress is cancelled");
        self.transition(State::Empty, now);
    }

    /// Returns when the consumer group's next session or rebalance timeout is due. Call [`ConsumerGroup::expire`] at
    /// that time. `None` if no timeout is pending.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let members = self.members.values().filter_map(Member::deadline);
        let pending = self.pending.values().copied();
        let sync_by = |at: Instant| (!self.unsynced.is_empty()).then_some(at);
        let state = match &self.state {
            State::Empty | State::Dead => self
                .server_assigned()
                .and_then(ServerAssignedGroup::deadline),
            State::Preparing(join_phase) => Some(join_phase.until),
            State::Completing { sync_by: at, .. } | State::Stable { sync_by: at } => sync_by(*at),
        };
        members.chain(pending).chain(state).min()
    }

    fn transition(&mut self, state: State, now: EventTime) {
        self.state = state;
        self.since = now.wall_ms;
    }

    /// Checks that the member exists and that its instance id, if sent, belongs to it (KIP-345).
    fn validate(&self, member_id: &str, instance: Option<&str>) -> Result<(), ResponseError> {
        let Some(instance) = instance else {
            let known = self.members.contains_key(member_id);
            return known.then_some(()).ok_or(ResponseError::UnknownMemberId);
        };
        match self.statics.get(instance) {
            None => Err(ResponseError::UnknownMemberId),
            Some(current) if current != member_id => Err(ResponseError::FencedInstanceId),
            Some(_) => Ok(()),
        }
    }

    fn member_mut(&mut self, id: &str) -> &mut Member {
        self.members
            .get_mut(id)
            .expect("the caller has validated the member")
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    fn first_member(&self) -> Option<String> {
        self.members
            .values()
            .min_by_key(|member| member.order)
            .map(|member| member.id.clone())
    }

    /// The longest rebalance timeout of all members.
    fn rebalance_timeout(&self) -> Duration {
        self.members
            .values()
            .map(|member| member.rebalance_timeout)
            .max()
            .unwrap_or_default()
    }

    /// The group's metadata record with this assignment.
    fn metadata_record(&self, assignment: &BTreeMap<String, Bytes>) -> LogRecord {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut members: Vec<&Member> = self.members.values().collect();
        members.sort_by_key(|member| member.order);
        let members = members.into_iter().map(|member| {
            let assigned = assignment.get(&member.id).cloned().unwrap_or_default();
            member.to_stored(protocol, assigned)
        });
        let value = GroupValue {
            protocol_type: self.protocol_type().to_owned(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since: self.since,
            members: members.collect(),
            server_assigned: self.server_assigned().map_or_else(Vec::new, |group| {
                rmp_serde::to_vec_named(group).expect("the state has only maps, numbers and text")
            }),
        };
        LogRecord {
            key: group_key(&self.id),
            value: Some(value.encode()),
        }
    }

    fn write(&self, record: LogRecord, done: WriteCompletion, effects: &mut Effects) {
        effects.writes.push(GroupWrite {
            group: self.id.clone(),
            records: vec![record],
            transaction: None,
            done,
        });
    }
}
