//! The configs of groups that use the protocol of KIP-848. Their timeouts are set on the broker, not in the client.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ConfigType::{Int, List};
use super::DefaultValue::Text;
use super::{AllowedValues, ConfigError, ConfigKey};
use crate::{Settings, closest_match, defaults};

const ASSIGNORS: &str = "uniform,range";

const fn positive(
    name: &'static str,
    default: &'static str,
    documentation: &'static str,
) -> ConfigKey {
    ConfigKey::new(
        name,
        (Int, AllowedValues::Between(1, i32::MAX as i64)),
        Text(default),
        documentation,
    )
}

const HEARTBEAT_INTERVAL: ConfigKey = positive(
    "consumer.heartbeat.interval.ms",
    "5000",
    "How often members with group.protocol=consumer send a heartbeat.",
)
.defaulting_to("group.consumer.heartbeat.interval.ms");
const SESSION_TIMEOUT: ConfigKey = positive(
    "consumer.session.timeout.ms",
    "45000",
    "A member with group.protocol=consumer is removed after this time without a heartbeat.",
)
.defaulting_to("group.consumer.session.timeout.ms");

/// The configs that can be set for a single group. The defaults are those of Kafka.
pub const GROUP: [ConfigKey; 2] = [HEARTBEAT_INTERVAL, SESSION_TIMEOUT];

const BROKER_ONLY: [ConfigKey; 3] = [
    ConfigKey::new(
        "group.consumer.assignors",
        (List, AllowedValues::ListOf(&["uniform", "range"])),
        Text(ASSIGNORS),
        "The assignors that group.remote.assignor may name. The first is the default.",
    ),
    positive(
        "group.consumer.max.size",
        "1000",
        "Maximum number of members with group.protocol=consumer in a group; never more than 1000.",
    ),
    ConfigKey::new(
        "group.coordinator.rebalance.protocols",
        (List, AllowedValues::ListOf(&["classic", "consumer"])),
        Text("classic,consumer"),
        "The enabled group protocols. Share groups and streams groups are not supported.",
    ),
];

pub(super) fn broker_keys() -> impl Iterator<Item = ConfigKey> {
    let defaults = GROUP.into_iter().filter_map(|key| {
        Some(ConfigKey {
            name: key.broker_name?,
            ..key
        })
    });
    defaults.chain(BROKER_ONLY)
}

/// Fails if groups have no config `name`, or if it does not allow `value`.
pub fn check_group_config(name: &str, value: &str) -> Result<(), ConfigError> {
    let key = GROUP
        .iter()
        .find(|key| key.name == name)
        .ok_or_else(|| ConfigError::Unknown {
            noun: "group config",
            name: name.to_owned(),
            nearest: closest_match(name, GROUP.iter().map(|key| key.name)),
        })?;
    key.check(value)
}

/// The configs that apply to one group.
#[derive(Debug, Clone, Copy)]
pub struct GroupConfigs<'a> {
    pub own: Option<&'a BTreeMap<String, String>>,
    pub settings: &'a Settings,
}

impl GroupConfigs<'_> {
    pub fn heartbeat_interval(self) -> Duration {
        self.millis(&HEARTBEAT_INTERVAL)
    }

    pub fn session_timeout(self) -> Duration {
        self.millis(&SESSION_TIMEOUT)
    }

    fn millis(self, key: &ConfigKey) -> Duration {
        let Text(default) = key.default else {
            unreachable!("group configs have constant defaults")
        };
        let millis = self
            .own
            .and_then(|own| own.get(key.name))
            .or_else(|| self.settings.get(key.broker_name?))
            .map_or(default, String::as_str)
            .parse();
        Duration::from_millis(millis.unwrap_or_default())
    }
}

impl Settings {
    /// Whether clients may use ConsumerGroupHeartbeat (KIP-848).
    pub fn has_consumer_protocol(&self) -> bool {
        self.get("group.coordinator.rebalance.protocols")
            .is_none_or(|protocols| protocols.contains("consumer"))
    }

    /// The names of the coordinator's assignors, the default first.
    pub fn assignors(&self) -> impl Iterator<Item = &str> {
        self.get("group.consumer.assignors")
            .map_or(ASSIGNORS, String::as_str)
            .split(',')
            .map(str::trim)
    }

    /// Maximum number of members of a group that uses the protocol of KIP-848.
    pub fn consumer_group_max_size(&self) -> usize {
        self.at_most("group.consumer.max.size", defaults::MAX_GROUP_MEMBERS)
    }
}
