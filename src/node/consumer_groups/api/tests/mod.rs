//! Tests of the group APIs over a real shard and a log in memory, at every supported version.
//!
//! Every response goes through the encoder, which rejects fields that its version lacks, and is
//! decoded as in a client.

mod administration;
mod membership;
mod offsets;
mod placing;
mod replaced;
mod transactions;

use std::sync::Arc;

use chronik_protocol::frame::{RequestHead, decode_response, encode_response};
use kafka_protocol::messages::{ApiKey, GroupId, ResponseKind, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::consumer_groups::coordinators::CoordinatorLookup;
use crate::consumer_groups::shard::tests::{MemoryLog, Stage};

fn versions(key: ApiKey) -> impl Iterator<Item = i16> {
    let row = chronik_protocol::api::supported_api(key as i16).expect("the API is served");
    row.min..=row.max
}

/// Encodes a response and decodes it as a client does.
fn through_the_wire(key: ApiKey, version: i16, body: &ResponseKind) -> ResponseKind {
    let head = RequestHead {
        api_key: key as i16,
        api_version: version,
        correlation_id: 7,
    };
    let frame = encode_response(&head, body)
        .unwrap_or_else(|error| panic!("{key:?} v{version} does not encode: {error}"));
    let (id, read) = decode_response(key, version, frame.slice(4..)).unwrap();
    assert_eq!(id, 7);
    read
}

#[expect(
    clippy::unnecessary_wraps,
    reason = "the form in which requests find it"
)]
fn shard(stage: &Stage) -> CoordinatorLookup<MemoryLog> {
    Ok(Arc::clone(&stage.shard))
}

fn group(name: &'static str) -> GroupId {
    GroupId(StrBytes::from_static_str(name))
}

fn topic(name: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(name))
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}
