//! The errors that Apache Kafka returns to producers, transactions and consumers while a broker restarts, a leader
//! changes, a group rebalances or the cluster is overloaded.
//!
//! `crash-test`, `run --faults` and `net fail` take their errors from this table. The sources in Apache Kafka are
//! `ReplicaManager` and `Partition` for partitions, `GroupCoordinatorService` and `CoordinatorOperationExceptionHelper` for
//! groups, and `TransactionCoordinator` and `TransactionStateManager` for transactions.
//!
//! The table leaves out ILLEGAL_GENERATION for the classic group protocol. A generation rises only while its members join
//! again, which a relay cannot make them do. The rounds with a real rebalance cause that error.

use std::fmt;

use chronik_client::ErrorCode;
use kafka_protocol::ResponseError::{
    self, ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable,
    FencedLeaderEpoch, FencedMemberEpoch, FetchSessionIdNotFound, IllegalGeneration,
    InvalidProducerEpoch, LeaderNotAvailable, MessageTooLarge, NotCoordinator, NotEnoughReplicas,
    NotEnoughReplicasAfterAppend, NotLeaderOrFollower, OffsetNotAvailable, ProducerFenced,
    RebalanceInProgress, RequestTimedOut, StaleMemberEpoch, UnknownLeaderEpoch, UnknownMemberId,
    UnknownTopicId, UnknownTopicOrPartition, UnstableOffsetCommit,
};
use serde::{Deserialize, Serialize};

use self::ErrorPlace::{Partition, Response, Topic};
use self::Situation::{
    BatchTooLarge, CoordinatorLoads, CoordinatorMoved, LeaderChange, MemberRemoved, NewMemberEpoch,
    NoCoordinator, Overload, PendingOffsets, ProducerReplaced, Rebalance, SessionLost,
    StaleMetadata, TooFewReplicas, TransactionEnding,
};
use super::request::FaultApi::{
    self, AddOffsetsToTxn, AddPartitionsToTxn, ConsumerGroupHeartbeat, EndTxn, Fetch,
    FindCoordinator, Heartbeat, InitProducerId, JoinGroup, LeaveGroup, ListOffsets, Metadata,
    OffsetCommit, OffsetFetch, OffsetForLeaderEpoch, Produce, SyncGroup, TxnOffsetCommit,
};
use super::request::RequestFeature::{
    self, AcksAll, FetchSession, GroupKey, KnowsProducerFenced, LatestOffset, LeaderEpoch,
    MemberId, PredatesProducerFenced, RequireStable, SeveralRecords, TopicIds, TopicNames,
    TransactionV2, TransactionalId,
};

/// An error as a relay injects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectedError {
    pub code: i16,
    pub place: ErrorPlace,
    /// Whether the request has its effect in spite of the error. False for requests that only read.
    pub is_executed: bool,
}

/// The part of a response that has the error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorPlace {
    /// At the top, or in the entry of a group or key if the response can have several.
    Response,
    Topic,
    Partition,
}

/// The state of a cluster in which Kafka returns an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Situation {
    LeaderChange,
    StaleMetadata,
    TooFewReplicas,
    Overload,
    BatchTooLarge,
    SessionLost,
    CoordinatorMoved,
    CoordinatorLoads,
    NoCoordinator,
    Rebalance,
    /// Kafka 4.0 refuses each commit with an earlier member epoch. Later releases may accept some (KIP-1251).
    NewMemberEpoch,
    MemberRemoved,
    PendingOffsets,
    TransactionEnding,
    ProducerReplaced,
}

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KafkaError {
    pub api: FaultApi,
    pub injected: InjectedError,
    /// Kafka returns the error only for requests with this feature.
    pub only: Option<RequestFeature>,
    pub situation: Situation,
}

/// A row for a request that Kafka has not executed.
const fn row(
    api: FaultApi,
    error: ResponseError,
    place: ErrorPlace,
    situation: Situation,
) -> KafkaError {
    KafkaError {
        api,
        injected: InjectedError {
            code: error.code(),
            place,
            is_executed: false,
        },
        only: None,
        situation,
    }
}

/// The first row of each request is its most common error. [`InjectedError::of`] uses its place for unlisted errors.
#[rustfmt::skip]
static TABLE: &[KafkaError] = &[
    row(Produce, NotEnoughReplicas, Partition, TooFewReplicas).only(AcksAll),
    row(Produce, NotEnoughReplicasAfterAppend, Partition, TooFewReplicas).only(AcksAll).executed(),
    row(Produce, NotLeaderOrFollower, Partition, LeaderChange),
    row(Produce, NotLeaderOrFollower, Partition, LeaderChange).only(AcksAll).executed(),
    row(Produce, RequestTimedOut, Partition, Overload).only(AcksAll).executed(),
    row(Produce, UnknownTopicOrPartition, Partition, StaleMetadata),
    row(Produce, ConcurrentTransactions, Partition, TransactionEnding).only(TransactionV2),
    row(Produce, MessageTooLarge, Partition, BatchTooLarge).only(SeveralRecords),
    row(Produce, InvalidProducerEpoch, Partition, ProducerReplaced).only(TransactionalId),

    row(Fetch, NotLeaderOrFollower, Partition, LeaderChange),
    row(Fetch, UnknownLeaderEpoch, Partition, LeaderChange).only(LeaderEpoch),
    row(Fetch, FencedLeaderEpoch, Partition, LeaderChange).only(LeaderEpoch),
    row(Fetch, UnknownTopicOrPartition, Partition, StaleMetadata).only(TopicNames),
    row(Fetch, UnknownTopicId, Partition, StaleMetadata).only(TopicIds),
    row(Fetch, FetchSessionIdNotFound, Response, SessionLost).only(FetchSession),

    row(ListOffsets, NotLeaderOrFollower, Partition, LeaderChange),
    row(ListOffsets, UnknownLeaderEpoch, Partition, LeaderChange).only(LeaderEpoch),
    row(ListOffsets, FencedLeaderEpoch, Partition, LeaderChange).only(LeaderEpoch),
    row(ListOffsets, OffsetNotAvailable, Partition, LeaderChange).only(LatestOffset),
    row(ListOffsets, UnknownTopicOrPartition, Partition, StaleMetadata),

    row(OffsetForLeaderEpoch, NotLeaderOrFollower, Partition, LeaderChange),
    row(OffsetForLeaderEpoch, UnknownLeaderEpoch, Partition, LeaderChange).only(LeaderEpoch),
    row(OffsetForLeaderEpoch, FencedLeaderEpoch, Partition, LeaderChange).only(LeaderEpoch),
    row(OffsetForLeaderEpoch, UnknownTopicOrPartition, Partition, StaleMetadata),

    row(Metadata, LeaderNotAvailable, Partition, LeaderChange),
    row(Metadata, UnknownTopicOrPartition, Topic, StaleMetadata),

    row(FindCoordinator, CoordinatorNotAvailable, Response, NoCoordinator).only(GroupKey),
    row(FindCoordinator, CoordinatorNotAvailable, Response, NoCoordinator).only(TransactionalId),

    row(JoinGroup, CoordinatorLoadInProgress, Response, CoordinatorLoads),
    row(JoinGroup, NotCoordinator, Response, CoordinatorMoved),
    row(JoinGroup, CoordinatorNotAvailable, Response, NoCoordinator),
    row(JoinGroup, UnknownMemberId, Response, MemberRemoved).only(MemberId),

    row(SyncGroup, RebalanceInProgress, Response, Rebalance),
    row(SyncGroup, NotCoordinator, Response, CoordinatorMoved),
    row(SyncGroup, CoordinatorNotAvailable, Response, NoCoordinator),
    row(SyncGroup, UnknownMemberId, Response, MemberRemoved),

    row(Heartbeat, NotCoordinator, Response, CoordinatorMoved),
    row(Heartbeat, CoordinatorNotAvailable, Response, NoCoordinator),
    row(Heartbeat, RebalanceInProgress, Response, Rebalance),
    row(Heartbeat, UnknownMemberId, Response, MemberRemoved),

    row(ConsumerGroupHeartbeat, CoordinatorLoadInProgress, Response, CoordinatorLoads),
    row(ConsumerGroupHeartbeat, NotCoordinator, Response, CoordinatorMoved),
    row(ConsumerGroupHeartbeat, CoordinatorNotAvailable, Response, NoCoordinator),
    row(ConsumerGroupHeartbeat, FencedMemberEpoch, Response, MemberRemoved),
    row(ConsumerGroupHeartbeat, UnknownMemberId, Response, MemberRemoved),

    row(LeaveGroup, NotCoordinator, Response, CoordinatorMoved),
    row(LeaveGroup, CoordinatorLoadInProgress, Response, CoordinatorLoads),
    row(LeaveGroup, CoordinatorNotAvailable, Response, NoCoordinator),

    row(OffsetFetch, CoordinatorLoadInProgress, Response, CoordinatorLoads),
    row(OffsetFetch, NotCoordinator, Response, CoordinatorMoved),
    row(OffsetFetch, CoordinatorNotAvailable, Response, NoCoordinator),
    row(OffsetFetch, StaleMemberEpoch, Response, NewMemberEpoch).only(MemberId),
    row(OffsetFetch, UnknownMemberId, Response, MemberRemoved).only(MemberId),
    row(OffsetFetch, UnstableOffsetCommit, Partition, PendingOffsets).only(RequireStable),

    row(OffsetCommit, CoordinatorLoadInProgress, Partition, CoordinatorLoads),
    row(OffsetCommit, NotCoordinator, Partition, CoordinatorMoved),
    row(OffsetCommit, NotCoordinator, Partition, CoordinatorMoved).executed(),
    row(OffsetCommit, CoordinatorNotAvailable, Partition, NoCoordinator),
    row(OffsetCommit, CoordinatorNotAvailable, Partition, Overload).executed(),
    // Kafka 3 returns REQUEST_TIMED_OUT here. Kafka 4 returns COORDINATOR_NOT_AVAILABLE instead.
    row(OffsetCommit, RequestTimedOut, Partition, Overload).executed(),
    row(OffsetCommit, RebalanceInProgress, Partition, Rebalance).only(MemberId),
    row(OffsetCommit, StaleMemberEpoch, Partition, NewMemberEpoch).only(MemberId),
    row(OffsetCommit, UnknownMemberId, Partition, MemberRemoved).only(MemberId),

    row(InitProducerId, CoordinatorLoadInProgress, Response, CoordinatorLoads),
    row(InitProducerId, NotCoordinator, Response, CoordinatorMoved).only(TransactionalId),
    row(InitProducerId, NotCoordinator, Response, CoordinatorMoved).only(TransactionalId).executed(),
    row(InitProducerId, CoordinatorNotAvailable, Response, TooFewReplicas).only(TransactionalId),
    row(InitProducerId, CoordinatorNotAvailable, Response, Overload).only(TransactionalId).executed(),
    row(InitProducerId, ConcurrentTransactions, Response, TransactionEnding).only(TransactionalId),

    row(AddPartitionsToTxn, CoordinatorLoadInProgress, Partition, CoordinatorLoads),
    row(AddPartitionsToTxn, NotCoordinator, Partition, CoordinatorMoved),
    row(AddPartitionsToTxn, NotCoordinator, Partition, CoordinatorMoved).executed(),
    row(AddPartitionsToTxn, CoordinatorNotAvailable, Partition, TooFewReplicas),
    row(AddPartitionsToTxn, CoordinatorNotAvailable, Partition, Overload).executed(),
    row(AddPartitionsToTxn, ConcurrentTransactions, Partition, TransactionEnding),
    row(AddPartitionsToTxn, ProducerFenced, Partition, ProducerReplaced).only(KnowsProducerFenced),
    row(AddPartitionsToTxn, InvalidProducerEpoch, Partition, ProducerReplaced).only(PredatesProducerFenced),

    row(AddOffsetsToTxn, CoordinatorLoadInProgress, Response, CoordinatorLoads),
    row(AddOffsetsToTxn, NotCoordinator, Response, CoordinatorMoved),
    row(AddOffsetsToTxn, NotCoordinator, Response, CoordinatorMoved).executed(),
    row(AddOffsetsToTxn, CoordinatorNotAvailable, Response, TooFewReplicas),
    row(AddOffsetsToTxn, CoordinatorNotAvailable, Response, Overload).executed(),
    row(AddOffsetsToTxn, ConcurrentTransactions, Response, TransactionEnding),
    row(AddOffsetsToTxn, ProducerFenced, Response, ProducerReplaced).only(KnowsProducerFenced),
    row(AddOffsetsToTxn, InvalidProducerEpoch, Response, ProducerReplaced).only(PredatesProducerFenced),

    row(TxnOffsetCommit, CoordinatorLoadInProgress, Partition, CoordinatorLoads),
    row(TxnOffsetCommit, NotCoordinator, Partition, CoordinatorMoved),
    row(TxnOffsetCommit, NotCoordinator, Partition, CoordinatorMoved).executed(),
    row(TxnOffsetCommit, CoordinatorNotAvailable, Partition, NoCoordinator),
    row(TxnOffsetCommit, CoordinatorNotAvailable, Partition, Overload).executed(),
    row(TxnOffsetCommit, IllegalGeneration, Partition, NewMemberEpoch).only(MemberId),
    row(TxnOffsetCommit, InvalidProducerEpoch, Partition, ProducerReplaced),
    row(TxnOffsetCommit, UnknownMemberId, Partition, MemberRemoved).only(MemberId),

    row(EndTxn, CoordinatorLoadInProgress, Response, CoordinatorLoads),
    row(EndTxn, NotCoordinator, Response, CoordinatorMoved),
    row(EndTxn, NotCoordinator, Response, CoordinatorMoved).executed(),
    row(EndTxn, CoordinatorNotAvailable, Response, TooFewReplicas),
    row(EndTxn, CoordinatorNotAvailable, Response, Overload).executed(),
    row(EndTxn, ConcurrentTransactions, Response, TransactionEnding).executed(),
    row(EndTxn, ProducerFenced, Response, ProducerReplaced).only(KnowsProducerFenced),
    row(EndTxn, InvalidProducerEpoch, Response, ProducerReplaced).only(PredatesProducerFenced),
];

impl KafkaError {
    const fn only(mut self, feature: RequestFeature) -> Self {
        self.only = Some(feature);
        self
    }

    const fn executed(mut self) -> Self {
        self.injected.is_executed = true;
        self
    }

    /// The rows for one kind of request. There is at least one.
    pub fn all_of(api: FaultApi) -> impl Iterator<Item = Self> {
        TABLE.iter().copied().filter(move |row| row.api == api)
    }

    /// The first row for a request in a situation.
    ///
    /// # Panics
    ///
    /// If the table has no such row.
    pub fn first_in(api: FaultApi, situation: Situation) -> Self {
        Self::all_of(api)
            .find(|row| row.situation == situation)
            .expect("the caller names a row of the table")
    }

    /// Whether clients repeat the request by themselves, so that their callers see no error.
    pub fn is_retriable(self) -> bool {
        !matches!(
            self.situation,
            BatchTooLarge | MemberRemoved | NewMemberEpoch | ProducerReplaced | Rebalance
        )
    }

    /// Whether the tests inject this error only for output topics. A consumer that got it would wait for
    /// `metadata.max.age.ms`, and with KRaft a real broker does not send it after a restart.
    pub fn is_only_for_producers(self) -> bool {
        self.api == Metadata && self.situation == StaleMetadata
    }

    /// The errors that can follow this one while a broker restarts. Each list is one possible sequence.
    pub fn follow_up_sequences(self) -> Vec<Vec<Self>> {
        if self.injected.is_executed {
            return Vec::new();
        }
        let is_not_leader = self.injected.code == NotLeaderOrFollower.code();
        if is_not_leader && [Produce, Fetch].contains(&self.api) {
            let applies = |next: &Self| self.api == Produce || !next.is_only_for_producers();
            return Self::all_of(Metadata)
                .filter(applies)
                .map(|next| vec![next])
                .collect();
        }
        if self.situation != CoordinatorMoved || self.api == LeaveGroup {
            return Vec::new();
        }
        let key = match self.api {
            InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | EndTxn => TransactionalId,
            _ => GroupKey,
        };
        let lookup = Self::all_of(FindCoordinator).filter(|row| row.only == Some(key));
        let loading = Self::all_of(self.api).filter(|row| row.situation == CoordinatorLoads);
        vec![lookup.chain(loading).collect()]
    }
}

/// Kafka puts all errors of a fetch session at the top of the response (KIP-227).
const OTHER_SESSION_ERRORS: [ResponseError; 2] = [
    ResponseError::InvalidFetchSessionEpoch,
    ResponseError::FetchSessionTopicIdError,
];

impl InjectedError {
    /// Accepts any error code. If the table lacks the code, the request is not executed, and the code goes where the
    /// request's most common error does. For Metadata, it goes into the topic.
    pub fn of(api: FaultApi, code: i16) -> Self {
        let usual = KafkaError::all_of(api).next();
        let listed = KafkaError::all_of(api).find(|row| row.injected.code == code);
        let place = match (listed, api) {
            (Some(row), _) => row.injected.place,
            (None, Metadata) => Topic,
            (None, Fetch)
                if OTHER_SESSION_ERRORS
                    .iter()
                    .any(|error| error.code() == code) =>
            {
                Response
            }
            (None, _) => usual.map_or(Response, |row| row.injected.place),
        };
        Self {
            code,
            place,
            is_executed: listed.is_some_and(|row| row.injected.is_executed),
        }
    }
}

impl fmt::Display for KafkaError {
    /// A name that is unique among the rows of a request, such as `NOT_LEADER_OR_FOLLOWER/executed`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&ErrorCode(self.injected.code).name())?;
        let first = Self::all_of(self.api).find(|row| row.injected.code == self.injected.code);
        match first {
            Some(first) if first == *self => Ok(()),
            _ if self.injected.is_executed => f.write_str("/executed"),
            _ if self.only == Some(TransactionalId) => f.write_str("/transaction"),
            _ => Ok(()),
        }
    }
}

impl Situation {
    /// The situation can arise only after clients have sent this kind of request.
    pub(crate) fn required_request(self) -> Option<FaultApi> {
        match self {
            PendingOffsets => Some(TxnOffsetCommit),
            // SyncGroup shows that the group uses the classic protocol, and ConsumerGroupHeartbeat shows that of KIP-848.
            Rebalance => Some(SyncGroup),
            NewMemberEpoch => Some(ConsumerGroupHeartbeat),
            _ => None,
        }
    }
}

impl fmt::Display for Situation {
    /// A clause that can follow "when".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LeaderChange => "the leader of a partition changes",
            StaleMetadata => {
                "a broker does not know the topic yet, as after a restart with ZooKeeper"
            }
            TooFewReplicas => "too few replicas are in sync",
            Overload => "the replication of a write times out",
            BatchTooLarge => "a batch of several records exceeds max.message.bytes",
            SessionLost => "the broker has lost the fetch session",
            CoordinatorMoved => "another broker has become the coordinator",
            CoordinatorLoads => "a new coordinator is still loading its state",
            NoCoordinator => "the coordinator is shutting down, or has no successor yet",
            Rebalance => "the group rebalances",
            NewMemberEpoch => {
                "a KIP-848 group has rebalanced, and the member has kept its partitions"
            }
            MemberRemoved => "the group has removed the member",
            PendingOffsets => "an open transaction has offsets of the group",
            TransactionEnding => "the markers of a transaction are still being written",
            ProducerReplaced => {
                "the transaction has timed out, or another producer has taken its id"
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum;
    use kafka_protocol::messages::{
        AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, RequestKind,
    };

    use super::*;

    #[test]
    fn each_request_has_errors_with_different_names() {
        for api in FaultApi::value_variants() {
            let names: Vec<_> = KafkaError::all_of(*api)
                .map(|row| row.to_string())
                .collect();
            assert!(!names.is_empty(), "{api}");
            assert_eq!(BTreeSet::from_iter(&names).len(), names.len(), "{names:?}");
        }
    }

    #[test]
    fn a_request_for_a_transaction_can_be_fenced_in_each_of_its_versions() {
        let requests: [RequestKind; 3] = [
            AddPartitionsToTxnRequest::default().into(),
            AddOffsetsToTxnRequest::default().into(),
            EndTxnRequest::default().with_committed(true).into(),
        ];
        for request in requests {
            for (version, expected) in [(1, InvalidProducerEpoch), (2, ProducerFenced)] {
                let features = RequestFeature::all_of(&request, version);
                let codes: Vec<_> = KafkaError::all_of(FaultApi::of(&request).unwrap())
                    .filter(|row| row.only.is_some_and(|only| features.contains(&only)))
                    .map(|row| row.injected.code)
                    .collect();
                assert_eq!(codes, [expected.code()], "{request:?}");
            }
        }
    }

    fn markdown() -> String {
        let mut lines = vec![String::from(
            "| request | error | location | executed | Kafka returns it when |\n|---|---|---|---|---|",
        )];
        for row in TABLE {
            let place = format!("{:?}", row.injected.place).to_lowercase();
            let executed = if row.injected.is_executed {
                "yes"
            } else {
                "no"
            };
            lines.push(format!(
                "| `{}` | `{row}` | the {place} | {executed} | {} |",
                row.api, row.situation
            ));
        }
        lines.join("\n")
    }

    #[test]
    fn the_errors_page_matches_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/kafka-errors.md");
        let old = std::fs::read_to_string(path).unwrap();
        let (text, _) = old.split_once("<!-- generated -->").unwrap();
        let page = format!("{text}<!-- generated -->\n\n{}\n", markdown());
        if page != old {
            std::fs::write(path, page).unwrap();
            panic!("docs/kafka-errors.md was out of date, and has been written again");
        }
    }
}
