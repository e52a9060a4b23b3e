//! The group APIs: convert requests for the coordinator and build the responses.
//!
//! Every response is built for the version of its request. A field that the version lacks keeps its
//! default, because the encoder rejects any other value.

mod groups;
mod membership;
mod offsets;
mod transactional_offsets;

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    RequestKind, ResponseKind, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::coordinators::GroupCoordinators;
use super::limits;
use crate::node::planted_bugs;
use membership::ClientIdentity;

impl GroupCoordinators {
    /// Handles TxnOffsetCommit. `verify` asks the transaction coordinator about this partition of
    /// `__consumer_offsets`.
    pub async fn commit_in_transaction(
        &self,
        version: i16,
        request: TxnOffsetCommitRequest,
        verify: impl Future<Output = Result<(), ResponseError>>,
    ) -> TxnOffsetCommitResponse {
        let confirmed = self.confirm_metadata().await;
        let shard = confirmed.and_then(|()| self.hosted.coordinator_for(&request.group_id));
        let image = self.hosted.cluster.image();
        transactional_offsets::commit(shard, &image, (version, request), verify).await
    }

    /// An offset belongs to the id of its topic. With old metadata, a coordinator would commit or return
    /// the offsets of a topic that was deleted and created again.
    async fn confirm_metadata(&self) -> Result<(), ResponseError> {
        let is_current = self.hosted.cluster.confirm_metadata().await;
        is_current
            .then_some(())
            .ok_or(ResponseError::NotCoordinator)
    }

    /// Handles a request of the group APIs. Returns `None` for any other request.
    pub async fn handle(
        &self,
        version: i16,
        (client_id, host): (&str, IpAddr),
        request: RequestKind,
    ) -> Option<ResponseKind> {
        let confirmed = match request {
            RequestKind::OffsetCommit(_) | RequestKind::OffsetFetch(_) => {
                self.confirm_metadata().await
            }
            _ => Ok(()),
        };
        let shard = |group: &str| {
            confirmed?;
            if planted_bugs::is_coordinator_dead() {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
            self.hosted.coordinator_for(group)
        };
        let image = self.hosted.cluster.image();
        Some(match request {
            RequestKind::JoinGroup(it) => {
                // As Java writes an address without a name.
                let host = &format!("/{host}");
                let client = ClientIdentity {
                    id: client_id,
                    host,
                };
                let shard = shard(&it.group_id);
                membership::join(shard, version, client, it).await.into()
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
            RequestKind::OffsetDelete(it) => offsets::delete(shard(&it.group_id), it).await.into(),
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
