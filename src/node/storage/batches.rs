//! Patches record batches for the log: sets the base offset and the leader epoch, and nothing else.
//!
//! Every replica gets the same bytes: the base offset is the log's next offset, the epoch is the
//! entry's term, and the batch's checksum covers neither. A batch with epoch -1 has not been
//! patched yet. Any other epoch was set by a leader. If that epoch or the base offset differs from
//! the value expected here, this replica's log differs from the leader's.

use std::io;

use bytes::{Bytes, BytesMut};
use chronik_protocol::records::{self, BatchHeader};

use super::{GroupId, LogPosition, damaged};
use crate::planted_bugs;

/// Leader epoch of a new batch. It is replaced by the real epoch when the batch is appended.
const UNPATCHED: i32 = -1;

/// A patched payload, with values from its batch headers.
#[derive(Debug, Clone)]
pub(super) struct PatchedPayload {
    pub payload: Bytes,
    /// Number of offsets that the batches use.
    pub records: u32,
    /// -1 if there is none.
    pub max_timestamp: i64,
}

/// The header of a batch, and the batch's position in its payload.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchSpan {
    pub start: usize,
    pub end: usize,
    pub header: BatchHeader,
}

/// Sets the base offset and leader epoch of each batch in a Raft entry's `payload`. Offsets start at `next_offset`.
/// `log_position` is the entry's position in the log, whose term becomes the leader epoch. `group` is only for error
/// messages.
///
/// Fails if a batch is malformed, or if the term or the record count overflows its 32-bit field. On a follower, also
/// fails if the leader assigned a different offset or epoch, which means that their logs have diverged.
pub(super) fn patch_entry(
    payload: Bytes,
    group: GroupId,
    log_position: LogPosition,
    next_offset: i64,
) -> io::Result<PatchedPayload> {
    let bad = |what: String| {
        damaged(format!(
            "{group}: entry {} of term {}: {what}",
            log_position.index, log_position.term
        ))
    };
    let epoch = i32::try_from(log_position.term)
        .map_err(|_| bad("the term is too large for a leader epoch".into()))?;
    let epoch = planted_bugs::stamped_epoch(epoch);
    let mut unpatched = Vec::new();
    let mut offset = next_offset;
    let mut max_timestamp = -1;
    for batch in iter_batches(&payload) {
        let batch = batch.map_err(|error| bad(error.to_string()))?;
        let header = batch.header;
        if header.leader_epoch == UNPATCHED {
            unpatched.push((batch, offset));
        } else if (header.base_offset, header.leader_epoch) != (offset, epoch) {
            return Err(bad(format!(
                "differs from the leader's log: base offset {} and epoch {} where this log has {offset} and {epoch}",
                header.base_offset, header.leader_epoch
            )));
        }
        offset += i64::from(header.last_offset_delta) + 1;
        max_timestamp = max_timestamp.max(header.max_timestamp);
    }
    let records = u32::try_from(offset - next_offset)
        .map_err(|_| bad("the entry has too many records".into()))?;
    Ok(PatchedPayload {
        payload: patched(payload, &unpatched, epoch),
        records,
        max_timestamp,
    })
}

fn patched(payload: Bytes, batches: &[(BatchSpan, i64)], epoch: i32) -> Bytes {
    if batches.is_empty() {
        return payload;
    }
    let mut bytes = payload
        .try_into_mut()
        .unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    for (batch, offset) in batches {
        records::patch(&mut bytes[batch.start..batch.end], *offset, epoch);
    }
    bytes.freeze()
}

/// Iterates over the Kafka record batches in a Raft entry's payload. At a malformed or truncated batch, yields an error
/// and stops.
pub(super) fn iter_batches(payload: &[u8]) -> impl Iterator<Item = io::Result<BatchSpan>> {
    let mut start = 0;
    std::iter::from_fn(move || {
        if start >= payload.len() {
            return None;
        }
        let batch = batch_at(payload, start);
        start = batch.as_ref().map_or(payload.len(), |batch| batch.end);
        Some(batch)
    })
}

fn batch_at(payload: &[u8], start: usize) -> io::Result<BatchSpan> {
    let rest = &payload[start..];
    let header = BatchHeader::parse(rest).map_err(damaged)?;
    if header.size() > rest.len() {
        return Err(damaged(format!(
            "a batch has {} bytes, but only {} bytes are left",
            header.size(),
            rest.len()
        )));
    }
    if header.last_offset_delta < 0 {
        return Err(damaged(format!(
            "last offset delta {}",
            header.last_offset_delta
        )));
    }
    Ok(BatchSpan {
        start,
        end: start + header.size(),
        header,
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A batch of `records` records that no leader has patched.
    pub(crate) fn batch(records: i32, timestamp: i64, body: usize) -> Bytes {
        let mut bytes = vec![0; records::HEADER_LEN + body];
        let length = (bytes.len() - 12) as i32;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[12..16].copy_from_slice(&(-1_i32).to_be_bytes());
        bytes[16] = 2;
        bytes[23..27].copy_from_slice(&(records - 1).to_be_bytes());
        bytes[35..43].copy_from_slice(&timestamp.to_be_bytes());
        bytes[57..61].copy_from_slice(&records.to_be_bytes());
        for (at, byte) in bytes[records::HEADER_LEN..].iter_mut().enumerate() {
            *byte = (timestamp as usize + at) as u8;
        }
        Bytes::from(bytes)
    }

    const AT: LogPosition = LogPosition { term: 4, index: 9 };

    fn patch_at(payload: Bytes, next: i64) -> Result<PatchedPayload, String> {
        patch_entry(payload, GroupId::METADATA, AT, next).map_err(|error| error.to_string())
    }

    #[test]
    fn appended_batches_get_consecutive_offsets_and_the_raft_term_as_their_leader_epoch() {
        let two = [batch(3, 10, 20), batch(2, 7, 0)].concat();
        let patched_entry = patch_at(Bytes::from(two), 100).unwrap();
        assert_eq!(
            (patched_entry.records, patched_entry.max_timestamp),
            (5, 10)
        );
        let headers: Vec<_> = iter_batches(&patched_entry.payload)
            .map(|batch| batch.unwrap().header)
            .map(|header| (header.base_offset, header.leader_epoch))
            .collect();
        assert_eq!(headers, [(100, 4), (103, 4)]);
    }

    #[test]
    fn a_follower_rejects_a_batch_with_an_unexpected_base_offset() {
        let patched_entry = patch_at(batch(3, 1, 5), 100).unwrap().payload;
        assert_eq!(
            patch_at(patched_entry.clone(), 100).unwrap().payload,
            patched_entry
        );
        let error = patch_at(patched_entry, 99).unwrap_err();
        assert!(
            error.contains("base offset 100") && error.contains("has 99"),
            "{error}"
        );
    }

    #[test]
    fn a_payload_that_is_not_a_record_batch_is_rejected() {
        assert!(patch_at(Bytes::from_static(b"no batch"), 0).is_err());
        let cut = batch(1, 1, 30).slice(..70);
        assert!(patch_at(cut, 0).is_err());
        let mut negative = batch(1, 1, 0).to_vec();
        negative[23] = 0xff;
        assert!(patch_at(Bytes::from(negative), 0).is_err());
    }
}
