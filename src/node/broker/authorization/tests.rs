use std::net::Ipv4Addr;
use std::sync::Arc;

use chronik_model::acl::{AclClient, Principal};
use chronik_protocol::frame::{Request, decode_request, encode_response};
use chronik_protocol::records::BatchBuilder;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use super::*;
use crate::metadata::MetadataImage;

/// Has a request with random content for each API and version that the broker serves.
const FRAMES: &str = include_str!("../../../../tests/corpus/protocol/kafka-python-frames.txt");

fn requests() -> impl Iterator<Item = Request> {
    let lines = FRAMES
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>());
    lines.filter_map(|words| {
        let [_api, "request", _version, hex] = words[..] else {
            return None;
        };
        let bytes = (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        Some(decode_request(bytes.collect()).unwrap())
    })
}

fn check(client: AclClient, version: i16) -> RequestCheck {
    RequestCheck {
        requester: Requester {
            client,
            is_own_client: true,
        },
        version,
        image: Arc::new(MetadataImage::default()),
        creates_topics: true,
        refusals: Arc::default(),
    }
}

fn without_rights() -> AclClient {
    AclClient {
        principal: Principal::anonymous(),
        host: Ipv4Addr::LOCALHOST.into(),
        may_act_without_acl: false,
    }
}

#[test]
fn every_api_has_a_rule_whose_refusal_can_be_encoded_in_every_version() {
    let mut refusals = 0;
    for Request { head, mut body, .. } in
        requests().filter(|request| needs_acls(request.head.api_key))
    {
        if let Decision::Refuse(response) =
            body.authorize(&check(without_rights(), head.api_version))
        {
            encode_response(&head, &response).unwrap_or_else(|error| panic!("{head:?}: {error:?}"));
            refusals += 1;
        }
    }
    assert!(refusals > 100, "only {refusals} requests were refused");
}

#[test]
fn no_request_by_name_is_refused_if_everyone_may_act_without_an_acl() {
    let client = AclClient {
        may_act_without_acl: true,
        ..without_rights()
    };
    // The rules refuse these for other reasons too: an unknown topic id, or a request without any topic.
    let others = [
        ApiKey::Fetch,
        ApiKey::DescribeTopicPartitions,
        ApiKey::OffsetCommit,
        ApiKey::TxnOffsetCommit,
    ]
    .map(|api| api as i16);
    for Request { head, mut body, .. } in requests() {
        if needs_acls(head.api_key) && !others.contains(&head.api_key) {
            let decision = body.authorize(&check(client.clone(), head.api_version));
            assert!(matches!(decision, Decision::Allow(_)), "{head:?}");
        }
    }
}

#[test]
fn only_a_transactional_batch_needs_the_right_for_the_transactional_id() {
    let error_of = |mut batch: BatchBuilder| {
        batch.push(0, None, Some(b"value"), &[]);
        let partition = PartitionProduceData::default().with_records(Some(batch.build()));
        let topic = TopicProduceData::default().with_partition_data(vec![partition]);
        let mut request = messages::ProduceRequest::default()
            .with_transactional_id(Some(messages::TransactionalId::default()))
            .with_topic_data(vec![topic]);
        let Decision::Refuse(response) = request.authorize(&check(without_rights(), 12)) else {
            panic!("a client without rights may produce");
        };
        response.responses[0].partition_responses[0].error_code
    };
    let transactional = BatchBuilder::new().producer(1, 0, 0).transactional();
    assert_eq!(
        error_of(transactional),
        request_check::TRANSACTIONAL_ID_DENIED
    );
    assert_eq!(error_of(BatchBuilder::new()), request_check::TOPIC_DENIED);
}
