//! Topic and broker configs: Kafka's names, types, defaults and allowed values.
//!
//! This module describes configs and finds the value that applies and its source. It does not store
//! the values: topic configs and the dynamic configs of brokers are in the metadata group, settings
//! in the cluster's spec. docs/settings.md is generated from its tables.

mod broker_table;
mod check;
mod group_table;
mod topic_configs;
mod topic_table;
mod unapplied_table;

use std::collections::BTreeMap;

pub use broker_table::BROKER;
pub use check::{
    ConfigEffect, ConfigError, check_broker_config, check_setting, check_topic_config,
};
pub use group_table::{GROUP, GroupConfigs, check_group_config};
pub use topic_configs::TopicConfigs;
pub use topic_table::TOPIC;

use super::broker_ids::InvalidBrokerIds;
use super::{BrokerIds, HostPort, Settings};

/// Maximum bytes of records in a Fetch response; only its first batch may exceed this. Smaller than
/// Kafka's 55 MiB, because all consumers on a laptop share the memory for responses.
pub const FETCH_MAX_BYTES: usize = 16 << 20;

/// The type of a config in `DescribeConfigs` responses, with its number in the protocol (KIP-569).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigType {
    Boolean = 1,
    String = 2,
    /// 32 bits.
    Int = 3,
    /// 64 bits.
    Long = 5,
    Double = 6,
    /// Comma-separated words.
    List = 7,
}

impl ConfigType {
    /// The `config_type` number in a `DescribeConfigs` response.
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// The source of a value in `DescribeConfigs` responses, with its number in the protocol (KIP-226).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigSource {
    Topic = 1,
    /// Set for one broker while it runs.
    DynamicBroker = 2,
    /// Set for all brokers while they run.
    DynamicDefault = 3,
    /// Set with `--set` when the cluster was created.
    Static = 4,
    Default = 5,
    Group = 8,
}

impl ConfigSource {
    /// The `config_source` number in a `DescribeConfigs` response.
    pub fn code(self) -> i8 {
        self as i8
    }
}

#[derive(Debug, Clone, Copy)]
pub enum AllowedValues {
    Boolean,
    OneOf(&'static [&'static str]),
    ListOf(&'static [&'static str]),
    Between(i64, i64),
    Fraction,
    #[cfg(feature = "planted-bugs")]
    PlantedBug,
    /// Listeners or protocols without SASL and TLS.
    Plaintext,
    BrokerIds,
    Host,
    /// Principals, separated by semicolons.
    Principals,
    Anything,
}

impl AllowedValues {
    pub fn accepts(self, value: &str) -> bool {
        match self {
            Self::Boolean => ["true", "false"]
                .iter()
                .any(|word| value.eq_ignore_ascii_case(word)),
            Self::OneOf([flag @ ("true" | "false")]) => value.eq_ignore_ascii_case(flag),
            Self::OneOf(words) => words.contains(&value),
            Self::ListOf(words) => {
                value.is_empty() || value.split(',').all(|word| words.contains(&word.trim()))
            }
            Self::Between(low, high) => value
                .parse::<i64>()
                .is_ok_and(|number| (low..=high).contains(&number)),
            Self::Fraction => value
                .parse::<f64>()
                .is_ok_and(|number| (0.0..=1.0).contains(&number)),
            #[cfg(feature = "planted-bugs")]
            Self::PlantedBug => super::Bug::from_name(value).is_some(),
            Self::Plaintext => !(value.contains("SASL") || value.contains("SSL")),
            Self::BrokerIds => value.parse::<BrokerIds>().is_ok(),
            Self::Host => HostPort::is_host(value),
            Self::Principals => value
                .split(';')
                .all(|user| user.trim().is_empty() || user.contains(':')),
            Self::Anything => true,
        }
    }

    /// Describes the allowed values for an error message, such as "true or false".
    pub(crate) fn in_words(self) -> String {
        match self {
            Self::Boolean => "true or false".to_owned(),
            Self::OneOf([word]) => format!("{word} (the only supported value)"),
            Self::OneOf(words) => words.join(" or "),
            Self::ListOf(words) => format!("a list of {}", words.join(", ")),
            Self::Between(low, i64::MAX) => format!("a number, at least {low}"),
            Self::Between(low, high) => format!("a number from {low} to {high}"),
            Self::Fraction => "a fraction from 0 to 1".to_owned(),
            #[cfg(feature = "planted-bugs")]
            Self::PlantedBug => format!("a planted bug: {}", super::Bug::names().join(", ")),
            Self::Plaintext => "without SASL and SSL".to_owned(),
            Self::BrokerIds => InvalidBrokerIds.to_string(),
            Self::Host => "a host name or an IPv4 address".to_owned(),
            Self::Principals => "principals, as in User:admin;User:ANONYMOUS".to_owned(),
            Self::Anything => "any text".to_owned(),
        }
    }
}

/// The values from which defaults are computed.
#[derive(Debug, Clone, Copy)]
pub struct DefaultValueInputs<'a> {
    pub settings: &'a Settings,
    pub nodes: usize,
    /// Replication factor of the topic. For broker configs, which have no topic, that of a new
    /// topic.
    pub replicas: usize,
}

#[derive(Debug, Clone, Copy)]
enum DefaultValue {
    Text(&'static str),
    Computed(fn(&DefaultValueInputs<'_>) -> String),
}

#[derive(Debug, Clone, Copy)]
pub struct ConfigKey {
    /// Kafka's name, or our own name for a config that Kafka does not have.
    pub name: &'static str,
    pub kind: ConfigType,
    documentation: &'static str,
    /// The broker config that sets the default of this topic config; `None` if there is none.
    pub broker_name: Option<&'static str>,
    /// Whether the broker config has a default itself.
    has_broker_default: bool,
    /// Whether the config of a broker can be changed while it runs.
    pub is_dynamic: bool,
    takes: AllowedValues,
    /// The values of the broker config that sets the default of this topic config.
    broker_takes: AllowedValues,
    effect: ConfigEffect,
    default: DefaultValue,
}

impl ConfigKey {
    const fn new(
        name: &'static str,
        (kind, takes): (ConfigType, AllowedValues),
        default: DefaultValue,
        documentation: &'static str,
    ) -> Self {
        Self {
            name,
            kind,
            documentation,
            broker_name: None,
            has_broker_default: false,
            is_dynamic: false,
            takes,
            broker_takes: takes,
            effect: ConfigEffect::Applied,
            default,
        }
    }

    const fn defaulting_to(mut self, broker_name: &'static str) -> Self {
        self.has_broker_default = true;
        self.defaulting_if_set(broker_name)
    }

    const fn defaulting_if_set(mut self, broker_name: &'static str) -> Self {
        self.broker_name = Some(broker_name);
        self
    }

    const fn between(mut self, low: i64, high: i64) -> Self {
        self.takes = AllowedValues::Between(low, high);
        self
    }

    const fn on_brokers_between(mut self, low: i64, high: i64) -> Self {
        self.broker_takes = AllowedValues::Between(low, high);
        self
    }

    const fn capped_at(mut self, bytes: usize) -> Self {
        self.effect = ConfigEffect::Capped(bytes);
        self
    }

    /// The documentation must be the reason.
    const fn ignored(mut self) -> Self {
        self.effect = ConfigEffect::Ignored(self.documentation);
        self
    }

    /// Returns this config's help text, including any cap on its effective value. For a config that the broker ignores,
    /// returns the reason instead.
    pub fn description(&self) -> String {
        match self.effect {
            ConfigEffect::Applied => self.documentation.to_owned(),
            ConfigEffect::Capped(bytes) => {
                format!("{} Applied up to {} MiB.", self.documentation, bytes >> 20)
            }
            ConfigEffect::Ignored(reason) => format!("Accepted but ignored: {reason}."),
        }
    }

    const fn dynamic(mut self) -> Self {
        self.is_dynamic = true;
        self
    }

    /// The broker config that sets the default of this topic config. As in Kafka, it is dynamic.
    fn of_brokers(&self) -> Option<Self> {
        let name = self.broker_name?;
        let own = Self {
            name,
            takes: self.broker_takes,
            ..*self
        };
        Some(own.dynamic())
    }

    /// Returns this config's value for topics that do not set it. Some defaults are computed from `inputs`: the
    /// cluster's settings, its node count and the replication factor.
    pub fn default_value(&self, inputs: &DefaultValueInputs<'_>) -> String {
        match self.default {
            DefaultValue::Text(text) => inputs
                .settings
                .get(self.broker_name.unwrap_or(self.name))
                .map_or(text, String::as_str)
                .to_owned(),
            DefaultValue::Computed(compute) => compute(inputs),
        }
    }

    /// The default of a config whose value is a list; `None` for all other configs.
    pub fn list_default(&self) -> Option<&'static str> {
        match (self.kind, self.default) {
            (ConfigType::List, DefaultValue::Text(default)) => Some(default),
            _ => None,
        }
    }

    /// Checks that this config accepts `value`. If not, the error describes the allowed values.
    pub fn check(&self, value: &str) -> Result<(), ConfigError> {
        if self.takes.accepts(value) {
            return Ok(());
        }
        let why = match self.takes {
            AllowedValues::OneOf([_]) => format!(". {}", self.documentation),
            _ => String::new(),
        };
        Err(ConfigError::Value {
            name: self.name,
            value: value.to_owned(),
            expected: format!("{}{why}", self.takes.in_words()),
        })
    }
}

/// The definition of a topic config; `None` for an unknown name.
pub fn topic_key(name: &str) -> Option<&'static ConfigKey> {
    TOPIC.iter().find(|key| key.name == name)
}

/// All broker configs: the defaults of topic configs, and those that only brokers have.
pub fn broker_keys() -> impl Iterator<Item = ConfigKey> {
    let defaults = TOPIC.iter().filter_map(ConfigKey::of_brokers);
    defaults
        .chain(BROKER.iter().copied())
        .chain(group_table::broker_keys())
}

/// The definition of a broker config; `None` for an unknown name.
pub fn broker_key(name: &str) -> Option<ConfigKey> {
    broker_keys().find(|key| key.name == name)
}

/// The configs that were set for brokers while they run.
#[derive(Debug, Clone, Copy, Default)]
pub struct DynamicConfigs<'a> {
    /// Set for one broker.
    pub broker: Option<&'a BTreeMap<String, String>>,
    /// Set for all brokers.
    pub all: Option<&'a BTreeMap<String, String>>,
}

impl<'a> DynamicConfigs<'a> {
    /// The value that was set at runtime for the boolean broker config `name`; `None` if there is no such value.
    pub fn flag(self, name: &str) -> Option<bool> {
        self.values(name)
            .next()
            .map(|(_, value)| value.eq_ignore_ascii_case("true"))
    }

    fn values(self, name: &str) -> impl Iterator<Item = (ConfigSource, &'a String)> {
        let value = |configs: Option<&'a BTreeMap<String, String>>| configs?.get(name);
        let broker = value(self.broker).map(|value| (ConfigSource::DynamicBroker, value));
        let all = value(self.all).map(|value| (ConfigSource::DynamicDefault, value));
        broker.into_iter().chain(all)
    }
}

/// A config's value and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigValue {
    /// The config's name at this source: a topic's `retention.ms` is a broker's `log.retention.ms`.
    pub name: &'static str,
    pub value: String,
    pub source: ConfigSource,
}

/// The places where configs are set, highest priority first.
#[derive(Debug, Clone, Copy)]
pub struct ConfigLayers<'a> {
    /// The own configs of the topic or group; `None` for broker configs.
    pub topic: Option<&'a BTreeMap<String, String>>,
    pub dynamic: DynamicConfigs<'a>,
    pub scope: DefaultValueInputs<'a>,
}

impl ConfigLayers<'_> {
    /// The values of a config, highest priority first. The first one applies.
    pub fn values(&self, key: &ConfigKey) -> Vec<ConfigValue> {
        let broker_name = match self.topic {
            Some(_) => key.broker_name,
            None => Some(key.name),
        };
        let topic = self
            .topic
            .and_then(|configs| configs.get(key.name))
            .map(|value| ConfigValue {
                name: key.name,
                value: if key.kind == ConfigType::Boolean {
                    value.to_lowercase()
                } else {
                    value.clone()
                },
                source: if topic_key(key.name).is_some() {
                    ConfigSource::Topic
                } else {
                    ConfigSource::Group
                },
            });
        let dynamic = broker_name.into_iter().flat_map(|name| {
            self.dynamic
                .values(name)
                .map(move |(source, value)| ConfigValue {
                    name,
                    value: value.clone(),
                    source,
                })
        });
        let setting = self.setting(key, broker_name.unwrap_or(key.name));
        topic.into_iter().chain(dynamic).chain([setting]).collect()
    }

    /// Returns the value of the config `key` at each level that sets it, such as the topic, the broker or the default.
    /// DescribeConfigs responses call these values synonyms (KIP-226).
    pub fn synonyms(&self, key: &ConfigKey) -> Vec<ConfigValue> {
        let mut values = self.values(key);
        let has_default = self.topic.is_none() || key.has_broker_default;
        values.retain(|value| has_default || value.source != ConfigSource::Default);
        values
    }

    fn setting(&self, key: &ConfigKey, name: &'static str) -> ConfigValue {
        let is_set = self.scope.settings.iter().any(|(set, _)| set == name);
        ConfigValue {
            name,
            value: key.default_value(&self.scope),
            source: if is_set {
                ConfigSource::Static
            } else {
                ConfigSource::Default
            },
        }
    }
}

#[cfg(test)]
mod tests;
