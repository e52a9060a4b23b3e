//! The arguments of faults between clients and nodes.

use chronik_client::ErrorCode;
use chronik_supervisor::{ClientEffect, ClientFault, FaultApi, RequestFilter, Selector};

use crate::cli::context::cluster::Cluster;
use crate::cli::output::outcome::Failure;

/// Kafka's error codes are below this.
const ERROR_CODES: i16 = 256;

pub(super) struct ClientEnds {
    client: Option<String>,
    /// A node selector.
    nodes: String,
}

#[derive(Debug, clap::Args)]
pub(super) struct RequestArgs {
    /// The kind of request
    #[arg(value_name = "API", ignore_case = true)]
    api: FaultApi,
    /// Only for this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only for this client id or group
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    /// Remove the fault after this many requests
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
}

impl RequestArgs {
    /// The clients and requests that the fault applies to. Fails if `--topic` is given for an API without
    /// topics.
    pub(super) fn parse(&self) -> Result<(ClientEnds, RequestFilter), Failure> {
        if self.topic.is_some() && !self.api.has_topics() {
            return Err(
                Failure::usage(format!("{} requests have no topic", self.api))
                    .hint("leave out --topic"),
            );
        }
        let ends = ClientEnds {
            client: self.client.clone(),
            nodes: Selector::All.to_string(),
        };
        Ok((
            ends,
            RequestFilter {
                api: self.api,
                topic: self.topic.clone(),
                count: self.count,
            },
        ))
    }
}

impl ClientEnds {
    /// Parses the two ends of a client-to-node link, such as `client..2` with the separator `..`. One end is `client`
    /// or `client:NAME`, and the other selects nodes. Returns `None` if `ends` does not have this form.
    pub(super) fn parse(ends: &str, separator: &str) -> Option<Self> {
        let (client, nodes) = if ends.starts_with("client") {
            ends.rsplit_once(separator)?
        } else {
            ends.split_once(separator)
                .map(|(nodes, client)| (client, nodes))?
        };
        let client = match client {
            "client" => None,
            named => Some(named.strip_prefix("client:")?.to_owned()),
        };
        Some(Self {
            client,
            nodes: nodes.to_owned(),
        })
    }

    /// Builds a fault that applies `effect` to connections between the selected clients and nodes. A node selector such
    /// as `leader` is resolved once, during this call. Fails if the selector is invalid or cannot be resolved.
    pub(super) async fn resolve(
        self,
        cluster: &Cluster,
        effect: ClientEffect,
    ) -> Result<ClientFault, Failure> {
        let nodes = match self
            .nodes
            .parse::<Selector>()
            .map_err(|error| Failure::usage(error.to_string()))?
        {
            Selector::All => None,
            some => Some(cluster.nodes(&cluster.spec()?, Some(&some)).await?),
        };
        Ok(ClientFault {
            client: self.client,
            nodes,
            effect,
        })
    }
}

/// Parses a Kafka error code by name or number. Fails for an unknown one, and suggests a name.
pub(super) fn error_code(text: &str) -> Result<i16, UnknownErrorCode> {
    let wanted = text.to_uppercase();
    let known = || (-1..ERROR_CODES).filter_map(ErrorCode::of);
    let found = known().find(|code| code.name() == wanted || code.0.to_string() == wanted);
    found.map(|code| code.0).ok_or_else(|| {
        let names: Vec<String> = known().map(ErrorCode::name).collect();
        let similar = chronik_model::closest_match(&wanted, names.iter().map(String::as_str));
        UnknownErrorCode {
            example: similar.unwrap_or("NOT_ENOUGH_REPLICAS").to_owned(),
        }
    })
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a Kafka error such as {example}")]
pub(super) struct UnknownErrorCode {
    example: String,
}
