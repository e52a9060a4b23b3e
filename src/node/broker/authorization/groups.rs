//! The rules of the APIs for coordinators and for the members of consumer groups.

use chronik_model::acl::Operation::{Delete, Describe, Read};
use chronik_model::acl::{Action, ResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::messages::{consumer_group_describe_response, describe_groups_response};
use kafka_protocol::protocol::StrBytes;

use super::request_check::{GROUP_DENIED, TOPIC_DENIED};
use super::{Decision, RequestCheck};
use crate::broker::handlers::find_coordinator::{GROUP, TRANSACTION};
use crate::coordinator::find::{self, BATCHED};

pub(super) fn find_coordinator(
    request: &mut FindCoordinatorRequest,
    check: &RequestCheck,
) -> Decision<FindCoordinatorResponse> {
    let (action, error): (fn(&StrBytes) -> Action<'_>, _) = match request.key_type {
        GROUP => (
            |key| Describe.group(key),
            ResponseError::GroupAuthorizationFailed,
        ),
        TRANSACTION => (
            |key| Describe.transactional_id(key),
            ResponseError::TransactionalIdAuthorizationFailed,
        ),
        // The handler rejects any other type.
        _ => return Decision::allow(),
    };
    let refusal = || find::error_entry(error, "Authorization failed.");
    if check.version < BATCHED {
        return check.require(action(&request.key), |_| {
            find::response(check.version, vec![request.key.clone()], vec![refusal()])
        });
    }
    let denied = check.take_denied(&mut request.coordinator_keys, action);
    let errors: Vec<Coordinator> = denied
        .into_iter()
        .map(|key| refusal().with_key(key))
        .collect();
    Decision::partial(&request.coordinator_keys, errors, |response| {
        &mut response.coordinators
    })
}

pub(super) fn join(
    request: &JoinGroupRequest,
    check: &RequestCheck,
) -> Decision<JoinGroupResponse> {
    check.require(Read.group(&request.group_id), |code| {
        JoinGroupResponse::default().with_error_code(code)
    })
}

pub(super) fn sync(
    request: &SyncGroupRequest,
    check: &RequestCheck,
) -> Decision<SyncGroupResponse> {
    check.require(Read.group(&request.group_id), |code| {
        SyncGroupResponse::default().with_error_code(code)
    })
}

pub(super) fn heartbeat(
    request: &HeartbeatRequest,
    check: &RequestCheck,
) -> Decision<HeartbeatResponse> {
    check.require(Read.group(&request.group_id), |code| {
        HeartbeatResponse::default().with_error_code(code)
    })
}

pub(super) fn leave(
    request: &LeaveGroupRequest,
    check: &RequestCheck,
) -> Decision<LeaveGroupResponse> {
    check.require(Read.group(&request.group_id), |code| {
        LeaveGroupResponse::default().with_error_code(code)
    })
}

/// The coordinator applies the ACLs to the topics that a regular expression matches, because those change later.
pub(super) fn consumer_heartbeat(
    request: &ConsumerGroupHeartbeatRequest,
    check: &RequestCheck,
) -> Decision<ConsumerGroupHeartbeatResponse> {
    let refuse =
        |code| Decision::Refuse(ConsumerGroupHeartbeatResponse::default().with_error_code(code));
    if check.denies_and_reports(Read.group(&request.group_id)) {
        return refuse(GROUP_DENIED);
    }
    let topics = request.subscribed_topic_names.iter().flatten();
    match topics
        .filter(|topic| check.denies_and_reports(Describe.topic(topic)))
        .count()
    {
        0 => Decision::allow(),
        _ => refuse(TOPIC_DENIED),
    }
}

pub(super) fn describe(
    request: &mut DescribeGroupsRequest,
    check: &RequestCheck,
) -> Decision<DescribeGroupsResponse> {
    let denied = check.take_denied(&mut request.groups, |group| Describe.group(group));
    let errors = denied.into_iter().map(|group| {
        describe_groups_response::DescribedGroup::default()
            .with_group_id(group)
            .with_error_code(GROUP_DENIED)
    });
    let check = check.clone();
    Decision::<DescribeGroupsResponse>::partial(&request.groups, errors.collect(), |response| {
        &mut response.groups
    })
    .amend(move |response| {
        for group in &mut response.groups {
            check.restrict(
                &mut group.authorized_operations,
                ResourceType::Group,
                &group.group_id,
            );
        }
    })
}

/// The assignments name topics, so the client must also be allowed to describe those.
pub(super) fn describe_consumer_groups(
    request: &mut ConsumerGroupDescribeRequest,
    check: &RequestCheck,
) -> Decision<ConsumerGroupDescribeResponse> {
    let failed = |group, code| {
        consumer_group_describe_response::DescribedGroup::default()
            .with_group_id(group)
            .with_error_code(code)
    };
    let denied = check.take_denied(&mut request.group_ids, |group| Describe.group(group));
    let errors = denied.into_iter().map(|group| failed(group, GROUP_DENIED));
    let check = check.clone();
    Decision::<ConsumerGroupDescribeResponse>::partial(
        &request.group_ids,
        errors.collect(),
        |response| &mut response.groups,
    )
    .amend(move |response| {
        for group in &mut response.groups {
            check.restrict(
                &mut group.authorized_operations,
                ResourceType::Group,
                &group.group_id,
            );
            let has_denied_topic = group
                .members
                .iter()
                .flat_map(|member| [&member.assignment, &member.target_assignment])
                .flat_map(|assignment| &assignment.topic_partitions)
                .any(|topic| check.denies_and_reports(Describe.topic(&topic.topic_name)));
            if has_denied_topic {
                *group = failed(group.group_id.clone(), TOPIC_DENIED);
            }
        }
    })
}

pub(super) fn list(_: &ListGroupsRequest, check: &RequestCheck) -> Decision<ListGroupsResponse> {
    if check.allows(Describe.cluster()) {
        return Decision::allow();
    }
    let check = check.clone();
    Decision::allow().amend(move |response: &mut ListGroupsResponse| {
        response
            .groups
            .retain(|group| check.allows(Describe.group(&group.group_id)));
    })
}

pub(super) fn delete(
    request: &mut DeleteGroupsRequest,
    check: &RequestCheck,
) -> Decision<DeleteGroupsResponse> {
    let denied = check.take_denied(&mut request.groups_names, |group| Delete.group(group));
    let errors = denied.into_iter().map(|group| {
        DeletableGroupResult::default()
            .with_group_id(group)
            .with_error_code(GROUP_DENIED)
    });
    Decision::partial(&request.groups_names, errors.collect(), |response| {
        &mut response.results
    })
}
