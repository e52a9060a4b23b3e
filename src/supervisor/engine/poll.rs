//! Polls a node of another engine for its readiness and its role, because it sends no reports.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::admin::{Admin, ClusterView};
use chronik_client::{BrokerProfile, CallError, http};
use chronik_model::engine::{ExternalEngine, LeaderSource};
use chronik_model::{NodeId, NodePorts, Service};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::api::{ClusterState, ClusterStatus};
use crate::probe::loopback;
use crate::process::event::{NodeEvent, NodeProcessId, PolledState, ProcessEvent};

const POLL_EVERY: Duration = Duration::from_millis(100);
/// The pause between polls while the cluster is healthy and has had no recent event. Frequent polls keep an idle Kafka busy.
const SETTLED_POLL_EVERY: Duration = Duration::from_secs(2);
/// Polls stay frequent for this long after an event, because an election may follow the end of a fault.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// A JVM that has just started needs more than a second for its first answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct NodePoller {
    pub engine: Arc<ExternalEngine>,
    pub process: NodeProcessId,
    pub profile: BrokerProfile,
    pub ports: NodePorts,
    pub nodes: usize,
    /// Changes with each event of the supervisor.
    pub status: watch::Receiver<Arc<ClusterStatus>>,
}

impl NodePoller {
    /// Polls an external broker until the task is aborted. Sends an event whenever its readiness, its list of brokers
    /// or its controller changes. A broker that does not respond is reported as not ready.
    pub(crate) async fn run(mut self, events: mpsc::Sender<impl From<ProcessEvent>>) {
        let mut polls = interval(POLL_EVERY);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut broker = None;
        let mut controller = None;
        let mut last = None;
        let mut last_event = Instant::now();
        loop {
            let pause = extra_pause(&self.status.borrow(), last_event.elapsed());
            if let Ok(Ok(())) = timeout(pause, self.status.changed()).await {
                last_event = Instant::now();
            }
            polls.tick().await;
            let view = self.metadata(&mut broker).await.ok();
            let leader = match &self.engine.file.ready.leader {
                LeaderSource::Metadata => {
                    view.as_ref().and_then(|view| Some((view.controller?, 0)))
                }
                LeaderSource::DescribeQuorum => self.quorum(&mut controller).await.ok().flatten(),
                LeaderSource::Http { port, path, field } => {
                    let page = self.json_page(*port.get_ref(), path).await;
                    page.is_some_and(|page| page[field] == true)
                        .then_some((self.process.node, 0))
                }
            };
            let state = PolledState {
                not_ready: self.waits_for(view.as_ref()).await,
                brokers: view.map(|view| view.brokers.iter().map(|broker| broker.id).collect()),
                leader: leader.filter(|(id, _)| (1..=self.nodes as u64).contains(&id.0)),
            };
            if last.replace(state.clone()).as_ref() != Some(&state) {
                // This fails only if the supervisor has ended.
                drop(
                    events
                        .send(ProcessEvent(self.process, NodeEvent::Polled(state)).into())
                        .await,
                );
            }
        }
    }

    async fn metadata(&self, open: &mut Option<Admin>) -> Result<ClusterView, CallError> {
        let admin = self.reuse(open.take(), self.ports.kafka).await?;
        let view = admin.metadata(Some(&[])).await?;
        *open = Some(admin);
        Ok(view)
    }

    /// Asks the controller itself. A broker would forward the request, and wait for half a minute if
    /// the leader is paused.
    async fn quorum(&self, open: &mut Option<Admin>) -> Result<Option<(NodeId, u64)>, CallError> {
        let admin = self.reuse(open.take(), self.ports.raft).await?;
        let leader = admin.quorum_leader().await?;
        *open = Some(admin);
        Ok(leader)
    }

    async fn json_page(&self, service: Service, path: &str) -> Option<serde_json::Value> {
        let address = loopback(self.ports.of(service)?);
        let (_, body) = http::get(address, path, self.timeout()).await.ok()?;
        serde_json::from_slice(&body).ok()
    }

    async fn waits_for(&self, view: Option<&ClusterView>) -> Option<String> {
        let Some(view) = view else {
            return Some(format!("a Metadata response on port {}", self.ports.kafka));
        };
        if view.addr(self.process.node).is_none() {
            let ids: Vec<u64> = view.brokers.iter().map(|broker| broker.id.0).collect();
            let own = self.process.node.0;
            return Some(format!(
                "its own id {own} in its Metadata, which lists the brokers {ids:?}"
            ));
        }
        let check = self.engine.file.ready.http.as_ref()?;
        let address = loopback(self.ports.of(*check.port.get_ref())?);
        match http::get(address, &check.path, self.timeout()).await {
            Ok((200, _)) => None,
            _ => Some(format!("http://{address}{} to return 200", check.path)),
        }
    }

    fn timeout(&self) -> Duration {
        self.engine.file.limits.request.max(ANSWER_TIMEOUT)
    }

    async fn reuse(&self, open: Option<Admin>, port: u16) -> Result<Admin, CallError> {
        match open {
            Some(admin) => Ok(admin),
            None => Ok(Admin::connect(&self.profile.on_loopback(port), self.timeout()).await?),
        }
    }
}

/// How long the next poll may wait for an event.
fn extra_pause(status: &ClusterStatus, since_event: Duration) -> Duration {
    let is_healthy =
        status.state == ClusterState::Ready && status.leader.is_some() && status.faults.is_empty();
    if is_healthy && since_event >= SETTLED_AFTER {
        SETTLED_POLL_EVERY
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_healthy_cluster_without_recent_events_is_polled_less_often() {
        let mut status = ClusterStatus {
            state: ClusterState::Ready,
            leader: Some("node-1".into()),
            ..ClusterStatus::default()
        };
        assert_eq!(extra_pause(&status, SETTLED_AFTER), SETTLED_POLL_EVERY);
        assert_eq!(extra_pause(&status, SETTLED_AFTER / 2), Duration::ZERO);
        status.state = ClusterState::Degraded;
        assert_eq!(extra_pause(&status, SETTLED_AFTER), Duration::ZERO);
    }
}
