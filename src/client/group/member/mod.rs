//! One member of a group: the requests of the classic protocol, each sent once.
//!
//! This module decides what an error means for the membership ([`MembershipError`]). The caller
//! decides what to do about it. The only retry is the second JoinGroup request: a coordinator
//! assigns an id to a new member by rejecting its first request (KIP-394).

mod server_assigned;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_protocol::assign::{self, MemberAssignment, Subscriptions};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitResponse,
    SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::offsets;
use crate::BrokerAddress;
use crate::admin::{Admin, ClusterView, CoordinatorOf, group_id};
use crate::api::Api;
use crate::connection::Connection;
use crate::error::{CallError, ClientError, ErrorCode};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// Assigned by the coordinator, or with KIP-848 chosen by the member; empty before the first join.
    pub id: String,
    pub generation: i32,
    pub kind: MemberKind,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum MemberKind {
    /// Releases all its partitions before each rebalance.
    #[default]
    Eager,
    /// An eager member that keeps its place in the group when it restarts (KIP-345).
    Static { instance_id: String },
    /// Keeps its partitions during a rebalance (KIP-429).
    Cooperative { owned: Vec<u32> },
    /// Gets its partitions from the coordinator (KIP-848). Its generation is its member epoch.
    ServerAssigned { owned: BTreeMap<Uuid, Vec<i32>> },
}

impl Membership {
    /// Creates the identity of a consumer that has not joined its group yet, and so has no member id.
    pub fn new(kind: MemberKind) -> Self {
        Self {
            kind,
            ..Self::default()
        }
    }

    /// The `group.instance.id` (KIP-345); `None` unless the member is static.
    pub fn instance_id(&self) -> Option<StrBytes> {
        match &self.kind {
            MemberKind::Static { instance_id } => Some(text(instance_id)),
            _ => None,
        }
    }

    /// The same client without partitions. It keeps its member id only if it has chosen that itself (KIP-1082).
    fn renewed(&self) -> Self {
        match &self.kind {
            MemberKind::Cooperative { .. } => {
                Self::new(MemberKind::Cooperative { owned: Vec::new() })
            }
            MemberKind::ServerAssigned { .. } => Self {
                id: self.id.clone(),
                ..Self::new(MemberKind::ServerAssigned {
                    owned: BTreeMap::new(),
                })
            },
            other => Self::new(other.clone()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberTimeouts {
    /// Session timeout: the group removes a member that sends no heartbeat for this long.
    pub session: Duration,
    /// Rebalance timeout: the group removes a member that has not rejoined within this time.
    pub rebalance: Duration,
    /// Timeout for JoinGroup and SyncGroup, whose responses wait for all members.
    pub join: Duration,
    /// Timeout for all other requests.
    pub answer: Duration,
}

/// What an error means for the membership.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipError {
    /// The group is rebalancing, or has removed this member: join again.
    #[error("the group is rebalancing: {0}")]
    Rejoin(CallError),
    /// The coordinator is unreachable or has moved: find it again.
    #[error("lost the group's coordinator: {0}")]
    Seek(CallError),
    /// The group rejects this member. Another coordinator would reject it too.
    #[error("the group rejected this member: {0}")]
    Refused(CallError),
}

#[derive(Debug)]
pub struct Member {
    group: String,
    membership: Membership,
    /// The group has removed or fenced the member, so it joins again without its generation and partitions.
    expelled: bool,
    coordinator: NodeId,
    connection: Connection,
    pub timeouts: MemberTimeouts,
}

const ILLEGAL_GENERATION: i16 = 22;
const INCONSISTENT_PROTOCOL: i16 = 23;
const INVALID_GROUP: i16 = 24;
const UNKNOWN_MEMBER: i16 = 25;
const INVALID_SESSION: i16 = 26;
const REBALANCE: i16 = 27;
const NOT_AUTHORIZED: i16 = 30;
const ID_REQUIRED: i16 = 79;
const GROUP_FULL: i16 = 81;
const FENCED_INSTANCE: i16 = 82;
const FENCED_EPOCH: i16 = 110;
const STALE_EPOCH: i16 = 113;

impl Member {
    /// Asks the broker at `bootstrap_addr` for the coordinator of the consumer group `group`, and connects to that
    /// coordinator. Returns a member with the identity `membership`, without joining the group. Fails if either broker
    /// is unreachable, or if FindCoordinator returns an error code.
    pub async fn connect(
        bootstrap_addr: &BrokerAddress,
        group: &str,
        membership: Membership,
        timeouts: MemberTimeouts,
    ) -> Result<Self, CallError> {
        let admin = Admin::connect(bootstrap_addr, timeouts.answer).await?;
        let found = admin.find_coordinator(CoordinatorOf::Group, group).await?;
        let connection = Connection::open(&found.addr, timeouts.answer).await?;
        Ok(Self {
            group: group.to_owned(),
            membership,
            expelled: false,
            coordinator: found.node,
            connection,
            timeouts,
        })
    }

    /// This member's identity in its consumer group: its member id, its generation, and whether it is an eager, static
    /// or cooperative member.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the identity with which to rejoin the consumer group after reconnecting: the current one, or one without
    /// a generation if the group has removed this member.
    pub fn next_membership(&self) -> Membership {
        if self.expelled {
            self.membership.renewed()
        } else {
            self.membership.clone()
        }
    }

    pub fn coordinator(&self) -> NodeId {
        self.coordinator
    }

    /// Simulates a process restart: the next JoinGroup request has no member id.
    pub fn restart(&mut self) {
        self.expelled = true;
    }

    /// Joins the next generation and returns this member's partitions of the topic.
    ///
    /// Waits until all other members have joined or have been removed. Fails if the coordinator is
    /// unreachable or returns an error code.
    pub async fn join(&mut self, topic: &str) -> Result<Vec<u32>, MembershipError> {
        if self.is_server_assigned() {
            return self.reconcile(topic).await;
        }
        loop {
            let assigned = self.join_once(topic).await?;
            let MemberKind::Cooperative { owned } = &mut self.membership.kind else {
                return Ok(assigned);
            };
            // Released partitions get their new owners in a second rebalance.
            let before = std::mem::replace(owned, assigned.clone());
            if before.iter().all(|partition| assigned.contains(partition)) {
                return Ok(assigned);
            }
        }
    }

    async fn join_once(&mut self, topic: &str) -> Result<Vec<u32>, MembershipError> {
        let mut joined = self.ask_to_join(topic).await?;
        if joined.error_code == ID_REQUIRED {
            joined = self.ask_to_join(topic).await?;
        }
        self.check(joined.error_code)?;
        self.membership.generation = joined.generation_id;
        let shares = if joined.leader == joined.member_id {
            self.share_out(&joined, topic).await?
        } else {
            BTreeMap::new()
        };
        let assigned = self
            .call(
                sync(&self.group, &self.membership, &shares),
                self.timeouts.join,
            )
            .await?;
        self.check(assigned.error_code)?;
        let partitions = assign::assigned_partitions(assigned.assignment, topic);
        partitions.map_err(|torn| MembershipError::Seek(self.malformed(torn)))
    }

    async fn ask_to_join(&mut self, topic: &str) -> Result<JoinGroupResponse, MembershipError> {
        if std::mem::take(&mut self.expelled) {
            self.membership = self.membership.renewed();
        }
        let request = join(&self.group, topic, &self.membership, self.timeouts);
        let joined = self.call(request, self.timeouts.join).await?;
        if matches!(joined.error_code, 0 | ID_REQUIRED) {
            self.membership.id = joined.member_id.to_string();
        }
        Ok(joined)
    }

    /// The group leader's task: assigns the partitions of all subscribed topics to the members.
    async fn share_out(
        &self,
        joined: &JoinGroupResponse,
        own_topic: &str,
    ) -> Result<BTreeMap<String, MemberAssignment>, MembershipError> {
        let mut members = Subscriptions::new();
        for member in &joined.members {
            let topics = assign::subscribed_topics(member.metadata.clone());
            let topics = topics.map_err(|torn| MembershipError::Seek(self.malformed(torn)))?;
            members.insert(member.member_id.to_string(), topics);
        }
        let mut topics: Vec<&str> = members.values().flatten().map(String::as_str).collect();
        topics.sort_unstable();
        topics.dedup();
        let asked = Admin::connect(self.connection.broker(), self.timeouts.answer)
            .await
            .map_err(|error| MembershipError::Seek(error.into()))?;
        let view = asked
            .metadata(Some(&topics))
            .await
            .map_err(MembershipError::Seek)?;
        // A broker may not know the topic yet. With an empty assignment, no member would ever ask again.
        let own = view
            .topic(own_topic)
            .filter(|own| own.partitions.is_empty());
        if let Some(code) = own.and_then(|own| own.error) {
            return Err(MembershipError::Seek(self.broker(code)));
        }
        let mut shares = assign::assign_ranges(&members, &partitions_of(&view));
        if matches!(self.membership.kind, MemberKind::Cooperative { .. }) {
            for member in &joined.members {
                let owned = assign::owned_partitions(member.metadata.clone());
                let owned = owned.map_err(|torn| MembershipError::Seek(self.malformed(torn)))?;
                for (topic, partitions) in &owned {
                    assign::withhold(&mut shares, &member.member_id, topic, partitions);
                }
            }
        }
        Ok(shares)
    }

    /// Sends a heartbeat of a reader of `topic`. Fails if the coordinator is unreachable or returns an error code, as it does if the
    /// group is rebalancing or has removed this member.
    pub async fn heartbeat(&mut self, topic: &str) -> Result<(), MembershipError> {
        if self.is_server_assigned() {
            return self.confirm_assignment(topic).await;
        }
        let code = self.heartbeat_as(&self.membership.id).await?;
        self.check(code)
    }

    /// Sends a heartbeat with the member id `id`, which need not be this member's own. Returns the response's Kafka
    /// error code (0 for success). Fails only if no valid response arrives.
    pub async fn heartbeat_as(&self, id: &str) -> Result<i16, MembershipError> {
        let request = HeartbeatRequest::default()
            .with_group_id(group_id(&self.group))
            .with_generation_id(self.membership.generation)
            .with_group_instance_id(self.membership.instance_id())
            .with_member_id(text(id));
        Ok(self.call(request, self.timeouts.answer).await?.error_code)
    }

    /// The group's committed offsets of these partitions; `None` for a partition without one. Fails if the
    /// coordinator is unreachable or returns an error code.
    pub async fn committed_offsets(
        &mut self,
        topic: &str,
        partitions: &[u32],
    ) -> Result<BTreeMap<u32, Option<i64>>, MembershipError> {
        let request = offsets::fetch_request(&self.group, topic, partitions);
        let answer = self.call(request, self.timeouts.answer).await?;
        match offsets::committed_offsets(&answer, topic) {
            Ok(consumed) => Ok(consumed),
            Err(code) => self.check(code).map(|()| BTreeMap::new()),
        }
    }

    /// Commits offsets of `topic` for this member's consumer group. `next_offsets` maps each partition to the next
    /// offset to read. Fails only if no valid response arrives: [`Member::check_commit`] checks the error codes in the
    /// response.
    pub async fn commit(
        &self,
        topic: &str,
        next_offsets: &BTreeMap<u32, i64>,
    ) -> Result<OffsetCommitResponse, ClientError> {
        let request = offsets::commit_request(&self.group, &self.membership, topic, next_offsets);
        self.connection.call(request, self.timeouts.answer).await
    }

    /// Checks the result of [`Member::commit`]. Fails if the request failed, or any partition has an error code.
    pub fn check_commit(
        &mut self,
        result: &Result<OffsetCommitResponse, ClientError>,
    ) -> Result<(), MembershipError> {
        match result {
            Ok(result) => {
                let mut codes = result
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .map(|partition| partition.error_code);
                self.check(codes.find(|code| *code != 0).unwrap_or(0))
            }
            Err(error) => Err(MembershipError::Seek(error.clone().into())),
        }
    }

    /// Leaves the group, so that the other members need not wait for the session timeout. Fails if the
    /// coordinator is unreachable or returns an error code.
    pub async fn leave(self) -> Result<(), CallError> {
        if self.membership.id.is_empty() || self.expelled {
            return Ok(());
        }
        let request = LeaveGroupRequest::default()
            .with_group_id(group_id(&self.group))
            .with_member_id(text(&self.membership.id));
        let answer = self.connection.call(request, self.timeouts.answer).await?;
        ErrorCode::check(answer.error_code).map_err(|code| self.broker(code))
    }

    /// Converts the error code of a response to a [`MembershipError`]; 0 means no error.
    fn check(&mut self, code: i16) -> Result<(), MembershipError> {
        let Some(error) = ErrorCode::of(code) else {
            return Ok(());
        };
        let error = self.broker(error);
        Err(match code {
            REBALANCE | ID_REQUIRED | ILLEGAL_GENERATION | STALE_EPOCH => {
                MembershipError::Rejoin(error)
            }
            // A JoinGroup request that arrives after its timeout fences the static member that sent it.
            UNKNOWN_MEMBER | FENCED_INSTANCE | FENCED_EPOCH => {
                self.expelled = true;
                MembershipError::Rejoin(error)
            }
            INCONSISTENT_PROTOCOL
            | INVALID_GROUP
            | INVALID_SESSION
            | NOT_AUTHORIZED
            | GROUP_FULL => MembershipError::Refused(error),
            _ => MembershipError::Seek(error),
        })
    }

    async fn call<R: Api>(
        &self,
        request: R,
        within: Duration,
    ) -> Result<R::Answer, MembershipError> {
        let answer = self.connection.call(request, within).await;
        answer.map_err(|error| MembershipError::Seek(error.into()))
    }

    fn broker(&self, code: ErrorCode) -> CallError {
        CallError::Broker {
            addr: self.connection.addr(),
            code,
            message: None,
        }
    }

    fn malformed(&self, why: impl std::fmt::Display) -> CallError {
        ClientError::malformed(self.connection.addr(), why).into()
    }
}

fn partitions_of(view: &ClusterView) -> BTreeMap<String, u32> {
    let count = |topic: &crate::admin::TopicView| topic.partitions.len() as u32;
    view.topics
        .iter()
        .map(|topic| (topic.name.clone(), count(topic)))
        .collect()
}

fn join(
    group: &str,
    topic: &str,
    membership: &Membership,
    timeouts: MemberTimeouts,
) -> JoinGroupRequest {
    let (strategy, subscription) = match &membership.kind {
        MemberKind::Cooperative { owned } => (
            assign::COOPERATIVE_STRATEGY,
            assign::cooperative_subscription(topic, owned),
        ),
        _ => (assign::STRATEGY, assign::encode_subscription(topic)),
    };
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text(strategy))
        .with_metadata(subscription);
    JoinGroupRequest::default()
        .with_group_id(group_id(group))
        .with_session_timeout_ms(millis(timeouts.session))
        .with_rebalance_timeout_ms(millis(timeouts.rebalance))
        .with_member_id(text(&membership.id))
        .with_group_instance_id(membership.instance_id())
        .with_protocol_type(text(assign::PROTOCOL))
        .with_protocols(vec![protocol])
}

/// Builds a SyncGroup request. `shares` is empty if the member is not the group leader.
fn sync(
    group: &str,
    membership: &Membership,
    shares: &BTreeMap<String, MemberAssignment>,
) -> SyncGroupRequest {
    let assignments = shares.iter().map(|(member, share)| {
        SyncGroupRequestAssignment::default()
            .with_member_id(text(member))
            .with_assignment(assign::encode_assignment(share))
    });
    SyncGroupRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id(membership.generation)
        .with_member_id(text(&membership.id))
        .with_group_instance_id(membership.instance_id())
        .with_assignments(assignments.collect())
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fenced_member_keeps_only_an_id_that_it_has_chosen() {
        let fenced = |kind| {
            Membership {
                id: String::from("a"),
                generation: 3,
                kind,
            }
            .renewed()
        };
        assert_eq!(fenced(MemberKind::Eager), Membership::default());

        let member = fenced(MemberKind::ServerAssigned {
            owned: BTreeMap::new(),
        });
        assert_eq!((member.id.as_str(), member.generation), ("a", 0));
    }
}
