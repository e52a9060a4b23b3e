//! IncrementalAlterConfigs (44): changes single configs of topics and brokers (KIP-339).

use std::collections::BTreeMap;

use chronik_model::configs;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::alter_configs::{
    AlterRequest, ResourceChange, alter, check_names, checked_value, required_value,
};
use super::{HandlerContext, text};
use crate::cluster::ApiError;
use crate::metadata::{ConfigChange, ConfigOperation, ListChange};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Handles IncrementalAlterConfigs (KIP-339): changes the named configs of topics or brokers, and keeps their other
/// configs. Failures are reported as an error code per topic or broker.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let resources = request.resources.iter().map(|resource| ResourceChange {
        resource_type: resource.resource_type,
        name: &resource.resource_name,
        change: operations(resource.resource_type, &resource.configs),
    });
    let changes = AlterRequest {
        resources: resources.collect(),
        validate_only: request.validate_only,
    };
    respond(request, alter(cx, changes).await)
}

fn operations(kind: i8, configs: &[AlterableConfig]) -> Result<ConfigChange, ApiError> {
    check_names(configs.iter().map(|config| &*config.name))?;
    let operation =
        |config: &AlterableConfig| Ok((config.name.to_string(), operation(kind, config)?));
    let operations: Result<BTreeMap<_, _>, ApiError> = configs.iter().map(operation).collect();
    operations.map(ConfigChange::Incremental)
}

/// Like Apache Kafka, accepts any name to delete and any words to subtract.
fn operation(kind: i8, config: &AlterableConfig) -> Result<ConfigOperation, ApiError> {
    let value = || checked_value(kind, &config.name, config.value.as_ref());
    match config.config_operation {
        SET => Ok(ConfigOperation::Set(value()?)),
        DELETE => Ok(ConfigOperation::Delete),
        APPEND => Ok(ConfigOperation::Append(list_change(config, value()?)?)),
        SUBTRACT => {
            let words = required_value(&config.name, config.value.as_ref())?;
            Ok(ConfigOperation::Subtract(list_change(config, words)?))
        }
        other => {
            let message = format!(
                "unknown operation {other}: use 0 (SET), 1 (DELETE), 2 (APPEND) or 3 (SUBTRACT)"
            );
            Err(ApiError::new(ResponseError::InvalidRequest, message))
        }
    }
}

fn list_change(config: &AlterableConfig, words: String) -> Result<ListChange, ApiError> {
    let key = configs::topic_key(&config.name)
        .copied()
        .or_else(|| configs::broker_key(&config.name));
    let default = key.and_then(|key| key.list_default()).ok_or_else(|| {
        let message = format!(
            "{}: only a list can be appended to or subtracted from",
            &*config.name
        );
        ApiError::new(ResponseError::InvalidConfig, message)
    })?;
    let default = default.to_owned();
    Ok(ListChange { words, default })
}

fn respond(
    request: &IncrementalAlterConfigsRequest,
    answers: Vec<Result<(), ApiError>>,
) -> IncrementalAlterConfigsResponse {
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
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::describe_configs::TOPIC;
    use super::super::fixture::encodes_at_all_versions;
    use super::*;

    fn config(name: &str, operation: i8, value: Option<&str>) -> AlterableConfig {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(operation)
            .with_value(value.map(text))
    }

    fn refused(config: AlterableConfig) -> i16 {
        operations(TOPIC, &[config]).unwrap_err().code.code()
    }

    #[test]
    fn the_incremental_alter_configs_response_can_be_encoded_in_every_api_version() {
        let resource = AlterConfigsResource::default().with_resource_name(text("a"));
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource.clone(), resource]);
        encodes_at_all_versions(ApiKey::IncrementalAlterConfigs, |_| {
            let error = ApiError::new(ResponseError::InvalidConfig, "words");
            let answer = respond(&request, vec![Ok(()), Err(error)]);
            vec![ResponseKind::IncrementalAlterConfigs(answer)]
        });
    }

    #[test]
    fn incremental_alter_configs_rejects_invalid_operations() {
        let list = |words: &str| ListChange {
            words: words.to_owned(),
            default: "delete".to_owned(),
        };
        for (config, expected) in [
            (
                config("retention.ms", SET, Some("5")),
                ConfigOperation::Set("5".to_owned()),
            ),
            (config("no.such", DELETE, None), ConfigOperation::Delete),
            (
                config("cleanup.policy", APPEND, Some("compact")),
                ConfigOperation::Append(list("compact")),
            ),
            (
                config("cleanup.policy", SUBTRACT, Some("other")),
                ConfigOperation::Subtract(list("other")),
            ),
        ] {
            assert_eq!(operation(TOPIC, &config), Ok(expected));
        }
        for (name, operation, value, code) in [
            ("retention.ms", SET, Some("soon"), 40),
            ("retention.ms", SET, None, 42),
            ("no.such", SET, Some("5"), 40),
            ("cleanup.policy", APPEND, Some("other"), 40),
            ("cleanup.policy", APPEND, None, 42),
            ("cleanup.policy", SUBTRACT, None, 42),
            ("retention.ms", APPEND, Some("5"), 40),
            ("retention.ms", SUBTRACT, Some("5"), 40),
            ("no.such", SUBTRACT, Some("5"), 40),
            ("retention.ms", 4, Some("5"), 42),
            ("retention.ms", -1, Some("5"), 42),
        ] {
            let config = config(name, operation, value);
            assert_eq!(refused(config.clone()), code, "{config:?}");
        }
    }

    #[test]
    fn a_request_that_alters_the_same_config_key_twice_is_rejected() {
        let set = config("retention.ms", SET, Some("5"));
        let delete = config("retention.ms", DELETE, None);
        assert_eq!(
            operations(TOPIC, &[set, delete]).unwrap_err().code.code(),
            42
        );
    }
}
