//! The requests of a member whose partitions the coordinator assigns (KIP-848).

use std::collections::BTreeMap;

use chronik_platform::host;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use uuid::Uuid;

use super::{Member, MemberKind, MembershipError, REBALANCE, millis, text};
use crate::admin::{group_id, topic_name};

type PartitionsByTopic = BTreeMap<Uuid, Vec<i32>>;

impl Member {
    pub(super) fn is_server_assigned(&self) -> bool {
        self.owned().is_some()
    }

    fn owned(&self) -> Option<&PartitionsByTopic> {
        match &self.membership.kind {
            MemberKind::ServerAssigned { owned } => Some(owned),
            _ => None,
        }
    }

    /// Sends heartbeats until the assignment stops changing. The caller has stopped reading.
    pub(super) async fn reconcile(&mut self, topic: &str) -> Result<Vec<u32>, MembershipError> {
        if std::mem::take(&mut self.expelled) {
            self.membership = self.membership.renewed();
        }
        if self.membership.id.is_empty() {
            self.membership.id = host::random_uuid().to_string();
        }
        loop {
            let assigned = self.report_partitions(topic).await?;
            if self.owned() == Some(&assigned) {
                return Ok(assigned
                    .into_values()
                    .flatten()
                    .map(i32::cast_unsigned)
                    .collect());
            }
            self.membership.kind = MemberKind::ServerAssigned { owned: assigned };
        }
    }

    /// Reports a new epoch or assignment as a rebalance. The member keeps its partitions until it calls `join`.
    pub(super) async fn confirm_assignment(&mut self, topic: &str) -> Result<(), MembershipError> {
        let epoch = self.membership.generation;
        let assigned = self.report_partitions(topic).await?;
        if self.owned() == Some(&assigned) && self.membership.generation == epoch {
            return Ok(());
        }
        self.check(REBALANCE)
    }

    /// Sends a heartbeat with all fields, to which the coordinator responds with the assignment.
    async fn report_partitions(
        &mut self,
        topic: &str,
    ) -> Result<PartitionsByTopic, MembershipError> {
        let owned = self.owned().into_iter().flatten().map(|(id, indexes)| {
            TopicPartitions::default()
                .with_topic_id(*id)
                .with_partitions(indexes.clone())
        });
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id(&self.group))
            .with_member_id(text(&self.membership.id))
            .with_member_epoch(self.membership.generation)
            .with_rebalance_timeout_ms(millis(self.timeouts.rebalance))
            .with_subscribed_topic_names(Some(vec![topic_name(topic)]))
            .with_topic_partitions(Some(owned.collect()));
        let response = self.call(request, self.timeouts.answer).await?;
        self.check(response.error_code)?;
        self.membership.generation = response.member_epoch;
        let assignment = response
            .assignment
            .ok_or_else(|| MembershipError::Seek(self.malformed("the assignment is missing")))?;
        Ok(assignment
            .topic_partitions
            .into_iter()
            .map(|topic| (topic.topic_id, topic.partitions))
            .collect())
    }
}
