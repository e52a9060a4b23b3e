//! The group APIs: convert requests for the coordinator and build the responses.
//!
//! Every response is built for the version of its request. A field that the version lacks keeps its
//! default, because the encoder rejects any other value.

mod groups;
mod membership;
mod offsets;
mod server_assigned;
mod transactional_offsets;

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use chronik_model::acl::AclClient;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    RequestKind, ResponseKind, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;
use membership::JoinContext;

use super::coordinators::{CoordinatorLookup, GroupCoordinators};
use super::limits;
use crate::partition::Partition;
use crate::planted_bugs;

#[derive(Debug, Clone, Copy)]
enum MetadataState {
    /// A read barrier has succeeded, or the request does not depend on topics.
    Usable,
    Unconfirmed,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupClient<'a> {
    pub id: &'a str,
    pub host: IpAddr,
    /// `None` if no ACLs apply to it.
    pub acl_client: Option<&'a AclClient>,
}

impl GroupCoordinators {
    /// Handles TxnOffsetCommit (KIP-98): stores a consumer group's offsets, which take effect when the transaction
    /// commits. Failures are returned as error codes in the response.
    ///
    /// `verify` asks the transaction coordinator whether the producer has added the group's offsets to its transaction
    /// (KIP-890).
    pub(crate) async fn commit_in_transaction(
        &self,
        version: i16,
        request: TxnOffsetCommitRequest,
        verify: impl Future<Output = Result<(), ResponseError>>,
    ) -> TxnOffsetCommitResponse {
        let metadata = self.confirm_metadata().await;
        let shard = self.coordinator_with(metadata, &request.group_id);
        let image = self.hosted.cluster.image();
        transactional_offsets::commit(shard, &image, (version, request), verify).await
    }

    /// The coordinator of a group.
    ///
    /// A node that stays the coordinator says that it is loading. After NOT_COORDINATOR from such a node,
    /// librdkafka 2.16 never asks for its offsets again.
    fn coordinator_with(
        &self,
        metadata: MetadataState,
        group: &str,
    ) -> CoordinatorLookup<Partition> {
        let shard = self.hosted.coordinator_for(group)?;
        let cluster = &self.hosted.cluster;
        let stays = || {
            cluster.is_metadata_current() && self.hosted.leader_of(group) == Ok(cluster.spec().node)
        };
        match metadata {
            MetadataState::Usable => Ok(shard),
            MetadataState::Unconfirmed if stays() => Err(ResponseError::CoordinatorLoadInProgress),
            MetadataState::Unconfirmed => Err(ResponseError::NotCoordinator),
        }
    }

    /// An offset belongs to the id of its topic. With old metadata, a coordinator would commit or return
    /// the offsets of a topic that was deleted and created again.
    ///
    /// One broken link must not make clients retry: if the coordinator changes meanwhile, librdkafka stalls.
    async fn confirm_metadata(&self) -> MetadataState {
        let cluster = &self.hosted.cluster;
        if planted_bugs::trusts_old_metadata()
            || cluster.confirm_metadata().await
            || cluster.confirm_metadata_through_peer().await
            || cluster.confirm_metadata_after_pause().await
        {
            MetadataState::Usable
        } else {
            MetadataState::Unconfirmed
        }
    }

    /// Passes a consumer group request, such as JoinGroup or OffsetCommit, to the group's coordinator and returns the
    /// response. Returns `None` for any other request.
    pub(crate) async fn handle(
        &self,
        version: i16,
        client: GroupClient<'_>,
        request: RequestKind,
    ) -> Option<ResponseKind> {
        let metadata = match request {
            RequestKind::OffsetCommit(_)
            | RequestKind::OffsetFetch(_)
            | RequestKind::OffsetDelete(_) => self.confirm_metadata().await,
            _ => MetadataState::Usable,
        };
        let shard = |group: &str| {
            if planted_bugs::is_coordinator_dead() {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
            self.coordinator_with(metadata, group)
        };
        let image = self.hosted.cluster.image();
        let context = JoinContext {
            client_id: client.id,
            acl_client: client.acl_client,
            // As Java writes an address without a name.
            client_host: &format!("/{}", client.host),
            settings: &self.hosted.cluster.spec().settings,
            image: &image,
        };
        Some(match request {
            RequestKind::ConsumerGroupHeartbeat(it) => {
                server_assigned::heartbeat(shard(&it.group_id), version, context, it)
                    .await
                    .into()
            }
            RequestKind::ConsumerGroupDescribe(it) => {
                server_assigned::describe(shard, it).await.into()
            }
            RequestKind::JoinGroup(it) => {
                let shard = shard(&it.group_id);
                membership::join(shard, version, context, it).await.into()
            }
            RequestKind::SyncGroup(it) => membership::sync(shard(&it.group_id), it).await.into(),
            RequestKind::Heartbeat(it) => {
                membership::heartbeat(shard(&it.group_id), it).await.into()
            }
            RequestKind::LeaveGroup(it) => {
                let shard = shard(&it.group_id);
                membership::leave(shard, version, it).await.into()
            }
            RequestKind::OffsetCommit(it) => {
                let shard = shard(&it.group_id);
                offsets::commit(shard, &image, version, it).await.into()
            }
            RequestKind::OffsetFetch(it) => offsets::fetch(shard, &image, version, it).await.into(),
            RequestKind::OffsetDelete(it) => offsets::delete(shard(&it.group_id), &image, it)
                .await
                .into(),
            RequestKind::DescribeGroups(it) => groups::describe(shard, version, it).await.into(),
            RequestKind::ListGroups(it) => groups::list(self.hosted.all(), it).await.into(),
            RequestKind::DeleteGroups(it) => groups::delete(shard, it).await.into(),
            _ => return None,
        })
    }
}

/// Checks the group id in a request of a group member, such as JoinGroup. Unlike the id of a group
/// that only stores offsets, it must not be empty.
fn check_group_with_members(id: &str) -> Result<(), ResponseError> {
    if id.is_empty() {
        return Err(ResponseError::InvalidGroupId);
    }
    check_group(id)
}

/// Checks the id of a group that may have only offsets. Its id may be empty, as in Kafka.
fn check_group(id: &str) -> Result<(), ResponseError> {
    if id.len() > limits::GROUP_ID {
        return Err(ResponseError::InvalidGroupId);
    }
    Ok(())
}

/// Checks the length of a member id or an instance id.
fn check_member(id: &str) -> Result<(), ResponseError> {
    if id.len() > limits::MEMBER_ID {
        return Err(ResponseError::InvalidRequest);
    }
    Ok(())
}

/// Checks an instance id. An empty id counts as none.
fn checked_instance(id: Option<&StrBytes>) -> Result<Option<String>, ResponseError> {
    let Some(id) = id.filter(|id| !id.is_empty()) else {
        return Ok(None);
    };
    check_member(id)?;
    Ok(Some(id.to_string()))
}

fn code(result: Result<(), ResponseError>) -> i16 {
    result.map_or_else(|error| error.code(), |()| 0)
}

fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}
