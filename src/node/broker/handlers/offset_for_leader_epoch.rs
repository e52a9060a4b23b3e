//! OffsetForLeaderEpoch (23): the end offset of a leader epoch. After a leader change, clients use
//! it to find out whether their log was truncated (KIP-320).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use super::HandlerContext;
use super::checks::leader_epoch;
use super::confirmed_leaders::ConfirmedLeaders;

/// The result of `Partition::epoch_end` for an epoch that is negative or newer than the last log
/// entry.
const UNKNOWN: (i32, i64) = (-1, -1);

/// Handles OffsetForLeaderEpoch (KIP-101, KIP-320): returns the end offset of each requested leader epoch, so that
/// clients can detect log truncation. A partition gets an error code if this node is not its leader, or if the client's
/// current leader epoch is wrong.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut names = Vec::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter();
        names.extend(partitions.map(|requested| (topic.topic.as_str(), requested.partition)));
    }
    let leaders = ConfirmedLeaders::confirm(&cx.cluster, names).await;
    respond(request, |topic, requested| {
        let name = (topic, requested.partition);
        let partition = leaders.get(name, requested.current_leader_epoch)?;
        let serving = partition.serving_role();
        let end = partition.offsets().log_end;
        Ok(epoch_end(
            requested.leader_epoch,
            partition.epoch_end(requested.leader_epoch),
            (leader_epoch(serving), partition.epoch_at(end - 1), end),
        ))
    })
}

/// Returns the latest leader epoch up to `requested`, with its end offset. `in_log` is the result
/// of `Partition::epoch_end`. The last argument contains the leader's epoch, the epoch of the last
/// record, and the log end.
///
/// If no log entry has the requested epoch or a later one, `in_log` is [`UNKNOWN`]. The returned
/// epoch then ends at the log end. But if the requested epoch is newer than the leader's, the
/// function returns [`UNKNOWN`] too.
fn epoch_end(
    requested: i32,
    in_log: (i32, i64),
    (current, last, end): (i32, i32, i64),
) -> (i32, i64) {
    match in_log {
        UNKNOWN if requested == current => (current, end),
        UNKNOWN if (0..current).contains(&requested) => match last {
            ..0 => (requested, end),
            last => (last.min(requested), end),
        },
        known => known,
    }
}

fn respond<'a>(
    request: &'a OffsetForLeaderEpochRequest,
    answer: impl Fn(&'a str, &OffsetForLeaderPartition) -> Result<(i32, i64), ResponseError>,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.iter().map(|topic| {
        let entries = topic.partitions.iter().map(|requested| {
            let entry = EpochEndOffset::default().with_partition(requested.partition);
            match answer(&topic.topic, requested) {
                Ok((epoch, end)) => entry.with_leader_epoch(epoch).with_end_offset(end),
                Err(error) => entry.with_error_code(error.code()),
            }
        });
        OffsetForLeaderTopicResult::default()
            .with_topic(topic.topic.clone())
            .with_partitions(entries.collect())
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderTopic;
    use kafka_protocol::messages::{ApiKey, ResponseKind, TopicName};

    use super::super::fixture::encodes_at_all_versions;
    use super::super::text;
    use super::*;

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        let partitions =
            (0..2).map(|index| OffsetForLeaderPartition::default().with_partition(index));
        let topic = OffsetForLeaderTopic::default()
            .with_topic(TopicName(text("a")))
            .with_partitions(partitions.collect());
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let answer = |_: &str, requested: &OffsetForLeaderPartition| match requested.partition {
            0 => Ok((3, 100)),
            _ => Err(ResponseError::FencedLeaderEpoch),
        };
        let found = respond(&request, answer).topics.remove(0).partitions;
        assert_eq!((found[0].leader_epoch, found[0].end_offset), (3, 100));
        assert_eq!((found[1].error_code, found[1].end_offset), (74, -1));
        encodes_at_all_versions(ApiKey::OffsetForLeaderEpoch, |_| {
            vec![ResponseKind::OffsetForLeaderEpoch(respond(
                &request, answer,
            ))]
        });
    }

    #[test]
    fn a_query_for_an_older_leader_epoch_returns_the_offset_where_it_ends_in_the_log() {
        assert_eq!(epoch_end(3, (3, 50), (9, 5, 100)), (3, 50));
        assert_eq!(epoch_end(4, (3, 50), (9, 5, 100)), (3, 50));
    }

    #[test]
    fn a_leader_epoch_newer_than_the_last_record_ends_at_the_log_end_offset() {
        assert_eq!(epoch_end(9, UNKNOWN, (9, 5, 100)), (9, 100));
        assert_eq!(epoch_end(7, UNKNOWN, (9, 5, 100)), (5, 100));
        assert_eq!(epoch_end(7, UNKNOWN, (9, -1, 100)), (7, 100));
        assert_eq!(epoch_end(10, UNKNOWN, (9, 5, 100)), UNKNOWN);
        assert_eq!(epoch_end(-1, UNKNOWN, (9, 5, 100)), UNKNOWN);
    }
}
