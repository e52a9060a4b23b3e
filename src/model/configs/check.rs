//! Decides whether a value of a config is applied, accepted without effect, or refused.

use super::unapplied_table::{SECURITY_TABLE, UNAPPLIED_BROKER, UNAPPLIED_TOPIC, UnappliedConfigs};
use super::{ConfigKey, TOPIC, broker_key, broker_keys};
use crate::closest_match;

/// What the broker does with a value that it accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigEffect {
    Applied,
    /// Applied up to this many bytes, which is less than the value.
    Capped(usize),
    /// Accepted without an effect. The text tells the user why.
    Ignored(&'static str),
}

impl ConfigEffect {
    /// A sentence that tells the user why the config `name` does less than in Kafka; `None` if it is applied in full.
    pub fn note(self, name: &str) -> Option<String> {
        match self {
            Self::Applied => None,
            Self::Capped(bytes) => {
                Some(format!("{name} is applied only up to {} MiB", bytes >> 20))
            }
            Self::Ignored(reason) => Some(format!("{name} has no effect here: {reason}")),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("unknown {noun} {name:?}{}", nearest.map_or_default(|nearest| format!("; did you mean {nearest}?")))]
    Unknown {
        noun: &'static str,
        name: String,
        nearest: Option<&'static str>,
    },
    /// The message lacks the value, which may be a password.
    #[error("cannot set {name}: {reason}")]
    Unsupported { name: String, reason: &'static str },
    #[error("{0} cannot be changed while the broker runs")]
    NotDynamic(String),
    #[error("{name}={value}: expected {expected}")]
    Value {
        name: &'static str,
        value: String,
        expected: String,
    },
}

/// Validates a static broker config, such as one from `--set`, and returns whether the broker would apply, cap or
/// ignore the value. Fails if the config is unknown or unsupported, or if the value is not allowed.
pub fn check_setting(name: &str, value: &str) -> Result<ConfigEffect, ConfigError> {
    ConfigTable::of_brokers().check(name, value)
}

/// Checks a broker config that is changed while the broker runs. Fails if the config is unknown or not
/// dynamic, or if the value is not allowed.
pub fn check_broker_config(name: &str, value: &str) -> Result<ConfigEffect, ConfigError> {
    if !broker_key(name).is_some_and(|key| key.is_dynamic) {
        return Err(ConfigError::NotDynamic(name.to_owned()));
    }
    check_setting(name, value)
}

/// Validates `value` for the topic config `name`, and returns whether the broker applies, caps or ignores the value.
/// Fails if the config is unknown or the value is invalid; the error says what is allowed.
pub fn check_topic_config(name: &str, value: &str) -> Result<ConfigEffect, ConfigError> {
    ConfigTable::of_topics().check(name, value)
}

/// All configs of brokers, or all of topics.
pub(super) struct ConfigTable {
    noun: &'static str,
    pub described: Vec<ConfigKey>,
    pub unapplied: &'static [UnappliedConfigs],
}

impl ConfigTable {
    pub(super) fn of_brokers() -> Self {
        Self {
            noun: "setting",
            described: broker_keys().collect(),
            unapplied: UNAPPLIED_BROKER,
        }
    }

    pub(super) fn of_topics() -> Self {
        Self {
            noun: "topic config",
            described: TOPIC.to_vec(),
            unapplied: UNAPPLIED_TOPIC,
        }
    }

    fn check(&self, name: &str, value: &str) -> Result<ConfigEffect, ConfigError> {
        if let Some(key) = self.described.iter().find(|key| key.name == name) {
            key.check(value)?;
            return Ok(match key.effect {
                ConfigEffect::Capped(limit)
                    if value.parse().is_ok_and(|bytes: usize| bytes <= limit) =>
                {
                    ConfigEffect::Applied
                }
                effect => effect,
            });
        }
        match self.unapplied.iter().find(|row| row.contains(name)) {
            Some(row) if row.accepted.accepts(value) => Ok(ConfigEffect::Ignored(row.reason)),
            Some(row) => Err(ConfigError::Unsupported {
                name: name.to_owned(),
                reason: match row.accepted {
                    super::AllowedValues::Plaintext => SECURITY_TABLE,
                    _ => row.reason,
                },
            }),
            None => Err(ConfigError::Unknown {
                noun: self.noun,
                name: name.to_owned(),
                nearest: self.nearest(name),
            }),
        }
    }

    fn nearest(&self, name: &str) -> Option<&'static str> {
        let others = self.unapplied.iter().flat_map(|row| row.names.split(' '));
        let names = self.described.iter().map(|key| key.name).chain(others);
        closest_match(name, names)
    }
}
