//! Encodes a Fetch response without copying its large records.
//!
//! The codec writes into one buffer, and does not report positions. So the response is encoded without these records,
//! once with empty and once with null fields. The two frames differ exactly in the length prefixes of those fields.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ResponseKind;

use super::{FrameError, RequestHead, encode_response};

/// Below this size, a copy is cheaper than the second encoding.
const LARGE_BYTES: usize = 32 << 10;
/// From this version of Fetch on, a length prefix is a varint of the length plus one (KIP-482).
const COMPACT_LENGTHS: i16 = 12;

/// Returns the frame of [`encode_response`] as consecutive parts, and fails in the same cases.
pub fn encode_response_parts(
    head: &RequestHead,
    mut body: ResponseKind,
) -> Result<Vec<Bytes>, FrameError> {
    let large: Vec<_> = records_fields(&mut body)
        .map(|field| field.take_if(|records| records.len() >= LARGE_BYTES))
        .collect();
    let with_null = encode_response(head, &body)?;
    if large.iter().all(Option::is_none) {
        return Ok(vec![with_null]);
    }
    for (field, _) in records_fields(&mut body)
        .zip(&large)
        .filter(|(_, records)| records.is_some())
    {
        *field = Some(Bytes::new());
    }
    let with_empty = encode_response(head, &body)?;
    let mut parts = Vec::new();
    let mut from = size_of::<i32>();
    for records in large.into_iter().flatten() {
        let prefix_at = (from..with_null.len())
            .find(|at| with_null[*at] != with_empty[*at])
            .expect("null and empty records are encoded differently");
        parts.extend([
            with_empty.slice(from..prefix_at),
            length_prefix(head.api_version, records.len()),
            records,
        ]);
        from = prefix_at + length_prefix(head.api_version, 0).len();
    }
    parts.push(with_empty.slice(from..));
    let length = i32::try_from(parts.iter().map(Bytes::len).sum::<usize>())
        .map_err(|error| FrameError::Encode(Box::new(error)))?;
    parts.insert(0, Bytes::copy_from_slice(&length.to_be_bytes()));
    Ok(parts)
}

fn records_fields(body: &mut ResponseKind) -> impl Iterator<Item = &mut Option<Bytes>> {
    let topics = match body {
        ResponseKind::Fetch(fetch) => &mut fetch.responses[..],
        _ => &mut [],
    };
    topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .map(|partition| &mut partition.records)
}

fn length_prefix(version: i16, length: usize) -> Bytes {
    let mut prefix = BytesMut::new();
    if version >= COMPACT_LENGTHS {
        prost::encoding::encode_varint(length as u64 + 1, &mut prefix);
    } else {
        prefix.put_u32(length as u32);
    }
    prefix.freeze()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::{ApiKey, FetchResponse};

    use super::*;
    use crate::api::supported_api;

    #[test]
    fn the_parts_of_a_fetch_response_share_its_large_records_and_equal_the_frame_in_every_version()
    {
        let large = Bytes::from(vec![0xff; 3 << 20]);
        let sizes = [Some(LARGE_BYTES), None, Some(0), Some(9), Some(large.len())];
        let partitions = sizes.map(|size| {
            PartitionData::default().with_records(size.map(|size| large.slice(..size)))
        });
        let topic = FetchableTopicResponse::default().with_partitions(partitions.to_vec());
        let body = ResponseKind::Fetch(FetchResponse::default().with_responses(vec![topic; 2]));
        let api_key = ApiKey::Fetch as i16;
        let api = supported_api(api_key).unwrap();
        for api_version in api.min..=api.max {
            let head = RequestHead {
                api_key,
                api_version,
                correlation_id: 7,
            };
            let parts = encode_response_parts(&head, body.clone()).unwrap();
            assert!(
                parts.concat() == encode_response(&head, &body).unwrap(),
                "version {api_version}"
            );
            assert_eq!(
                parts
                    .iter()
                    .filter(|part| part.as_ptr() == large.as_ptr())
                    .count(),
                4
            );
        }
    }
}
