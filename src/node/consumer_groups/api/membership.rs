//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use std::time::Duration;

use bytes::Bytes;
use chronik_model::Settings;
use chronik_model::acl::AclClient;
use chronik_model::defaults::MAX_GROUP_MEMBERS;
use chronik_platform::host;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{check_group_with_members, check_member, checked_instance, code, text};
use crate::consumer_groups::coordinators::CoordinatorLookup;
use crate::consumer_groups::group::{
    AssignmentProtocol, CommitIdentity, GroupResponse, JoinAccepted, JoinRefused, JoinRequest,
    JoinedMember, LeavingMember, RequestId, SyncAccepted, SyncRequest,
};
use crate::consumer_groups::limits;
use crate::coordinator::StateLog;
use crate::metadata::MetadataImage;

/// The first version of JoinGroup in which the protocol name may be null.
const NULLABLE_PROTOCOL: i16 = 7;
/// The first version of LeaveGroup with several members.
const BATCHED_LEAVE: i16 = 3;
/// Maximum bytes of a protocol name or protocol type.
const NAME: usize = 255;

#[derive(Debug, Clone, Copy)]
pub(super) struct JoinContext<'a> {
    pub client_id: &'a str,
    pub client_host: &'a str,
    /// `None` if no ACLs apply to the client.
    pub acl_client: Option<&'a AclClient>,
    pub settings: &'a Settings,
    pub image: &'a MetadataImage,
}

/// Responds to JoinGroup: adds the client to a consumer group, or lets it rejoin. If this needs a rebalance, returns at
/// the end of the join phase. `coordinator` is the group's coordinator, or the error to respond with.
pub(super) async fn join<L: StateLog>(
    coordinator: CoordinatorLookup<L>,
    version: i16,
    context: JoinContext<'_>,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let member_id = request.member_id.to_string();
    match try_join(coordinator, version, context, request).await {
        Ok(Ok(joined)) => {
            let members = joined.members.into_iter().map(joined_member);
            JoinGroupResponse::default()
                .with_generation_id(joined.generation)
                .with_protocol_type(joined.protocol_type.map(text))
                .with_protocol_name(protocol_name(version, joined.protocol))
                .with_leader(text(joined.leader))
                .with_skip_assignment(joined.skip_assignment)
                .with_member_id(text(joined.member_id))
                .with_members(members.collect())
        }
        Ok(Err(refused)) => join_error(version, refused),
        Err(code) => join_error(version, JoinRefused { code, member_id }),
    }
}

fn join_error(version: i16, refused: JoinRefused) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(refused.code.code())
        .with_protocol_name(protocol_name(version, None))
        .with_member_id(text(refused.member_id))
}

async fn try_join<L: StateLog>(
    shard: CoordinatorLookup<L>,
    version: i16,
    context: JoinContext<'_>,
    request: JoinGroupRequest,
) -> Result<Result<JoinAccepted, JoinRefused>, ResponseError> {
    check_group_with_members(&request.group_id)?;
    let group = request.group_id.to_string();
    let join = read_join(version, context, request)?;
    let wait = join.rebalance_timeout.max(limits::NEW_MEMBER_JOIN) + limits::RESPONSE_SLACK;
    let shard = shard?;
    let response = shard.submit(wait, |coordinator, request, effects| {
        coordinator.join(
            &group,
            JoinRequest { request, ..join },
            context.image,
            effects,
        );
    });
    match response.await? {
        Some(GroupResponse::Join(result)) => Ok(result),
        Some(other) => unreachable!("a join got the response {other:?}"),
        None => Err(ResponseError::RebalanceInProgress),
    }
}

/// Checks that the fields are within their limits, and converts the request. The caller sets
/// [`JoinRequest::request`].
fn read_join(
    version: i16,
    context: JoinContext<'_>,
    request: JoinGroupRequest,
) -> Result<JoinRequest, ResponseError> {
    let session_timeout = millis(request.session_timeout_ms)
        .filter(|session| context.settings.session_timeouts().contains(session))
        .ok_or(ResponseError::InvalidSessionTimeout)?;
    // JoinGroup version 0 has no rebalance timeout, so the decoder sets -1. The session timeout
    // replaces it.
    let rebalance_timeout = millis(request.rebalance_timeout_ms)
        .filter(|timeout| !timeout.is_zero())
        .unwrap_or(session_timeout);
    check_member(&request.member_id)?;
    let instance = checked_instance(request.group_instance_id.as_ref())?;
    // A new member's id begins with its instance id or client id, so that people can recognize the
    // member.
    let prefix = instance.as_deref().unwrap_or(context.client_id);
    let prefix = truncated(prefix, limits::CLIENT_ID_IN_MEMBER);
    Ok(JoinRequest {
        request: RequestId(0),
        version,
        member_id: request.member_id.to_string(),
        new_id: format!("{prefix}-{}", host::random_uuid()),
        instance,
        client_id: truncated(context.client_id, limits::MEMBER_ID).to_owned(),
        client_host: context.client_host.to_owned(),
        session_timeout,
        rebalance_timeout,
        protocol_type: checked_name(&request.protocol_type)?,
        protocols: read_protocols(request.protocols)?,
        group_max_size: context.settings.group_max_size(),
    })
}

pub(super) fn millis(wire: i32) -> Option<Duration> {
    u64::try_from(wire).ok().map(Duration::from_millis)
}

pub(super) fn truncated(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}

fn checked_name(name: &StrBytes) -> Result<String, ResponseError> {
    if name.len() > NAME {
        return Err(ResponseError::InvalidRequest);
    }
    Ok(name.to_string())
}

fn read_protocols(
    offered: Vec<JoinGroupRequestProtocol>,
) -> Result<Vec<AssignmentProtocol>, ResponseError> {
    if offered.len() > limits::PROTOCOLS {
        return Err(ResponseError::InvalidRequest);
    }
    let read = |protocol: JoinGroupRequestProtocol| {
        Ok(AssignmentProtocol {
            name: checked_name(&protocol.name)?,
            // Copied, so that the member does not keep the request's frame in memory.
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        })
    };
    offered.into_iter().map(read).collect()
}

fn protocol_name(version: i16, name: Option<String>) -> Option<StrBytes> {
    match name {
        None if version >= NULLABLE_PROTOCOL => None,
        name => Some(text(name.unwrap_or_default())),
    }
}

fn joined_member(member: JoinedMember) -> JoinGroupResponseMember {
    JoinGroupResponseMember::default()
        .with_member_id(text(member.id))
        .with_group_instance_id(member.instance.map(text))
        .with_metadata(member.metadata)
}

/// Responds to SyncGroup with the member's partition assignment. First waits until the consumer group's leader has sent
/// the assignments and they are stored. `lookup` is the result of looking up the group's coordinator. A failure becomes
/// the response's error code.
pub(super) async fn sync<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    match try_sync(lookup, request).await {
        Ok(synced) => SyncGroupResponse::default()
            .with_protocol_type(synced.protocol_type.map(text))
            .with_protocol_name(synced.protocol.map(text))
            .with_assignment(synced.assignment),
        Err(error) => SyncGroupResponse::default().with_error_code(error.code()),
    }
}

async fn try_sync<L: StateLog>(
    shard: CoordinatorLookup<L>,
    request: SyncGroupRequest,
) -> Result<SyncAccepted, ResponseError> {
    check_group_with_members(&request.group_id)?;
    let group = request.group_id.to_string();
    let sync = read_sync(request)?;
    let wait = limits::NEW_MEMBER_JOIN + limits::RESPONSE_SLACK;
    let shard = shard?;
    let response = shard.submit(wait, |coordinator, request, effects| {
        coordinator.sync(&group, SyncRequest { request, ..sync }, effects);
    });
    match response.await {
        Ok(Some(GroupResponse::Sync(result))) => result,
        Ok(Some(other)) => unreachable!("a sync got the response {other:?}"),
        // The wait has timed out, or a new coordinator is loading the log, which does not contain
        // the unfinished rebalance. The member has to join again. Clients do not expect
        // COORDINATOR_LOAD_IN_PROGRESS in a SyncGroup response.
        Ok(None) | Err(ResponseError::CoordinatorLoadInProgress) => {
            Err(ResponseError::RebalanceInProgress)
        }
        Err(code) => Err(code),
    }
}

fn read_sync(request: SyncGroupRequest) -> Result<SyncRequest, ResponseError> {
    check_member(&request.member_id)?;
    let assignment = request.assignments.into_iter().map(|assigned| {
        check_member(&assigned.member_id)?;
        // Copied, so that the member does not keep the request's frame in memory.
        let bytes = Bytes::copy_from_slice(&assigned.assignment);
        Ok((assigned.member_id.to_string(), bytes))
    });
    Ok(SyncRequest {
        request: RequestId(0),
        member_id: request.member_id.to_string(),
        instance: checked_instance(request.group_instance_id.as_ref())?,
        generation: request.generation_id,
        protocol_type: request.protocol_type.map(|kind| kind.to_string()),
        protocol: request.protocol_name.map(|name| name.to_string()),
        assignment: assignment.collect::<Result<_, ResponseError>>()?,
    })
}

/// Responds to Heartbeat: renews the session of a consumer group member. During a rebalance, responds with
/// `REBALANCE_IN_PROGRESS` so that the member rejoins. `lookup` is the result of looking up the group's coordinator; a
/// failed lookup becomes the response's error code.
pub(super) async fn heartbeat<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let code = match try_heartbeat(lookup, request).await {
        // Clients do not expect this error in a Heartbeat response. Success is safe, because the
        // coordinator restarts the sessions of all members when it has loaded their groups.
        Err(ResponseError::CoordinatorLoadInProgress) => 0,
        result => code(result),
    };
    HeartbeatResponse::default().with_error_code(code)
}

async fn try_heartbeat<L: StateLog>(
    shard: CoordinatorLookup<L>,
    request: HeartbeatRequest,
) -> Result<(), ResponseError> {
    check_group_with_members(&request.group_id)?;
    let instance = checked_instance(request.group_instance_id.as_ref())?;
    let member = CommitIdentity {
        member_id: &request.member_id,
        instance: instance.as_deref(),
        generation: request.generation_id,
    };
    // A newer coordinator may know a member or a generation that this one rejects.
    shard?
        .execute_then_confirm(
            |coordinator, effects| coordinator.heartbeat(&request.group_id, member, effects.now),
            |result| matches!(result, Ok(()) | Err(ResponseError::RebalanceInProgress)),
        )
        .await?
}

/// Handles LeaveGroup: removes the members that `request` names from their consumer group. `lookup` is the group's
/// coordinator, or the error to respond with.
pub(super) async fn leave<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let members = match try_leave(lookup, version, request).await {
        Ok(members) => members,
        Err(error) => return LeaveGroupResponse::default().with_error_code(error.code()),
    };
    if version < BATCHED_LEAVE {
        let code = members.first().map_or(0, |member| member.error_code);
        return LeaveGroupResponse::default().with_error_code(code);
    }
    LeaveGroupResponse::default().with_members(members)
}

async fn try_leave<L: StateLog>(
    shard: CoordinatorLookup<L>,
    version: i16,
    request: LeaveGroupRequest,
) -> Result<Vec<MemberResponse>, ResponseError> {
    check_group_with_members(&request.group_id)?;
    let group = request.group_id.to_string();
    let leaving = read_leaving(version, request)?;
    // If this node was replaced, its successor still has these members, so no result is harmless.
    let results = shard?
        .execute_then_confirm(
            |coordinator, effects| coordinator.leave(&group, &leaving, effects),
            |_| false,
        )
        .await?;
    let members = leaving.into_iter().zip(results).map(|(member, result)| {
        MemberResponse::default()
            .with_member_id(text(member.member_id))
            .with_group_instance_id(member.instance.map(text))
            .with_error_code(code(result))
    });
    Ok(members.collect())
}

fn read_leaving(
    version: i16,
    request: LeaveGroupRequest,
) -> Result<Vec<LeavingMember>, ResponseError> {
    let members = if version >= BATCHED_LEAVE {
        request.members
    } else {
        vec![MemberIdentity::default().with_member_id(request.member_id)]
    };
    if members.len() > MAX_GROUP_MEMBERS {
        return Err(ResponseError::InvalidRequest);
    }
    let read = |member: MemberIdentity| {
        check_member(&member.member_id)?;
        Ok(LeavingMember {
            member_id: member.member_id.to_string(),
            instance: checked_instance(member.group_instance_id.as_ref())?,
        })
    };
    members.into_iter().map(read).collect()
}
