//! Compares the schema with the codec, and tests the walker with invalid frames.

mod golden;
mod maker;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, RequestKind, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::{Decodable, Encodable};
use maker::{Count, Plan, Prefix, Side, Subject, make, varint};
use proptest::prelude::*;

use super::*;
use crate::api::SUPPORTED_APIS;
use crate::frame::{decode_request, decode_response};

/// Number of frames per message and version.
const SEEDS: std::ops::Range<u64> = 0..12;

/// Every message in every supported version.
fn subjects() -> impl Iterator<Item = Subject> {
    SUPPORTED_APIS.iter().flat_map(|row| {
        (row.min..=row.max).flat_map(|version| {
            [Side::Request, Side::Response].map(|side| Subject {
                key: row.key,
                version,
                side,
            })
        })
    })
}

/// Checks that the walker reads the frame to its last byte.
fn check(subject: Subject, frame: &[u8]) -> Result<(), FrameError> {
    match subject.side {
        Side::Request => match check_request(subject.key, subject.version, frame)? {
            0 => Ok(()),
            trailing => Err(FrameError::Malformed {
                field: "none",
                at: frame.len() - trailing,
                what: "bytes after the last field",
            }),
        },
        Side::Response => check_response(subject.key, subject.version, frame),
    }
}

type Codec<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Decodes a frame with the codec and encodes the result again.
fn through_codec(subject: Subject, frame: &[u8]) -> Codec<Bytes> {
    let key = subject.key;
    let version = subject.version;
    let mut rest = Bytes::copy_from_slice(frame);
    let mut again = BytesMut::new();
    match subject.side {
        Side::Request => {
            let header_version = key.request_header_version(version);
            let header = RequestHeader::decode(&mut rest, header_version)?;
            header.encode(&mut again, header_version)?;
            RequestKind::decode(key, &mut rest, version)?.encode(&mut again, version)?;
        }
        Side::Response => {
            let header_version = key.response_header_version(version);
            let header = ResponseHeader::decode(&mut rest, header_version)?;
            header.encode(&mut again, header_version)?;
            ResponseKind::decode(key, &mut rest, version)?.encode(&mut again, version)?;
        }
    }
    if rest.is_empty() {
        Ok(again.freeze())
    } else {
        Err("the codec left bytes".into())
    }
}

/// Whether the frame can be decoded. Must not panic, whatever the frame contains.
fn decode(subject: Subject, frame: &[u8]) -> bool {
    let frame = Bytes::copy_from_slice(frame);
    match subject.side {
        Side::Request => decode_request(frame).is_ok(),
        Side::Response => decode_response(subject.key, subject.version, frame).is_ok(),
    }
}

#[test]
fn the_schema_of_every_supported_api_parses() {
    fn check(fields: &[Field]) {
        for field in fields {
            let valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
            assert!(field.name.chars().all(valid), "{field:?}");
            if let WireType::Struct(fields)
            | WireType::NullableStruct(fields)
            | WireType::Array(&WireType::Struct(fields)) = field.kind
            {
                assert!(!fields.is_empty(), "{field:?}");
                check(fields);
            }
        }
    }
    for row in SUPPORTED_APIS {
        check(schema_of(row.key).request);
        check(schema_of(row.key).response);
    }
}

#[test]
fn request_and_response_header_versions_match_whether_the_api_version_is_flexible() {
    for row in SUPPORTED_APIS {
        for version in row.min..=row.max {
            let flexible = i16::from(is_flexible(row.key, version));
            assert_eq!(
                row.key.request_header_version(version),
                1 + flexible,
                "{row:?}"
            );
            let old = row.key == ApiKey::ApiVersions;
            let expected = if old { 0 } else { flexible };
            assert_eq!(
                row.key.response_header_version(version),
                expected,
                "{row:?}"
            );
        }
    }
}

#[test]
fn the_frame_validator_accepts_valid_messages_of_every_api_and_version() {
    for subject in subjects() {
        for seed in SEEDS {
            let made = make(subject, Plan::Valid, seed);
            let encoded = through_codec(subject, &made.frame)
                .unwrap_or_else(|error| panic!("{subject:?}, seed {seed}: {error:#}"));
            assert_eq!(encoded, made.frame, "{subject:?}, seed {seed}");
            check(subject, &encoded)
                .unwrap_or_else(|error| panic!("{subject:?}, seed {seed}: {error}"));
        }
    }
}

#[test]
fn the_frame_validation_schema_covers_every_tagged_field_that_the_decoder_knows() {
    for subject in subjects() {
        for tag in 0..10 {
            let made = make(subject, Plan::StrayTag(tag), 1);
            assert!(
                check(subject, &made.frame).is_ok(),
                "{subject:?}, tag {tag}"
            );
            if let Err(error) = through_codec(subject, &made.frame) {
                let why = format!("{error} {:?}", error.source());
                assert!(
                    why.contains("is not valid for version"),
                    "{subject:?}, tag {tag}: {why}"
                );
            }
        }
    }
}

#[test]
fn the_frame_validator_and_the_decoder_both_reject_null_in_non_nullable_fields() {
    for subject in subjects() {
        let strict = make(subject, Plan::Valid, 2).strict;
        for which in 0..strict {
            let made = make(subject, Plan::Null(which), 2);
            assert!(
                check(subject, &made.frame).is_err(),
                "{subject:?}, null {which}"
            );
            assert!(
                through_codec(subject, &made.frame).is_err(),
                "{subject:?}, null {which}"
            );
        }
    }
}

#[test]
fn every_truncated_frame_is_rejected() {
    for subject in subjects() {
        let frame = make(subject, Plan::Valid, 3).frame;
        for end in 0..frame.len() {
            assert!(
                check(subject, &frame[..end]).is_err(),
                "{subject:?} cut at {end}"
            );
            assert!(!decode(subject, &frame[..end]), "{subject:?} cut at {end}");
        }
        let longer = [&frame[..], &[0]].concat();
        assert!(
            check(subject, &longer).is_err(),
            "{subject:?} with a byte too many"
        );
    }
}

/// librdkafka sends three bytes after its Metadata request for all topics.
#[test]
fn trailing_bytes_after_a_request_are_ignored() {
    for subject in subjects().filter(|subject| subject.side == Side::Request) {
        let frame = Bytes::from(make(subject, Plan::Valid, 3).frame);
        let longer = Bytes::from([&frame[..], &[1, 0, 0]].concat());
        let trailing = check_request(subject.key, subject.version, &longer);
        assert_eq!(trailing.unwrap(), 3, "{subject:?}");
        let one = decode_request(frame);
        let other = decode_request(longer);
        assert_eq!(one.ok(), other.ok(), "{subject:?}");
    }
}

/// The frame with one count replaced.
fn inflated(frame: &[u8], count: Count, value: u32) -> Vec<u8> {
    let (old, new) = match count.prefix {
        Prefix::I16 => (
            2,
            i16::try_from(value)
                .unwrap_or(i16::MAX)
                .to_be_bytes()
                .to_vec(),
        ),
        Prefix::I32 => (
            4,
            i32::try_from(value)
                .unwrap_or(i32::MAX)
                .to_be_bytes()
                .to_vec(),
        ),
        Prefix::Varint => {
            let old = frame[count.at..]
                .iter()
                .take_while(|&&byte| byte >= 0x80)
                .count()
                + 1;
            (old, varint(value))
        }
    };
    [&frame[..count.at], &new, &frame[count.at + old..]].concat()
}

#[test]
fn the_decoder_rejects_an_element_count_that_exceeds_the_remaining_bytes() {
    for subject in subjects() {
        let made = make(subject, Plan::Valid, 4);
        for count in &made.counts {
            let left = made.frame.len() - count.at;
            for value in [left as u32 + 2, 1 << 15, 1 << 24, u32::MAX] {
                let lie = inflated(&made.frame, *count, value);
                assert!(
                    check(subject, &lie).is_err(),
                    "{subject:?}, {count:?}: {value}"
                );
                assert!(!decode(subject, &lie), "{subject:?}, {count:?}: {value}");
            }
            for value in 0..6 {
                decode(subject, &inflated(&made.frame, *count, value));
            }
        }
    }
}

#[test]
fn a_request_that_exceeds_the_limit_on_array_elements_is_rejected() {
    let subject = Subject {
        key: ApiKey::DeleteTopics,
        version: 1,
        side: Side::Request,
    };
    let count = MAX_REQUEST_ELEMENTS + 1;
    let mut frame = vec![0, 20, 0, 1, 0, 0, 0, 0, 255, 255];
    frame.extend_from_slice(&(count as u32).to_be_bytes());
    frame.resize(frame.len() + 2 * count + 4, 0);
    let Err(FrameError::Malformed { field, at, what }) = check(subject, &frame) else {
        panic!("it was let through");
    };
    assert_eq!((field, at), ("topic_names", 14));
    assert!(what.contains("more elements"), "{what}");
}

#[test]
fn a_frame_is_rejected_if_a_tagged_field_declares_the_wrong_size() {
    let subject = Subject {
        key: ApiKey::ApiVersions,
        version: 3,
        side: Side::Response,
    };
    let frame = |size: u8| {
        [
            0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 1, 1, size, 0, 0, 0, 0, 0, 0, 0, 7, 0,
        ]
    };
    assert!(check(subject, &frame(8)[..22]).is_ok());
    assert!(check(subject, &frame(7)[..22]).is_err());
    assert!(check(subject, &frame(9)[..22]).is_err());
    assert!(
        check(subject, &frame(9)).is_err(),
        "the codec would leave the byte for the next"
    );
}

fn any_subject() -> impl Strategy<Value = Subject> {
    prop::sample::select(subjects().collect::<Vec<_>>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn decoding_random_bytes_as_a_kafka_frame_does_not_panic(subject in any_subject(), body in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut frame = body;
        if subject.side == Side::Request && frame.len() >= 4 {
            frame[..2].copy_from_slice(&(subject.key as i16).to_be_bytes());
            frame[2..4].copy_from_slice(&subject.version.to_be_bytes());
        }
        decode(subject, &frame);
    }

    #[test]
    fn decoding_a_frame_with_randomly_changed_bytes_never_panics(
        subject in any_subject(),
        seed: u64,
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5),
    ) {
        let mut frame = make(subject, Plan::Valid, seed).frame;
        for (at, byte) in changes {
            let at = at.index(frame.len());
            frame[at] = byte;
        }
        decode(subject, &frame);
    }
}
