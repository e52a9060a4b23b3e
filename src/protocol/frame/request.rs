//! Requests: decoded by the broker, encoded by the client.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use super::{FrameError, RequestHead, guard, head, length};

#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub head: RequestHead,
    pub client_id: Option<String>,
    pub body: RequestKind,
}

/// Decodes a frame (without its length field) that begins with a request. Bytes after the request's last
/// field are ignored.
///
/// Byte fields of the body are slices of the frame. Fails if the API or version is not supported, or if the
/// frame is malformed.
pub fn decode_request(frame: Bytes) -> Result<Request, FrameError> {
    let head = head::peek(&frame)?;
    let key = head.supported_api()?;
    let trailing = guard::check_request(key, head.api_version, &frame)?;
    let mut rest = frame;
    rest.truncate(rest.len() - trailing);
    decode(key, head, &mut rest).map_err(FrameError::Decode)
}

fn decode(
    key: ApiKey,
    head: RequestHead,
    rest: &mut Bytes,
) -> Result<Request, super::error::CodecError> {
    let version = head.api_version;
    let header = RequestHeader::decode(rest, key.request_header_version(version))?;
    let body = RequestKind::decode(key, rest, version)?;
    if !rest.is_empty() {
        return Err("bytes after the message".into());
    }
    let client_id = header.client_id.map(|id| id.to_string());
    Ok(Request {
        head,
        client_id,
        body,
    })
}

/// Encodes a request, including its length field.
///
/// Fails if a field is set that `version` does not have.
pub fn encode_request(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    body: &RequestKind,
) -> Result<Bytes, FrameError> {
    RequestHead {
        api_key: key as i16,
        api_version: version,
        correlation_id,
    }
    .supported_api()?;
    let header = RequestHeader::default()
        .with_request_api_key(key as i16)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_string(client_id.to_owned())));
    let mut frame = length::start_frame(capacity(body));
    encode(key, version, &header, body, &mut frame).map_err(FrameError::Encode)?;
    length::close(frame)
}

fn encode(
    key: ApiKey,
    version: i16,
    header: &RequestHeader,
    body: &RequestKind,
    frame: &mut BytesMut,
) -> Result<(), super::error::CodecError> {
    header.encode(frame, key.request_header_version(version))?;
    Ok(body.encode(frame, version)?)
}

/// Initial buffer size, including the records of a produce request, so they are copied only once.
fn capacity(body: &RequestKind) -> usize {
    let RequestKind::Produce(produce) = body else {
        return length::SMALL;
    };
    produce
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data)
        .map(|partition| partition.records.as_ref().map_or(0, Bytes::len) + length::PARTITION)
        .sum::<usize>()
        + length::SMALL
}
