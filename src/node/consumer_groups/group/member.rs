//! One member of a group.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::RequestId;
use crate::consumer_groups::records::MemberValue;

/// An assignment strategy that a member offers, with its metadata for the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AssignmentProtocol {
    pub name: String,
    /// Opaque to the coordinator.
    pub metadata: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingRequest {
    Nothing,
    /// A JoinGroup that waits for the end of the join phase.
    Join(RequestId),
    /// A SyncGroup that waits for the leader's assignment.
    Sync(RequestId),
}

#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub id: String,
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub assignment: Bytes,
    pub rebalance_timeout: Duration,
    pub session_timeout: Duration,
    /// In the member's order of preference.
    pub protocols: Vec<AssignmentProtocol>,
    pub waiting: PendingRequest,
    /// True until the first JoinGroup is answered. Until then the member cannot send heartbeats.
    pub is_new: bool,
    /// When the session expires.
    pub expires: Instant,
    /// Order of joining: earlier members have a lower number.
    pub order: u64,
}

impl Member {
    /// Restores a consumer group member from `value`, its stored state in `__consumer_offsets`. Its new session starts
    /// at `now`. `protocol` names the group's assignment strategy.
    pub(crate) fn restore(
        value: MemberValue,
        protocol: &str,
        join_order: u64,
        now: Instant,
    ) -> Self {
        let session_timeout = millis(value.session_timeout_ms);
        Self {
            id: value.id,
            instance: value.instance,
            client_id: value.client_id,
            client_host: value.client_host,
            assignment: value.assignment,
            rebalance_timeout: millis(value.rebalance_timeout_ms),
            session_timeout,
            protocols: vec![AssignmentProtocol {
                name: protocol.to_owned(),
                metadata: value.subscription,
            }],
            waiting: PendingRequest::Nothing,
            is_new: false,
            expires: now + session_timeout,
            order: join_order,
        }
    }

    /// Converts this member to the form that is stored in `__consumer_offsets`. `protocol` is the consumer group's
    /// assignment strategy, and `assignment` holds the member's encoded partitions.
    pub(crate) fn to_stored(&self, protocol: &str, assignment: Bytes) -> MemberValue {
        MemberValue {
            id: self.id.clone(),
            instance: self.instance.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: whole_millis(self.rebalance_timeout),
            session_timeout_ms: whole_millis(self.session_timeout),
            subscription: self.metadata(protocol),
            assignment,
        }
    }

    /// The member's JoinGroup metadata (its subscription) for an assignment strategy; empty if it does not offer it.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        self.protocols
            .iter()
            .find(|offered| offered.name == protocol)
            .map_or_default(|offered| offered.metadata.clone())
    }

    /// Whether the member offers the assignment strategy `protocol`.
    pub(crate) fn supports(&self, protocol: &str) -> bool {
        self.protocols
            .iter()
            .any(|offered| offered.name == protocol)
    }

    /// Whether the member is waiting for a JoinGroup response.
    pub(crate) fn is_joining(&self) -> bool {
        matches!(self.waiting, PendingRequest::Join(_))
    }

    /// When the member's session expires. `None` while the member waits for a JoinGroup or SyncGroup response, because
    /// the session cannot expire then. The exception is a member's first join, which has a deadline so that abandoned
    /// joins are cleaned up.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let waits_for_us = self.waiting != PendingRequest::Nothing && !self.is_new;
        (!waits_for_us).then_some(self.expires)
    }

    /// Extends the member's session, so that it expires one session timeout after `now`.
    pub(crate) fn renew_session(&mut self, now: Instant) {
        self.expires = now + self.session_timeout;
    }

    /// The total size in bytes of the metadata that this member sent with its partition assignment strategies.
    pub(crate) fn metadata_len(&self) -> usize {
        self.protocols
            .iter()
            .map(|protocol| protocol.metadata.len())
            .sum()
    }
}

fn millis(wire: i32) -> Duration {
    Duration::from_millis(u64::try_from(wire).unwrap_or(0))
}

fn whole_millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
