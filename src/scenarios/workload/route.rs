//! Chooses the broker that a client sends to: one broker until it fails, then the others in turn.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_client::{BrokerAddress, ClientError, Connection};
use chronik_model::NodeId;
use tokio::time::Instant;

/// Pause between a failure and the next attempt.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// Timeout of an attempt. It is a little longer than the 250 ms after which the other replicas
/// replace a leader that does not respond.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for a new connection grows to at most eight times its length.
const MAX_CONNECT_DOUBLINGS: u32 = 3;
/// A broker that did not respond is skipped for this long, unless it responds to its observer.
const SKIPPED_FOR: Duration = Duration::from_secs(1);

pub type Brokers = Arc<BTreeMap<NodeId, BrokerAddress>>;

/// The brokers that did not respond in time. All clients share the table, so that they skip a paused
/// broker at once, and return at once to one that was only slow.
#[derive(Debug, Clone, Default)]
pub struct SilentBrokers(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl SilentBrokers {
    /// Marks a broker as unresponsive if the error is a timeout.
    pub fn note_failure(&self, node: NodeId, error: &ClientError) {
        if matches!(error, ClientError::Timeout { .. }) {
            self.table().insert(node, Instant::now());
        }
    }

    /// Marks a broker as responsive again.
    pub fn note_response(&self, node: NodeId) {
        self.table().remove(&node);
    }

    /// Whether clients should skip the broker `node`: a request to it timed out within the last second, and it has not
    /// responded since.
    pub fn contains(&self, node: NodeId) -> bool {
        self.table()
            .get(&node)
            .is_some_and(|since| since.elapsed() < SKIPPED_FOR)
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub(super) struct NumberedConnection {
    pub connection: Connection,
    pub number: u32,
}

/// A client's current broker and its connections.
#[derive(Debug)]
pub(super) struct BrokerRotation {
    brokers: Brokers,
    at: NodeId,
    /// The last broker that has acked a request, or that was tried because Metadata named it.
    last_leader: Option<NodeId>,
    lines: BTreeMap<NodeId, NumberedConnection>,
    silent: SilentBrokers,
    pub connect_within: Duration,
    /// How many attempts to connect have timed out since the last that succeeded.
    connect_timeouts: u32,
    dialed: u32,
    /// The number of this partition's first connection, minus 1. Connections for other partitions
    /// of the client have other numbers.
    base: u32,
}

impl BrokerRotation {
    /// Creates the state with which a client tries `brokers` in turn. It starts at `first_broker` if that is one of
    /// them, and otherwise at the lowest broker id. `silent_brokers` tracks those that recently timed out. Connection
    /// ids start at `connection_id_base + 1`.
    pub(super) fn new(
        brokers: Brokers,
        silent_brokers: SilentBrokers,
        first_broker: Option<NodeId>,
        connection_id_base: u32,
    ) -> Self {
        let known = first_broker.filter(|node| brokers.contains_key(node));
        let any = brokers.keys().next().copied().unwrap_or_default();
        Self {
            at: known.unwrap_or(any),
            last_leader: known,
            brokers,
            lines: BTreeMap::new(),
            silent: silent_brokers,
            connect_within: ATTEMPT_TIMEOUT,
            connect_timeouts: 0,
            dialed: 0,
            base: connection_id_base,
        }
    }

    /// The broker that gets the next request.
    pub(super) fn broker(&self) -> NodeId {
        self.at
    }

    /// The connection to the current broker; connects if there is none or it is broken. Fails if connecting
    /// fails or times out, in which case no request was sent.
    pub(super) async fn get_or_connect(&mut self) -> Result<&NumberedConnection, ClientError> {
        let at = self.at;
        if self
            .lines
            .get(&at)
            .is_some_and(NumberedConnection::is_broken)
        {
            self.lines.remove(&at);
        }
        if !self.lines.contains_key(&at) {
            let connection = Connection::open(&self.brokers[&at], self.connect_timeout()).await;
            match connection {
                Ok(_) => self.connect_timeouts = 0,
                Err(ClientError::Timeout { .. }) => self.connect_timeouts += 1,
                Err(_) => {}
            }
            let connection = connection.inspect_err(|error| self.record_failure(error))?;
            self.dialed += 1;
            let number = self.base + self.dialed;
            self.lines
                .insert(at, NumberedConnection { connection, number });
        }
        Ok(&self.lines[&at])
    }

    /// It doubles with each timeout in a row. On a busy machine a TLS handshake can take longer than an attempt,
    /// and a client that always gives up halfway would never connect.
    fn connect_timeout(&self) -> Duration {
        self.connect_within * (1 << self.connect_timeouts.min(MAX_CONNECT_DOUBLINGS))
    }

    /// Drops the connection to the current broker after a request got no response. If `error` is a timeout, the
    /// rotation skips that broker for up to one second.
    pub(super) fn record_failure(&mut self, error: &ClientError) {
        self.lines.remove(&self.at);
        self.silent.note_failure(self.at, error);
    }

    /// Switches to the next broker, skipping those that did not respond recently.
    pub(super) fn advance(&mut self) {
        let after = self.brokers.range(self.at..).skip(1);
        let mut nodes = after
            .chain(self.brokers.range(..self.at))
            .map(|(node, _)| *node);
        let first = nodes.clone().next();
        let awake = nodes.find(|node| !self.silent.contains(*node));
        self.at = awake.or(first).unwrap_or(self.at);
    }

    /// Records that the broker now selected by this rotation has acked a batch, which makes it the last known leader.
    pub(super) fn note_ack(&mut self) {
        self.last_leader = Some(self.at);
    }

    /// Chooses the broker for the client's next request. Prefers `leader`, the partition leader according to the
    /// metadata.
    ///
    /// Moves on to the next broker in the rotation if `leader` is `None` or has recently timed out. Also moves on if
    /// that leader was already tried and has not changed since, because the metadata may be stale.
    pub(super) fn choose_broker(&mut self, leader: Option<NodeId>) {
        match leader.filter(|node| leader != self.last_leader && !self.silent.contains(*node)) {
            Some(node) => {
                self.last_leader = leader;
                self.switch_to(node);
            }
            None => self.advance(),
        }
    }

    /// Makes `node` the broker that gets the next request. Does nothing if `node` is not in the rotation.
    pub(super) fn switch_to(&mut self, node: NodeId) {
        if self.brokers.contains_key(&node) {
            self.at = node;
        }
    }
}

impl NumberedConnection {
    fn is_broken(&self) -> bool {
        self.connection.close_reason().is_some()
    }
}

/// Collects the nodes' Kafka addresses into a shared map.
pub fn brokers(nodes: impl IntoIterator<Item = (NodeId, BrokerAddress)>) -> Brokers {
    Arc::new(nodes.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use chronik_client::BrokerProfile;

    use super::*;

    fn route() -> BrokerRotation {
        let addr = |port| BrokerProfile::anonymous().on_loopback(port);
        let brokers = [1, 2, 3].map(|id| (NodeId(id), addr(id as u16)));
        BrokerRotation::new(
            Arc::new(BTreeMap::from(brokers)),
            SilentBrokers::default(),
            Some(NodeId(2)),
            0,
        )
    }

    #[test]
    fn a_workload_client_tries_the_brokers_in_round_robin_order() {
        let mut route = route();
        let mut seen = Vec::new();
        for _ in 0..4 {
            seen.push(route.broker().0);
            route.advance();
        }
        assert_eq!(seen, [2, 3, 1, 2]);
    }

    #[test]
    fn the_workload_skips_an_unresponsive_broker_when_choosing_the_next_broker() {
        let mut route = route();
        let silence = |route: &mut BrokerRotation| {
            let addr = BrokerProfile::anonymous().on_loopback(1);
            let after = ATTEMPT_TIMEOUT;
            route.record_failure(&ClientError::Timeout {
                addr: addr.socket,
                after,
            });
            route.advance();
        };
        silence(&mut route);
        route.advance();
        route.advance();
        assert_eq!(route.broker(), NodeId(3));
        silence(&mut route);
        silence(&mut route);
        assert_eq!(route.broker(), NodeId(2), "all are silent: the next one");
        route.silent.note_response(NodeId(1));
        route.advance();
        assert_eq!(route.broker(), NodeId(1));
    }

    #[tokio::test]
    async fn the_timeout_for_a_connection_grows_when_no_broker_responds_in_time() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = BrokerProfile::anonymous().at(silent.local_addr().unwrap());
        let two = brokers([1, 2].map(|id| (NodeId(id), addr.clone())));
        let mut route = BrokerRotation::new(two, SilentBrokers::default(), None, 0);
        route.connect_within = Duration::from_millis(5);
        let mut timeouts = Vec::new();
        for _ in 0..5 {
            timeouts.push(route.connect_timeout().as_millis());
            route.get_or_connect().await.unwrap_err();
            route.advance();
        }
        assert_eq!(timeouts, [5, 10, 20, 40, 40]);
    }

    #[test]
    fn a_client_tries_the_other_brokers_in_turn_if_the_partition_leader_fails() {
        let mut route = route();
        let mut next = |leader| {
            route.choose_broker(Some(NodeId(leader)));
            route.broker().0
        };
        assert_eq!([1, 1, 1].map(&mut next), [1, 2, 3]);
        route.note_ack();
        route.choose_broker(Some(NodeId(3)));
        assert_eq!(route.broker(), NodeId(1), "node 3 has just failed");
    }
}
