//! The Schema Registry: the formats of schemas, Confluent's REST API, and a client that converts records.
//!
//! It may use `client`, `ports` and the crates below them. The supervisor hosts the server in its process. The server
//! reaches the nodes only as a Kafka client.

pub mod client;
pub mod schema;
pub mod server;
