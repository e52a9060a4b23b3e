//! Kafka and HTTP clients. No other code of this project connects to a broker.
//!
//! This crate may use `protocol`, `model` and `platform`.
//!
//! The requests are the ones that any Kafka user can send. Producers and consumers retry and
//! reconnect; once they are open, they report failed requests as events. All other calls send each
//! request once. Every wait for a response has a timeout. The crate does not know how nodes are
//! started or how results are checked.

pub mod admin;
mod api;
pub mod bench;
pub mod bootstrap;
mod connection;
pub mod consumer;
mod error;
#[cfg(test)]
mod fake;
pub mod group;
pub mod http;
pub mod json_record;
pub mod partitioner;
pub mod passwords;
pub mod producer;
pub mod profiles;
pub mod raw_json;
pub mod relay_header;
pub mod scan;
pub mod status;
mod subject;
pub mod tls;
pub mod transactions;

pub use admin::{LeaderlessPartition, leaderless_partitions};
pub use api::{Api, InVersion};
pub use connection::{Connection, PendingResponse};
pub use error::{CallError, ClientError, ErrorCode};
pub use profiles::{
    ADMIN_CLIENT_ID, BrokerAddress, BrokerProfile, PAGE_CLIENT_ID, is_manual_client,
};
