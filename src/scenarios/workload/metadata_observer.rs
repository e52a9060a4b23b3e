//! Polls one node's metadata, records every change, and updates the clients' tables of leaders and
//! of silent brokers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chronik_client::admin::{Admin, ClusterView, PartitionView, TopicView};
use chronik_client::{BrokerAddress, CallError, ErrorCode};
use chronik_model::NodeId;

use super::{Recorder, RunContext};
use crate::history::{
    Event, FaultKind, MetadataSeen, Micros, PartitionSeen, TopicPartition, TopicSeen,
};

/// Polling interval. Election times cannot be measured more precisely than this.
const ASK_EVERY: Duration = Duration::from_millis(5);
/// Timeout of a metadata request. After a timeout, the next request uses a new connection.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct MetadataObserver {
    pub context: RunContext,
    pub node: NodeId,
    pub addr: BrokerAddress,
}

impl MetadataObserver {
    /// Polls the observed node with Metadata requests, and records each change of its brokers or topics in the run's
    /// history. After a failed request, the next poll reconnects. Runs until the task is aborted.
    pub(super) async fn run(self) {
        let mut ticks = tokio::time::interval(ASK_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut admin = None;
        let mut last = None;
        let mut answered_at = Micros(0);
        loop {
            ticks.tick().await;
            if !self.is_due(answered_at) {
                continue;
            }
            let asked = self.ask(admin.take()).await;
            answered_at = self.context.recorder.now();
            if let Err(CallError::Client(error)) = &asked {
                self.context.silent.note_failure(self.node, error);
            }
            let Ok((connected, seen)) = asked else {
                continue;
            };
            self.context.silent.note_response(self.node);
            admin = Some(connected);
            let same =
                |last: &MetadataSeen| last.brokers == seen.brokers && last.topics == seen.topics;
            if !last.as_ref().is_some_and(same) {
                self.context.recorder.record(Event::Metadata(seen.clone()));
                last = Some(seen);
            }
        }
    }

    /// A reduced load spaces the polls, except while a node stops: a handover must be seen before the node exits.
    fn is_due(&self, answered_at: Micros) -> bool {
        let recorder = &self.context.recorder;
        let is_stopping = recorder.with_history(|history| {
            history
                .faults
                .last()
                .is_some_and(|fault| fault.began.kind == FaultKind::Stop && fault.proven.is_none())
        });
        is_stopping || recorder.now().since(answered_at) >= recorder.load_pause()
    }

    async fn ask(&self, admin: Option<Admin>) -> Result<(Admin, MetadataSeen), CallError> {
        let admin = match admin {
            Some(admin) => admin,
            None => {
                Admin::connect(
                    &self.addr,
                    self.context.recorder.extend_timeout(ANSWER_TIMEOUT),
                )
                .await?
            }
        };
        let view = admin.metadata(None).await?;
        self.note_leaders(&view);
        Ok((
            admin,
            metadata_event(&self.context.recorder, self.node, &view),
        ))
    }

    fn note_leaders(&self, view: &ClusterView) {
        let names: Vec<String> = self.context.recorder.with_history(|history| {
            history
                .topics
                .iter()
                .map(|topic| topic.name.clone())
                .collect()
        });
        for (number, name) in (0..).zip(names) {
            let topic = view.topic(&name).into_iter();
            for partition in topic.flat_map(|topic| &topic.partitions) {
                if let Some(leader) = partition
                    .leader
                    .filter(|node| self.has_address(view, *node))
                {
                    let place = TopicPartition(number, partition.index);
                    self.context
                        .leaders
                        .record_leader(place, partition.epoch, leader);
                }
            }
        }
    }

    /// Whether a response lists a node with its port, and with a host that can be resolved. A real client cannot
    /// reach the node otherwise, so the clients of a scenario must not learn from that response that it leads.
    fn has_address(&self, view: &ClusterView, node: NodeId) -> bool {
        view.addr(node)
            .zip(self.context.brokers.get(&node))
            .is_some_and(|(listed, known)| listed.socket.port() == known.socket.port())
    }
}

/// Converts the Metadata response of `node` to an event for the scenario's history, stamped with the current time.
pub fn metadata_event(recorder: &Recorder, node: NodeId, metadata: &ClusterView) -> MetadataSeen {
    MetadataSeen {
        at: recorder.now(),
        node,
        brokers: metadata.brokers.iter().map(|broker| broker.id).collect(),
        topics: metadata.topics.iter().map(topic_seen).collect(),
    }
}

fn topic_seen(topic: &TopicView) -> TopicSeen {
    TopicSeen {
        name: topic.name.clone(),
        error: code(topic.error),
        partitions: topic.partitions.iter().map(partition_seen).collect(),
    }
}

fn partition_seen(partition: &PartitionView) -> PartitionSeen {
    PartitionSeen {
        partition: partition.index,
        leader: partition.leader,
        epoch: partition.epoch,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        error: code(partition.error),
    }
}

fn code(error: Option<ErrorCode>) -> i16 {
    error.map_or(0, |code| code.0)
}

/// The highest known leader epoch of each partition, and the leader in that epoch. The leader is
/// `None` once its process has ended.
type ObservedLeaders = BTreeMap<TopicPartition, (i32, Option<NodeId>)>;

/// The known leader of each partition. Observers update the table, and clients read it.
#[derive(Debug, Clone, Default)]
pub struct Leaders(Arc<Mutex<ObservedLeaders>>);

impl Leaders {
    /// Stores `leader` as the partition's leader, unless the same or a higher leader epoch is known.
    pub fn record_leader(&self, partition: TopicPartition, epoch: i32, leader: NodeId) {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = table.entry(partition).or_insert((epoch, Some(leader)));
        // The epoch is -1 if the broker does not report it.
        if epoch > known.0 || known.0 < 0 {
            *known = (epoch, Some(leader));
        }
    }

    /// The partition's current leader; `None` if none is known.
    pub fn leader_of(&self, partition: TopicPartition) -> Option<NodeId> {
        let table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.get(&partition).and_then(|(_, leader)| *leader)
    }

    /// Records that the process of `node` has exited: the partitions that it led now have no known leader.
    pub(crate) fn record_exit(&self, node: NodeId) {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (_, leader) in table.values_mut() {
            if *leader == Some(node) {
                *leader = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_observer_ignores_a_partition_leader_with_a_stale_epoch() {
        let leaders = Leaders::default();
        let partition = TopicPartition(0, 1);
        assert_eq!(leaders.leader_of(partition), None);
        for (epoch, leader) in [(2, 1), (3, 2), (2, 1), (3, 3)] {
            leaders.record_leader(partition, epoch, NodeId(leader));
        }
        assert_eq!(leaders.leader_of(partition), Some(NodeId(2)));
    }

    #[test]
    fn the_workload_ignores_stale_metadata_that_names_an_exited_node_as_leader() {
        let leaders = Leaders::default();
        let partition = TopicPartition(0, 1);
        leaders.record_leader(partition, 2, NodeId(1));
        leaders.record_exit(NodeId(2));
        assert_eq!(leaders.leader_of(partition), Some(NodeId(1)));
        leaders.record_exit(NodeId(1));
        leaders.record_leader(partition, 2, NodeId(1));
        assert_eq!(leaders.leader_of(partition), None);
        leaders.record_leader(partition, 3, NodeId(1));
        assert_eq!(leaders.leader_of(partition), Some(NodeId(1)));
    }
}
