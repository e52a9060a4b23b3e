//! DescribeGroups, ListGroups and DeleteGroups.

use std::sync::Arc;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    GroupId, ListGroupsRequest, ListGroupsResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{check_group, code, text};
use crate::consumer_groups::coordinator::Coordinator;
use crate::consumer_groups::coordinators::CoordinatorLookup;
use crate::consumer_groups::group::{ConsumerGroup, Member};
use crate::consumer_groups::shard::GroupShard;
use crate::coordinator::StateLog;

/// The first version of DescribeGroups with an error for a group that does not exist.
const NOT_FOUND_ERROR: i16 = 6;
/// Kafka's bits for the operations READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS. The broker's authorization
/// clears those that a client may not perform.
pub(super) const ALL_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

/// Returns the state and members of each requested consumer group (DescribeGroups). A group that cannot be described
/// gets an error code in the response.
pub(super) async fn describe<L: StateLog>(
    find_coordinator: impl Fn(&str) -> CoordinatorLookup<L>,
    version: i16,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let with_operations = request.include_authorized_operations;
    let groups = request.groups.into_iter().map(|id| {
        let find_coordinator = find_coordinator(&id);
        async move {
            let mut described = try_describe(find_coordinator, version, &id)
                .await
                .unwrap_or_else(|error| DescribedGroup::default().with_error_code(error.code()));
            if with_operations && described.error_code == 0 {
                described.authorized_operations = ALL_OPERATIONS;
            }
            described.with_group_id(id)
        }
    });
    DescribeGroupsResponse::default().with_groups(join_all(groups).await)
}

async fn try_describe<L: StateLog>(
    shard: CoordinatorLookup<L>,
    version: i16,
    id: &str,
) -> Result<DescribedGroup, ResponseError> {
    check_group(id)?;
    let describe = |coordinator: &mut Coordinator, _: &mut _| match coordinator.group(id) {
        Some(group) if group.server_assigned().is_none() => described_group(group),
        _ => missing_group(version, id),
    };
    shard?.execute(describe).await
}

fn missing_group(version: i16, id: &str) -> DescribedGroup {
    let dead = DescribedGroup::default().with_group_state(text("Dead"));
    if version < NOT_FOUND_ERROR {
        return dead;
    }
    dead.with_error_code(ResponseError::GroupIdNotFound.code())
        .with_error_message(Some(text(format!("Group {id} not found."))))
}

/// Includes the members' metadata only if the group is stable: during a rebalance, it may be newer
/// than their assignments.
fn described_group(group: &ConsumerGroup) -> DescribedGroup {
    let protocol = group.stable_protocol();
    let members = group
        .members()
        .map(|member| described_member(member, protocol));
    DescribedGroup::default()
        .with_group_state(text(group.state_name()))
        .with_protocol_type(text(group.protocol_type()))
        .with_protocol_data(text(protocol.unwrap_or_default()))
        .with_members(members.collect())
}

fn described_member(member: &Member, protocol: Option<&str>) -> DescribedGroupMember {
    let described = DescribedGroupMember::default()
        .with_member_id(text(&member.id))
        .with_group_instance_id(member.instance.as_ref().map(text))
        .with_client_id(text(&member.client_id))
        .with_client_host(text(&member.client_host))
        .with_member_assignment(member.assignment.clone());
    match protocol {
        Some(protocol) => described.with_member_metadata(member.metadata(protocol)),
        None => described,
    }
}

/// Handles ListGroups: lists the consumer groups that match the request's state filter (KIP-518) and type filter.
/// Groups that only hold committed offsets count too.
///
/// `shards` are the group coordinators on this node. If one fails, the response has its error code and lacks its
/// groups.
pub(super) async fn list<L: StateLog>(
    shards: Vec<Arc<GroupShard<L>>>,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let mut response = ListGroupsResponse::default();
    for shard in shards {
        match shard
            .execute(|coordinator, _| listed_groups(coordinator))
            .await
        {
            Ok(groups) => response.groups.extend(groups),
            // Another node coordinates these groups and lists them.
            Err(ResponseError::NotCoordinator) => {}
            Err(error) => response.error_code = error.code(),
        }
    }
    // An empty filter matches everything.
    let matches = |filter: &[StrBytes], value: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    response.groups.retain(|group| {
        matches(&request.states_filter, &group.group_state)
            && matches(&request.types_filter, &group.group_type)
    });
    response
}

fn listed_groups(coordinator: &Coordinator) -> Vec<ListedGroup> {
    let alive = coordinator.groups().filter(|(_, group)| !group.is_dead());
    let listed = alive.map(|(id, group)| {
        ListedGroup::default()
            .with_group_id(GroupId(text(id)))
            .with_protocol_type(text(group.protocol_type()))
            .with_group_state(text(group.state_name()))
            .with_group_type(text(
                group.server_assigned().map_or("classic", |_| "consumer"),
            ))
    });
    listed.collect()
}

/// Handles DeleteGroups (KIP-229): deletes consumer groups and their committed offsets. The response has an error code
/// for each group that cannot be deleted, for example because it has members. `find_coordinator` finds the coordinator
/// of a group id.
pub(super) async fn delete<L: StateLog>(
    find_coordinator: impl Fn(&str) -> CoordinatorLookup<L>,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let results = request.groups_names.into_iter().map(|id| {
        let find_coordinator = find_coordinator(&id);
        async move {
            let result = try_delete(find_coordinator, &id).await;
            DeletableGroupResult::default()
                .with_group_id(id)
                .with_error_code(code(result))
        }
    });
    DeleteGroupsResponse::default().with_results(join_all(results).await)
}

async fn try_delete<L: StateLog>(
    shard: CoordinatorLookup<L>,
    id: &str,
) -> Result<(), ResponseError> {
    check_group(id)?;
    shard?
        .write(|coordinator, request, effects| coordinator.delete_group(id, request, effects))
        .await
}
