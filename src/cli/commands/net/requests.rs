//! The arguments of faults that hit single requests of clients.

use chronik_client::ErrorCode;
use chronik_supervisor::{
    ClientEffect, ClientFault, FaultApi, InjectedError, KafkaError, RequestFilter,
};

use crate::cli::output::outcome::Failure;

/// Kafka's error codes are below this.
const ERROR_CODES: i16 = 256;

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
    /// The fault that applies `effect` to these requests, at all nodes. Fails if `--topic` is given for an API without
    /// topics, or if `effect` fails.
    pub(super) fn fault(
        &self,
        effect: impl FnOnce(RequestFilter) -> Result<ClientEffect, Failure>,
    ) -> Result<ClientFault, Failure> {
        if self.topic.is_some() && !self.api.has_topics() {
            return Err(
                Failure::usage(format!("{} requests have no topic", self.api))
                    .hint("leave out --topic"),
            );
        }
        Ok(ClientFault {
            client: self.client.clone(),
            nodes: None,
            effect: effect(RequestFilter {
                topic: self.topic.clone(),
                count: self.count,
                ..RequestFilter::all(self.api)
            })?,
        })
    }
}

/// An error as the user has named it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NamedError {
    code: i16,
    /// The text after a slash, such as `executed`. It selects one of two rows with this code in the table of errors.
    suffix: Option<String>,
}

impl NamedError {
    /// Parses a name or number, which a suffix may follow. Fails for an unknown error, and suggests a name.
    pub(super) fn parse(text: &str) -> Result<Self, UnknownErrorCode> {
        let (name, suffix) = match text.split_once('/') {
            Some((name, suffix)) => (name, Some(suffix.to_lowercase())),
            None => (text, None),
        };
        Ok(Self {
            code: error_code(name)?,
            suffix,
        })
    }

    /// The effect that gives this error to the requests of `filter`. Fails if the table has no row with the suffix.
    pub(super) fn effect(&self, filter: RequestFilter) -> Result<ClientEffect, Failure> {
        let api = filter.api;
        let Some(suffix) = &self.suffix else {
            return Ok(ClientEffect::Fail(
                filter,
                InjectedError::of(api, self.code),
            ));
        };
        let plain = ErrorCode(self.code).name();
        let name = format!("{plain}/{suffix}");
        let row = KafkaError::all_of(api)
            .find(|row| row.to_string() == name)
            .ok_or_else(|| {
                Failure::usage(format!("{api} requests have no error {name}"))
                    .hint(format!("write {plain} without a suffix"))
            })?;
        Ok(row.effect(filter.topic.as_deref(), filter.count))
    }
}

fn error_code(text: &str) -> Result<i16, UnknownErrorCode> {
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
