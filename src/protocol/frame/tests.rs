//! Tests the public functions as the broker and the client use them.

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, FetchResponse, HeartbeatRequest,
    HeartbeatResponse, MetadataRequest, ProduceRequest, RequestKind, ResponseKind, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use super::*;

/// The frame as the reader of a socket passes it on.
fn without_length(frame: &Bytes) -> Bytes {
    let length = u32::from_be_bytes(*frame.first_chunk().unwrap());
    assert_eq!(length as usize + 4, frame.len());
    frame.slice(4..)
}

fn heartbeat() -> RequestKind {
    let request = HeartbeatRequest::default()
        .with_group_id(StrBytes::from_static_str("g").into())
        .with_member_id(StrBytes::from_static_str("m"))
        .with_generation_id(7);
    RequestKind::Heartbeat(request)
}

#[test]
fn a_request_keeps_its_header_and_body_when_encoded_and_decoded() {
    for version in 0..=4 {
        let frame = encode_request(ApiKey::Heartbeat, version, 99, "me", &heartbeat()).unwrap();
        let request = decode_request(without_length(&frame)).unwrap();
        let head = RequestHead {
            api_key: 12,
            api_version: version,
            correlation_id: 99,
        };
        assert_eq!(request.head, head);
        assert_eq!(request.client_id.as_deref(), Some("me"));
        assert_eq!(request.body, heartbeat());
    }
}

#[test]
fn a_response_frame_round_trips() {
    let body = ResponseKind::Heartbeat(HeartbeatResponse::default().with_error_code(27));
    for version in 0..=4 {
        let head = RequestHead {
            api_key: 12,
            api_version: version,
            correlation_id: -5,
        };
        let frame = without_length(&encode_response(&head, &body).unwrap());
        let decoded = decode_response(ApiKey::Heartbeat, version, frame).unwrap();
        assert_eq!(decoded, (-5, body.clone()));
    }
}

/// The bytes from Kafka's specification: an old header, then a flexible body.
#[test]
fn an_api_versions_response_never_has_tags_in_its_header() {
    let body = ResponseKind::ApiVersions(ApiVersionsResponse::default());
    let head = RequestHead {
        api_key: 18,
        api_version: 3,
        correlation_id: 1,
    };
    let frame = encode_response(&head, &body).unwrap();
    assert_eq!(frame[..], [0, 0, 0, 12, 0, 0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0]);
}

#[test]
fn the_decoder_returns_distinct_errors_for_unknown_apis_and_unsupported_versions() {
    let peeked = |bytes: &'static [u8]| decode_request(Bytes::from_static(bytes)).unwrap_err();
    let future = peeked(&[0, 18, 0, 99, 0, 0, 0, 42, 0xde, 0xad]);
    let FrameError::UnsupportedVersion(head) = future else {
        panic!("{future}")
    };
    assert_eq!(
        (head.api_key, head.api_version, head.correlation_id),
        (18, 99, 42)
    );
    let unknown = peeked(&[0, 99, 0, 0, 0, 0, 0, 43]);
    assert!(matches!(unknown, FrameError::UnknownApi(head) if head.correlation_id == 43));
    let old_produce = peeked(&[0, 0, 0, 2, 0, 0, 0, 1]);
    assert!(
        matches!(old_produce, FrameError::UnsupportedVersion(_)),
        "{old_produce}"
    );
    for short in 0..8 {
        assert!(matches!(
            peeked(&[0; 7][..short.min(7)]),
            FrameError::TooShort { .. }
        ));
    }
}

#[test]
fn an_api_versions_response_with_an_unsupported_version_error_is_decoded_as_v0() {
    let range = ApiVersion::default().with_api_key(18).with_max_version(2);
    let refusal = ApiVersionsResponse::default()
        .with_error_code(35)
        .with_api_keys(vec![range]);
    let body = ResponseKind::ApiVersions(refusal);
    let head = RequestHead {
        api_key: 18,
        api_version: 0,
        correlation_id: 1,
    };
    let frame = without_length(&encode_response(&head, &body).unwrap());
    assert_eq!(
        decode_response(ApiKey::ApiVersions, 4, frame).unwrap(),
        (1, body)
    );
}

#[test]
fn a_metadata_request_encodes_null_and_empty_topic_lists_differently() {
    for (topics, wire) in [(None, [255, 255, 255, 255]), (Some(vec![]), [0, 0, 0, 0])] {
        let body = RequestKind::Metadata(MetadataRequest::default().with_topics(topics));
        let frame = encode_request(ApiKey::Metadata, 1, 1, "", &body).unwrap();
        assert_eq!(frame[frame.len() - 4..], wire);
        assert_eq!(decode_request(without_length(&frame)).unwrap().body, body);
    }
}

#[test]
fn encoding_a_response_fails_if_a_field_is_too_new_for_the_api_version() {
    let body = ResponseKind::Fetch(FetchResponse::default().with_session_id(1));
    let head = RequestHead {
        api_key: 1,
        api_version: 4,
        correlation_id: 1,
    };
    assert!(matches!(
        encode_response(&head, &body),
        Err(FrameError::Encode(_))
    ));
    let head = RequestHead {
        api_version: 7,
        ..head
    };
    assert!(encode_response(&head, &body).is_ok());
}

#[test]
fn encoding_a_request_in_an_unsupported_api_version_fails() {
    let body = RequestKind::ApiVersions(ApiVersionsRequest::default());
    let refused = encode_request(ApiKey::ApiVersions, 5, 1, "", &body).unwrap_err();
    assert!(
        matches!(refused, FrameError::UnsupportedVersion(_)),
        "{refused}"
    );
}

#[test]
fn the_request_decoder_rejects_http_and_tls_bytes() {
    for stranger in [
        &b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..],
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc",
    ] {
        assert!(decode_request(Bytes::from_static(stranger)).is_err());
    }
}

#[test]
fn a_produce_frame_is_classified_as_transactional_if_it_has_a_transactional_id() {
    let request = ProduceRequest::default().with_transactional_id(None);
    let id = TransactionalId(StrBytes::from_static_str(""));
    let transactional = request.clone().with_transactional_id(Some(id));
    let is_found = |version, request: &ProduceRequest| {
        let request = RequestKind::Produce(request.clone());
        let frame = encode_request(ApiKey::Produce, version, 1, "me", &request).unwrap();
        is_transactional(&without_length(&frame))
    };
    for version in 3..=12 {
        assert!(!is_found(version, &request), "version {version}");
        assert!(is_found(version, &transactional), "version {version}");
    }
    assert!(is_transactional(&[0, 0, 0, 9, 0, 0, 0, 0, 0x7f]));
}
