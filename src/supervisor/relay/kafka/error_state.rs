//! Makes an injected error true. If it says that a member, a fetch session or a producer's epoch is gone, the relay first
//! removes that from the cluster. If it says that a member's epoch is old, the relay first raises the epoch of the group.
//!
//! Otherwise the client would be in a state that Kafka never causes. For example, it would join again beside its old
//! member, and wait for that member's session to expire.

use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf};
use chronik_client::transactions::init_request;
use chronik_client::{BrokerAddress, CallError};
use chronik_protocol::records::BatchHeader;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, FetchRequest, ProduceRequest, RequestKind, TransactionalId,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The relay's own producer starts no transaction, so any timeout that the broker accepts will do.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(1);
/// The session epoch that closes a fetch session (KIP-227).
const CLOSING_EPOCH: i32 = -1;
/// From this version of Produce on, the broker adds the partitions to the transaction (KIP-890).
const IMPLICIT_ADD_VERSION: i16 = 12;

/// Changes the cluster so that the error `code` is true for `request`. `node` is the address to which the client has sent
/// the request. Fails if a node does not answer or refuses.
pub(super) async fn apply_to_cluster(
    request: &RequestKind,
    code: i16,
    node: &BrokerAddress,
) -> Result<(), CallError> {
    match ResponseError::try_from_code(code) {
        Some(ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch) => {
            remove_member(request, node).await
        }
        Some(ResponseError::StaleMemberEpoch | ResponseError::IllegalGeneration) => {
            raise_group_epoch(request, node).await
        }
        Some(ResponseError::FetchSessionIdNotFound) => close_session(request, node).await,
        Some(ResponseError::ProducerFenced | ResponseError::InvalidProducerEpoch) => {
            fence_producer(request, node).await
        }
        _ => Ok(()),
    }
}

/// Opens the transaction of a produce request that the relay refuses with the error `code`, if Kafka would have done so.
///
/// Kafka adds the partitions to the transaction before it counts the in-sync replicas. The transaction can then time out
/// while its first write is still failing.
pub(super) async fn open_transaction(
    request: &RequestKind,
    version: i16,
    code: i16,
    node: &BrokerAddress,
) {
    if let RequestKind::Produce(produce) = request
        && version >= IMPLICIT_ADD_VERSION
        && code == ResponseError::NotEnoughReplicas.code()
        && let Some(add) = add_partitions_request(produce)
    {
        // Kafka returns the same error if it cannot reach the coordinator, so a failure here does not matter.
        let id = &add.v3_and_below_transactional_id;
        if let Ok(coordinator) = coordinator(node, CoordinatorOf::TransactionalId, id).await {
            drop(coordinator.call(add).await);
        }
    }
}

/// `None` if `produce` is not part of a transaction.
fn add_partitions_request(produce: &ProduceRequest) -> Option<AddPartitionsToTxnRequest> {
    let id = produce.transactional_id.clone()?;
    let first_partition = produce.topic_data.first()?.partition_data.first()?;
    let header = BatchHeader::parse(first_partition.records.as_ref()?).ok()?;
    let topics = produce.topic_data.iter().map(|topic| {
        let indexes = topic.partition_data.iter().map(|partition| partition.index);
        AddPartitionsToTxnTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(indexes.collect())
    });
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id)
        .with_v3_and_below_producer_id(header.producer_id.into())
        .with_v3_and_below_producer_epoch(header.producer_epoch)
        .with_v3_and_below_topics(topics.collect());
    Some(request)
}

async fn remove_member(request: &RequestKind, node: &BrokerAddress) -> Result<(), CallError> {
    let Some(member) = RequestingMember::of(request) else {
        return Ok(());
    };
    coordinator(node, CoordinatorOf::Group, member.group)
        .await?
        .remove_member(member.group, member.id.to_owned())
        .await
}

async fn raise_group_epoch(request: &RequestKind, node: &BrokerAddress) -> Result<(), CallError> {
    let Some(member) = RequestingMember::of(request) else {
        return Ok(());
    };
    coordinator(node, CoordinatorOf::Group, member.group)
        .await?
        .raise_group_epoch(member.group)
        .await
}

struct RequestingMember<'a> {
    group: &'a str,
    id: &'a str,
}

impl<'a> RequestingMember<'a> {
    /// The sender of `request`; `None` if the request names no member.
    fn of(request: &'a RequestKind) -> Option<Self> {
        let (group, id) = match request {
            RequestKind::JoinGroup(join) => (&join.group_id, &join.member_id),
            RequestKind::SyncGroup(sync) => (&sync.group_id, &sync.member_id),
            RequestKind::Heartbeat(heartbeat) => (&heartbeat.group_id, &heartbeat.member_id),
            RequestKind::ConsumerGroupHeartbeat(heartbeat) => {
                (&heartbeat.group_id, &heartbeat.member_id)
            }
            RequestKind::LeaveGroup(leave) => {
                // From version 3 on, the request has a list of members.
                let listed = leave.members.first().map(|member| &member.member_id);
                (&leave.group_id, listed.unwrap_or(&leave.member_id))
            }
            RequestKind::OffsetFetch(fetch) => {
                let group = fetch.groups.first()?;
                (&group.group_id, group.member_id.as_ref()?)
            }
            RequestKind::OffsetCommit(commit) => (&commit.group_id, &commit.member_id),
            RequestKind::TxnOffsetCommit(commit) => (&commit.group_id, &commit.member_id),
            _ => return None,
        };
        (!id.is_empty()).then_some(Self { group, id })
    }
}

async fn close_session(request: &RequestKind, node: &BrokerAddress) -> Result<(), CallError> {
    if let RequestKind::Fetch(fetch) = request {
        let close = FetchRequest::default()
            .with_session_id(fetch.session_id)
            .with_session_epoch(CLOSING_EPOCH);
        Admin::connect(node, REQUEST_TIMEOUT)
            .await?
            .call(close)
            .await?;
    }
    Ok(())
}

/// Raises the epoch of the transactional id, which also aborts its open transaction. The coordinator does that even if it
/// then answers CONCURRENT_TRANSACTIONS.
async fn fence_producer(request: &RequestKind, node: &BrokerAddress) -> Result<(), CallError> {
    if let Some(id) = transactional_id(request) {
        coordinator(node, CoordinatorOf::TransactionalId, id)
            .await?
            .call(init_request(id, TRANSACTION_TIMEOUT))
            .await?;
    }
    Ok(())
}

pub(super) fn transactional_id(request: &RequestKind) -> Option<&TransactionalId> {
    match request {
        RequestKind::Produce(produce) => produce.transactional_id.as_ref(),
        RequestKind::InitProducerId(init) => init.transactional_id.as_ref(),
        RequestKind::AddPartitionsToTxn(add) => Some(&add.v3_and_below_transactional_id),
        RequestKind::AddOffsetsToTxn(add) => Some(&add.transactional_id),
        RequestKind::TxnOffsetCommit(commit) => Some(&commit.transactional_id),
        RequestKind::EndTxn(end) => Some(&end.transactional_id),
        _ => None,
    }
}

async fn coordinator(
    node: &BrokerAddress,
    key_type: CoordinatorOf,
    key: &str,
) -> Result<Admin, CallError> {
    let found = Admin::connect(node, REQUEST_TIMEOUT)
        .await?
        .find_coordinator(key_type, key)
        .await?;
    Ok(Admin::connect(&found.addr, REQUEST_TIMEOUT).await?)
}
