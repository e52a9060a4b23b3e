//! Responses: encoded by the broker, decoded by the client.

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::error::CodecError;
use super::{FrameError, RequestHead, guard, length};

/// UNSUPPORTED_VERSION. A broker returns it for an ApiVersions request whose version is too new, in
/// a body of version 0 (KIP-511).
const UNSUPPORTED_VERSION: i16 = 35;

/// Encodes `body` as a length-prefixed response to the request with the header `head`. Fails if `body` sets a field
/// that the API version in `head` does not have.
///
/// To reject an unsupported version of ApiVersions, set the version in `head` to 0, which every client can read.
pub fn encode_response(head: &RequestHead, body: &ResponseKind) -> Result<Bytes, FrameError> {
    let key = head.supported_api()?;
    let header = ResponseHeader::default().with_correlation_id(head.correlation_id);
    let mut frame = length::start_frame(capacity(body));
    encode(key, head.api_version, &header, body, &mut frame).map_err(FrameError::Encode)?;
    length::close(frame)
}

fn encode(
    key: ApiKey,
    version: i16,
    header: &ResponseHeader,
    body: &ResponseKind,
    frame: &mut BytesMut,
) -> Result<(), CodecError> {
    header.encode(frame, key.response_header_version(version))?;
    Ok(body.encode(frame, version)?)
}

/// Decodes a frame (without its length field) that contains exactly the response to a request of this API and
/// version. Returns its correlation id and the message.
///
/// Byte fields of the body are slices of the frame. An ApiVersions response with UNSUPPORTED_VERSION is
/// decoded as version 0. Fails if the API or version is not supported, or if the frame is malformed.
pub fn decode_response(
    key: ApiKey,
    version: i16,
    frame: Bytes,
) -> Result<(i32, ResponseKind), FrameError> {
    let Some(correlation_id) = frame.first_chunk().map(|id| i32::from_be_bytes(*id)) else {
        return Err(FrameError::TooShort { len: frame.len() });
    };
    RequestHead {
        api_key: key as i16,
        api_version: version,
        correlation_id,
    }
    .supported_api()?;
    let version = if too_new(key, &frame) { 0 } else { version };
    guard::check_response(key, version, &frame)?;
    let body = decode(key, version, frame).map_err(FrameError::Decode)?;
    Ok((correlation_id, body))
}

fn too_new(key: ApiKey, frame: &[u8]) -> bool {
    let code = frame.get(4..6).map(|mut code| code.get_i16());
    key == ApiKey::ApiVersions && code == Some(UNSUPPORTED_VERSION)
}

fn decode(key: ApiKey, version: i16, mut rest: Bytes) -> Result<ResponseKind, CodecError> {
    ResponseHeader::decode(&mut rest, key.response_header_version(version))?;
    let body = ResponseKind::decode(key, &mut rest, version)?;
    if rest.is_empty() {
        Ok(body)
    } else {
        Err("bytes after the message".into())
    }
}

/// Initial buffer size, including the records of a fetch response, so they are copied only once.
fn capacity(body: &ResponseKind) -> usize {
    let ResponseKind::Fetch(fetch) = body else {
        return length::SMALL;
    };
    fetch
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.records.as_ref().map_or(0, Bytes::len) + length::PARTITION)
        .sum::<usize>()
        + length::SMALL
}
