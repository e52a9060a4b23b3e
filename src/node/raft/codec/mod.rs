//! Encodes and decodes the Raft messages that nodes exchange.
//!
//! Messages are MessagePack. The data of entries and snapshots is sent beside the message instead of
//! inside it, so that the receiver can slice the received frame and copies nothing. A malformed
//! message causes an error and cannot make this node allocate much memory.
//!
//! A request that can change a replica's log or vote begins with the id of the member that it is for.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_model::MemberId;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::types::{EntryData, LogId, SnapshotMeta, TypeConfig, Vote};
use crate::link::RequestBody;
pub(super) use crate::link::encode;

/// Initial buffer size: enough for a message without entries.
const MESSAGE_BYTES: usize = 128;

/// openraft's [`AppendResult`] in a form that can be serialized. It has no conflict hint, so a leader finds the last
/// common entry by a binary search.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower's log equals the leader's up to this entry.
    Matched(Option<LogId>),
    /// The follower lacks this entry, which precedes those of the request.
    Conflict(LogId),
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(last) => Self::Matched(last),
            Err(AppendError::Conflict { log_id, .. }) => Self::Conflict(log_id),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl From<AppendResponse> for AppendResult<TypeConfig> {
    fn from(response: AppendResponse) -> Self {
        match response {
            AppendResponse::Matched(last) => Ok(last),
            AppendResponse::Conflict(log_id) => Err(AppendError::Conflict { log_id, hint: None }),
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        }
    }
}

/// Encodes a Raft request, prefixed with the id of its `recipient`.
pub(super) fn encode_for(recipient: MemberId, request: &impl Serialize) -> Bytes {
    begin_request(recipient, request).freeze()
}

/// Removes the recipient's member id from the front of an encoded Raft request, and returns it. Call this before
/// decoding the rest. Fails if the request is shorter than the id's 8 bytes.
pub(super) fn take_member(request: &mut Bytes) -> io::Result<MemberId> {
    Ok(MemberId(request.try_get_u64()?))
}

fn begin_request(to: MemberId, message: &impl Serialize) -> BytesMut {
    let mut out = BytesMut::with_capacity(MESSAGE_BYTES).writer();
    out.get_mut().put_u64(to.0);
    rmp_serde::encode::write(&mut out, message).expect("a message is plain data");
    out.into_inner()
}

/// Decodes a message that carries no entry or snapshot data. Fails if it is malformed, truncated or followed by extra
/// bytes.
pub(super) fn decode<T: DeserializeOwned>(mut bytes: Bytes) -> io::Result<T> {
    let message = take_message(&mut bytes)?;
    check_end(&bytes)?;
    Ok(message)
}

fn take_message<T: DeserializeOwned>(bytes: &mut Bytes) -> io::Result<T> {
    rmp_serde::from_read(bytes.reader()).map_err(|error| malformed(&error.to_string()))
}

fn check_end(rest: &Bytes) -> io::Result<()> {
    if rest.is_empty() {
        Ok(())
    } else {
        Err(malformed("bytes after the end"))
    }
}

/// Writes bytes with a 32-bit length prefix.
pub(super) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).expect("a payload fits in a frame"));
    out.put_slice(bytes);
}

/// Reads bytes with a 32-bit length prefix, without copying. Fails if they are truncated.
pub(super) fn take_bytes(buffer: &mut Bytes) -> io::Result<Bytes> {
    let length = buffer.try_get_u32()? as usize;
    if length > buffer.len() {
        return Err(malformed("a length beyond the end"));
    }
    Ok(buffer.split_to(length))
}

/// An `InvalidData` error with `message`.
pub(super) fn malformed(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Encodes an AppendEntries request for the Raft member `recipient`. The data of each entry becomes an attachment.
pub(super) fn encode_append(
    recipient: MemberId,
    request: &AppendEntriesRequest<TypeConfig>,
) -> RequestBody {
    let data = request
        .entries
        .iter()
        .filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(EntryData { bytes }) => Some(bytes),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
    RequestBody {
        payload: encode_for(recipient, request),
        attachments: data.cloned().collect(),
    }
}

/// Decodes an AppendEntries request. Fails if it is malformed, or if its attachments do not match its entries.
pub(super) fn decode_append(body: RequestBody) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let mut request: AppendEntriesRequest<TypeConfig> = decode(body.payload)?;
    let mut attachments = body.attachments.into_iter();
    for entry in &mut request.entries {
        if let EntryPayload::Normal(data) = &mut entry.payload {
            data.bytes = attachments
                .next()
                .ok_or_else(|| malformed("an entry without data"))?;
        }
    }
    if attachments.next().is_some() {
        return Err(malformed("data without an entry"));
    }
    Ok(request)
}

/// Encodes the message that sends a Raft snapshot to the replica `recipient`. `vote` identifies the sending leader and
/// its term.
pub(super) fn encode_snapshot(
    recipient: MemberId,
    vote: &Vote,
    meta: &SnapshotMeta,
    data: &Bytes,
) -> Bytes {
    let mut out = begin_request(recipient, &(vote, meta));
    put_bytes(&mut out, data);
    out.freeze()
}

/// Decodes a snapshot request into the leader's vote, the snapshot's metadata and its data. Fails if the message is
/// malformed, truncated or followed by extra bytes.
pub(super) fn decode_snapshot(mut bytes: Bytes) -> io::Result<(Vote, SnapshotMeta, Bytes)> {
    let (vote, meta) = take_message(&mut bytes)?;
    let data = take_bytes(&mut bytes)?;
    check_end(&bytes)?;
    Ok((vote, meta, data))
}

#[cfg(test)]
mod tests;
