//! Handles ConsumerGroupHeartbeat, with which a member joins, reports its partitions, and leaves.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_model::acl::AclClient;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{AssignedMember, Assignor, Partitions, ServerAssignedGroup, Subscription};
use crate::metadata::MetadataImage;

pub(crate) const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// A static member that leaves with this epoch keeps its partitions until its session ends.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The topics, and the broker's settings for one group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupContext<'a> {
    pub image: &'a MetadataImage,
    pub session_timeout: Duration,
    pub max_size: usize,
    pub default_assignor: Assignor,
}

/// A valid request. `None` means that a field is the same as in the member's last heartbeat.
#[derive(Debug, Clone, Default)]
pub(crate) struct Heartbeat {
    pub member_id: String,
    pub epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// `None` if no ACLs apply to the client.
    pub acl_client: Option<AclClient>,
    pub rebalance_timeout: Option<Duration>,
    pub names: Option<BTreeSet<String>>,
    pub pattern: Option<String>,
    pub assignor: Option<Assignor>,
    pub owned: Option<Partitions>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeartbeatAccepted {
    pub epoch: i32,
    /// `None` if the member knows it already.
    pub assignment: Option<Partitions>,
}

impl Heartbeat {
    /// The bytes of the topic names and the pattern.
    pub(crate) fn subscription_bytes(&self) -> usize {
        self.names
            .iter()
            .flatten()
            .chain(&self.pattern)
            .map(String::len)
            .sum()
    }

    /// A client sends all fields after an error or a timeout, when it may have missed an assignment.
    fn has_all_fields(&self) -> bool {
        self.rebalance_timeout.is_some()
            && (self.names.is_some() || self.pattern.is_some())
            && self.owned.is_some()
    }

    fn has_valid_epoch(&self, member: &AssignedMember) -> bool {
        let claims_only_its_own = self
            .owned
            .as_ref()
            .is_some_and(|owned| owned.iter().all(|partition| member.owns(partition)));
        self.epoch == JOIN_EPOCH
            || self.epoch == member.epoch
            || (self.epoch == member.previous_epoch
                && self.epoch < member.epoch
                && claims_only_its_own)
    }
}

impl ServerAssignedGroup {
    /// Applies a heartbeat. Fails without a change if the member is unknown or fenced, if its instance id is in use, or
    /// if the group is full.
    pub(crate) fn heartbeat(
        &mut self,
        request: Heartbeat,
        context: GroupContext<'_>,
        now: Instant,
    ) -> Result<HeartbeatAccepted, ResponseError> {
        let id = request.member_id.as_str();
        let instance = request.instance.as_deref();
        if request.epoch == JOIN_EPOCH {
            self.check_instance_released(id, instance)?;
            self.admit(id, instance, context.max_size)?;
        }
        let member = self.known_member(id, instance)?;
        match request.epoch {
            LEAVE_EPOCH => self.remove(id),
            STATIC_LEAVE_EPOCH => member.leave_temporarily(),
            _ if request.has_valid_epoch(member) => return Ok(self.update(request, context, now)),
            _ => return Err(ResponseError::FencedMemberEpoch),
        }
        Ok(HeartbeatAccepted {
            epoch: request.epoch,
            assignment: None,
        })
    }

    /// A classic member does not announce its restart, so it may always be replaced.
    fn check_instance_released(
        &self,
        id: &str,
        instance: Option<&str>,
    ) -> Result<(), ResponseError> {
        match self.static_member(instance) {
            Some((current, member))
                if current != id
                    && member.epoch != STATIC_LEAVE_EPOCH
                    && member.classic_protocols.is_none() =>
            {
                Err(ResponseError::UnreleasedInstanceId)
            }
            _ => Ok(()),
        }
    }

    fn update(
        &mut self,
        request: Heartbeat,
        context: GroupContext<'_>,
        now: Instant,
    ) -> HeartbeatAccepted {
        self.default_assignor = context.default_assignor;
        let id = &request.member_id;
        let member = self.member_mut(id);
        let known = (request.epoch == member.epoch && !request.has_all_fields())
            .then(|| member.assigned.clone());
        let before = if request.epoch == JOIN_EPOCH {
            Subscription::default()
        } else {
            member.subscription.clone()
        };
        let pattern = request.pattern.unwrap_or(before.pattern);
        let subscription = Subscription {
            names: request.names.unwrap_or(before.names),
            acl_client: request.acl_client.filter(|_| !pattern.is_empty()),
            pattern,
            assignor: request.assignor.or(before.assignor),
        };
        member.rack = request.rack.or(member.rack.take());
        member.client_id = request.client_id;
        member.client_host = request.client_host;
        member.rebalance_timeout = request
            .rebalance_timeout
            .unwrap_or(member.rebalance_timeout);
        member.session_timeout = context.session_timeout;
        member.classic_protocols = None;
        self.subscribe(id, subscription, context.image);
        self.reconcile(id, request.owned.as_ref(), now);
        let member = self.member_mut(id);
        if member.epoch != request.epoch {
            member.previous_epoch = request.epoch;
        }
        HeartbeatAccepted {
            epoch: member.epoch,
            assignment: (known.as_ref() != Some(&member.assigned)).then(|| member.assigned.clone()),
        }
    }
}
