//! Requests about a consumer group. Each fails unless the broker is the group's coordinator.

use chronik_platform::host;
use chronik_protocol::assign::{MemberAssignment, decode_assignment};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroupMember;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest,
    DescribeGroupsRequest, LeaveGroupRequest, OffsetDeleteRequest, OffsetFetchRequest,
};
use serde::Serialize;

use super::offsets::group_id;
use super::{Admin, topic_name};
use crate::CallError;

/// The state of a group that does not exist, up to version 5 of DescribeGroups.
const DEAD: &str = "Dead";
/// The member epoch with which a member leaves its group (KIP-848).
const LEAVE_EPOCH: i32 = -1;
/// A member without topics has no partition to revoke, so any positive timeout will do.
const REBALANCE_TIMEOUT_MS: i32 = 1000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupMember {
    pub id: String,
    pub client_id: String,
    pub host: String,
    pub assignment: MemberAssignment,
}

#[derive(Debug)]
pub struct GroupMembers {
    /// Kafka's name, such as `Stable` or `Empty`.
    pub state: String,
    pub members: Vec<GroupMember>,
}

#[derive(Debug)]
pub struct GroupOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

impl Admin {
    /// Returns the member ids of the consumer group `group`. Fails if no valid response arrives or the broker returns
    /// an error code, as it does if it is not the group's coordinator.
    pub async fn member_ids(&self, group: &str) -> Result<Vec<String>, CallError> {
        Ok(self
            .group_members(group)
            .await?
            .into_iter()
            .flat_map(|group| group.members)
            .map(|member| member.id)
            .collect())
    }

    /// Describes a group of either protocol; `None` if it does not exist. Fails as [`Self::member_ids`] does.
    pub async fn group_members(&self, group: &str) -> Result<Option<GroupMembers>, CallError> {
        let request = DescribeGroupsRequest::default().with_groups(vec![group_id(group)]);
        let described = self.only(self.call(request).await?.groups)?;
        self.check(described.error_code, None)?;
        if described.group_state.as_str() == DEAD {
            return self.server_assigned_members(group).await;
        }
        let members = described
            .members
            .iter()
            .map(|member| classic_member(member, &described.protocol_type));
        Ok(Some(GroupMembers {
            state: described.group_state.to_string(),
            members: members.collect(),
        }))
    }

    async fn server_assigned_members(
        &self,
        group: &str,
    ) -> Result<Option<GroupMembers>, CallError> {
        let apis = self
            .call(
                ApiVersionsRequest::default()
                    .with_client_software_name("chronik-dev".into())
                    .with_client_software_version(env!("CARGO_PKG_VERSION").into()),
            )
            .await?
            .api_keys;
        if apis
            .iter()
            .all(|api| api.api_key != ApiKey::ConsumerGroupDescribe as i16)
        {
            return Ok(None);
        }
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(group)]);
        let described = self.only(self.call(request).await?.groups)?;
        if let Some(
            ResponseError::GroupIdNotFound
            | ResponseError::InvalidGroupId
            | ResponseError::UnsupportedVersion,
        ) = ResponseError::try_from_code(described.error_code)
        {
            return Ok(None);
        }
        self.check(described.error_code, None)?;
        let members = described.members.into_iter().map(|member| {
            let topics = member.assignment.topic_partitions.into_iter().map(|topic| {
                (
                    topic.topic_name.to_string(),
                    topic
                        .partitions
                        .into_iter()
                        .map(i32::cast_unsigned)
                        .collect(),
                )
            });
            GroupMember {
                id: member.member_id.to_string(),
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
                assignment: topics.collect(),
            }
        });
        Ok(Some(GroupMembers {
            state: described.group_state.to_string(),
            members: members.collect(),
        }))
    }

    /// Removes `member` from the consumer group `group`. Also succeeds if the member has already left. Fails if no
    /// valid response arrives or the broker returns an error, for example because it is not the group's coordinator.
    pub async fn remove_member(&self, group: &str, member: String) -> Result<(), CallError> {
        let request = LeaveGroupRequest::default()
            .with_group_id(group_id(group))
            .with_member_id(member.into());
        let code = self.call(request).await?.error_code;
        if code == ResponseError::UnknownMemberId.code() {
            return Ok(());
        }
        self.check(code, None)
    }

    /// Raises the epoch of a group of KIP-848 without moving a partition: a member without topics joins and leaves. Does
    /// nothing to a classic group. Fails as [`Self::remove_member`] does.
    pub async fn raise_group_epoch(&self, group: &str) -> Result<(), CallError> {
        if self.server_assigned_members(group).await?.is_none() {
            return Ok(());
        }
        let member = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id(group))
            .with_member_id(host::random_uuid().to_string().into());
        let join = member
            .clone()
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(Vec::new()))
            .with_topic_partitions(Some(Vec::new()));
        self.check(self.call(join).await?.error_code, None)?;
        let leave = member.with_member_epoch(LEAVE_EPOCH);
        self.check(self.call(leave).await?.error_code, None)
    }

    /// Returns all committed offsets of a consumer group, without those pending in open transactions. Fails if no valid
    /// response arrives or the broker returns an error code for the group.
    pub async fn group_offsets(&self, group: &str) -> Result<Vec<GroupOffset>, CallError> {
        let request = OffsetFetchRequest::default()
            .with_group_id(group_id(group))
            .with_topics(None);
        let response = self.call(request).await?;
        self.check(response.error_code, None)?;
        let offsets = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|found| GroupOffset {
                topic: topic.name.to_string(),
                partition: found.partition_index,
                offset: found.committed_offset,
            })
        });
        Ok(offsets.filter(|found| found.offset >= 0).collect())
    }

    /// Deletes a consumer group's committed offset for the partition that `offset` names (KIP-496). Fails if no valid
    /// response arrives or the broker returns an error code, as it does while a member subscribes to that topic.
    pub async fn delete_offset(&self, group: &str, offset: &GroupOffset) -> Result<(), CallError> {
        let partition =
            OffsetDeleteRequestPartition::default().with_partition_index(offset.partition);
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(topic_name(&offset.topic))
            .with_partitions(vec![partition]);
        let response = self
            .call(
                OffsetDeleteRequest::default()
                    .with_group_id(group_id(group))
                    .with_topics(vec![topic]),
            )
            .await?;
        self.check(response.error_code, None)?;
        self.check(
            self.only(self.only(response.topics)?.partitions)?
                .error_code,
            None,
        )
    }
}

fn classic_member(described: &DescribedGroupMember, protocol_type: &str) -> GroupMember {
    // The groups of Kafka Connect have assignments of another format.
    let assignment = decode_assignment(described.member_assignment.clone())
        .ok()
        .filter(|_| protocol_type == "consumer");
    GroupMember {
        id: described.member_id.to_string(),
        client_id: described.client_id.to_string(),
        host: described.client_host.to_string(),
        assignment: assignment.unwrap_or_default(),
    }
}
