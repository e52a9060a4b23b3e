//! Faults between clients and nodes.

use std::fmt;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_model::{NodeId, show_duration};
use serde::{Deserialize, Serialize};

use super::FaultId;
use super::error_table::{InjectedError, KafkaError};
use super::request::{FaultApi, RequestFeature};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFault {
    /// A client id or a group; `None` for all clients.
    pub client: Option<String>,
    /// `None` for all nodes.
    pub nodes: Option<Vec<NodeId>>,
    pub effect: ClientEffect,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientEffect {
    /// Delays each request and each response.
    Slow(Duration),
    /// Drops frames. A connection that lost one is reset when the fault ends.
    CutRequests,
    CutResponses,
    /// Resets existing and new connections.
    Reset,
    /// The node executes a request, and the connection is reset instead of its successful response.
    LoseResponse(RequestFilter),
    /// The connection is reset in place of a request. The node gets the request after its retry, and after the
    /// client's next write (KAFKA-17754).
    DeliverLate(RequestFilter),
    /// A request gets this error. If the error says that a member, a session or a producer is gone, the relay removes it.
    Fail(RequestFilter, InjectedError),
    /// Requests, and those behind them, wait until the fault ends. They are dropped if their client disconnects.
    HoldRequests(FaultApi),
    /// The node executes requests, and their successful responses wait until the fault ends.
    HoldResponses(FaultApi),
    /// Like `HoldRequests`, for the produce requests that have this topic.
    HoldWrites(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFilter {
    pub api: FaultApi,
    pub topic: Option<String>,
    /// Only requests with this feature match.
    pub only: Option<RequestFeature>,
    /// The fault ends after this many requests.
    pub count: Option<u32>,
    /// No request matches while this other fault is active.
    #[serde(default)]
    pub after: Option<FaultId>,
}

impl ClientFault {
    /// Creates a fault that drops the next `count` Produce responses, for any client. If `topic` is set, only requests
    /// for that topic are affected.
    pub fn lose_produce_responses(topic: Option<String>, count: u32) -> Self {
        let filter = RequestFilter {
            topic,
            count: Some(count),
            ..RequestFilter::all(FaultApi::Produce)
        };
        Self::for_all(ClientEffect::LoseResponse(filter))
    }

    /// Delivers the next `count` EndTxn requests of any client late, or all of them.
    pub fn deliver_end_txn_late(count: Option<u32>) -> Self {
        Self::for_all(ClientEffect::DeliverLate(RequestFilter {
            count,
            ..RequestFilter::all(FaultApi::EndTxn)
        }))
    }

    /// A fault for all clients, at all nodes.
    pub fn for_all(effect: ClientEffect) -> Self {
        Self {
            client: None,
            nodes: None,
            effect,
        }
    }
}

impl KafkaError {
    /// The effect that gives this error to `count` requests, or to all. For requests without topics, `topic` is ignored.
    pub fn effect(self, topic: Option<&str>, count: Option<u32>) -> ClientEffect {
        ClientEffect::Fail(self.filter(topic, count), self.injected)
    }

    /// The requests of [`Self::effect`].
    pub fn filter(self, topic: Option<&str>, count: Option<u32>) -> RequestFilter {
        RequestFilter {
            topic: topic.filter(|_| self.api.has_topics()).map(String::from),
            only: self.only,
            count,
            ..RequestFilter::all(self.api)
        }
    }
}

impl RequestFilter {
    /// Matches each request of one kind.
    pub fn all(api: FaultApi) -> Self {
        Self {
            api,
            topic: None,
            only: None,
            count: None,
            after: None,
        }
    }

    /// Whether the filter matches requests for `topic`. A filter without a topic matches all topics.
    pub fn selects(&self, topic: &str) -> bool {
        self.topic.as_ref().is_none_or(|only| only == topic)
    }
}

impl ClientEffect {
    /// The filter that selects the requests that this effect applies to. `None` if it applies to whole connections.
    pub fn filter(&self) -> Option<&RequestFilter> {
        match self {
            Self::LoseResponse(filter) | Self::DeliverLate(filter) | Self::Fail(filter, _) => {
                Some(filter)
            }
            _ => None,
        }
    }
}

impl fmt::Display for ClientFault {
    /// The arguments of `net` that inject the fault.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = self
            .client
            .as_ref()
            .map_or("client".into(), |name| format!("client:{name}"));
        let names = |nodes: &Vec<NodeId>| {
            nodes
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(",")
        };
        let nodes = self.nodes.as_ref().map_or("all".into(), names);
        match &self.effect {
            ClientEffect::Slow(delay) => {
                write!(f, "slow {client} {nodes} {}", show_duration(*delay))
            }
            ClientEffect::CutRequests => write!(f, "cut {client} {nodes}"),
            ClientEffect::CutResponses => write!(f, "cut {nodes} {client}"),
            ClientEffect::Reset => write!(f, "reset {client} {nodes}"),
            ClientEffect::HoldRequests(api) => write!(f, "hold {api} requests"),
            ClientEffect::HoldResponses(api) => write!(f, "hold {api} responses"),
            ClientEffect::HoldWrites(topic) => write!(f, "hold produce requests for {topic}"),
            ClientEffect::LoseResponse(filter) => write!(f, "lose-response {}", filter.api),
            ClientEffect::DeliverLate(filter) => write!(f, "deliver-late {}", filter.api),
            ClientEffect::Fail(filter, error) => {
                write!(f, "fail {} {}", filter.api, ErrorCode(error.code).name())
            }
        }?;
        let Some(filter) = self.effect.filter() else {
            return Ok(());
        };
        let count = filter
            .count
            .filter(|count| *count > 1 || matches!(self.effect, ClientEffect::Fail(..)))
            .map(|count| count.to_string());
        for (flag, value) in [
            ("topic", &filter.topic),
            ("client", &self.client),
            ("count", &count),
        ] {
            if let Some(value) = value {
                write!(f, " --{flag} {value}")?;
            }
        }
        Ok(())
    }
}
