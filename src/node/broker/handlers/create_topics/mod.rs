//! CreateTopics (19): checks the request, then creates the topics in the metadata group.
//!
//! Each error says which value would be valid. The response is sent when every partition has a
//! leader that all live nodes know, so that the client can use the topic at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_model::configs::{self, ConfigLayers, DefaultValueInputs};
use chronik_model::{Limit, NodeId, NodeSpec};
use chronik_ports::report_limit;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

use super::checks::{check_new_name, check_replicas, duplicates};
use super::view::ClusterView;
use super::{HandlerContext, bounded_timeout, text};
use crate::cluster::{ApiError, CreateMode, NewTopic, create_topics};
use crate::metadata::{MetadataImage, TopicImage, fits_partition_limit, is_exempt_from_limit};

/// Requests the default number of partitions or replication factor (KIP-464).
const DEFAULT: i32 = -1;
/// The first version whose response has the topic's configs (KIP-525).
const CONFIGS: i16 = 5;

/// Handles CreateTopics: creates the requested topics, or only checks them if `validate_only` is set. Each topic
/// succeeds or fails on its own.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &CreateTopicsRequest,
) -> CreateTopicsResponse {
    let image = cx.cluster.image();
    let plans = plan(cx.cluster.spec(), &image, request);
    let wanted = plans.iter().flatten().cloned().collect();
    let timeout = bounded_timeout(request.timeout_ms);
    let check = if request.validate_only {
        CreateMode::ValidateOnly
    } else {
        CreateMode::Create
    };
    let mut created = create_topics(&cx.cluster, wanted, timeout, check)
        .await
        .into_iter();
    let mut next = |_: NewTopic| created.next().expect("each valid topic has an answer");
    let answers = plans.into_iter().map(|plan| plan.and_then(&mut next));
    respond(
        &ClusterView::of(&cx.cluster),
        version,
        request,
        answers.collect(),
    )
}

/// Validates the requested topics. Returns a valid topic or an error for each, in the same order.
fn plan(
    spec: &NodeSpec,
    image: &MetadataImage,
    request: &CreateTopicsRequest,
) -> Vec<Result<NewTopic, ApiError>> {
    let mut planner = NewTopicValidator {
        spec,
        image,
        partitions: image.partition_count(),
    };
    let repeated = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    request
        .topics
        .iter()
        .map(|topic| {
            if !repeated.contains(topic.name.as_str()) {
                return planner.plan(topic);
            }
            let message = format!("the request names topic {:?} more than once", *topic.name);
            Err(ApiError::new(ResponseError::InvalidRequest, message))
        })
        .collect()
}

struct NewTopicValidator<'a> {
    spec: &'a NodeSpec,
    image: &'a MetadataImage,
    /// Partitions of the cluster, including those planned so far.
    partitions: usize,
}

impl NewTopicValidator<'_> {
    fn plan(&mut self, topic: &CreatableTopic) -> Result<NewTopic, ApiError> {
        check_new_name(self.image, &topic.name)?;
        let configs = checked_configs(topic)?;
        let mut new = NewTopic {
            name: topic.name.to_string(),
            partitions: None,
            replication_factor: None,
            assignments: None,
            configs,
        };
        if topic.assignments.is_empty() {
            new.partitions = partitions(topic.num_partitions)?;
            new.replication_factor = self.replicas(topic.replication_factor)?;
        } else {
            new.assignments = Some(self.assignments(topic)?);
        }
        self.count(&new)?;
        Ok(new)
    }

    fn replicas(&self, requested: i16) -> Result<Option<usize>, ApiError> {
        let nodes = self.spec.node_ids().len();
        let default = self.spec.settings.replication_factor(nodes);
        let wanted = match usize::try_from(requested) {
            Ok(wanted) => wanted,
            Err(_) if i32::from(requested) == DEFAULT => default,
            Err(_) => 0,
        };
        if (1..=nodes).contains(&wanted) {
            return Ok((i32::from(requested) != DEFAULT).then_some(wanted));
        }
        let message = format!(
            "replication factor {wanted}: this cluster has {nodes} nodes; use 1 to {nodes}, \
             or -1 for the default"
        );
        Err(ApiError::new(
            ResponseError::InvalidReplicationFactor,
            message,
        ))
    }

    fn assignments(&self, topic: &CreatableTopic) -> Result<Vec<Vec<NodeId>>, ApiError> {
        let counted =
            topic.num_partitions != DEFAULT || i32::from(topic.replication_factor) != DEFAULT;
        if counted {
            let message = "with assignments, the number of partitions and the replication factor \
                         must both be -1";
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
        let mut by_index = BTreeMap::new();
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            let ids = &assignment.broker_ids;
            by_index.insert(index, check_replicas(self.spec, index, ids)?);
        }
        let assignments: Vec<Vec<NodeId>> = by_index.values().cloned().collect();
        let consecutive = (0..).zip(by_index.keys()).all(|(at, index)| at == *index);
        if !consecutive || assignments.len() != topic.assignments.len() {
            let message = "assignments must be for partitions 0, 1, 2, ... and each only once";
            return Err(invalid_assignment(message));
        }
        if assignments
            .iter()
            .any(|one| one.len() != assignments[0].len())
        {
            let message = "all partitions must have the same number of replicas";
            return Err(invalid_assignment(message));
        }
        Ok(assignments)
    }

    fn count(&mut self, new: &NewTopic) -> Result<(), ApiError> {
        let settings = &self.spec.settings;
        let default = settings.num_partitions() as usize;
        let requested = match &new.assignments {
            Some(assignments) => assignments.len(),
            None => new.partitions.map_or(default, |count| count as usize),
        };
        let have = self.partitions;
        let limit = settings.max_partitions();
        if fits_partition_limit(&new.name, requested, have, limit) {
            if !is_exempt_from_limit(&new.name) {
                self.partitions += requested;
            }
            return Ok(());
        }
        report_limit(Limit::Partitions(limit));
        let message = format!(
            "{requested} more partitions would make {}, but the limit is {limit}: create \
             fewer, or start the cluster with --set max.partitions=N",
            have.saturating_add(requested)
        );
        Err(ApiError::new(ResponseError::InvalidPartitions, message))
    }
}

fn invalid_assignment(message: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidReplicaAssignment, message)
}

fn partitions(requested: i32) -> Result<Option<u32>, ApiError> {
    match u32::try_from(requested) {
        Ok(count @ 1..) => Ok(Some(count)),
        Err(_) if requested == DEFAULT => Ok(None),
        _ => {
            let message = format!("{requested} partitions: use at least 1, or -1 for the default");
            Err(ApiError::new(ResponseError::InvalidPartitions, message))
        }
    }
}

fn checked_configs(topic: &CreatableTopic) -> Result<BTreeMap<String, String>, ApiError> {
    let mut checked = BTreeMap::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            let message = format!("{}: a topic config needs a value", &*config.name);
            return Err(ApiError::new(ResponseError::InvalidConfig, message));
        };
        configs::check_topic_config(&config.name, value)
            .map_err(|error| ApiError::new(ResponseError::InvalidConfig, error.to_string()))?;
        checked.insert(config.name.to_string(), value.to_string());
    }
    Ok(checked)
}

fn respond(
    view: &ClusterView<'_>,
    version: i16,
    request: &CreateTopicsRequest,
    answers: Vec<Result<Arc<TopicImage>, ApiError>>,
) -> CreateTopicsResponse {
    let mut answered = BTreeSet::new();
    let topics = request
        .topics
        .iter()
        .zip(answers)
        .filter(|(topic, _)| answered.insert(&topic.name))
        .map(|(topic, answer)| {
            let result = CreatableTopicResult::default().with_name(topic.name.clone());
            match answer {
                Ok(topic) => created(view, version, &topic, result),
                Err(error) => result
                    .with_error_code(error.code.code())
                    .with_error_message(Some(text(error.message))),
            }
        });
    CreateTopicsResponse::default().with_topics(topics.collect())
}

fn created(
    view: &ClusterView<'_>,
    version: i16,
    topic: &TopicImage,
    result: CreatableTopicResult,
) -> CreatableTopicResult {
    let replicas = topic
        .partitions
        .first()
        .map_or(0, |first| first.replicas.len());
    let result = result
        .with_error_message(None)
        .with_topic_id(topic.id.0)
        .with_num_partitions(topic.partitions.len() as i32)
        .with_replication_factor(replicas as i16);
    if version < CONFIGS {
        return result;
    }
    result.with_configs(Some(effective(view, topic, replicas)))
}

fn effective(
    view: &ClusterView<'_>,
    topic: &TopicImage,
    replicas: usize,
) -> Vec<CreatableTopicConfigs> {
    let spec = view.spec;
    let layers = ConfigLayers {
        topic: Some(&topic.configs),
        dynamic: view.image.dynamic_configs(spec.node),
        scope: DefaultValueInputs {
            settings: &spec.settings,
            nodes: spec.node_ids().len(),
            replicas,
        },
    };
    configs::TOPIC
        .iter()
        .map(|key| {
            let value = layers.values(key).swap_remove(0);
            CreatableTopicConfigs::default()
                .with_name(text(key.name))
                .with_value(Some(text(value.value)))
                .with_config_source(value.source.code())
        })
        .collect()
}

#[cfg(test)]
mod tests;
