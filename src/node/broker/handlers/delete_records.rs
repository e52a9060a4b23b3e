//! DeleteRecords (21): deletes the records of partitions up to an offset (KIP-107).

use chronik_model::configs::TopicConfigs;
use chronik_protocol::topic::SCHEMAS_TOPIC;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::DeleteRecordsPartition;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::checks::check_leader;
use super::{HandlerContext, bounded_timeout};
use crate::metadata::TopicImage;

/// The log start in responses with an error.
const NO_OFFSET: i64 = -1;

/// The new log start.
type Answer = Result<i64, ResponseError>;

/// Responds to DeleteRecords: deletes the records before the requested offset in each requested partition. Each
/// partition has its own result, which is an error if this node is not its leader.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout = bounded_timeout(request.timeout_ms);
    let topics = request.topics.iter().map(async |topic| {
        let partitions = topic.partitions.iter().map(async |requested| {
            let deleted = delete(cx, &topic.name, requested);
            let deleted = tokio::time::timeout(timeout, deleted).await;
            let answer = deleted.unwrap_or(Err(ResponseError::RequestTimedOut));
            result(requested.partition_index, answer)
        });
        DeleteRecordsTopicResult::default()
            .with_name(topic.name.clone())
            .with_partitions(join_all(partitions).await)
    });
    DeleteRecordsResponse::default().with_topics(join_all(topics).await)
}

async fn delete(cx: &HandlerContext, topic: &str, requested: &DeleteRecordsPartition) -> Answer {
    let partition = cx.cluster.partition(topic, requested.partition_index)?;
    check_leader(partition.serving_role(), -1)?;
    let image = cx.cluster.image();
    let topic = image
        .topic(topic)
        .ok_or(ResponseError::UnknownTopicOrPartition)?;
    let spec = cx.cluster.spec();
    check_topic(
        topic,
        image.topic_configs(topic, (spec.node, &spec.settings)),
    )?;
    let peers = cx.cluster.links().peers();
    partition.delete_records(requested.offset, peers).await
}

/// The coordinators need all records of internal topics, and compaction decides what a compacted
/// topic keeps.
fn check_topic(topic: &TopicImage, configs: TopicConfigs<'_>) -> Result<(), ResponseError> {
    if topic.is_internal() || topic.name == SCHEMAS_TOPIC {
        return Err(ResponseError::InvalidTopicException);
    }
    if !configs.has_delete_policy() {
        return Err(ResponseError::PolicyViolation);
    }
    Ok(())
}

fn result(index: i32, answer: Answer) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult::default()
        .with_partition_index(index)
        .with_low_watermark(answer.unwrap_or(NO_OFFSET))
        .with_error_code(answer.err().map_or(0, |error| error.code()))
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeId;
    use kafka_protocol::messages::{ApiKey, TopicName};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::super::text;
    use super::*;

    #[test]
    fn the_delete_records_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::DeleteRecords, |_| {
            let refused = result(1, Err(ResponseError::OffsetOutOfRange));
            assert_eq!((refused.low_watermark, refused.error_code), (-1, 1));
            let topic = DeleteRecordsTopicResult::default()
                .with_name(TopicName(text("a")))
                .with_partitions(vec![result(0, Ok(7)), refused]);
            let response = DeleteRecordsResponse::default().with_topics(vec![topic]);
            vec![response.into()]
        });
    }

    #[test]
    fn delete_records_rejects_compact_only_and_internal_topics() {
        let mut fixture = Fixture::new();
        for topic in ["a", "compacted", "both", "__consumer_offsets"] {
            fixture.topic(topic, 1);
        }
        fixture.config("compacted", "cleanup.policy", "compact");
        fixture.config("both", "cleanup.policy", "compact,delete");
        let check = |topic: &str| {
            let topic = &fixture.image.topics[topic];
            let broker = (NodeId(1), &fixture.spec.settings);
            let configs = fixture.image.topic_configs(topic, broker);
            let checked = check_topic(topic, configs);
            checked.map_err(|error| error.code())
        };
        assert_eq!((check("a"), check("both")), (Ok(()), Ok(())));
        assert_eq!(check("compacted"), Err(44));
        assert_eq!(check("__consumer_offsets"), Err(17));
    }
}
