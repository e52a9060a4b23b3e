//! The first eight bytes of a request, which are the same in every version.

use kafka_protocol::messages::ApiKey;

use super::FrameError;
use crate::api;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RequestHead {
    /// May be the key of an unknown API.
    pub api_key: i16,
    /// May be an unsupported version.
    pub api_version: i16,
    /// The response must have the same id.
    pub correlation_id: i32,
}

/// Reads the API key, API version and correlation id from the first eight bytes of a request. This works for any
/// version, so the broker can respond to an ApiVersions request that it cannot decode. Fails if the frame is shorter
/// than eight bytes.
pub fn peek(frame: &[u8]) -> Result<RequestHead, FrameError> {
    let Some(&[k0, k1, v0, v1, c0, c1, c2, c3]) = frame.first_chunk::<8>() else {
        return Err(FrameError::TooShort { len: frame.len() });
    };
    Ok(RequestHead {
        api_key: i16::from_be_bytes([k0, k1]),
        api_version: i16::from_be_bytes([v0, v1]),
        correlation_id: i32::from_be_bytes([c0, c1, c2, c3]),
    })
}

/// Checks whether the Produce request in `frame` has a transactional id, without decoding the whole request. Also
/// returns true if the frame is too malformed to tell.
pub fn is_transactional(frame: &[u8]) -> bool {
    const FLEXIBLE: i16 = 9;
    let Ok(head) = peek(frame) else {
        return true;
    };
    let client_id = frame
        .get(8..10)
        .map(|bytes| i16::from_be_bytes([bytes[0], bytes[1]]));
    let length = usize::try_from(client_id.unwrap_or(-1)).unwrap_or(0);
    let rest = frame.get(10 + length..).unwrap_or_default();
    match head.api_version {
        // No tagged fields, and a compact null.
        FLEXIBLE.. => !rest.starts_with(&[0, 0]),
        _ => !rest.starts_with(&(-1_i16).to_be_bytes()),
    }
}

impl RequestHead {
    /// The request's API key. Fails if the key is unknown or this version of it is not supported.
    pub fn supported_api(self) -> Result<ApiKey, FrameError> {
        let row = api::supported_api(self.api_key).ok_or(FrameError::UnknownApi(self))?;
        if row.supports(self.api_version) {
            Ok(row.key)
        } else {
            Err(FrameError::UnsupportedVersion(self))
        }
    }
}
