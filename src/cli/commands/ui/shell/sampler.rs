//! Gets the status of each node twenty times a second: high watermarks for the chart of acks,
//! replicas for the table of partitions, and links. The connection to a node is kept while it
//! answers.
//!
//! Nodes get this many requests only while a dashboard is open.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_client::status::{StatusConnection, StatusPort};
use chronik_model::{NodeId, NodeStatus};
use chronik_supervisor::ClusterStatus;
use futures::future::join_all;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::usage::UsageMeter;
use crate::cli::commands::ui::model::{Message, StatusSample, can_respond};

/// Interval between two samples: half a column of the chart of acks.
const SAMPLE: Duration = Duration::from_millis(50);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(45);
/// Minimum time between two samples. A sample taken sooner may contain no new records, which the
/// chart would show as an outage. Such a sample is dropped, and the next one covers its time, too.
const TOO_SOON: Duration = Duration::from_millis(40);
/// A sample covers at most one minute, to limit the work after the dashboard was suspended.
const MAX_SPANS: u128 = 1_200;
/// CPU and memory usage are measured once in this many samples: each second.
const MEASURE_EACH: u32 = 20;

type StatusReceiver = watch::Receiver<Option<Box<ClusterStatus>>>;

/// Periodically sends the nodes' status and their CPU and memory usage to `outbox`. Pauses while the cluster is
/// not running.
pub(super) async fn run(mut status: StatusReceiver, outbox: Sender<Message>) {
    let mut ticks = interval(SAMPLE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut sampler = Sampler::default();
    for number in 0_u32.. {
        if status.borrow().is_none() {
            sampler = Sampler::default();
            if status.wait_for(Option::is_some).await.is_err() {
                return;
            }
            ticks.reset();
        }
        let due = ticks.tick().await;
        let nodes = status.borrow().as_deref().map_or_default(PolledNode::all);
        if let Some(sample) = sampler.sample(&nodes, due).await {
            drop(outbox.send(Message::Sample(sample)).await);
        }
        if number % MEASURE_EACH == 0 {
            let usage = sampler.meter.measure(&nodes, Instant::now());
            drop(outbox.send(Message::Usage(usage)).await);
        }
    }
}

/// A node's address and process.
#[derive(Debug, Clone, Copy)]
pub(super) struct PolledNode {
    pub node: NodeId,
    pub pid: Option<u32>,
    port: StatusPort,
    answers: bool,
}

impl PolledNode {
    fn all(status: &ClusterStatus) -> Vec<Self> {
        let node = |node: &chronik_supervisor::NodeView| Self {
            node: node.id,
            pid: node.pid,
            port: status.status_port(node),
            answers: can_respond(node),
        };
        status.nodes.iter().map(node).collect()
    }
}

#[derive(Debug, Default)]
struct Sampler {
    open: BTreeMap<NodeId, StatusConnection>,
    meter: UsageMeter,
    /// When the last sample was due, and when it was taken.
    last: Option<(Instant, Instant)>,
}

impl Sampler {
    /// Takes a sample; `None` if no node answers in time or the last sample is too recent.
    async fn sample(&mut self, nodes: &[PolledNode], due: Instant) -> Option<StatusSample> {
        let asked: Vec<PolledNode> = nodes.iter().filter(|node| node.answers).copied().collect();
        let answers = asked.iter().map(|node| {
            let open = self.open.remove(&node.node);
            request_status(*node, open)
        });
        let answers = join_all(answers).await;
        let mut seen = Vec::new();
        for (node, answer) in asked.iter().zip(answers) {
            // After an error, the next sample opens a new connection.
            if let Some((open, status)) = answer {
                self.open.insert(node.node, open);
                seen.push(status);
            }
        }
        // If no running node answers in time, the machine is probably overloaded. The sample is
        // dropped, because the chart would show it as an outage of all nodes.
        if seen.is_empty() && !asked.is_empty() {
            return None;
        }
        let spans = self.spans(due, Instant::now())?;
        let silent = nodes.len() - seen.len();
        Some(StatusSample {
            spans,
            seen,
            silent,
        })
    }

    fn spans(&mut self, due: Instant, taken: Instant) -> Option<u32> {
        let Some((last_due, last_taken)) = self.last else {
            self.last = Some((due, taken));
            return Some(1);
        };
        if taken.duration_since(last_taken) < TOO_SOON {
            return None;
        }
        self.last = Some((due, taken));
        let elapsed = due.duration_since(last_due).as_millis();
        let spans = (elapsed + SAMPLE.as_millis() / 2) / SAMPLE.as_millis();
        Some(spans.clamp(1, MAX_SPANS) as u32)
    }
}

async fn request_status(
    node: PolledNode,
    open: Option<StatusConnection>,
) -> Option<(StatusConnection, NodeStatus)> {
    let mut open = match open {
        Some(open) => open,
        // Only another engine is polled on its Kafka port, and it has neither SASL nor TLS.
        None => {
            StatusConnection::open(node.port, &BrokerProfile::anonymous(), ANSWER_TIMEOUT).await?
        }
    };
    let status = open.get(node.node).await?;
    Some((open, status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_dashboard_counts_the_polling_intervals_since_the_last_measurement() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut sampler = Sampler::default();
        assert_eq!(sampler.spans(at(0), at(2)), Some(1));
        assert_eq!(sampler.spans(at(50), at(95)), Some(1));
        assert_eq!(sampler.spans(at(100), at(102)), None, "too soon");
        assert_eq!(sampler.spans(at(150), at(152)), Some(2));
        assert_eq!(sampler.spans(at(400), at(402)), Some(5));
    }

    #[tokio::test]
    async fn the_dashboard_treats_stopped_and_paused_nodes_as_unresponsive() {
        let mut status = crate::cli::commands::ui::model::fixture::cluster();
        status.nodes[0].pid = None;
        status.nodes[1].state = chronik_supervisor::NodeState::Paused;
        status.nodes.truncate(2);
        let mut sampler = Sampler::default();
        let sample = sampler
            .sample(&PolledNode::all(&status), Instant::now())
            .await
            .expect("a sample without any running node counts");
        assert_eq!((sample.seen.len(), sample.silent), (0, 2));
    }
}
