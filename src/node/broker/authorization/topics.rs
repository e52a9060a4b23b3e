//! The rules of the APIs that list, create and delete topics.

use chronik_model::TopicId;
use chronik_model::acl::Operation::{Alter, Create, Delete, Describe, DescribeConfigs};
use chronik_model::acl::ResourceType;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, MetadataRequest, MetadataResponse, TopicName,
};
use uuid::Uuid;

use super::request_check::TOPIC_DENIED;
use super::{Decision, RequestCheck};
use crate::broker::handlers::text;

/// The first version of Metadata in which the name of a topic may be null.
const NULL_NAMES: i16 = 12;
/// The first version of CreateTopics whose response has the configs of the topic (KIP-525).
const CREATED_CONFIGS: i16 = 5;

/// A request for all topics lists those that the client may describe, and is no denial.
pub(super) fn metadata(
    request: &mut MetadataRequest,
    check: &RequestCheck,
) -> Decision<MetadataResponse> {
    let creates = check.creates_topics && request.allow_auto_topic_creation;
    let mut errors = Vec::new();
    let mut has_missing_topic = false;
    if let Some(topics) = &mut request.topics {
        topics.retain(|topic| {
            let missing =
                requested_name(topic).filter(|name| creates && check.image.topic(name).is_none());
            let is_denied = denies_and_reports_description(topic, check)
                || missing.is_some_and(|name| denies_and_reports_auto_creation(name, check));
            errors.extend(is_denied.then(|| denied_metadata(topic, check)));
            has_missing_topic |= !is_denied && missing.is_some();
            !is_denied
        });
    }
    // A topic that is deleted after this check must not be created again without the right.
    request.allow_auto_topic_creation &= has_missing_topic;
    // In version 0, the handler takes an empty list for a request for all topics.
    let is_all_denied = !errors.is_empty() && request.topics.as_ref().is_some_and(Vec::is_empty);
    let check = check.clone();
    Decision::allow().amend(move |response: &mut MetadataResponse| {
        response.topics.retain_mut(|topic| {
            let Some(name) = topic.name.as_ref().filter(|name| !name.is_empty()) else {
                return true;
            };
            check.restrict(
                &mut topic.topic_authorized_operations,
                ResourceType::Topic,
                name,
            );
            !is_all_denied && check.allows(Describe.topic(name))
        });
        response.topics.extend(errors);
        check.restrict_cluster(&mut response.cluster_authorized_operations);
    })
}

/// Without the topic, the client can neither produce nor consume. So this denial is not only about administration.
fn denies_and_reports_auto_creation(name: &str, check: &RequestCheck) -> bool {
    let is_denied = !check.allows(Create.cluster()) && !check.allows(Create.topic(name));
    if is_denied {
        let mut denial = check.rights().denial(Create.topic(name));
        denial.is_administrative = false;
        check.report(denial);
    }
    is_denied
}

/// `None` for a topic that is requested by its id.
fn requested_name(topic: &MetadataRequestTopic) -> Option<&str> {
    topic
        .name
        .as_ref()
        .filter(|_| topic.topic_id.is_nil())
        .map(|name| name.as_str())
}

fn denies_and_reports_description(topic: &MetadataRequestTopic, check: &RequestCheck) -> bool {
    let by_id = || {
        Some(
            check
                .image
                .topic_by_id(TopicId(topic.topic_id))?
                .name
                .as_str(),
        )
    };
    requested_name(topic)
        .or_else(by_id)
        .is_some_and(|name| check.denies_and_reports(Describe.topic(name)))
}

fn denies_and_reports_creation(name: &str, check: &RequestCheck) -> bool {
    !check.allows(Create.cluster()) && check.denies_and_reports(Create.topic(name))
}

/// It has neither the id for a name, nor the name for an id.
fn denied_metadata(topic: &MetadataRequestTopic, check: &RequestCheck) -> MetadataResponseTopic {
    let no_name = || (check.version < NULL_NAMES).then(TopicName::default);
    MetadataResponseTopic::default()
        .with_error_code(TOPIC_DENIED)
        .with_name(
            requested_name(topic)
                .map(|name| TopicName(text(name)))
                .or_else(no_name),
        )
        .with_topic_id(topic.topic_id)
}

/// The handler gets the names of the allowed topics, so that neither its pages nor its cursor reveal another one.
pub(super) fn describe_topic_partitions(
    request: &mut DescribeTopicPartitionsRequest,
    check: &RequestCheck,
) -> Decision<DescribeTopicPartitionsResponse> {
    let wants_all = request.topics.is_empty();
    // Earlier pages have had the topics before the cursor.
    if let Some(Cursor { topic_name, .. }) = &request.cursor
        && request.topics.iter().any(|topic| topic.name == *topic_name)
    {
        request.topics.retain(|topic| topic.name >= *topic_name);
    }
    let denied = check.take_denied(&mut request.topics, |topic| Describe.topic(&topic.name));
    if wants_all {
        let names = check
            .image
            .topics
            .keys()
            .filter(|name| check.allows(Describe.topic(name)));
        request.topics = names
            .map(|name| TopicRequest::default().with_name(TopicName(text(name))))
            .collect();
    }
    if let Some(cursor) = &mut request.cursor
        && (wants_all || denied.iter().any(|topic| topic.name == cursor.topic_name))
    {
        move_to_next_topic(cursor, &mut request.topics);
    }
    let errors = denied.into_iter().map(|topic| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_error_code(TOPIC_DENIED)
            .with_name(Some(topic.name))
    });
    let mut response = DescribeTopicPartitionsResponse::default().with_topics(errors.collect());
    if request.topics.is_empty() {
        return Decision::Refuse(response);
    }
    let check = check.clone();
    Decision::allow().amend(move |found: &mut DescribeTopicPartitionsResponse| {
        for topic in &mut found.topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            check.restrict(
                &mut topic.topic_authorized_operations,
                ResourceType::Topic,
                name,
            );
        }
        found.topics.append(&mut response.topics);
    })
}

/// The topic of a cursor must be among the requested ones. This also removes the topics before it.
fn move_to_next_topic(cursor: &mut Cursor, topics: &mut Vec<TopicRequest>) {
    topics.retain(|topic| topic.name >= cursor.topic_name);
    if let Some(next) = topics.iter().map(|topic| &topic.name).min()
        && *next != cursor.topic_name
    {
        *cursor = Cursor::default().with_topic_name(next.clone());
    }
}

pub(super) fn create_topics(
    request: &mut CreateTopicsRequest,
    check: &RequestCheck,
) -> Decision<CreateTopicsResponse> {
    let denied = request
        .topics
        .extract_if(.., |topic| denies_and_reports_creation(&topic.name, check));
    let errors = denied
        .map(|topic| {
            CreatableTopicResult::default()
                .with_name(topic.name)
                .with_error_code(TOPIC_DENIED)
                .with_error_message(Some(text("Authorization failed.")))
        })
        .collect();
    let check = check.clone();
    Decision::<CreateTopicsResponse>::partial(&request.topics, errors, |response| {
        &mut response.topics
    })
    .amend(move |response| {
        for topic in &mut response.topics {
            if check.version >= CREATED_CONFIGS
                && topic.error_code == 0
                && !check.allows(DescribeConfigs.topic(&topic.name))
            {
                topic.topic_config_error_code = TOPIC_DENIED;
                topic.num_partitions = -1;
                topic.replication_factor = -1;
                topic.configs = Some(Vec::new());
            }
        }
    })
}

pub(super) fn delete_topics(
    request: &mut DeleteTopicsRequest,
    check: &RequestCheck,
) -> Decision<DeleteTopicsResponse> {
    if check.allows(Delete.cluster()) {
        return Decision::allow();
    }
    let mut errors = Vec::new();
    let mut is_allowed =
        |error: Option<DeletableTopicResult>| error.map(|error| errors.push(error)).is_none();
    request
        .topic_names
        .retain(|name| is_allowed(refuse_deletion_by_name(name, check)));
    request.topics.retain(|topic| match &topic.name {
        Some(name) => is_allowed(refuse_deletion_by_name(name, check)),
        None => is_allowed(refuse_deletion_by_id(topic.topic_id, check)),
    });
    Decision::allow().amend(|response: &mut DeleteTopicsResponse| response.responses.extend(errors))
}

/// A client that may describe a topic may also learn that it does not exist.
fn refuse_deletion_by_name(name: &TopicName, check: &RequestCheck) -> Option<DeletableTopicResult> {
    let may_describe = check.allows(Describe.topic(name));
    let code =
        if may_describe && check.image.topic(name).is_none() && !check.allows(Delete.topic(name)) {
            ResponseError::UnknownTopicOrPartition.code()
        } else if check.denies_and_reports(Delete.topic(name))
            || check.denies_and_reports(Describe.topic(name))
        {
            TOPIC_DENIED
        } else {
            return None;
        };
    Some(
        DeletableTopicResult::default()
            .with_name(Some(name.clone()))
            .with_error_code(code),
    )
}

/// An unknown id does not reach the handler, because the topic may exist by then.
fn refuse_deletion_by_id(id: Uuid, check: &RequestCheck) -> Option<DeletableTopicResult> {
    let result = DeletableTopicResult::default()
        .with_name(None)
        .with_topic_id(id);
    let Some(topic) = check.image.topic_by_id(TopicId(id)) else {
        return Some(result.with_error_code(ResponseError::UnknownTopicId.code()));
    };
    let name = check
        .allows(Describe.topic(&topic.name))
        .then(|| TopicName(text(&topic.name)));
    check
        .denies_and_reports(Delete.topic(&topic.name))
        .then(|| result.with_name(name).with_error_code(TOPIC_DENIED))
}

pub(super) fn create_partitions(
    request: &mut CreatePartitionsRequest,
    check: &RequestCheck,
) -> Decision<CreatePartitionsResponse> {
    let denied = check.take_denied(&mut request.topics, |topic| Alter.topic(&topic.name));
    let errors = denied.into_iter().map(|topic| {
        CreatePartitionsTopicResult::default()
            .with_name(topic.name)
            .with_error_code(TOPIC_DENIED)
    });
    Decision::partial(&request.topics, errors.collect(), |response| {
        &mut response.results
    })
}
