//! Checks that several APIs share, as pure functions.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_model::{NodeId, NodeSpec};
use chronik_protocol::topic::check_name;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;

use crate::cluster::ApiError;
use crate::metadata::{MetadataImage, TopicImage};
use crate::partition::ServingRole;

/// Whether a Fetch request comes from a consumer, whose replica id is negative. Nodes of this
/// cluster send no Fetch requests: Raft replicates the records.
pub(super) fn is_consumer(replica: BrokerId) -> bool {
    replica.0 < 0
}

/// The leader epoch of a replica; -1 before the first leader.
pub(super) fn leader_epoch(role: ServingRole) -> i32 {
    match role {
        ServingRole::Leader { epoch } | ServingRole::Follower { epoch, .. } => epoch,
    }
}

/// Checks the leader epoch in a client's request against this replica's epoch, taken from `serving` (KIP-320). Fails
/// with `FencedLeaderEpoch` if the client's is older, and `UnknownLeaderEpoch` if it is newer. A negative
/// `client_epoch` means "unknown" and always passes.
pub(super) fn check_epoch(serving: ServingRole, client_epoch: i32) -> Result<(), ResponseError> {
    let epoch = leader_epoch(serving);
    match client_epoch {
        ..0 => Ok(()),
        older if older < epoch => Err(ResponseError::FencedLeaderEpoch),
        newer if newer > epoch => Err(ResponseError::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// Checks that this replica is the partition's leader in `client_epoch`, the leader epoch from the request. Like Apache
/// Kafka, it first validates the epoch with [`check_epoch`] and returns any error from that. Then it fails with
/// `NotLeaderOrFollower` if the replica is a follower.
pub(super) fn check_leader(role: ServingRole, client_epoch: i32) -> Result<(), ResponseError> {
    check_epoch(role, client_epoch)?;
    match role {
        ServingRole::Leader { .. } => Ok(()),
        ServingRole::Follower { .. } => Err(ResponseError::NotLeaderOrFollower),
    }
}

/// Checks that a topic with this name may be created. The name must be valid and new. Like Apache
/// Kafka, rejects a name that differs from an existing one only in dots and underscores, because
/// Kafka's metrics replace dots with underscores. Fails with `TopicAlreadyExists` if the name is
/// taken, and otherwise with `InvalidTopicException`.
pub(super) fn check_new_name(image: &MetadataImage, name: &str) -> Result<(), ApiError> {
    check_name(name).map_err(|why| ApiError::new(ResponseError::InvalidTopicException, why))?;
    if image.topic(name).is_some() {
        let message = format!("topic {name:?} already exists");
        return Err(ApiError::new(ResponseError::TopicAlreadyExists, message));
    }
    let Some(other) = collision(image, name) else {
        return Ok(());
    };
    let message = format!("topic {name:?} collides with the existing topic {other:?}");
    Err(ApiError::new(ResponseError::InvalidTopicException, message))
}

fn collision<'a>(image: &'a MetadataImage, name: &str) -> Option<&'a str> {
    if !name.contains(['.', '_']) {
        return None;
    }
    let plain = |name: &str| name.replace('.', "_");
    let wanted = plain(name);
    image
        .topics
        .keys()
        .find(|other| plain(other) == wanted)
        .map(String::as_str)
}

/// Returns the metadata of the topic `name`. Fails with `UnknownTopicOrPartition` if there is no such topic.
pub(super) fn find_topic<'a>(
    image: &'a MetadataImage,
    name: &str,
) -> Result<&'a Arc<TopicImage>, ApiError> {
    image.topic(name).ok_or_else(|| {
        let message = format!("there is no topic {name:?}");
        ApiError::new(ResponseError::UnknownTopicOrPartition, message)
    })
}

/// Returns the items that occur more than once.
pub(super) fn duplicates<T: Ord + Copy>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(*item)).collect()
}

/// Converts the replica list that a client chose for a partition to node ids. Fails with `InvalidReplicaAssignment` if
/// the list is empty or has an unknown or duplicate broker.
pub(super) fn check_replicas(
    spec: &NodeSpec,
    partition: i32,
    ids: &[BrokerId],
) -> Result<Vec<NodeId>, ApiError> {
    let replicas: Option<Vec<NodeId>> = ids.iter().map(|id| spec.node_of_broker(id.0)).collect();
    match replicas {
        Some(found) if !found.is_empty() && duplicates(found.iter()).is_empty() => Ok(found),
        _ => {
            let message = format!(
                "partition {partition}: replicas must be different ones of the brokers {}",
                spec.broker_id_list()
            );
            Err(ApiError::new(
                ResponseError::InvalidReplicaAssignment,
                message,
            ))
        }
    }
}

/// Returned if the client did not ask for its allowed operations.
pub(crate) const NOT_REQUESTED: i32 = i32::MIN;
const CREATE: i32 = 1 << 5;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const COMMON: i32 = CREATE | ALTER | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;
const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const DELETE: i32 = 1 << 6;
const CLUSTER_ACTION: i32 = 1 << 9;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// Returns the bit field of the cluster operations (KIP-430). The authorization clears those that the
/// client may not perform. Returns `i32::MIN` if the client has not `requested` the field.
pub(super) fn cluster_operations(requested: bool) -> i32 {
    if requested {
        COMMON | CLUSTER_ACTION | IDEMPOTENT_WRITE
    } else {
        NOT_REQUESTED
    }
}

/// Returns the bit field of the operations on a topic, as [`cluster_operations`] does for the cluster.
pub(super) fn topic_operations(is_requested: bool) -> i32 {
    if is_requested {
        COMMON | READ | WRITE | DELETE
    } else {
        NOT_REQUESTED
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::Fixture;
    use super::*;

    const LEADER: ServingRole = ServingRole::Leader { epoch: 5 };
    const FOLLOWER: ServingRole = ServingRole::Follower {
        leader: None,
        epoch: 5,
    };

    #[test]
    fn a_leader_epoch_error_takes_precedence_over_a_not_leader_error() {
        assert_eq!(check_leader(LEADER, 5), Ok(()));
        assert_eq!(check_leader(LEADER, -1), Ok(()));
        for serving in [LEADER, FOLLOWER] {
            let judge = |client_epoch| check_leader(serving, client_epoch).unwrap_err().code();
            assert_eq!(judge(4), 74);
            assert_eq!(judge(6), 75);
        }
        assert_eq!(check_leader(FOLLOWER, 5).unwrap_err().code(), 6);
        assert_eq!(check_leader(FOLLOWER, -1).unwrap_err().code(), 6);
        assert_eq!(check_epoch(FOLLOWER, 5), Ok(()));
    }

    #[test]
    fn topic_names_that_differ_only_in_dots_and_underscores_collide() {
        let mut fixture = Fixture::new();
        fixture.topic("a.b_c", 1);
        let code = |name| {
            check_new_name(&fixture.image, name)
                .unwrap_err()
                .code
                .code()
        };
        assert_eq!(code("a_b_c"), 17);
        assert_eq!(code("a.b.c"), 17);
        assert_eq!(code("a.b_c"), 36);
        assert_eq!(code("a/b"), 17);
        assert_eq!(check_new_name(&fixture.image, "a.bc"), Ok(()));
    }
}
