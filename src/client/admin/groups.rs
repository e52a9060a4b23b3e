//! Requests about a consumer group. Each fails unless the broker is the group's coordinator.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    DescribeGroupsRequest, LeaveGroupRequest, OffsetDeleteRequest, OffsetFetchRequest,
};

use super::offsets::group_id;
use super::{Admin, topic_name};
use crate::client::CallError;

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
        let request = DescribeGroupsRequest::default().with_groups(vec![group_id(group)]);
        let described = self.only(self.call(request).await?.groups)?;
        self.check(described.error_code, None)?;
        Ok(described
            .members
            .iter()
            .map(|member| member.member_id.to_string())
            .collect())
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
