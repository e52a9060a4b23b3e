//! ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848).

use chronik_model::TopicId;
use chronik_platform::host;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::{
    self as described, DescribedGroup,
};
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, TopicName,
};

use super::groups::ALL_OPERATIONS;
use super::membership::{JoinContext, millis, truncated};
use super::{check_group, check_group_with_members, text};
use crate::cluster::ApiError;
use crate::consumer_groups::coordinators::CoordinatorLookup;
use crate::consumer_groups::group::GroupResponse;
use crate::consumer_groups::group::server_assigned::{
    Assignor, GroupContext, Heartbeat, HeartbeatAccepted, JOIN_EPOCH, Partitions,
    STATIC_LEAVE_EPOCH, ServerAssignedGroup, compile_pattern,
};
use crate::consumer_groups::limits;
use crate::coordinator::StateLog;
use crate::coordinator::limits::WRITE_WAIT;

/// The first version in which the client chooses its member id (KIP-1082).
const CLIENT_CHOOSES_ID: i16 = 1;
const MAX_PATTERN_BYTES: usize = 32 << 10;

/// Responds to ConsumerGroupHeartbeat with the member's epoch and partitions, once they are stored. A failure becomes
/// the response's error code.
pub(super) async fn heartbeat<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    version: i16,
    context: JoinContext<'_>,
    mut request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if version < CLIENT_CHOOSES_ID
        && request.member_epoch == JOIN_EPOCH
        && request.member_id.is_empty()
    {
        request.member_id = text(host::random_uuid());
    }
    let response = ConsumerGroupHeartbeatResponse::default();
    let heartbeat = match read_heartbeat(&request, context) {
        Ok(heartbeat) => heartbeat,
        Err(error) => {
            return response
                .with_error_code(error.code.code())
                .with_error_message(Some(text(error.message)));
        }
    };
    let configs = context
        .image
        .configs_of_group(&request.group_id, context.settings);
    let group_context = GroupContext {
        image: context.image,
        session_timeout: configs.session_timeout(),
        max_size: context.settings.consumer_group_max_size(),
        default_assignor: context
            .settings
            .assignors()
            .find_map(Assignor::named)
            .unwrap_or_default(),
    };
    match submit(lookup, &request.group_id, heartbeat, group_context).await {
        Ok(accepted) => response
            .with_member_id(Some(request.member_id))
            .with_member_epoch(accepted.epoch)
            .with_heartbeat_interval_ms(if accepted.epoch < 0 {
                0
            } else {
                configs.heartbeat_interval().as_millis() as i32
            })
            .with_assignment(accepted.assignment.map(assignment)),
        Err(code) => response
            .with_error_code(code.code())
            .with_error_message((code == ResponseError::GroupIdNotFound).then(|| {
            text("the group has classic members that are not consumers, or use a custom assignor")
        })),
    }
}

async fn submit<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    group: &str,
    heartbeat: Heartbeat,
    context: GroupContext<'_>,
) -> Result<HeartbeatAccepted, ResponseError> {
    check_group(group)?;
    let shard = lookup?;
    let response = shard.submit(WRITE_WAIT, |coordinator, request, effects| {
        coordinator.consumer_heartbeat(group, (request, heartbeat), context, effects);
    });
    match response.await? {
        Some(GroupResponse::Heartbeat(result)) => result,
        Some(other) => unreachable!("a heartbeat got the response {other:?}"),
        None => Err(ResponseError::CoordinatorNotAvailable),
    }
}

/// Why the request is invalid; `None` if it is valid.
fn mistake_in(request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    let mut ids = [&request.group_id.0, &request.member_id]
        .into_iter()
        .chain(&request.instance_id)
        .chain(&request.rack_id);
    let pattern = request.subscribed_topic_regex.as_ref();
    Some(match request.member_epoch {
        _ if ids.any(|id| id.trim().is_empty() || id.len() > limits::MEMBER_ID) => {
            "the id of the group, member, instance or rack is empty or too long"
        }
        _ if pattern.is_some_and(|pattern| pattern.len() > MAX_PATTERN_BYTES) => {
            "the regular expression is too long"
        }
        JOIN_EPOCH if request.rebalance_timeout_ms < 0 => {
            "a member that joins needs a rebalance timeout"
        }
        JOIN_EPOCH if !request.topic_partitions.as_ref().is_some_and(Vec::is_empty) => {
            "a member that joins must send an empty list of partitions"
        }
        JOIN_EPOCH if request.subscribed_topic_names.is_none() && pattern.is_none() => {
            "a member that joins needs a subscription"
        }
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => {
            "only a static member may leave with epoch -2"
        }
        ..STATIC_LEAVE_EPOCH => "the member epoch is invalid",
        _ => return None,
    })
}

fn read_heartbeat(
    request: &ConsumerGroupHeartbeatRequest,
    context: JoinContext<'_>,
) -> Result<Heartbeat, ApiError> {
    if !context.settings.has_consumer_protocol() {
        return Err(ApiError::new(
            ResponseError::UnsupportedVersion,
            "group.coordinator.rebalance.protocols does not include consumer",
        ));
    }
    if let Some(mistake) = mistake_in(request) {
        return Err(ApiError::new(ResponseError::InvalidRequest, mistake));
    }
    let assignor = request
        .server_assignor
        .as_deref()
        .map(|name| {
            let enabled: Vec<_> = context.settings.assignors().collect();
            Assignor::named(name)
                .filter(|_| enabled.contains(&name))
                .ok_or_else(|| {
                    ApiError::new(
                        ResponseError::UnsupportedAssignor,
                        format!("the supported assignors are: {}", enabled.join(", ")),
                    )
                })
        })
        .transpose()?;
    if let Some(pattern) = &request.subscribed_topic_regex {
        compile_pattern(pattern).map_err(|error| {
            ApiError::new(ResponseError::InvalidRegularExpression, error.to_string())
        })?;
    }
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|index| (TopicId(topic.topic_id), *index as u32))
            })
            .collect()
    });
    Ok(Heartbeat {
        member_id: request.member_id.to_string(),
        epoch: request.member_epoch,
        instance: request.instance_id.as_deref().map(String::from),
        rack: request.rack_id.as_deref().map(String::from),
        client_id: truncated(context.client_id, limits::MEMBER_ID).to_owned(),
        client_host: context.client_host.to_owned(),
        acl_client: context.acl_client.cloned(),
        rebalance_timeout: millis(request.rebalance_timeout_ms),
        names: request
            .subscribed_topic_names
            .as_ref()
            .map(|names| names.iter().map(|name| name.to_string()).collect()),
        pattern: request.subscribed_topic_regex.as_deref().map(String::from),
        assignor,
        owned,
    })
}

fn assignment(partitions: Partitions) -> Assignment {
    let sorted = Vec::from_iter(partitions);
    let topics = sorted
        .chunk_by(|one, next| one.0 == next.0)
        .map(|of_topic| {
            let (TopicId(id), _) = of_topic[0];
            TopicPartitions::default()
                .with_topic_id(id)
                .with_partitions(of_topic.iter().map(|(_, index)| *index as i32).collect())
        });
    Assignment::default().with_topic_partitions(topics.collect())
}

/// Responds to ConsumerGroupDescribe. A classic group gets GROUP_ID_NOT_FOUND, after which clients send DescribeGroups.
pub(super) async fn describe<L: StateLog>(
    find_coordinator: impl Fn(&str) -> CoordinatorLookup<L>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let groups = request.group_ids.into_iter().map(|id| {
        let lookup = find_coordinator(&id);
        async move {
            let group = match try_describe(lookup, &id).await {
                Ok(group) if request.include_authorized_operations => {
                    group.with_authorized_operations(ALL_OPERATIONS)
                }
                Ok(group) => group,
                Err(code) => DescribedGroup::default()
                    .with_error_code(code.code())
                    .with_error_message(
                        (code == ResponseError::GroupIdNotFound)
                            .then(|| text(format!("Group {} not found.", id.as_str()))),
                    ),
            };
            group.with_group_id(id)
        }
    });
    ConsumerGroupDescribeResponse::default().with_groups(join_all(groups).await)
}

async fn try_describe<L: StateLog>(
    lookup: CoordinatorLookup<L>,
    id: &str,
) -> Result<DescribedGroup, ResponseError> {
    check_group_with_members(id)?;
    lookup?
        .execute(|coordinator, _| {
            coordinator
                .group(id)?
                .server_assigned()
                .map(described_group)
        })
        .await?
        .ok_or(ResponseError::GroupIdNotFound)
}

fn described_group(group: &ServerAssignedGroup) -> DescribedGroup {
    let members = group.members.iter().map(|(id, member)| {
        described::Member::default()
            .with_member_id(text(id))
            .with_instance_id(member.instance.as_ref().map(text))
            .with_rack_id(member.rack.as_ref().map(text))
            .with_member_epoch(member.epoch)
            .with_client_id(text(&member.client_id))
            .with_client_host(text(&member.client_host))
            .with_subscribed_topic_names(
                member
                    .subscription
                    .names
                    .iter()
                    .map(text)
                    .map(TopicName)
                    .collect(),
            )
            .with_subscribed_topic_regex(Some(text(&member.subscription.pattern)))
            .with_assignment(described_assignment(group, &member.owned()))
            .with_target_assignment(described_assignment(group, &member.target))
            .with_member_type(member.classic_protocols.is_none().into())
    });
    DescribedGroup::default()
        .with_group_state(text(group.state_name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(text(group.assignor().name()))
        .with_members(members.collect())
}

fn described_assignment(
    group: &ServerAssignedGroup,
    partitions: &Partitions,
) -> described::Assignment {
    let topics = group
        .topics
        .with_names(partitions)
        .into_iter()
        .map(|(name, indexes)| {
            described::TopicPartitions::default()
                .with_topic_id(group.topics.existing[&name].id.0)
                .with_topic_name(TopicName(text(name)))
                .with_partitions(indexes.into_iter().map(u32::cast_signed).collect())
        });
    described::Assignment::default().with_topic_partitions(topics.collect())
}
