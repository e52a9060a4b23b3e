//! DescribeConfigs (32): every config of topics and brokers, with type, source and synonyms
//! (KIP-133, KIP-226, KIP-569).

use chronik_model::configs::{
    self, ConfigKey, ConfigLayers, ConfigSource, ConfigType, DefaultValueInputs,
};
use chronik_model::{NodeId, NodeSpec};
use chronik_protocol::topic::check_name;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::checks::find_topic;
use super::view::ClusterView;
use super::{HandlerContext, text};
use crate::cluster::ApiError;
use crate::metadata::ALL_BROKERS;

/// Resource types in requests.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const GROUP: i8 = 32;
/// The first version with types and documentation.
const TYPES: i16 = 3;

/// Handles DescribeConfigs: returns the configs of topics and brokers. Catches up with the committed metadata first; if
/// that fails, the response may be stale.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    // Without a majority, local state is the best available answer.
    if let Err(error) = cx.cluster.read_barrier().await {
        tracing::debug!(%error, "describing configs from local state, which may be stale");
    }
    respond(&ClusterView::of(&cx.cluster), version, request)
}

fn respond(
    view: &ClusterView<'_>,
    version: i16,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let form = RequestedParts {
        version,
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    let results = request.resources.iter().map(|resource| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        match describe(view, &form, resource) {
            Ok(configs) => result.with_error_message(None).with_configs(configs),
            Err(error) => result
                .with_error_code(error.code.code())
                .with_error_message(Some(text(error.message))),
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn describe(
    view: &ClusterView<'_>,
    form: &RequestedParts,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let mut entries = match resource.resource_type {
        TOPIC => topic(view, form, &resource.resource_name),
        GROUP => group(view, form, &resource.resource_name),
        BROKER => broker(view, form, &resource.resource_name),
        other => {
            let message =
                format!("unknown resource type {other}: use 2 (topic), 4 (broker) or 32 (group)");
            Err(ApiError::new(ResponseError::InvalidRequest, message))
        }
    }?;
    if let Some(keys) = &resource.configuration_keys
        && !keys.is_empty()
    {
        entries.retain(|entry| keys.contains(&entry.name));
    }
    Ok(entries)
}

fn topic(
    view: &ClusterView<'_>,
    form: &RequestedParts,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check_name(name).map_err(|why| ApiError::new(ResponseError::InvalidTopicException, why))?;
    let topic = find_topic(&view.image, name)?;
    let layers = ConfigLayers {
        topic: Some(&topic.configs),
        dynamic: view.image.dynamic_configs(view.spec.node),
        scope: DefaultValueInputs {
            settings: &view.spec.settings,
            nodes: view.spec.node_ids().len(),
            replicas: topic
                .partitions
                .first()
                .map_or(0, |first| first.replicas.len()),
        },
    };
    Ok(configs::TOPIC
        .iter()
        .map(|key| form.entry(key, &layers))
        .collect())
}

/// Fails if the name of a group in a config request is empty. The group need not exist.
pub(crate) fn check_group(name: &str) -> Result<(), ApiError> {
    if name.is_empty() {
        return Err(ApiError::new(
            ResponseError::InvalidRequest,
            "the group's name is empty",
        ));
    }
    Ok(())
}

fn group(
    view: &ClusterView<'_>,
    form: &RequestedParts,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check_group(name)?;
    let own = view
        .image
        .group_configs
        .get(name)
        .cloned()
        .unwrap_or_default();
    let layers = ConfigLayers {
        topic: Some(&own),
        dynamic: configs::DynamicConfigs::default(),
        scope: DefaultValueInputs {
            settings: &view.spec.settings,
            nodes: view.spec.node_ids().len(),
            replicas: 0,
        },
    };
    Ok(configs::GROUP
        .iter()
        .map(|key| form.entry(key, &layers))
        .collect())
}

/// Describes a broker. An empty name requests only the configs that were set for all brokers while
/// they run.
fn broker(
    view: &ClusterView<'_>,
    form: &RequestedParts,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let node = find_broker(view.spec, name)?;
    let nodes = view.spec.node_ids();
    let layers = ConfigLayers {
        topic: None,
        dynamic: view.image.dynamic_configs(node),
        scope: DefaultValueInputs {
            settings: &view.spec.settings,
            nodes: nodes.len(),
            replicas: view.spec.settings.replication_factor(nodes.len()),
        },
    };
    let entries = configs::broker_keys().map(|key| form.entry(&key, &layers));
    if node == ALL_BROKERS {
        let is_set = |entry: &DescribeConfigsResourceResult| {
            entry.config_source == ConfigSource::DynamicDefault.code()
        };
        return Ok(entries.filter(is_set).collect());
    }
    Ok(entries.chain(form.own(view, node)).collect())
}

/// Parses the resource name in a broker config request, such as `"2"`, into a node id. An empty name means the
/// cluster-wide default and returns `ALL_BROKERS`. Fails with `InvalidRequest` if the cluster has no such broker.
pub(crate) fn find_broker(spec: &NodeSpec, name: &str) -> Result<NodeId, ApiError> {
    if name.is_empty() {
        return Ok(ALL_BROKERS);
    }
    let node = name.parse().ok().and_then(|id| spec.node_of_broker(id));
    node.ok_or_else(|| {
        let message = format!(
            "there is no broker {name:?}: use one of {}",
            spec.broker_id_list()
        );
        ApiError::new(ResponseError::InvalidRequest, message)
    })
}

/// The parts of each config that the client requested.
struct RequestedParts {
    version: i16,
    synonyms: bool,
    documentation: bool,
}

impl RequestedParts {
    fn entry(&self, key: &ConfigKey, layers: &ConfigLayers<'_>) -> DescribeConfigsResourceResult {
        let effective = layers.values(key).swap_remove(0);
        let synonyms = layers
            .synonyms(key)
            .into_iter()
            .filter(|_| self.synonyms)
            .map(|value| {
                DescribeConfigsSynonym::default()
                    .with_name(text(value.name))
                    .with_value(Some(text(value.value)))
                    .with_source(value.source.code())
            });
        self.typed(key.kind, &key.description())
            .with_name(text(key.name))
            .with_value(Some(text(effective.value)))
            .with_config_source(effective.source.code())
            .with_read_only(layers.topic.is_none() && !key.is_dynamic)
            .with_synonyms(synonyms.collect())
    }

    fn typed(&self, kind: ConfigType, documentation: &str) -> DescribeConfigsResourceResult {
        let entry = DescribeConfigsResourceResult::default()
            .with_read_only(true)
            .with_documentation(None);
        if self.version < TYPES {
            return entry;
        }
        entry
            .with_config_type(kind.code())
            .with_documentation(self.documentation.then(|| text(documentation)))
    }

    /// The configs that differ between nodes.
    fn own(&self, view: &ClusterView<'_>, node: NodeId) -> Vec<DescribeConfigsResourceResult> {
        let listener = view.endpoint(node).map_or_default(|endpoint| {
            let protocol = view.spec.security.options.main.protocol();
            format!("{protocol}://{}:{}", &*endpoint.host, endpoint.port)
        });
        let id = view.broker_id(node).0.to_string();
        [
            (
                "advertised.listeners",
                ConfigType::String,
                listener.clone(),
                "The address for clients.",
            ),
            (
                "broker.id",
                ConfigType::Int,
                id.clone(),
                "This broker's id.",
            ),
            (
                "listeners",
                ConfigType::String,
                listener,
                "The address of this broker's listener.",
            ),
            ("node.id", ConfigType::Int, id, "This broker's id."),
        ]
        .into_iter()
        .map(|(name, kind, value, documentation)| {
            let synonym = DescribeConfigsSynonym::default()
                .with_name(text(name))
                .with_value(Some(text(&*value)))
                .with_source(ConfigSource::Static.code());
            self.typed(kind, documentation)
                .with_name(text(name))
                .with_value(Some(text(value)))
                .with_config_source(ConfigSource::Static.code())
                .with_synonyms(self.synonyms.then_some(synonym).into_iter().collect())
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn resource(kind: i8, name: &str) -> DescribeConfigsResource {
        DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(None)
    }

    fn describe_one(fixture: &Fixture, resource: DescribeConfigsResource) -> DescribeConfigsResult {
        let request = DescribeConfigsRequest::default()
            .with_include_synonyms(true)
            .with_include_documentation(true)
            .with_resources(vec![resource]);
        respond(&fixture.view(), 4, &request).results.remove(0)
    }

    fn find<'a>(
        result: &'a DescribeConfigsResult,
        name: &str,
    ) -> &'a DescribeConfigsResourceResult {
        result
            .configs
            .iter()
            .find(|entry| &*entry.name == name)
            .unwrap()
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        let resources = [
            resource(TOPIC, "a"),
            resource(TOPIC, "nope"),
            resource(BROKER, "1"),
            resource(BROKER, ""),
            resource(BROKER, "9"),
            resource(8, "x"),
        ];
        let request = DescribeConfigsRequest::default()
            .with_include_synonyms(true)
            .with_include_documentation(true)
            .with_resources(resources.into());
        encodes_at_all_versions(ApiKey::DescribeConfigs, |version| {
            let answer = respond(&fixture.view(), version, &request);
            vec![ResponseKind::DescribeConfigs(answer)]
        });
    }

    #[test]
    fn describe_configs_lists_every_topic_config_with_its_source_and_synonyms() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        fixture.config("a", "cleanup.policy", "compact");
        let result = describe_one(&fixture, resource(TOPIC, "a"));
        assert_eq!(result.configs.len(), configs::TOPIC.len());
        let policy = find(&result, "cleanup.policy");
        assert_eq!(policy.value.as_deref(), Some("compact"));
        assert_eq!((policy.config_source, policy.config_type), (1, 7));
        assert!(!policy.read_only && policy.documentation.is_some());
        let synonyms: Vec<_> = policy
            .synonyms
            .iter()
            .map(|synonym| (&*synonym.name, synonym.source))
            .collect();
        assert_eq!(synonyms, [("cleanup.policy", 1), ("log.cleanup.policy", 5)]);
    }

    #[test]
    fn describe_configs_for_a_broker_includes_topic_defaults_and_its_advertised_listener() {
        let result = describe_one(&Fixture::new(), resource(BROKER, "2"));
        let value = |name| find(&result, name).value.clone().unwrap().to_string();
        assert_eq!(value("default.replication.factor"), "3");
        assert_eq!(value("num.partitions"), "1");
        assert_eq!(value("log.retention.hours"), "168");
        assert_eq!(value("log.cleaner.backoff.ms"), "15000");
        assert_eq!(value("broker.id"), "2");
        assert_eq!(value("advertised.listeners"), "PLAINTEXT://127.0.0.1:9192");
        assert!(find(&result, "node.id").read_only);
        assert!(!find(&result, "log.retention.ms").read_only);
    }

    #[test]
    fn dynamic_broker_configs_are_listed_with_their_source() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        let set = |name: &str| BTreeMap::from([(name.to_owned(), "5".to_owned())]);
        let configs = [
            (ALL_BROKERS, set("log.retention.ms")),
            (NodeId(2), set("log.cleaner.threads")),
        ];
        fixture.image.broker_configs = configs.into();
        let all = describe_one(&fixture, resource(BROKER, ""));
        assert_eq!(all.configs.len(), 1);
        assert_eq!(find(&all, "log.retention.ms").config_source, 3);
        let second = describe_one(&fixture, resource(BROKER, "2"));
        assert_eq!(find(&second, "log.cleaner.threads").config_source, 2);
        let topic = describe_one(&fixture, resource(TOPIC, "a"));
        let retention = find(&topic, "retention.ms");
        assert_eq!(retention.value.as_deref(), Some("5"));
        assert_eq!(retention.synonyms.len(), 1, "{retention:?}");
    }

    #[test]
    fn only_the_requested_configs_are_described() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        let keys = vec![text("retention.ms"), text("no.such")];
        let requested = resource(TOPIC, "a").with_configuration_keys(Some(keys));
        let result = describe_one(&fixture, requested);
        assert_eq!(result.configs.len(), 1);
        assert_eq!(&*result.configs[0].name, "retention.ms");
    }

    #[test]
    fn describe_configs_returns_an_error_message_for_an_unknown_or_invalid_resource() {
        let fixture = Fixture::new();
        for (kind, name, code) in [
            (TOPIC, "b", 3),
            (TOPIC, "/", 17),
            (BROKER, "4", 42),
            (8, "", 42),
        ] {
            let result = describe_one(&fixture, resource(kind, name));
            assert_eq!(result.error_code, code, "{kind} {name:?}");
            assert!(result.error_message.is_some());
        }
        assert_eq!(describe_one(&fixture, resource(BROKER, "")).configs, []);
    }
}
