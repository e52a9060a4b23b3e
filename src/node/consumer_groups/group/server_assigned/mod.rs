//! The members of a group whose partitions the coordinator assigns (KIP-848).
//!
//! Each change of the members, their subscriptions or the topics begins a new group epoch with a new target
//! assignment. Each member then moves to its target by its own heartbeats:
//!
//! ```text
//! revokes what it loses ──▶ gets the group's epoch ──▶ gets each new partition once its owner has released it
//! ```

mod assignor;
mod classic_members;
mod heartbeat;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) use assignor::Assignor;
use chronik_model::{Limit, TopicId};
pub(crate) use heartbeat::{
    GroupContext, Heartbeat, HeartbeatAccepted, JOIN_EPOCH, STATIC_LEAVE_EPOCH,
};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use topics::SubscribedTopics;
pub(crate) use topics::{Subscription, compile_pattern};

use super::{AssignmentProtocol, CommitIdentity, OffsetChange};
use crate::consumer_groups::limits;
use crate::metadata::MetadataImage;
use crate::planted_bugs;

/// Pairs of a topic and the index of a partition.
pub(crate) type Partitions = BTreeSet<(TopicId, u32)>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ServerAssignedGroup {
    pub epoch: i32,
    pub members: BTreeMap<String, AssignedMember>,
    pub topics: SubscribedTopics,
    /// The epoch for which the members' targets were computed.
    pub assignment_epoch: i32,
    default_assignor: Assignor,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AssignedMember {
    pub epoch: i32,
    /// The epoch that the member still sends if it has missed the responses with later ones.
    previous_epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub subscription: Subscription,
    /// The assignment protocols from the member's JoinGroup request; `None` if it sends ConsumerGroupHeartbeat.
    pub classic_protocols: Option<Vec<AssignmentProtocol>>,
    pub target: Partitions,
    pub assigned: Partitions,
    /// No longer assigned, but not released yet.
    revoking: Partitions,
    /// The member epoch in which the member got each partition that it owns (KIP-1251), by topic and index.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    assignment_epochs: BTreeMap<TopicId, BTreeMap<u32, i32>>,
    session_timeout: Duration,
    rebalance_timeout: Duration,
    #[serde(skip)]
    session_ends: Option<Instant>,
    /// By this time the member must have revoked its partitions, or sent its next JoinGroup or SyncGroup.
    #[serde(skip)]
    rebalance_ends: Option<Instant>,
}

impl AssignedMember {
    /// The assigned partitions, and those that the member still has to release.
    pub(crate) fn owned(&self) -> Partitions {
        &self.assigned | &self.revoking
    }

    fn owns(&self, partition: &(TopicId, u32)) -> bool {
        self.assigned.contains(partition) || self.revoking.contains(partition)
    }

    /// Gives new partitions the member's epoch, and forgets those that the member has released.
    fn update_assignment_epochs(&mut self) {
        let before = std::mem::take(&mut self.assignment_epochs);
        for (topic, index) in self.assigned.union(&self.revoking) {
            let known = before.get(topic).and_then(|epochs| epochs.get(index));
            let epochs = self.assignment_epochs.entry(*topic).or_default();
            epochs.insert(*index, known.copied().unwrap_or(self.epoch));
        }
    }

    /// `None` if the member does not own the partition of this commit.
    fn assignment_epoch(&self, change: &OffsetChange) -> Option<i32> {
        let topic = change.value.as_ref()?.topic?;
        let epochs = self.assignment_epochs.get(&topic)?;
        epochs.get(&change.partition.cast_unsigned()).copied()
    }

    /// Keeps the partitions of a static member for its successor, which owns them from its join on.
    fn leave_temporarily(&mut self) {
        self.epoch = STATIC_LEAVE_EPOCH;
        self.revoking.clear();
        self.rebalance_ends = None;
        self.update_assignment_epochs();
        for epoch in self
            .assignment_epochs
            .values_mut()
            .flat_map(BTreeMap::values_mut)
        {
            *epoch = JOIN_EPOCH;
        }
    }

    pub(crate) fn end_session(&mut self, now: Instant) {
        self.session_ends = Some(now);
    }

    fn renew_session(&mut self, now: Instant) {
        self.session_ends = Some(now + self.session_timeout);
    }

    fn start_rebalance_timer(&mut self, now: Instant) {
        self.rebalance_ends
            .get_or_insert(now + self.rebalance_timeout);
    }

    fn deadline(&self) -> Option<Instant> {
        self.session_ends
            .into_iter()
            .chain(self.rebalance_ends)
            .min()
    }
}

impl ServerAssignedGroup {
    /// The name that Kafka uses for the group's state.
    pub(crate) fn state_name(&self) -> &'static str {
        let is_reconciled = |member: &AssignedMember| {
            member.epoch == self.epoch && member.assigned == member.target
        };
        if self.members.is_empty() {
            "Empty"
        } else if self.assignment_epoch < self.epoch {
            "Assigning"
        } else if self.members.values().all(is_reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// The assignor that most members ask for, or else the broker's default.
    pub(crate) fn assignor(&self) -> Assignor {
        let votes = self
            .members
            .values()
            .filter_map(|member| member.subscription.assignor);
        let choices: BTreeSet<_> = votes.clone().collect();
        choices
            .into_iter()
            .max_by_key(|choice| votes.clone().filter(|vote| vote == choice).count())
            .unwrap_or(self.default_assignor)
    }

    /// The names of all topics that a member subscribes to.
    pub(crate) fn topics_in_use(&self) -> BTreeSet<String> {
        self.members
            .values()
            .flat_map(|member| self.topics.names_in(&member.subscription))
            .cloned()
            .collect()
    }

    /// When the next session or rebalance timeout is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.members
            .values()
            .filter_map(AssignedMember::deadline)
            .min()
    }

    /// Starts the timers of all members, after the group was loaded from the log.
    pub(crate) fn restart_sessions(&mut self, now: Instant) {
        for member in self.members.values_mut() {
            member.renew_session(now);
            if !member.revoking.is_empty() {
                member.start_rebalance_timer(now);
            }
        }
    }

    /// Removes the members that have missed a timeout.
    pub(crate) fn expire(&mut self, now: Instant) {
        let late = self.members.extract_if(.., |_, member| {
            member.deadline().is_some_and(|deadline| deadline <= now)
        });
        self.epoch += late.count() as i32;
    }

    /// Checks that a member may commit offsets. A commit may cross the heartbeat that raises the member's epoch, so an
    /// older epoch is valid if the member has owned all these partitions since then (KIP-1251). Otherwise fails as
    /// [`Self::check_epoch`] does.
    pub(crate) fn check_commit(
        &self,
        identity: CommitIdentity<'_>,
        changes: &[OffsetChange],
    ) -> Result<(), ResponseError> {
        let epoch = identity.generation;
        if let Some(member) = self.members.get(identity.member_id)
            && epoch < member.epoch
            && changes.iter().all(|change| {
                member
                    .assignment_epoch(change)
                    .is_some_and(|since| since <= epoch)
            })
        {
            return Ok(());
        }
        self.check_epoch(identity)
    }

    /// Checks that a member may fetch offsets. Fails if it is unknown, or does not send its current epoch.
    pub(crate) fn check_epoch(&self, identity: CommitIdentity<'_>) -> Result<(), ResponseError> {
        match self.members.get(identity.member_id) {
            None => Err(ResponseError::UnknownMemberId),
            Some(member) if member.epoch == identity.generation => Ok(()),
            Some(member) if member.classic_protocols.is_some() => {
                Err(ResponseError::IllegalGeneration)
            }
            Some(_) => Err(ResponseError::StaleMemberEpoch),
        }
    }

    fn static_member(&self, instance: Option<&str>) -> Option<(&String, &AssignedMember)> {
        self.members
            .iter()
            .find(|(_, member)| instance.is_some() && member.instance.as_deref() == instance)
    }

    /// Fails if the member is unknown, or if the instance id belongs to another member (KIP-345).
    fn known_member(
        &mut self,
        id: &str,
        instance: Option<&str>,
    ) -> Result<&mut AssignedMember, ResponseError> {
        match self.static_member(instance) {
            None if instance.is_some() => Err(ResponseError::UnknownMemberId),
            Some((current, _)) if current != id => Err(ResponseError::FencedInstanceId),
            _ => self
                .members
                .get_mut(id)
                .ok_or(ResponseError::UnknownMemberId),
        }
    }

    fn member_mut(&mut self, id: &str) -> &mut AssignedMember {
        self.members
            .get_mut(id)
            .expect("the caller has validated the member")
    }

    /// Adds a member unless it is known. A static member takes the place of its predecessor, without a rebalance.
    fn admit(
        &mut self,
        id: &str,
        instance: Option<&str>,
        max_size: usize,
    ) -> Result<(), ResponseError> {
        let predecessor = self.static_member(instance).map(|(old, _)| old.clone());
        if let Some(member) = self.members.get(id) {
            return if member.instance.as_deref() == instance {
                Ok(())
            } else {
                Err(ResponseError::FencedInstanceId)
            };
        }
        let member = match predecessor.and_then(|old| self.members.remove(&old)) {
            Some(member) => member,
            None if self.members.len() >= max_size => {
                return Err(limits::refuse(Limit::GroupMembers(max_size)));
            }
            None => {
                self.begin_epoch();
                AssignedMember {
                    instance: instance.map(String::from),
                    ..AssignedMember::default()
                }
            }
        };
        self.members.insert(id.to_owned(), member);
        Ok(())
    }

    fn remove(&mut self, id: &str) {
        self.members.remove(id);
        self.epoch += 1;
    }

    /// Makes the targets outdated. Several changes before the next assignment share an epoch.
    fn begin_epoch(&mut self) {
        self.epoch = self.epoch.max(self.assignment_epoch + 1);
    }

    /// Sets a member's subscription, and computes new targets if the members or the topics have changed.
    fn subscribe(&mut self, id: &str, subscription: Subscription, image: &MetadataImage) {
        if self.members[id].subscription != subscription {
            self.member_mut(id).subscription = subscription;
            self.begin_epoch();
        }
        if self.assignment_epoch < self.epoch || !self.topics.is_from(image) {
            let subscriptions = self.members.values().map(|member| &member.subscription);
            if self.topics.refresh(subscriptions, image) {
                self.begin_epoch();
            }
        }
        if self.assignment_epoch < self.epoch {
            self.assignor()
                .assign(self.members.values_mut().collect(), &self.topics);
            self.assignment_epoch = self.epoch;
        }
    }

    /// The partitions of a member's target that it does not have yet, and that no other member owns.
    fn available_to(&self, id: &str) -> Partitions {
        let is_free = |partition: &&(TopicId, u32)| {
            planted_bugs::assigns_before_release()
                || !self.members.values().any(|member| member.owns(partition))
        };
        let member = &self.members[id];
        member
            .target
            .difference(&member.assigned)
            .filter(is_free)
            .copied()
            .collect()
    }

    /// Moves a member towards its target. `owned` is what it reports to have; `None` if that has not changed.
    fn reconcile(&mut self, id: &str, owned: Option<&Partitions>, now: Instant) {
        let is_released = |partitions: &Partitions| {
            owned.map_or(partitions.is_empty(), |owned| owned.is_disjoint(partitions))
        };
        let epoch = self.epoch;
        let member = self.member_mut(id);
        member.renew_session(now);
        if is_released(&member.revoking) {
            member.rebalance_ends = None;
            member.revoking = &member.assigned - &member.target;
            member.assigned = &member.assigned & &member.target;
        }
        if !is_released(&member.revoking) {
            member.update_assignment_epochs();
            return member.start_rebalance_timer(now);
        }
        member.revoking.clear();
        member.epoch = epoch;
        // A partition that the member has just released counts as new if it returns at once.
        member.update_assignment_epochs();
        let available = self.available_to(id);
        let member = self.member_mut(id);
        member.assigned.extend(available);
        member.update_assignment_epochs();
    }
}
