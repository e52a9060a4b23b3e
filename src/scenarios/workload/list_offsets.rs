//! Asks a broker for the end of a log with ListOffsets, as a consumer does that starts at the latest offset.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::admin::{Admin, OffsetSpec};
use chronik_model::NodeId;
use tokio::time::{MissedTickBehavior, interval};

use super::{ANSWER_TIMEOUT, RunContext};
use crate::history::{Event, LogEnd, TopicPartition};

/// Shorter than the time for which a scenario isolates a leader that was replaced.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Repeatedly asks `node` for the partition's latest offset (ListOffsets), and adds each result to the scenario's
/// history. Failed requests are ignored.
///
/// Starts once `node` leads the partition, and runs until the task is aborted. It keeps asking after a leader change,
/// like a client with stale metadata.
pub(super) async fn poll(
    context: RunContext,
    node: NodeId,
    topic: Arc<str>,
    partition: TopicPartition,
) {
    let mut ticks = interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while context.leaders.leader_of(partition) != Some(node) {
        ticks.tick().await;
    }
    let recorder = &context.recorder;
    let mut connected = None;
    loop {
        ticks.tick().await;
        recorder.pause_for_load().await;
        let Some(broker) = &connected else {
            connected = Admin::connect(
                &context.brokers[&node],
                recorder.extend_timeout(ANSWER_TIMEOUT),
            )
            .await
            .ok();
            continue;
        };
        let sent = recorder.now();
        match broker
            .list_offset(&topic, partition.1, OffsetSpec::Latest)
            .await
        {
            Ok(end) => recorder.record(Event::ListedEnd(LogEnd {
                sent,
                at: recorder.now(),
                node,
                partition,
                end,
                last_stable_lag: None,
            })),
            Err(rejected) if rejected.code().is_some() => {}
            Err(_no_response) => connected = None,
        }
    }
}
