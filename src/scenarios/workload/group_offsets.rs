//! The consumer group of a topic, and its committed offsets.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf};
use chronik_client::group::offsets;
use chronik_client::{BrokerAddress, Connection, ErrorCode};
use chronik_supervisor::wait::Unmet;

use super::{LoadTopic, Recorder};
use crate::history::{CommittedOffset, TopicPartition};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The name of the consumer group that reads a topic.
pub fn group_of(topic: &LoadTopic) -> String {
    format!("{}-readers", topic.name)
}

/// Fetches the committed offsets of the scenario's consumer group for `topic`. `broker` is asked for the group's
/// coordinator, and `recorder` timestamps the result. Fails if FindCoordinator or OffsetFetch fails.
pub async fn committed_offsets(
    recorder: &Recorder,
    broker: &BrokerAddress,
    topic: &LoadTopic,
) -> Result<Vec<CommittedOffset>, Unmet> {
    let group = group_of(topic);
    let timeout = recorder.extend_timeout(ANSWER_TIMEOUT);
    let admin = Admin::connect(broker, timeout).await?;
    let found = admin.find_coordinator(CoordinatorOf::Group, &group).await?;
    let coordinator = Connection::open(&found.addr, timeout).await?;
    let partitions: Vec<u32> = (0..topic.partitions).collect();
    // The markers of a committed transaction follow later. Until then, its offsets are not returned.
    let request =
        offsets::fetch_request(&group, &topic.name, &partitions).with_require_stable(true);
    let client = recorder.next_client();
    let sent = recorder.now();
    let answer = coordinator.call(request, timeout).await?;
    let answered = recorder.now();
    let offsets = offsets::committed_offsets(&answer, &topic.name)
        .map_err(|code| Unmet::observed(ErrorCode(code)))?;
    let committed = offsets
        .into_iter()
        .map(|(partition, offset)| CommittedOffset {
            client,
            group: Arc::from(group.as_str()),
            partition: TopicPartition(topic.number, partition),
            sent,
            answered,
            broker: found.node,
            offset,
        });
    Ok(committed.collect())
}
