//! Lists, describes, resets and deletes consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use kafka_protocol::messages::{DeleteGroupsRequest, ListGroupsRequest};
use serde::Serialize;

use super::ClusterAdmin;
use crate::admin::groups::{GroupMember, GroupMembers};
use crate::admin::{OffsetSpec, group_id};
use crate::group::{MemberKind, Membership, offsets};
use crate::{CallError, ErrorCode};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupDescription {
    pub name: String,
    /// Kafka's name, such as `Stable` or `Empty`.
    pub state: String,
    /// The sum over all partitions; `None` if the lag of one is unknown.
    pub lag: Option<i64>,
    pub members: Vec<GroupMember>,
    /// The partitions that are assigned or have a committed offset.
    pub partitions: Vec<GroupPartition>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct GroupPartition {
    pub topic: String,
    pub partition: u32,
    pub committed: Option<i64>,
    /// The high watermark; `None` if no leader answers.
    pub log_end: Option<i64>,
    /// Offsets up to `log_end`: from the committed one, or without a commit from the log start.
    pub lag: Option<i64>,
    /// The id of the member that has the partition.
    pub member: Option<String>,
}

impl ClusterAdmin {
    /// Describes all groups, sorted by name. Fails if a coordinator is unavailable.
    pub async fn groups(&self) -> Result<Vec<GroupDescription>, CallError> {
        let names = self.group_names().await?;
        let groups = try_join_all(names.iter().map(|name| self.group(name))).await?;
        Ok(groups.into_iter().flatten().collect())
    }

    /// The members, offsets and lag of a group; `None` if it does not exist. Fails if its coordinator is unavailable.
    pub async fn group(&self, name: &str) -> Result<Option<GroupDescription>, CallError> {
        let coordinator = self.coordinator(name).await?;
        let Some(GroupMembers { state, members }) = coordinator.group_members(name).await? else {
            return Ok(None);
        };
        let mut rows = assigned_partitions(&members);
        for committed in coordinator.group_offsets(name).await? {
            rows.entry((committed.topic, committed.partition as u32))
                .or_default()
                .committed = Some(committed.offset);
        }
        let mut partitions = Vec::new();
        for ((topic, partition), row) in rows {
            partitions.push(
                self.with_lag(GroupPartition {
                    topic,
                    partition,
                    ..row
                })
                .await,
            );
        }
        Ok(Some(GroupDescription {
            name: name.to_owned(),
            state,
            lag: partitions.iter().map(|row| row.lag).sum(),
            members,
            partitions,
        }))
    }

    /// Sets the committed offsets of the consumer group `group`. `next_offsets` maps partitions of `topic` to the next
    /// offset to read. Fails if the coordinator is unreachable or rejects the commit, as it does while the group has
    /// members.
    pub async fn commit(
        &self,
        group: &str,
        topic: &str,
        next_offsets: &BTreeMap<u32, i64>,
    ) -> Result<(), CallError> {
        let coordinator = self.coordinator(group).await?;
        let no_member = Membership {
            id: String::new(),
            generation: -1,
            kind: MemberKind::default(),
        };
        let response = coordinator
            .call(offsets::commit_request(
                group,
                &no_member,
                topic,
                next_offsets,
            ))
            .await?;
        offsets::commit_codes(&response, topic)
            .into_values()
            .try_for_each(|code| coordinator.check(code, None))
    }

    /// Deletes a group with its offsets, if it exists (KIP-229). Fails if it has members.
    pub async fn delete_group(&self, name: &str) -> Result<(), CallError> {
        let coordinator = self.coordinator(name).await?;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(name)]);
        match ErrorCode(
            coordinator
                .only(coordinator.call(request).await?.results)?
                .error_code,
        ) {
            ErrorCode::GROUP_NOT_FOUND => Ok(()),
            code => coordinator.check(code.0, None),
        }
    }

    /// Removes the members of all consumer groups, and deletes the groups. Returns the names of the groups that had
    /// members: these may exist again, because running consumers rejoin. Fails if a coordinator is unavailable.
    pub async fn delete_all_groups(&self) -> Result<BTreeSet<String>, CallError> {
        let mut active = BTreeSet::new();
        for name in self.group_names().await? {
            let coordinator = self.coordinator(&name).await?;
            for member in coordinator.member_ids(&name).await? {
                coordinator.remove_member(&name, member).await?;
                active.insert(name.clone());
            }
            match self.delete_group(&name).await {
                Err(error) if error.code() == Some(ErrorCode::NON_EMPTY_GROUP) => {
                    active.insert(name);
                }
                result => result?,
            }
        }
        Ok(active)
    }

    async fn group_names(&self) -> Result<BTreeSet<String>, CallError> {
        let mut names = BTreeSet::new();
        for coordinator in self.coordinators("__consumer_offsets").await? {
            let response = coordinator.call(ListGroupsRequest::default()).await?;
            coordinator.check(response.error_code, None)?;
            names.extend(
                response
                    .groups
                    .iter()
                    .map(|group| group.group_id.to_string()),
            );
        }
        Ok(names)
    }

    async fn with_lag(&self, row: GroupPartition) -> GroupPartition {
        let log_end = self
            .offset(&row.topic, row.partition, OffsetSpec::Latest)
            .await
            .ok();
        let next = match row.committed {
            None => self
                .offset(&row.topic, row.partition, OffsetSpec::Earliest)
                .await
                .ok(),
            committed => committed,
        };
        GroupPartition {
            log_end,
            lag: log_end.zip(next).map(|(end, next)| (end - next).max(0)),
            ..row
        }
    }
}

fn assigned_partitions(members: &[GroupMember]) -> BTreeMap<(String, u32), GroupPartition> {
    let mut rows = BTreeMap::<_, GroupPartition>::new();
    for member in members {
        for (topic, partitions) in &member.assignment {
            for partition in partitions {
                rows.entry((topic.clone(), *partition)).or_default().member =
                    Some(member.id.clone());
            }
        }
    }
    rows
}
