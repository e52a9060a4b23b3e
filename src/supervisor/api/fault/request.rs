//! The kinds of Kafka request that a fault can hit.

use std::fmt;

use chronik_protocol::records::{BatchHeader, Batches};
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, ProduceRequest, RequestKind};
use serde::{Deserialize, Serialize};

/// The first version of Fetch with topic ids (KIP-516).
const FETCH_WITH_TOPIC_IDS: i16 = 13;
/// The first version of ListOffsets that can get OFFSET_NOT_AVAILABLE (KIP-207).
const LIST_OFFSETS_WITH_NOT_AVAILABLE: i16 = 5;
/// The first version of EndTxn that can get PRODUCER_FENCED (KIP-588).
const END_TXN_WITH_FENCED: i16 = 2;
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
    /// EndTxn commits, and can get PRODUCER_FENCED.
    Commit,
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
    /// The features of a request with this API version.
    pub(crate) fn all_of(request: &RequestKind, version: i16) -> Vec<Self> {
        let candidates = match request {
            RequestKind::Produce(produce) => of_produce(produce),
            RequestKind::Fetch(fetch) => of_fetch(fetch, version),
            RequestKind::ListOffsets(list) => of_list_offsets(list, version),
            RequestKind::FindCoordinator(find) => vec![
                (Self::GroupKey, find.key_type == 0),
                (Self::TransactionalId, find.key_type == 1),
            ],
            RequestKind::JoinGroup(join) => vec![(Self::MemberId, !join.member_id.is_empty())],
            RequestKind::OffsetFetch(fetch) => vec![(Self::RequireStable, fetch.require_stable)],
            RequestKind::OffsetCommit(commit) => {
                vec![(Self::MemberId, !commit.member_id.is_empty())]
            }
            RequestKind::TxnOffsetCommit(commit) => {
                vec![(Self::MemberId, !commit.member_id.is_empty())]
            }
            RequestKind::InitProducerId(init) => {
                vec![(Self::TransactionalId, init.transactional_id.is_some())]
            }
            RequestKind::EndTxn(end) => vec![(
                Self::Commit,
                end.committed && version >= END_TXN_WITH_FENCED,
            )],
            _ => Vec::new(),
        };
        candidates
            .into_iter()
            .filter_map(|(feature, is_present)| is_present.then_some(feature))
            .collect()
    }
}

pub(crate) fn has_several_records(data: &PartitionProduceData) -> bool {
    Batches::new(data.records.clone().unwrap_or_default())
        .flatten()
        .any(|batch| BatchHeader::parse(&batch).is_ok_and(|header| header.count > 1))
}

fn of_produce(produce: &ProduceRequest) -> Vec<(RequestFeature, bool)> {
    let mut partitions = produce
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data);
    vec![
        (RequestFeature::AcksAll, produce.acks == -1),
        (
            RequestFeature::SeveralRecords,
            partitions.any(has_several_records),
        ),
        (
            RequestFeature::TransactionalId,
            produce.transactional_id.is_some(),
        ),
    ]
}

fn of_fetch(fetch: &FetchRequest, version: i16) -> Vec<(RequestFeature, bool)> {
    let has_epoch = fetch
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|partition| partition.current_leader_epoch >= 0);
    vec![
        (RequestFeature::FetchSession, fetch.session_epoch > 0),
        (RequestFeature::LeaderEpoch, has_epoch),
        (RequestFeature::TopicNames, version < FETCH_WITH_TOPIC_IDS),
        (RequestFeature::TopicIds, version >= FETCH_WITH_TOPIC_IDS),
    ]
}

fn of_list_offsets(list: &ListOffsetsRequest, version: i16) -> Vec<(RequestFeature, bool)> {
    let partitions = || list.topics.iter().flat_map(|topic| &topic.partitions);
    let has_epoch = partitions().any(|partition| partition.current_leader_epoch >= 0);
    let needs_watermark = partitions().all(|partition| partition.timestamp != EARLIEST);
    vec![
        (RequestFeature::LeaderEpoch, has_epoch),
        (
            RequestFeature::LatestOffset,
            needs_watermark && version >= LIST_OFFSETS_WITH_NOT_AVAILABLE,
        ),
    ]
}
