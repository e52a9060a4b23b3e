//! What `crash-test` has seen of the service, apart from its Kafka requests. Times count from the start of the cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Empty for `run` and `verdict`. No check depends on it: it only explains their results.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ServiceHistory {
    /// In the order of their starts.
    pub(crate) instances: Vec<InstanceLife>,
    /// The latest requests to dependencies, in the order in which the service sent them.
    pub(crate) requests: Vec<DependencyRequest>,
    /// The last lines that the service has printed, and the test's own marks between them.
    pub log: Vec<LogLine>,
}

/// One process or container of the service.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct InstanceLife {
    /// Counts the instances that run at the same time, from 1.
    pub number: u32,
    /// The Kafka connections up to this number were opened before its start.
    pub earlier_connections: u64,
    pub started: Duration,
    /// When the test noticed its end.
    pub ended: Option<Duration>,
}

/// A message to a dependency, or an attempt to connect to one that is cut off.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DependencyRequest {
    /// The dependency's own port.
    pub port: u16,
    /// Such as `INSERT INTO invoices` or `POST /charges`. It has no value, query or header, and is empty if the relay cannot
    /// read the protocol.
    pub summary: String,
    /// Whether the service also sends this request without any input.
    pub is_routine: bool,
    /// When its connection was opened.
    pub connected: Duration,
    pub sent: Duration,
    /// When the relay passed it on. `None` if the dependency never got it.
    pub delivered: Option<Duration>,
    /// When the service got the response, or the connection ended.
    pub ended: Option<Duration>,
    pub result: RequestResult,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RequestResult {
    NoConnection,
    NoResponse,
    Answered,
    /// The test has caused this error.
    InjectedError(String),
    /// The dependency has returned this error by itself.
    Error(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// When the line appeared in the log. That is late if the service buffers its output.
    pub at: Duration,
    pub text: String,
}

impl InstanceLife {
    pub(crate) fn runs_at(&self, time: Duration) -> bool {
        self.started <= time && self.ended.is_none_or(|ended| time <= ended)
    }
}
