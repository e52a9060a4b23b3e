//! Requests that the supervisor sends to nodes, as any client could: Metadata, `/health/ready` and
//! `/status`.
//!
//! Probes of a starting node repeat every few milliseconds until they succeed. The supervisor
//! aborts them when the node's process exits.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use chronik_client::admin::{self, ClusterView};
use chronik_client::status::StatusConnection;
use chronik_client::{BrokerAddress, BrokerProfile, CallError, http, leaderless_partitions};
use chronik_model::{NodeId, NodePorts, NodeStatus};
use futures::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::api::{
    ClusterStatus, ControlError, ControlErrorCode, NodePartitionStats, NodeState, Problem,
};
use super::process::event::{NodeEvent, NodeProcessId, ProcessEvent};

/// Timeout of one request of a probe.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two requests of a probe.
pub(crate) const ASK_AGAIN: Duration = Duration::from_millis(5);
/// Timeout of the requests for the command `status`, in case a node hangs.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// The children of an engine's command are killed after it, and need this long to close their ports.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time in which the kernel refuses a connection to a closed port, also on a busy machine.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(250);

/// Polls a node with Metadata requests until a response lists at least `min_brokers`. Reports the broker counts and
/// errors to `events`.
pub(crate) async fn wait_for_brokers(
    process_id: NodeProcessId,
    broker: BrokerAddress,
    min_brokers: watch::Receiver<usize>,
    events: mpsc::Sender<impl From<ProcessEvent>>,
) {
    repeat(process_id, events, || async {
        let view = metadata(&broker, &[]).await;
        match view.map(|view| view.brokers.len()) {
            Ok(brokers) => (
                NodeEvent::Brokers(brokers),
                brokers >= *min_brokers.borrow(),
            ),
            Err(error) => (NodeEvent::ProbeFailed(error.to_string()), false),
        }
    })
    .await;
}

/// Polls a node's `/health/ready` until it returns 200. Reports failures and the final success to `events`, tagged with
/// `process_id`.
pub(crate) async fn poll_until_ready(
    process_id: NodeProcessId,
    ports: NodePorts,
    events: mpsc::Sender<impl From<ProcessEvent>>,
) {
    let address = loopback(ports.metrics.expect("our own node has this port"));
    repeat(process_id, events, || async move {
        let reason = match http::get(address, "/health/ready", ANSWER_TIMEOUT).await {
            Ok((200, _)) => return (NodeEvent::Healthy, true),
            Ok((_, body)) => String::from_utf8_lossy(&body).trim().to_owned(),
            Err(error) => error.to_string(),
        };
        (NodeEvent::ProbeFailed(reason), false)
    })
    .await;
}

/// Repeats a probe until it returns `true`, and sends each result as an event.
async fn repeat<F: Future<Output = (NodeEvent, bool)>>(
    process_id: NodeProcessId,
    events: mpsc::Sender<impl From<ProcessEvent>>,
    probe: impl Fn() -> F,
) {
    loop {
        let (event, last) = probe().await;
        let sent = events.send(ProcessEvent(process_id, event).into()).await;
        if last || sent.is_err() {
            return;
        }
        sleep(ASK_AGAIN).await;
    }
}

/// The Metadata response of the broker for these topics. Fails if the broker does not respond in
/// time.
pub(crate) async fn metadata(
    broker: &BrokerAddress,
    topics: &[&str],
) -> Result<ClusterView, CallError> {
    admin::metadata(broker, Some(topics), ANSWER_TIMEOUT).await
}

/// Queries the running nodes and adds their details to `status`: partition statistics, operations being retried, data
/// losses and leaderless partitions. Skips nodes that do not respond in time.
pub(crate) async fn add_node_details(status: &mut ClusterStatus, profile: &BrokerProfile) {
    let answers = node_statuses(status, profile, STATUS_TIMEOUT).await;
    for answer in &answers {
        let load = load(answer, &answers);
        if let Some(node) = status.nodes.iter_mut().find(|node| node.id == answer.node) {
            node.load = Some(load);
        }
    }
    let newest = answers.iter().max_by_key(|node| node.metadata.applied);
    status.losses = newest.map_or_default(|node| node.losses.clone());
    status.retries = answers.into_iter().flat_map(|node| node.retries).collect();
    let brokers: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| node.is_ready())
        .map(|node| profile.on_loopback(node.ports.kafka))
        .collect();
    status.leaderless_partitions = leaderless_partitions(&brokers, None, STATUS_TIMEOUT).await;
}

/// Makes idle nodes ping at their normal pace again, and waits until they do. Ignores nodes that do not respond in time.
pub(crate) async fn end_idle_state(status: &ClusterStatus) {
    let ports = status
        .nodes
        .iter()
        .filter(|node| node.state.can_answer())
        .filter_map(|node| node.ports.metrics);
    join_all(ports.map(|port| http::get(loopback(port), "/wake", STATUS_TIMEOUT))).await;
}

/// Requests the status of all running nodes concurrently. Omits nodes that are paused or do not respond in time.
pub(crate) async fn node_statuses(
    status: &ClusterStatus,
    profile: &BrokerProfile,
    timeout: Duration,
) -> Vec<NodeStatus> {
    let requests = status
        .nodes
        .iter()
        .filter(|node| node.pid.is_some() && node.state != NodeState::Paused)
        .map(async |node| {
            let connection = StatusConnection::open(status.status_port(node), profile, timeout);
            connection.await?.get(node.id).await
        });
    join_all(requests).await.into_iter().flatten().collect()
}

fn load(node: &NodeStatus, all: &[NodeStatus]) -> NodePartitionStats {
    let mine = |leader: Option<NodeId>| leader == Some(node.node);
    let lags = node.partitions.iter().map(|partition| {
        let leader = all
            .iter()
            .find(|other| Some(other.node) == partition.leader)?;
        let there = leader.partitions.iter().find(|there| {
            there.topic_id == partition.topic_id && there.partition == partition.partition
        })?;
        u64::try_from((there.log_end - partition.log_end).max(0)).ok()
    });
    NodePartitionStats {
        partitions: node.partitions.len(),
        led: node.partitions.iter().filter(|p| mine(p.leader)).count(),
        lag: lags.sum(),
        uptime_ms: node.uptime_ms,
    }
}

pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Checks whether a process listens on a loopback port by connecting to it. A timeout counts as listening, because it
/// indicates a full accept queue. Any other error counts as not listening.
pub(crate) fn is_listening(port: u16) -> bool {
    match std::net::TcpStream::connect_timeout(&loopback(port), REFUSAL_TIMEOUT) {
        Ok(_connection) => true,
        Err(error) => error.kind() == std::io::ErrorKind::TimedOut,
    }
}

/// Waits until the Kafka ports of exited nodes are closed. An external broker, such as one in a container, can keep its
/// port open after the command that started it has exited.
///
/// `exited_node_ports` returns the Kafka port of each exited node. Fails if a port is still open after
/// [`CLOSE_TIMEOUT`].
pub(crate) async fn wait_until_ports_close(
    cluster: &str,
    exited_node_ports: impl Fn() -> BTreeMap<NodeId, u16>,
) -> Result<(), ControlError> {
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    while let Some((node, port)) = exited_node_ports()
        .into_iter()
        .find(|(_, port)| is_listening(*port))
    {
        if Instant::now() > deadline {
            let message =
                format!("the command of {node} has exited, but port {port} is still open");
            return Err(detached_broker_error(cluster, message));
        }
        sleep(ASK_AGAIN).await;
    }
    Ok(())
}

/// Builds the error for a broker that has detached from its launch command, as a daemon does. The supervisor's signals
/// cannot reach such a broker.
pub(crate) fn detached_broker_error(cluster: &str, message: String) -> ControlError {
    ControlError::new(ControlErrorCode::Precondition, message)
        .with_problem(cluster, Problem::DetachedBroker)
}
