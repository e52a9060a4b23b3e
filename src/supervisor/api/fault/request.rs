//! The kinds of Kafka request that a fault can hit.

use std::fmt;

use chronik_protocol::records::{BatchHeader, Batches};
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{ListOffsetsRequest, RequestKind};
use serde::{Deserialize, Serialize};

/// The first version of Fetch with topic ids (KIP-516).
const FETCH_WITH_TOPIC_IDS: i16 = 13;
/// The first version of ListOffsets that can get OFFSET_NOT_AVAILABLE (KIP-207).
const LIST_OFFSETS_WITH_NOT_AVAILABLE: i16 = 5;
/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn that can get PRODUCER_FENCED (KIP-588).
const TXN_REQUESTS_WITH_FENCED: i16 = 2;
/// The first version of Produce that adds its partitions to the transaction (KIP-890).
const PRODUCE_WITH_TRANSACTION_V2: i16 = 12;
/// The timestamp with which ListOffsets asks for the log start offset.
const EARLIEST: i64 = -2;

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum FaultApi {
    Produce,
    Fetch,
    #[value(alias = "ListOffsets")]
    ListOffsets,
    #[value(alias = "OffsetForLeaderEpoch")]
    OffsetForLeaderEpoch,
    Metadata,
    #[value(alias = "FindCoordinator")]
    FindCoordinator,
    #[value(alias = "JoinGroup")]
    JoinGroup,
    #[value(alias = "SyncGroup")]
    SyncGroup,
    Heartbeat,
    #[value(alias = "ConsumerGroupHeartbeat")]
    ConsumerGroupHeartbeat,
    #[value(alias = "LeaveGroup")]
    LeaveGroup,
    #[value(alias = "OffsetFetch")]
    OffsetFetch,
    #[value(alias = "OffsetCommit")]
    OffsetCommit,
    #[value(alias = "InitProducerId")]
    InitProducerId,
    #[value(alias = "AddPartitionsToTxn")]
    AddPartitionsToTxn,
    #[value(alias = "AddOffsetsToTxn")]
    AddOffsetsToTxn,
    #[value(alias = "TxnOffsetCommit")]
    TxnOffsetCommit,
    #[value(alias = "EndTxn")]
    EndTxn,
}

/// A property of a request. Kafka returns some errors only for requests with a certain property.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RequestFeature {
    AcksAll,
    /// A batch has several records.
    SeveralRecords,
    TransactionalId,
    /// FindCoordinator asks for the coordinator of a group.
    GroupKey,
    MemberId,
    /// The request continues a fetch session (KIP-227).
    FetchSession,
    /// The request names the leader epoch that its client knows (KIP-320).
    LeaderEpoch,
    TopicNames,
    TopicIds,
    /// ListOffsets asks for an offset that depends on the high watermark.
    LatestOffset,
    /// OffsetFetch waits for open transactions (KIP-447).
    RequireStable,
    /// The request continues or commits a transaction, in a version that can get PRODUCER_FENCED.
    KnowsProducerFenced,
    /// The same in an older version, which gets INVALID_PRODUCER_EPOCH instead. librdkafka sends such versions.
    PredatesProducerFenced,
    /// Produce adds its partitions to the transaction (KIP-890).
    TransactionV2,
}

impl FaultApi {
    /// The kind of a request; `None` if no fault applies to it. With KIP-848, a member joins by a heartbeat with epoch 0,
    /// and leaves by one with a negative epoch.
    pub fn of(request: &RequestKind) -> Option<Self> {
        Some(match request {
            RequestKind::Produce(_) => Self::Produce,
            RequestKind::Fetch(_) => Self::Fetch,
            RequestKind::ListOffsets(_) => Self::ListOffsets,
            RequestKind::OffsetForLeaderEpoch(_) => Self::OffsetForLeaderEpoch,
            RequestKind::Metadata(_) => Self::Metadata,
            RequestKind::FindCoordinator(_) => Self::FindCoordinator,
            RequestKind::JoinGroup(_) => Self::JoinGroup,
            RequestKind::SyncGroup(_) => Self::SyncGroup,
            RequestKind::Heartbeat(_) => Self::Heartbeat,
            RequestKind::ConsumerGroupHeartbeat(heartbeat) => match heartbeat.member_epoch {
                ..0 => Self::LeaveGroup,
                0 => Self::JoinGroup,
                1.. => Self::ConsumerGroupHeartbeat,
            },
            RequestKind::LeaveGroup(_) => Self::LeaveGroup,
            RequestKind::OffsetFetch(_) => Self::OffsetFetch,
            RequestKind::OffsetCommit(_) => Self::OffsetCommit,
            RequestKind::InitProducerId(_) => Self::InitProducerId,
            RequestKind::AddPartitionsToTxn(_) => Self::AddPartitionsToTxn,
            RequestKind::AddOffsetsToTxn(_) => Self::AddOffsetsToTxn,
            RequestKind::TxnOffsetCommit(_) => Self::TxnOffsetCommit,
            RequestKind::EndTxn(_) => Self::EndTxn,
            _ => return None,
        })
    }

    /// Whether a fault for such requests can be limited to one topic.
    pub fn has_topics(self) -> bool {
        matches!(
            self,
            Self::Produce
                | Self::Fetch
                | Self::ListOffsets
                | Self::OffsetForLeaderEpoch
                | Self::Metadata
                | Self::OffsetCommit
        )
    }
}

impl fmt::Display for FaultApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl RequestFeature {
    const ALL: [Self; 14] = [
        Self::AcksAll,
        Self::SeveralRecords,
        Self::TransactionalId,
        Self::GroupKey,
        Self::MemberId,
        Self::FetchSession,
        Self::LeaderEpoch,
        Self::TopicNames,
        Self::TopicIds,
        Self::LatestOffset,
        Self::RequireStable,
        Self::KnowsProducerFenced,
        Self::PredatesProducerFenced,
        Self::TransactionV2,
    ];

    /// The features of a request with this API version.
    pub(crate) fn all_of(request: &RequestKind, version: i16) -> Vec<Self> {
        Self::ALL
            .into_iter()
            .filter(|feature| feature.is_in(request, version))
            .collect()
    }

    fn is_in(self, request: &RequestKind, version: i16) -> bool {
        use RequestKind::{
            Fetch, FindCoordinator, InitProducerId, JoinGroup, ListOffsets, OffsetCommit,
            OffsetFetch, OffsetForLeaderEpoch, Produce, TxnOffsetCommit,
        };
        match (self, request) {
            (Self::AcksAll, Produce(produce)) => produce.acks == -1,
            (Self::SeveralRecords, Produce(produce)) => produce
                .topic_data
                .iter()
                .flat_map(|topic| &topic.partition_data)
                .any(has_several_records),
            (Self::TransactionalId, Produce(produce)) => produce.transactional_id.is_some(),
            (Self::TransactionalId, InitProducerId(init)) => init.transactional_id.is_some(),
            (Self::TransactionalId, FindCoordinator(find)) => find.key_type == 1,
            (Self::GroupKey, FindCoordinator(find)) => find.key_type == 0,
            (Self::MemberId, JoinGroup(join)) => !join.member_id.is_empty(),
            (Self::MemberId, OffsetCommit(commit)) => !commit.member_id.is_empty(),
            (Self::MemberId, TxnOffsetCommit(commit)) => !commit.member_id.is_empty(),
            (Self::MemberId, OffsetFetch(fetch)) => fetch
                .groups
                .iter()
                .any(|group| group.member_id.is_some() && group.member_epoch > 0),
            (Self::FetchSession, Fetch(fetch)) => fetch.session_epoch > 0,
            (Self::LeaderEpoch, Fetch(fetch)) => fetch
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .any(|partition| partition.current_leader_epoch >= 0),
            (Self::LeaderEpoch, ListOffsets(list)) => {
                listed_partitions(list).any(|partition| partition.current_leader_epoch >= 0)
            }
            (Self::LeaderEpoch, OffsetForLeaderEpoch(lookup)) => lookup
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .any(|partition| partition.current_leader_epoch >= 0),
            (Self::TopicNames, Fetch(_)) => version < FETCH_WITH_TOPIC_IDS,
            (Self::TopicIds, Fetch(_)) => version >= FETCH_WITH_TOPIC_IDS,
            (Self::LatestOffset, ListOffsets(list)) => {
                version >= LIST_OFFSETS_WITH_NOT_AVAILABLE
                    && listed_partitions(list).all(|partition| partition.timestamp != EARLIEST)
            }
            (Self::RequireStable, OffsetFetch(fetch)) => fetch.require_stable,
            (Self::KnowsProducerFenced, _) => {
                continues_transaction(request) && version >= TXN_REQUESTS_WITH_FENCED
            }
            (Self::PredatesProducerFenced, _) => {
                continues_transaction(request) && version < TXN_REQUESTS_WITH_FENCED
            }
            (Self::TransactionV2, Produce(produce)) => {
                produce.transactional_id.is_some() && version >= PRODUCE_WITH_TRANSACTION_V2
            }
            _ => false,
        }
    }
}

/// Whether the request asks the coordinator to add to a transaction, or to commit it.
fn continues_transaction(request: &RequestKind) -> bool {
    match request {
        RequestKind::AddPartitionsToTxn(_) | RequestKind::AddOffsetsToTxn(_) => true,
        RequestKind::EndTxn(end) => end.committed,
        _ => false,
    }
}

pub(crate) fn has_several_records(data: &PartitionProduceData) -> bool {
    Batches::new(data.records.clone().unwrap_or_default())
        .flatten()
        .any(|batch| BatchHeader::parse(&batch).is_ok_and(|header| header.count > 1))
}

fn listed_partitions(list: &ListOffsetsRequest) -> impl Iterator<Item = &ListOffsetsPartition> {
    list.topics.iter().flat_map(|topic| &topic.partitions)
}
