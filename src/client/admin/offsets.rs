//! Looks up the offsets of a partition's log, and the coordinator of a group or a transactional id.

use chronik_model::NodeId;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, ListOffsetsRequest};
use kafka_protocol::protocol::StrBytes;

use super::{Admin, topic_name};
use crate::BrokerAddress;
use crate::consumer::Isolation;
use crate::error::{CallError, ClientError};

/// Which offset of a partition to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark: the offset after the last committed record.
    Latest,
    /// The last stable offset: the first offset of an open transaction, or else the high watermark.
    LastStable,
    /// The first record at or after this Unix time in ms; -1 if there is none.
    Time(i64),
}

impl OffsetSpec {
    pub(super) fn timestamp(self) -> i64 {
        match self {
            Self::Earliest => -2,
            Self::Latest | Self::LastStable => -1,
            Self::Time(ms) => ms,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coordinator {
    pub node: NodeId,
    pub addr: BrokerAddress,
}

/// What a coordinator is responsible for. The numbers are the key types of FindCoordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoordinatorOf {
    Group = 0,
    TransactionalId = 1,
}

impl Admin {
    /// Asks this broker for the coordinator of a group or a transactional id. Fails if no valid response
    /// arrives, the broker returns an error code, or the coordinator's address cannot be resolved.
    pub async fn find_coordinator(
        &self,
        key_type: CoordinatorOf,
        key: &str,
    ) -> Result<Coordinator, CallError> {
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type as i8)
            .with_key(StrBytes::from_string(key.to_owned()));
        let answer = self.call(request).await?;
        self.check(answer.error_code, answer.error_message.as_ref())?;
        let profile = self.broker().profile();
        let node = profile.broker_ids.node(answer.node_id.0);
        let addr = match u16::try_from(answer.port) {
            Ok(port) => profile.resolve(&answer.host, port).await,
            Err(_no_port) => None,
        };
        let (Some(node), Some(addr)) = (node, addr) else {
            let why = "the coordinator has no address";
            return Err(ClientError::malformed(self.addr(), why).into());
        };
        Ok(Coordinator { node, addr })
    }

    /// Looks up the offset of a partition that `spec` selects. Fails if no valid response arrives or the broker
    /// returns an error code, as it does if it is not the leader.
    pub async fn list_offset(
        &self,
        topic: &str,
        partition: u32,
        spec: OffsetSpec,
    ) -> Result<i64, CallError> {
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(partition as i32)
            .with_current_leader_epoch(-1)
            .with_timestamp(spec.timestamp());
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![wanted]);
        let isolation = match spec {
            OffsetSpec::LastStable => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        };
        let request = ListOffsetsRequest::default()
            .with_isolation_level(isolation as i8)
            .with_replica_id((-1).into())
            .with_topics(vec![topic]);
        let topic = self.only(self.call(request).await?.topics)?;
        let found = self.only(topic.partitions)?;
        self.check(found.error_code, None)?;
        Ok(found.offset)
    }
}

/// Converts a consumer group's name to the type that Kafka requests use.
pub fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}
