//! Faults between clients and nodes.

use std::fmt;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_model::{NodeId, show_duration};
use kafka_protocol::messages::{ApiKey, RequestKind};
use serde::{Deserialize, Serialize};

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
    /// A request has no effect, and gets this error code.
    Fail(RequestFilter, i16),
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
    /// The fault ends after this many requests.
    pub count: Option<u32>,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum FaultApi {
    Produce,
    Fetch,
    Metadata,
    #[value(alias = "FindCoordinator")]
    FindCoordinator,
    #[value(alias = "JoinGroup")]
    JoinGroup,
    #[value(alias = "OffsetCommit")]
    OffsetCommit,
    #[value(alias = "InitProducerId")]
    InitProducerId,
    #[value(alias = "TxnOffsetCommit")]
    TxnOffsetCommit,
    #[value(alias = "EndTxn")]
    EndTxn,
}

impl ClientFault {
    /// Creates a fault that drops the next `count` Produce responses, for any client. If `topic` is set, only requests
    /// for that topic are affected.
    pub fn lose_produce_responses(topic: Option<String>, count: u32) -> Self {
        let filter = RequestFilter {
            api: FaultApi::Produce,
            topic,
            count: Some(count),
        };
        Self::for_all(ClientEffect::LoseResponse(filter))
    }

    /// Delivers the next `count` EndTxn requests of any client late, or all of them.
    pub fn deliver_end_txn_late(count: Option<u32>) -> Self {
        Self::for_all(ClientEffect::DeliverLate(RequestFilter {
            api: FaultApi::EndTxn,
            topic: None,
            count,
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

impl FaultApi {
    /// Maps a request to its fault target; `None` if no fault applies to it. With KIP-848, a member joins
    /// by a heartbeat with epoch 0.
    pub fn of(key: ApiKey, request: &RequestKind) -> Option<Self> {
        if let RequestKind::ConsumerGroupHeartbeat(heartbeat) = request {
            return (heartbeat.member_epoch == 0).then_some(Self::JoinGroup);
        }
        <Self as clap::ValueEnum>::value_variants()
            .iter()
            .copied()
            .find(|api| api.key() == key)
    }

    pub fn key(self) -> ApiKey {
        match self {
            Self::Produce => ApiKey::Produce,
            Self::Fetch => ApiKey::Fetch,
            Self::Metadata => ApiKey::Metadata,
            Self::FindCoordinator => ApiKey::FindCoordinator,
            Self::JoinGroup => ApiKey::JoinGroup,
            Self::OffsetCommit => ApiKey::OffsetCommit,
            Self::InitProducerId => ApiKey::InitProducerId,
            Self::TxnOffsetCommit => ApiKey::TxnOffsetCommit,
            Self::EndTxn => ApiKey::EndTxn,
        }
    }

    /// Whether requests of this API name topics, so that a fault can be limited to one topic.
    pub fn has_topics(self) -> bool {
        matches!(
            self,
            Self::Produce | Self::Fetch | Self::Metadata | Self::OffsetCommit
        )
    }
}

impl RequestFilter {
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

impl fmt::Display for FaultApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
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
            ClientEffect::Fail(filter, code) => {
                write!(f, "fail {} {}", filter.api, ErrorCode(*code).name())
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
