//! The settings that make a cluster look like the broker that it replaces.

use kafka_protocol::ResponseError;

use super::Settings;
use crate::{BrokerIds, ClusterId};

impl Settings {
    pub const BROKER_IDS: &str = "broker.ids";
    pub const ADVERTISED_HOST: &str = "advertised.host.name";
    pub const CLUSTER_ID: &str = "cluster.id";
    pub const AUTO_CREATE_ERROR: &str = "auto.create.topics.error";

    pub fn broker_ids(&self) -> BrokerIds {
        self.number(Self::BROKER_IDS, BrokerIds::default())
    }

    /// The host of all brokers in the responses to clients on this machine.
    pub fn advertised_host(&self) -> &str {
        self.get(Self::ADVERTISED_HOST)
            .map_or("127.0.0.1", String::as_str)
    }

    /// The cluster id in responses. Nodes and directories always go by the `generated` one.
    pub fn advertised_cluster_id(&self, generated: ClusterId) -> String {
        self.get(Self::CLUSTER_ID)
            .filter(|id| !id.is_empty())
            .map_or_else(|| generated.to_string(), String::clone)
    }

    /// The error of a topic in the Metadata response that has created it.
    pub fn auto_create_error(&self) -> ResponseError {
        match self.get(Self::AUTO_CREATE_ERROR).map(String::as_str) {
            Some("LEADER_NOT_AVAILABLE") => ResponseError::LeaderNotAvailable,
            _ => ResponseError::UnknownTopicOrPartition,
        }
    }

    /// The notes about settings that another engine would ignore in silence.
    pub(super) fn notes_for_other_engines(&self) -> impl Iterator<Item = String> {
        let own = [
            Self::BROKER_IDS,
            Self::ADVERTISED_HOST,
            Self::CLUSTER_ID,
            Self::AUTO_CREATE_ERROR,
        ];
        own.into_iter()
            .filter(|key| self.get(key).is_some())
            .map(|key| format!("{key} has no effect with another engine"))
    }
}
