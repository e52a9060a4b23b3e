//! Collects the broker ids, host and cluster id of imported brokers, and whether they use ZooKeeper.

use std::collections::BTreeSet;

use chronik_model::{BrokerIds, NodeId, Settings};

use super::setup::BrokerProperties;

const ZOOKEEPER_WARNING: &str = "the brokers of the file use ZooKeeper. This cluster answers the auto-creation of a topic \
    as they do, and otherwise behaves as Kafka 4, which needs clients with the protocol of Kafka 2.1 or later";

#[derive(Debug, Default)]
pub(super) struct ImportedIdentity {
    /// Of each broker; empty for one that sets none.
    ids: Vec<String>,
    cluster_id: Option<String>,
    has_zookeeper: bool,
    /// Whether the main listener advertises `localhost`. Any other name need not resolve on this machine.
    pub is_on_localhost: bool,
}

impl ImportedIdentity {
    /// The settings of a broker that are not copied, because [`Self::settings`] takes their place.
    pub(super) const KEYS: [&str; 5] = [
        "advertised.host.name",
        "broker.id",
        "cluster.id",
        "kraft.cluster.id",
        "node.id",
    ];

    pub(super) fn add_broker(
        &mut self,
        properties: &BrokerProperties,
        warnings: &mut BTreeSet<String>,
    ) {
        let get = |keys: [&str; 2]| keys.iter().find_map(|key| properties.get(*key)).cloned();
        self.ids
            .push(get(["node.id", "broker.id"]).unwrap_or_default());
        self.cluster_id = self
            .cluster_id
            .take()
            .or(get(["cluster.id", "kraft.cluster.id"]));
        if properties
            .get("zookeeper.connect")
            .is_some_and(|servers| !servers.is_empty())
            && !properties.contains_key("process.roles")
        {
            self.has_zookeeper = true;
            warnings.insert(ZOOKEEPER_WARNING.to_owned());
        }
    }

    /// The settings of the project file that differ from their defaults.
    pub(super) fn settings(&self) -> BrokerProperties {
        let settings = [
            (Settings::BROKER_IDS, self.broker_ids()),
            (Settings::CLUSTER_ID, self.cluster_id.clone()),
            (
                Settings::ADVERTISED_HOST,
                self.is_on_localhost.then(|| "localhost".to_owned()),
            ),
            (
                Settings::AUTO_CREATE_ERROR,
                self.has_zookeeper
                    .then(|| "LEADER_NOT_AVAILABLE".to_owned()),
            ),
        ];
        settings
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }

    /// `None` if the ids are the default ones, or if one is missing or is computed when its container starts.
    fn broker_ids(&self) -> Option<String> {
        let text = self.ids.join(",");
        let ids: BrokerIds = text.parse().ok()?;
        let is_default =
            (1..=self.ids.len() as u64).all(|number| ids.of(NodeId(number)) == number as i32);
        (!is_default).then_some(text)
    }
}
