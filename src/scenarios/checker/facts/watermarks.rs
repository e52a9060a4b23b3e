//! The high watermark and the last stable offset of each response to Fetch or ListOffsets, whichever client got it.

use chronik_model::NodeId;

use crate::history::{History, Micros, NodeChange, ReadAnswer, TopicPartition};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Watermarks {
    pub node: NodeId,
    pub partition: TopicPartition,
    pub sent: Micros,
    pub answered: Micros,
    pub high_watermark: i64,
    /// `None` for ListOffsets.
    last_stable_lag: Option<i64>,
    /// The offset after the last record in the response, if the event has its records.
    pub records_end: Option<i64>,
    pub is_read_committed: bool,
}

impl Watermarks {
    /// The last stable offset; `None` if it was not recorded.
    pub(crate) fn last_stable(&self) -> Option<i64> {
        Some(self.high_watermark - self.last_stable_lag?)
    }

    /// Returns the replica that reported these watermarks. The result also identifies the node's process, so that
    /// reports from before and after a restart can be told apart.
    pub(crate) fn replica(&self, history: &History) -> ReplicaProcess {
        ReplicaProcess::at(history, self.node, self.partition, self.sent)
    }
}

/// A replica in one process of its node. A new process may know less than the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaProcess {
    node: NodeId,
    partition: TopicPartition,
    /// The number of earlier exits of the node.
    exits: usize,
}

impl ReplicaProcess {
    /// Identifies the process of `node` that hosted the replica of `partition` at time `at`. Each restart of the node
    /// gives a different result.
    pub(crate) fn at(
        history: &History,
        node: NodeId,
        partition: TopicPartition,
        at: Micros,
    ) -> Self {
        let exits = history.nodes.iter().filter(|event| {
            event.node == node
                && event.at <= at
                && matches!(event.change, NodeChange::Exited { .. })
        });
        Self {
            node,
            partition,
            exits: exits.count(),
        }
    }
}

/// Collects the high watermarks and last stable offsets that brokers returned to clients in `history`.
pub(super) fn collect(history: &History) -> Vec<Watermarks> {
    let reads = history.reads.iter().filter_map(|read| match &read.answer {
        ReadAnswer::Records {
            high_watermark,
            last_stable_lag,
            records,
            ..
        } => Some(Watermarks {
            node: read.broker,
            partition: read.partition,
            sent: read.sent,
            answered: read.answered,
            high_watermark: *high_watermark,
            last_stable_lag: Some(*last_stable_lag),
            records_end: records.end(),
            is_read_committed: false,
        }),
        ReadAnswer::Error { .. } | ReadAnswer::Lost { .. } => None,
    });
    let stable = history.stable_reads.iter().filter_map(|read| {
        Some(Watermarks {
            node: read.node,
            partition: read.partition,
            sent: read.sent,
            answered: read.answered,
            high_watermark: read.high_watermark?,
            last_stable_lag: read.last_stable_lag,
            records_end: read.records.end(),
            is_read_committed: true,
        })
    });
    let ends = history
        .log_ends
        .iter()
        .chain(&history.listed_ends)
        .map(|end| Watermarks {
            node: end.node,
            partition: end.partition,
            sent: end.sent,
            answered: end.at,
            high_watermark: end.end,
            last_stable_lag: end.last_stable_lag,
            records_end: None,
            is_read_committed: false,
        });
    reads.chain(stable).chain(ends).collect()
}
