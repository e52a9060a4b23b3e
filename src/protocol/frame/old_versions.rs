//! Error responses for the versions of Produce, Fetch and ListOffsets that Kafka 4 has removed (KIP-896).
//!
//! Kafka closes the connection, and an old client then reconnects for ever without a word. The codec lacks these versions,
//! but they all have one shape: some fields, and then topics with partitions.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use super::{RequestHead, length, peek};

/// An offset or a timestamp of -1.
const UNKNOWN: [u8; 8] = [0xff; 8];
/// A throttle time, an empty array or empty records.
const ZERO: [u8; 4] = [0; 4];

struct Layout {
    /// Bytes of the request before its topics.
    request_head: usize,
    /// Bytes of a partition after its index. `None` for records, which have a length.
    request_partition: Option<usize>,
    /// The response before its topics.
    response_head: &'static [u8],
    /// The fields of a partition after its error code.
    response_partition: &'static [&'static [u8]],
    /// The response after its topics.
    response_tail: &'static [u8],
}

fn layout(head: RequestHead) -> Option<Layout> {
    let version = head.api_version;
    let throttle_time: &[u8] = if version > 0 { &ZERO } else { &[] };
    Some(match (ApiKey::try_from(head.api_key).ok()?, version) {
        (ApiKey::Produce, 0..=2) => Layout {
            request_head: 6,
            request_partition: None,
            response_head: &[],
            response_partition: if version == 2 {
                &[&UNKNOWN, &UNKNOWN]
            } else {
                &[&UNKNOWN]
            },
            response_tail: throttle_time,
        },
        (ApiKey::Fetch, 0..=3) => Layout {
            request_head: if version == 3 { 16 } else { 12 },
            request_partition: Some(12),
            response_head: throttle_time,
            response_partition: &[&UNKNOWN, &ZERO],
            response_tail: &[],
        },
        (ApiKey::ListOffsets, 0) => Layout {
            request_head: 4,
            request_partition: Some(12),
            response_head: &[],
            response_partition: &[&ZERO],
            response_tail: &[],
        },
        _ => return None,
    })
}

/// Builds the response, with its length field, that gives each partition of `request` the error UNSUPPORTED_VERSION.
///
/// `None` for any other API or version, for a malformed request, and for a Produce request with acks=0.
pub fn refuse_old_version(mut request: &[u8]) -> Option<Bytes> {
    let head = peek(request).ok()?;
    let layout = layout(head)?;
    request = request.get(8..)?;
    let client_id_bytes = request.try_get_i16().ok()?.max(0);
    request = request.get(client_id_bytes as usize..)?;
    if head.api_key == ApiKey::Produce as i16 && request.starts_with(&[0, 0]) {
        return None;
    }
    request = request.get(layout.request_head..)?;
    let mut response = length::start_frame(length::SMALL);
    response.put_i32(head.correlation_id);
    response.put_slice(layout.response_head);
    for _ in 0..copy_count(&mut request, &mut response)? {
        refuse_topic(&mut request, &layout, &mut response)?;
    }
    response.put_slice(layout.response_tail);
    length::close(response).ok()
}

fn refuse_topic(request: &mut &[u8], layout: &Layout, response: &mut BytesMut) -> Option<()> {
    let name_bytes = request.try_get_u16().ok()?;
    response.put_u16(name_bytes);
    response.put_slice(request.split_off(..usize::from(name_bytes))?);
    for _ in 0..copy_count(request, response)? {
        response.put_i32(request.try_get_i32().ok()?);
        response.put_i16(ResponseError::UnsupportedVersion.code());
        response.put_slice(&layout.response_partition.concat());
        let skipped = match layout.request_partition {
            Some(bytes) => bytes,
            None => request.try_get_i32().ok()?.max(0) as usize,
        };
        request.split_off(..skipped)?;
    }
    Some(())
}

fn copy_count(request: &mut &[u8], response: &mut BytesMut) -> Option<u32> {
    let count = request.try_get_u32().ok()?;
    response.put_u32(count);
    Some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Produce v2 with correlation id 7, acks=1 and three bytes of records for partition 5 of the topic `t`.
    const PRODUCE: &[u8] =
        b"\0\0\0\x02\0\0\0\x07\0\x01c\0\x01\0\0\0\x09\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x05\0\0\0\x03abc";

    #[test]
    fn each_partition_of_an_old_request_gets_unsupported_version() {
        let response = refuse_old_version(PRODUCE).unwrap();
        let head = b"\0\0\0\x29\0\0\0\x07\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x05\0\x23";
        assert_eq!(response, [&head[..], &UNKNOWN, &UNKNOWN, &ZERO].concat());
    }

    #[test]
    fn an_incomplete_request_gets_no_response() {
        for bytes in 0..PRODUCE.len() {
            assert_eq!(refuse_old_version(&PRODUCE[..bytes]), None);
        }
    }
}
