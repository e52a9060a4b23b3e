//! Entries with the leader's time, by which producers expire.

use bytes::Bytes;

/// Begins the data of a clock entry. The data is shorter than any record batch.
const TAG: [u8; 4] = *b"time";

/// Encodes the payload of a log entry that carries the leader's time, which replicas use to expire producer state.
/// `now_ms` is in ms since the Unix epoch.
pub(crate) fn encode_clock(now_ms: i64) -> Bytes {
    Bytes::from([&TAG[..], &now_ms.to_be_bytes()].concat())
}

/// Decodes a log entry payload written by [`encode_clock`], and returns its time in ms since the Unix epoch. Returns
/// `None` for any other payload.
pub(crate) fn decode_clock(data: &[u8]) -> Option<i64> {
    let time = data.strip_prefix(&TAG)?;
    time.try_into().ok().map(i64::from_be_bytes)
}
