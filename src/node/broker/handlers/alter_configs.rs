//! AlterConfigs (33): replaces all configs of topics and brokers (KIP-133, KIP-226).
//!
//! Also has what this API shares with IncrementalAlterConfigs (44).

use std::collections::BTreeMap;

use chronik_model::{NodeId, TopicId, configs};
use chronik_protocol::topic::{SCHEMAS_TOPIC, check_name};
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::AlterableConfig;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;

use super::checks::{duplicates, find_topic};
use super::describe_configs::{BROKER, GROUP, TOPIC, check_group, find_broker};
use super::view::ClusterView;
use super::{HandlerContext, text};
use crate::cluster::{ApiError, alter_configs, commit_command};
use crate::metadata::{Command, ConfigChange};

/// The change of one resource, in a request of either API.
pub(crate) struct ResourceChange<'a> {
    pub resource_type: i8,
    pub name: &'a str,
    /// An error if the request has invalid configs.
    pub change: Result<ConfigChange, ApiError>,
}

pub(crate) struct AlterRequest<'a> {
    pub resources: Vec<ResourceChange<'a>>,
    pub validate_only: bool,
}

/// Handles AlterConfigs: replaces the configs of topics or brokers. Each resource has its own result.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = request.resources.iter().map(|resource| ResourceChange {
        resource_type: resource.resource_type,
        name: &resource.resource_name,
        change: replacement(resource.resource_type, &resource.configs),
    });
    let changes = AlterRequest {
        resources: resources.collect(),
        validate_only: request.validate_only,
    };
    respond(request, alter(cx, changes).await)
}

/// Validates config changes and, unless `validate_only` is set, commits them. Returns one result per resource, in
/// order. A resource fails if it is unknown, or if its change is invalid or not committed in time.
pub(crate) async fn alter(
    cx: &HandlerContext,
    request: AlterRequest<'_>,
) -> Vec<Result<(), ApiError>> {
    // Another node may have just created a topic. If the barrier fails, the change fails as well.
    let _ = cx.cluster.read_barrier().await;
    let plans = plan(&ClusterView::of(&cx.cluster), request.resources).into_iter();
    if request.validate_only {
        return plans.map(|plan| plan.map(drop)).collect();
    }
    let alter = |plan: Result<(Resource, ConfigChange), ApiError>| async move {
        match plan? {
            (Resource::Topic(topic), change) => alter_configs(&cx.cluster, topic, change).await,
            (Resource::Broker(broker), change) => {
                commit_command(&cx.cluster, Command::AlterBrokerConfigs { broker, change }).await
            }
            (Resource::Group(group), change) => {
                commit_command(&cx.cluster, Command::AlterGroupConfigs { group, change }).await
            }
        }
    };
    join_all(plans.map(alter)).await
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Resource {
    Group(String),
    Topic(TopicId),
    /// `ALL_BROKERS` for all brokers.
    Broker(NodeId),
}

/// For each resource, the change to make.
fn plan(
    view: &ClusterView<'_>,
    resources: Vec<ResourceChange<'_>>,
) -> Vec<Result<(Resource, ConfigChange), ApiError>> {
    let repeated = duplicates(
        resources
            .iter()
            .map(|resource| (resource.resource_type, resource.name)),
    );
    let plan = |resource: ResourceChange<'_>| {
        if repeated.contains(&(resource.resource_type, resource.name)) {
            let message = "the request names this resource more than once";
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
        Ok((find(view, &resource)?, resource.change?))
    };
    resources.into_iter().map(plan).collect()
}

fn find(view: &ClusterView<'_>, resource: &ResourceChange<'_>) -> Result<Resource, ApiError> {
    match resource.resource_type {
        TOPIC if resource.name == SCHEMAS_TOPIC => {
            let message =
                "the topic of the Schema Registry cannot be changed, because it must keep every id";
            Err(ApiError::new(ResponseError::PolicyViolation, message))
        }
        TOPIC => {
            let invalid = |why| ApiError::new(ResponseError::InvalidTopicException, why);
            check_name(resource.name).map_err(invalid)?;
            Ok(Resource::Topic(find_topic(&view.image, resource.name)?.id))
        }
        BROKER => find_broker(view.spec, resource.name).map(Resource::Broker),
        GROUP => check_group(resource.name).map(|()| Resource::Group(resource.name.to_owned())),
        other => {
            let message = format!(
                "configs of resource type {other} are not supported: use 2 (topic), 4 (broker) or 32 (group)"
            );
            Err(ApiError::new(ResponseError::InvalidRequest, message))
        }
    }
}

fn replacement(kind: i8, configs: &[AlterableConfig]) -> Result<ConfigChange, ApiError> {
    check_names(configs.iter().map(|config| &*config.name))?;
    let config = |config: &AlterableConfig| {
        let value = checked_value(kind, &config.name, config.value.as_ref())?;
        Ok((config.name.to_string(), value))
    };
    let configs: Result<BTreeMap<_, _>, ApiError> = configs.iter().map(config).collect();
    configs.map(ConfigChange::Replace)
}

/// Fails with `InvalidRequest` if a request names a config of a resource more than once.
pub(crate) fn check_names<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), ApiError> {
    match duplicates(names).first() {
        None => Ok(()),
        Some(name) => {
            let message = format!("the request has more than one value for {name}");
            Err(ApiError::new(ResponseError::InvalidRequest, message))
        }
    }
}

/// Returns `value` if it is valid for the config `name`. `resource_type` is Kafka's code for a broker or a topic. Fails
/// with `InvalidRequest` for a null value or an invalid broker config, and with `InvalidConfig` for an invalid topic
/// config.
pub(crate) fn checked_value(
    resource_type: i8,
    name: &str,
    value: Option<&StrBytes>,
) -> Result<String, ApiError> {
    let value = required_value(name, value)?;
    let (checked, code) = match resource_type {
        BROKER => (
            configs::check_broker_config(name, &value).map(drop),
            ResponseError::InvalidRequest,
        ),
        GROUP => (
            configs::check_group_config(name, &value),
            ResponseError::InvalidConfig,
        ),
        _ => (
            configs::check_topic_config(name, &value).map(drop),
            ResponseError::InvalidConfig,
        ),
    };
    checked.map_err(|error| ApiError::new(code, error.to_string()))?;
    Ok(value)
}

/// Returns `value`, the value of the config `name`, as a string. Fails with `InvalidRequest` if it is null.
pub(crate) fn required_value(name: &str, value: Option<&StrBytes>) -> Result<String, ApiError> {
    value.map(ToString::to_string).ok_or_else(|| {
        let message = format!("{name}: this operation needs a value");
        ApiError::new(ResponseError::InvalidRequest, message)
    })
}

fn respond(
    request: &AlterConfigsRequest,
    answers: Vec<Result<(), ApiError>>,
) -> AlterConfigsResponse {
    let responses = request
        .resources
        .iter()
        .zip(answers)
        .map(|(resource, answer)| {
            let response = AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            match answer {
                Ok(()) => response.with_error_message(None),
                Err(error) => response
                    .with_error_code(error.code.code())
                    .with_error_message(Some(text(error.message))),
            }
        });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn config(name: &str, value: Option<&str>) -> AlterableConfig {
        AlterableConfig::default()
            .with_name(text(name))
            .with_value(value.map(text))
    }

    fn resource(resource_type: i8, name: &str) -> ResourceChange<'_> {
        ResourceChange {
            resource_type,
            name,
            change: Ok(ConfigChange::Replace(BTreeMap::new())),
        }
    }

    fn codes(resources: Vec<ResourceChange<'_>>) -> Vec<i16> {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        plan(&fixture.view(), resources)
            .into_iter()
            .map(|plan| plan.map_or_else(|error| error.code.code(), |_| 0))
            .collect()
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        let resource = |name| {
            AlterConfigsResource::default()
                .with_resource_type(TOPIC)
                .with_resource_name(text(name))
        };
        let request =
            AlterConfigsRequest::default().with_resources(vec![resource("a"), resource("b")]);
        encodes_at_all_versions(ApiKey::AlterConfigs, |_| {
            let error = ApiError::new(ResponseError::InvalidConfig, "words");
            let answer = respond(&request, vec![Ok(()), Err(error)]);
            vec![ResponseKind::AlterConfigs(answer)]
        });
    }

    #[test]
    fn alter_configs_rejects_an_unknown_topic_or_broker() {
        let invalid = ApiError::new(ResponseError::InvalidConfig, "words");
        let invalid = ResourceChange {
            change: Err(invalid),
            ..resource(TOPIC, "a")
        };
        assert_eq!(codes(vec![resource(TOPIC, "a")]), [0]);
        assert_eq!(codes(vec![invalid]), [40]);
        let others = vec![
            resource(TOPIC, "b"),
            resource(TOPIC, ""),
            resource(BROKER, "9"),
            resource(8, "1"),
        ];
        assert_eq!(codes(others), [3, 17, 42, 42]);
        let brokers = vec![resource(BROKER, "1"), resource(BROKER, "")];
        assert_eq!(codes(brokers), [0, 0]);
        let twice = vec![resource(TOPIC, "a"), resource(TOPIC, "a")];
        assert_eq!(codes(twice), [42, 42]);
    }

    #[test]
    fn altering_a_broker_config_rejects_read_only_keys_and_invalid_values() {
        let code = |name, value| {
            let checked = checked_value(BROKER, name, Some(&text(value)));
            checked.map_or_else(|error| error.code.code(), |_| 0)
        };
        assert_eq!(code("log.retention.ms", "5"), 0);
        assert_eq!(code("log.cleaner.threads", "2"), 0);
        assert_eq!(code("log.segment.bytes", "5"), 42);
        assert_eq!(code("node.id", "7"), 42);
        assert_eq!(code("num.partitions", "7"), 42);
    }

    #[test]
    fn alter_configs_replaces_all_configs_and_rejects_invalid_ones() {
        let valid = [config("retention.ms", Some("5"))];
        let all = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
        assert_eq!(replacement(TOPIC, &valid), Ok(ConfigChange::Replace(all)));
        let code =
            |configs: &[AlterableConfig]| replacement(TOPIC, configs).unwrap_err().code.code();
        assert_eq!(code(&[config("retention.ms", Some("x"))]), 40);
        assert_eq!(code(&[config("no.such", Some("5"))]), 40);
        assert_eq!(code(&[config("retention.ms", None)]), 42);
        let twice = [valid[0].clone(), valid[0].clone()];
        assert_eq!(code(&twice), 42);
    }
}
