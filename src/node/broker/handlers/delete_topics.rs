//! DeleteTopics (20): by name, and by id since version 6 (KIP-516).

use std::collections::BTreeSet;

use chronik_model::TopicId;
use chronik_protocol::topic::SCHEMAS_TOPIC;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use tokio::time::Instant;
use uuid::Uuid;

use super::checks::duplicates;
use super::{HandlerContext, bounded_timeout, text};
use crate::cluster::{ApiError, delete_topics, wait_until_closed};
use crate::metadata::{MetadataImage, TopicImage};

/// The first version that identifies topics by id.
const IDS: i16 = 6;
/// The first version with error messages.
const MESSAGES: i16 = 5;

/// A topic in a request, by name or by id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RequestedTopic {
    name: Option<TopicName>,
    id: Uuid,
}

/// Deletes the topics that a DeleteTopics request names. The response has an error code for each topic that is unknown
/// or could not be deleted. If the controller is unreachable, all topics get `RequestTimedOut`.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let requested = requested(version, request);
    let spec = cx.cluster.spec();
    let dynamic = cx
        .cluster
        .image()
        .dynamic_configs(spec.node)
        .flag("delete.topic.enable");
    if !dynamic.unwrap_or(spec.settings.can_delete_topics()) {
        let error = ApiError::new(
            ResponseError::TopicDeletionDisabled,
            "delete.topic.enable is false",
        );
        let answers = vec![Err(error); requested.len()];
        return respond(version, requested, answers);
    }
    let began = Instant::now();
    let timeout = bounded_timeout(request.timeout_ms);
    // With old metadata, a name may be unknown or stand for a deleted topic.
    if !cx.cluster.confirm_metadata_within(timeout).await {
        let error = ApiError::new(
            ResponseError::RequestTimedOut,
            "this broker reaches no controller",
        );
        let answers = vec![Err(error); requested.len()];
        return respond(version, requested, answers);
    }
    let image = cx.cluster.image();
    let found = find_all(&image, &requested);
    // An earlier request may have deleted the topic, and may have timed out.
    let is_named = |old: &TopicImage| {
        let is_same = |topic: &RequestedTopic| {
            topic.id == old.id.0
                || topic
                    .name
                    .as_ref()
                    .is_some_and(|name| name.as_str() == old.name)
        };
        requested.iter().any(is_same)
    };
    wait_until_closed(&cx.cluster, is_named).await;
    let ids = found.iter().flatten().copied().collect();
    let timeout = timeout.saturating_sub(began.elapsed());
    let mut deleted = delete_topics(&cx.cluster, ids, timeout).await.into_iter();
    let answers = found
        .into_iter()
        .zip(&requested)
        .map(|(one, topic)| {
            let id = one?;
            match deleted.next().expect("each topic has an answer") {
                // Another request has deleted it meanwhile.
                Err(error)
                    if error.code == ResponseError::UnknownTopicId && topic.name.is_some() =>
                {
                    Err(ApiError::new(
                        ResponseError::UnknownTopicOrPartition,
                        error.message,
                    ))
                }
                answer => answer.map(|()| id),
            }
        })
        .collect();
    respond(version, with_names(&image, requested), answers)
}

/// The response also has the name of a topic that is deleted by its id.
fn with_names(image: &MetadataImage, mut requested: Vec<RequestedTopic>) -> Vec<RequestedTopic> {
    for topic in requested.iter_mut().filter(|topic| topic.name.is_none()) {
        let known = image.topic_by_id(TopicId(topic.id));
        topic.name = known.map(|known| TopicName(text(&known.name)));
    }
    requested
}

fn requested(version: i16, request: &DeleteTopicsRequest) -> Vec<RequestedTopic> {
    let by_name = |name: &TopicName| RequestedTopic {
        name: Some(name.clone()),
        id: Uuid::nil(),
    };
    let by_state = |state: &DeleteTopicState| RequestedTopic {
        name: state.name.clone(),
        id: state.topic_id,
    };
    match version {
        IDS.. => request.topics.iter().map(by_state).collect(),
        _ => request.topic_names.iter().map(by_name).collect(),
    }
}

/// Finds the topics. A topic that is named more than once, by name or by id, is an error.
fn find_all(image: &MetadataImage, requested: &[RequestedTopic]) -> Vec<Result<TopicId, ApiError>> {
    let found: Vec<_> = requested.iter().map(|topic| find(image, topic)).collect();
    let repeated_ids = duplicates(found.iter().flatten().copied());
    let repeated = duplicates(requested.iter());
    let found = requested.iter().zip(found).map(|(topic, found)| {
        let has_id = |id: &TopicId| repeated_ids.contains(id);
        if !repeated.contains(topic) && !found.as_ref().is_ok_and(has_id) {
            return found;
        }
        let message = "the request names this topic more than once";
        Err(ApiError::new(ResponseError::InvalidRequest, message))
    });
    found.collect()
}

fn find(image: &MetadataImage, requested: &RequestedTopic) -> Result<TopicId, ApiError> {
    let topic = match (&requested.name, requested.id.is_nil()) {
        (Some(name), true) => image.topic(name).ok_or_else(|| {
            let message = format!("there is no topic {:?}", name.as_str());
            ApiError::new(ResponseError::UnknownTopicOrPartition, message)
        }),
        (None, false) => image.topic_by_id(TopicId(requested.id)).ok_or_else(|| {
            let message = format!("there is no topic with id {}", requested.id);
            ApiError::new(ResponseError::UnknownTopicId, message)
        }),
        _ => {
            let message = "a topic needs either a name or an id, not both";
            Err(ApiError::new(ResponseError::InvalidRequest, message))
        }
    }?;
    if topic.is_internal() {
        let message = format!("{} stores the groups and cannot be deleted", topic.name);
        return Err(ApiError::new(ResponseError::InvalidRequest, message));
    }
    if topic.name == SCHEMAS_TOPIC {
        let message = "the topic of the Schema Registry cannot be deleted, because its ids would be given out again";
        return Err(ApiError::new(ResponseError::InvalidRequest, message));
    }
    Ok(topic.id)
}

fn respond(
    version: i16,
    topics: Vec<RequestedTopic>,
    answers: Vec<Result<TopicId, ApiError>>,
) -> DeleteTopicsResponse {
    let mut answered = BTreeSet::new();
    let results = topics
        .into_iter()
        .zip(answers)
        .filter(|(topic, _)| answered.insert(topic.clone()))
        .map(|(topic, answer)| {
            let result = DeletableTopicResult::default()
                .with_name(topic.name)
                .with_topic_id(topic.id);
            match answer {
                Ok(id) => result.with_topic_id(id.0),
                Err(error) => result
                    .with_error_code(error.code.code())
                    .with_error_message((version >= MESSAGES).then(|| text(error.message))),
            }
        });
    DeleteTopicsResponse::default().with_responses(results.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn named(name: &str) -> RequestedTopic {
        RequestedTopic {
            name: Some(TopicName(text(name))),
            id: Uuid::nil(),
        }
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::DeleteTopics, |version| {
            let unknown = ApiError::new(ResponseError::UnknownTopicOrPartition, "words");
            let mut requested = vec![named("a"), named("b")];
            let mut answers = vec![Ok(TopicId::random()), Err(unknown.clone())];
            if version >= IDS {
                requested.push(RequestedTopic {
                    name: None,
                    id: TopicId::random().0,
                });
                answers.push(Err(unknown));
            }
            vec![ResponseKind::DeleteTopics(respond(
                version, requested, answers,
            ))]
        });
    }

    #[test]
    fn delete_topics_reads_topic_names_from_both_version_5_and_version_6_requests() {
        let by_name = DeleteTopicsRequest::default().with_topic_names(vec![TopicName(text("a"))]);
        assert_eq!(requested(5, &by_name), [named("a")]);
        let state = DeleteTopicState::default().with_name(Some(TopicName(text("a"))));
        let by_state = DeleteTopicsRequest::default().with_topics(vec![state]);
        assert_eq!(requested(6, &by_state), [named("a")]);
    }

    #[test]
    fn delete_topics_rejects_duplicate_unknown_and_internal_topics() {
        let mut fixture = Fixture::new();
        let id = fixture.topic("a", 1);
        fixture.topic("__consumer_offsets", 1);
        let by_id = |id: TopicId| RequestedTopic {
            name: None,
            id: id.0,
        };
        let both = RequestedTopic {
            name: Some(TopicName(text("a"))),
            id: id.0,
        };
        let find = |requested: &[RequestedTopic]| -> Vec<i16> {
            find_all(&fixture.image, requested)
                .into_iter()
                .map(|found| found.map_or_else(|error| error.code.code(), |_| 0))
                .collect()
        };
        assert_eq!(find(&[named("a")]), [0]);
        assert_eq!(find(&[by_id(id), named("b")]), [0, 3]);
        assert_eq!(find(&[named("a"), by_id(id)]), [42, 42]);
        assert_eq!(find(&[named("a"), named("a"), named("a")]), [42; 3]);
        assert_eq!(find(&[named("b"), named("b")]), [42, 42]);
        assert_eq!(find(&[named("b"), by_id(TopicId::random())]), [3, 100]);
        assert_eq!(find(&[both, named("__consumer_offsets")]), [42, 42]);
        let nothing = RequestedTopic {
            name: None,
            id: Uuid::nil(),
        };
        assert_eq!(find(&[nothing]), [42]);
    }
}
