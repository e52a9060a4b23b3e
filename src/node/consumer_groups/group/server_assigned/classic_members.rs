//! Serves members of the classic protocol while a group changes its protocol in a rolling deployment.
//!
//! Such a member is never the leader. Its generation is its member epoch, and it rejoins for each step to its target.

use bytes::Bytes;
use chronik_protocol::assign::{self, MemberAssignment};
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{AssignedMember, Partitions, ServerAssignedGroup, Subscription};
use crate::consumer_groups::group::{
    AssignmentProtocol, CommitIdentity, JoinAccepted, JoinRequest, LeavingMember, Member,
    PendingRequest, SyncAccepted, SyncRequest,
};
use crate::metadata::MetadataImage;

fn with_ids(assignment: &MemberAssignment, image: &MetadataImage) -> Partitions {
    assignment
        .iter()
        .filter_map(|(name, indexes)| Some((image.topic(name)?.id, indexes)))
        .flat_map(|(id, indexes)| indexes.iter().map(move |index| (id, *index)))
        .collect()
}

/// Returns the subscription and the owned partitions; `None` if the metadata is not that of a consumer.
fn read_metadata(
    protocols: &[AssignmentProtocol],
    image: &MetadataImage,
) -> Option<(Subscription, Partitions)> {
    let metadata = &protocols.first()?.metadata;
    let names = assign::subscribed_topics(metadata.clone())
        .ok()?
        .into_iter()
        .collect();
    let owned = assign::owned_partitions(metadata.clone()).ok()?;
    Some((
        Subscription {
            names,
            ..Subscription::default()
        },
        with_ids(&owned, image),
    ))
}

impl AssignedMember {
    fn from_classic(member: &Member, generation: i32, image: &MetadataImage) -> Option<Self> {
        let (subscription, owned) = read_metadata(&member.protocols, image)?;
        let assigned = with_ids(
            &assign::decode_plain_assignment(member.assignment.clone())?,
            image,
        );
        let mut converted = Self {
            epoch: generation,
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscription,
            classic_protocols: Some(member.protocols.clone()),
            // A cooperative member may be between the two halves of a rebalance.
            revoking: &owned - &assigned,
            target: assigned.clone(),
            assigned,
            session_timeout: member.session_timeout,
            rebalance_timeout: member.rebalance_timeout,
            ..Self::default()
        };
        converted.update_assignment_epochs();
        Some(converted)
    }

    fn classic_protocol(&self) -> Option<String> {
        Some(self.classic_protocols.as_ref()?.first()?.name.clone())
    }
}

impl ServerAssignedGroup {
    /// Takes over the members of a classic group. `None` if their assignor has data of its own, as Kafka Streams has.
    pub(crate) fn from_classic<'a>(
        members: impl Iterator<Item = &'a Member>,
        generation: i32,
        image: &MetadataImage,
    ) -> Option<Self> {
        let members = members.map(|member| {
            Some((
                member.id.clone(),
                AssignedMember::from_classic(member, generation, image)?,
            ))
        });
        Some(Self {
            epoch: generation,
            assignment_epoch: generation,
            members: members.collect::<Option<_>>()?,
            ..Self::default()
        })
    }

    /// The members for a classic group; `None` if one of them sends ConsumerGroupHeartbeat.
    pub(crate) fn to_classic(&self, now: Instant) -> Option<Vec<Member>> {
        let members = (0..).zip(&self.members).map(|(order, (id, member))| {
            Some(Member {
                protocols: member.classic_protocols.clone()?,
                id: id.clone(),
                instance: member.instance.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                assignment: self.encoded_assignment(id),
                rebalance_timeout: member.rebalance_timeout,
                session_timeout: member.session_timeout,
                waiting: PendingRequest::Nothing,
                is_new: false,
                expires: now + member.session_timeout,
                order,
            })
        });
        members.collect()
    }

    fn encoded_assignment(&self, id: &str) -> Bytes {
        assign::encode_assignment(&self.topics.with_names(&self.members[id].assigned))
    }

    /// The classic members need a common strategy for the time after the last other member has left.
    fn supports(&self, join: &JoinRequest) -> bool {
        let others = self
            .members
            .values()
            .filter_map(|member| member.classic_protocols.as_ref());
        let is_common = |offer: &AssignmentProtocol| {
            others
                .clone()
                .all(|offers| offers.iter().any(|other| other.name == offer.name))
        };
        join.protocol_type == assign::PROTOCOL && join.protocols.iter().any(is_common)
    }

    /// Handles JoinGroup. Fails if the client is no consumer, needs a member id or is fenced, or if the group is full.
    pub(crate) fn join(
        &mut self,
        join: &JoinRequest,
        image: &MetadataImage,
        now: Instant,
    ) -> Result<JoinAccepted, ResponseError> {
        let (subscription, owned) = read_metadata(&join.protocols, image)
            .filter(|_| self.supports(join))
            .ok_or(ResponseError::InconsistentGroupProtocol)?;
        if join.needs_member_id() {
            return Err(ResponseError::MemberIdRequired);
        }
        let id = if join.member_id.is_empty() {
            &join.new_id
        } else {
            &join.member_id
        };
        let instance = join.instance.as_deref();
        // A member that was removed must learn that it has lost its partitions.
        if !join.member_id.is_empty() && (instance.is_some() || !owned.is_empty()) {
            self.known_member(id, instance)?;
        }
        self.admit(id, instance, join.group_max_size)?;
        let member = self.member_mut(id);
        member.client_id.clone_from(&join.client_id);
        member.client_host.clone_from(&join.client_host);
        member.session_timeout = join.session_timeout;
        member.rebalance_timeout = join.rebalance_timeout;
        member.classic_protocols = Some(join.protocols.clone());
        self.subscribe(id, subscription, image);
        self.reconcile(id, Some(&owned), now);
        let member = self.member_mut(id);
        member.rebalance_ends = Some(now + member.rebalance_timeout);
        Ok(JoinAccepted {
            member_id: id.clone(),
            generation: member.epoch,
            protocol_type: Some(join.protocol_type.clone()),
            protocol: member.classic_protocol(),
            leader: String::new(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Checks the identity of a classic member, and renews its session.
    fn classic_member(
        &mut self,
        identity: CommitIdentity<'_>,
        now: Instant,
    ) -> Result<&mut AssignedMember, ResponseError> {
        let member = self.known_member(identity.member_id, identity.instance)?;
        if member.classic_protocols.is_none() {
            return Err(ResponseError::UnknownMemberId);
        }
        if member.epoch != identity.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        member.renew_session(now);
        Ok(member)
    }

    /// Handles SyncGroup. Fails if the member is unknown or fenced, or must rejoin.
    pub(crate) fn sync(
        &mut self,
        sync: &SyncRequest,
        now: Instant,
    ) -> Result<SyncAccepted, ResponseError> {
        let epoch = self.epoch;
        let member = self.classic_member(
            CommitIdentity {
                member_id: &sync.member_id,
                instance: sync.instance.as_deref(),
                generation: sync.generation,
            },
            now,
        )?;
        if member.epoch < epoch && member.revoking.is_empty() {
            return Err(ResponseError::RebalanceInProgress);
        }
        member.rebalance_ends = None;
        Ok(SyncAccepted {
            protocol_type: Some(assign::PROTOCOL.to_owned()),
            protocol: member.classic_protocol(),
            assignment: self.encoded_assignment(&sync.member_id),
        })
    }

    /// Handles Heartbeat. Fails if the member is unknown or fenced, or must rejoin.
    pub(crate) fn classic_heartbeat(
        &mut self,
        identity: CommitIdentity<'_>,
        now: Instant,
    ) -> Result<(), ResponseError> {
        self.classic_member(identity, now)?;
        if identity.generation == self.epoch && self.available_to(identity.member_id).is_empty() {
            return Ok(());
        }
        self.member_mut(identity.member_id)
            .start_rebalance_timer(now);
        Err(ResponseError::RebalanceInProgress)
    }

    /// Handles LeaveGroup, with which an admin client may remove any member. Fails if it is unknown or fenced.
    pub(crate) fn leave(&mut self, leaving: &LeavingMember) -> Result<(), ResponseError> {
        let instance = leaving.instance.as_deref();
        let id = match self.static_member(instance) {
            Some((id, _)) if leaving.member_id.is_empty() => id.clone(),
            _ => leaving.member_id.clone(),
        };
        self.known_member(&id, instance)?;
        self.remove(&id);
        Ok(())
    }
}
