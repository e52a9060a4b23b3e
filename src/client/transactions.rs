//! Requests of transactional producers (KIP-98, KIP-890).

use std::time::Duration;

use chronik_protocol::records::TransactionResult;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    ProduceRequest, TransactionalId, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::admin::{ProducerIdentity, group_id, topic_name};
use super::api::{Api, InVersion};

/// How producers and brokers agree on what belongs to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionProtocol {
    /// The producer adds each partition and group before it uses it.
    Classic,
    /// `transaction.version` 2: brokers do that, and each transaction has a new epoch.
    NewEpochs,
}

/// A transactional id with its current producer id and epoch.
#[derive(Debug, Clone)]
pub struct TransactionalProducer {
    pub id: TransactionalId,
    pub protocol: TransactionProtocol,
    pub identity: ProducerIdentity,
}

/// Builds an InitProducerId request, which fences earlier producers with the transactional id `id`. `timeout` is the
/// transaction timeout.
pub fn init_request(id: &TransactionalId, timeout: Duration) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
}

impl TransactionalProducer {
    /// Builds the request that adds partitions `0..partition_count` of a topic to the transaction. Only for the
    /// protocol before KIP-890.
    pub fn add_partitions(&self, topic: &str, partition_count: u32) -> AddPartitionsToTxnRequest {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(topic))
            .with_partitions((0..partition_count as i32).collect());
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.identity.id.into())
            .with_v3_and_below_producer_epoch(self.identity.epoch)
            .with_v3_and_below_topics(vec![topic])
    }

    /// Builds the request that adds a consumer group's offsets to this producer's transaction. Only for the protocol
    /// before KIP-890.
    pub fn add_offsets_request(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.identity.id.into())
            .with_producer_epoch(self.identity.epoch)
            .with_group_id(group_id(group))
    }

    /// Adds this producer's transactional id to a Produce request, and picks the request's API version. The version
    /// tells the broker whether to add the partitions to the transaction itself (KIP-890).
    pub fn produce_request(&self, request: ProduceRequest) -> InVersion<ProduceRequest> {
        self.versioned(request.with_transactional_id(Some(self.id.clone())), 12)
    }

    /// Builds a TxnOffsetCommit request (KIP-98), which commits `offset` for the consumer group `group` as part of the
    /// transaction. `offset` is the next offset to read. The request carries no member id, so the group must have no
    /// members.
    pub fn offset_commit_request(
        &self,
        group: &str,
        topic: &str,
        (partition, offset): (u32, i64),
    ) -> InVersion<TxnOffsetCommitRequest> {
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition as i32)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(-1)
            .with_committed_metadata(Some(StrBytes::default()));
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_group_id(group_id(group))
            .with_producer_id(self.identity.id.into())
            .with_producer_epoch(self.identity.epoch)
            .with_topics(vec![topic]);
        self.versioned(request, 5)
    }

    /// Builds the request that commits or aborts the transaction, without sending it.
    pub fn end_request(&self, result: TransactionResult) -> InVersion<EndTxnRequest> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.identity.id.into())
            .with_producer_epoch(self.identity.epoch)
            .with_committed(result == TransactionResult::Commit);
        self.versioned(request, 5)
    }

    /// `newer` is the first version in which a request belongs to the new protocol.
    fn versioned<R: Api>(&self, request: R, newer: i16) -> InVersion<R> {
        let version = match self.protocol {
            TransactionProtocol::Classic => R::VERSION,
            TransactionProtocol::NewEpochs => newer,
        };
        InVersion { version, request }
    }
}
