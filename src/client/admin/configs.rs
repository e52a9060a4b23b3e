//! Reads the configs of a topic.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::protocol::StrBytes;

use super::Admin;
use crate::error::CallError;

pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic,
    /// Set for the broker, or for all brokers, while they run.
    DynamicBroker,
    /// Set before the broker started.
    Broker,
    Default,
    /// A source that this client does not know.
    Other(i8),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` when the broker hides the value.
    pub value: Option<String>,
    pub source: ConfigSource,
}

impl Admin {
    /// All config values of a topic, sorted by name. Fails if no valid response arrives or the broker returns
    /// an error code.
    pub async fn topic_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>, CallError> {
        self.configs(TOPIC, topic).await
    }

    pub(super) async fn configs(
        &self,
        resource_type: i8,
        name: &str,
    ) -> Result<Vec<ConfigEntry>, CallError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(StrBytes::from_string(name.to_owned()))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let described = self.only(self.call(request).await?.results)?;
        self.check(described.error_code, described.error_message.as_ref())?;
        let mut entries: Vec<ConfigEntry> = described.configs.into_iter().map(entry).collect();
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(entries)
    }
}

fn entry(config: DescribeConfigsResourceResult) -> ConfigEntry {
    ConfigEntry {
        name: config.name.to_string(),
        value: config.value.map(|value| value.to_string()),
        source: match config.config_source {
            1 => ConfigSource::Topic,
            2 | 3 => ConfigSource::DynamicBroker,
            4 => ConfigSource::Broker,
            5 => ConfigSource::Default,
            other => ConfigSource::Other(other),
        },
    }
}
