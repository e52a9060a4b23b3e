//! What the clients of a scenario know about their run and their topics.

use std::sync::Arc;

use chronik_client::producer::Acks;
use chronik_model::NodeId;

use super::route::BrokerRotation;
use super::{ATTEMPT_TIMEOUT, Brokers, GroupKind, Leaders, Recorder, SilentBrokers};
use crate::history::TopicPartition;

/// Shared by all clients of a scenario.
#[derive(Debug, Clone)]
pub struct RunContext {
    pub recorder: Recorder,
    pub brokers: Brokers,
    /// The leaders of the partitions, according to the nodes' metadata responses.
    pub leaders: Leaders,
    pub silent: SilentBrokers,
    /// The run's number. Every value contains it, so that readers recognize the records of other
    /// runs.
    pub run: u64,
    pub acks: Acks,
    /// The records a second for each partition, if the user has chosen them.
    pub rate: Option<u32>,
    /// The kind of the groups that start from now on.
    pub group_kind: GroupKind,
}

impl RunContext {
    pub(super) fn route(&self, first: Option<NodeId>, base: u32) -> BrokerRotation {
        let mut route =
            BrokerRotation::new(Arc::clone(&self.brokers), self.silent.clone(), first, base);
        route.connect_within = self.recorder.extend_timeout(ATTEMPT_TIMEOUT);
        route
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadTopic {
    pub name: Arc<str>,
    /// The topic's number in the history.
    pub number: u32,
    pub partitions: u32,
}

impl LoadTopic {
    /// The topic's partitions.
    pub fn all_partitions(&self) -> impl Iterator<Item = TopicPartition> + use<> {
        let number = self.number;
        (0..self.partitions).map(move |partition| TopicPartition(number, partition))
    }
}
