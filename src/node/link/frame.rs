//! Builds the frames that nodes send each other, and reads the method and the Raft group of
//! received frames. A frame with an unknown method number is rejected, not mapped to a default
//! method.

use bytes::Bytes;
use chronik_model::{GroupId, TopicId};
use uuid::Uuid;

use super::generated::{Frame, Kind};
use super::{PeerError, PeerMethod};

/// The largest message that a node decodes.
pub(super) const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// The largest payload of one frame. The rest of the message is for the frame's other fields.
pub(super) const MAX_PAYLOAD_BYTES: usize = MAX_MESSAGE_BYTES - (64 << 10);
/// Size limit for a batch of frames, because tonic copies the earlier frames whenever its buffer grows. A larger frame
/// is sent in its own batch.
pub(super) const BATCH_BYTES: usize = 64 << 10;
/// The approximate size of a frame without its payload: tags, ids and its entry in a queue.
const FRAME_OVERHEAD: usize = 64;

/// Returns the RPC method that `frame` calls and the Raft group that it is addressed to. The frame must be a request or
/// a one-way message. Fails if the method is unknown.
pub(super) fn target(frame: &Frame) -> Result<(PeerMethod, GroupId), &'static str> {
    let method = PeerMethod::try_from(frame.method).map_err(|_| "unknown method")?;
    let group = GroupId {
        topic: TopicId(Uuid::from_u64_pair(frame.topic_high, frame.topic_low)),
        partition: frame.partition,
    };
    Ok((method, group))
}

/// Builds the frame of a request or a one-way message to a peer. `call_id` numbers the request, so that its response
/// can be matched to it. `group` is the Raft group that the message concerns.
pub(super) fn message(
    kind: Kind,
    call_id: u64,
    method: PeerMethod,
    group: GroupId,
    payload: Bytes,
) -> Frame {
    let (topic_high, topic_low) = group.topic.0.as_u64_pair();
    Frame {
        kind: kind as i32,
        call: call_id,
        method: method as i32,
        topic_high,
        topic_low,
        partition: group.partition,
        payload,
        attachments: Vec::new(),
    }
}

/// Builds the successful response to the request `call_id`.
pub(super) fn reply(call_id: u64, payload: Bytes) -> Frame {
    bare(Kind::Reply, call_id, payload)
}

/// Builds the frame that responds to the peer's request `call_id` with `error`.
pub(super) fn error_frame(call_id: u64, error: &PeerError) -> Frame {
    bare(Kind::Failure, call_id, super::encode(error))
}

fn bare(kind: Kind, call: u64, payload: Bytes) -> Frame {
    Frame {
        kind: kind as i32,
        call,
        payload,
        ..Frame::default()
    }
}

/// The bytes of a frame's payload and attachments.
pub(super) fn content_size(frame: &Frame) -> usize {
    frame.payload.len() + frame.attachments.iter().map(Bytes::len).sum::<usize>()
}

/// The size of a frame in bytes, with overhead, as counted for the limits of queues, batches and concurrent requests.
pub(super) fn size_with_overhead(frame: &Frame) -> usize {
    content_size(frame) + size_of_val(&frame.attachments[..]) + FRAME_OVERHEAD
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attachments_count_towards_the_size_of_a_frame_even_if_they_are_empty() {
        let size = |attachments| {
            size_with_overhead(&Frame {
                attachments,
                ..Frame::default()
            })
        };
        assert!(size(vec![Bytes::new()]) > size(Vec::new()));
        assert!(size(vec![Bytes::from(vec![0; 1000])]) > 1000);
    }

    #[test]
    fn the_rpc_method_and_raft_group_id_round_trip_through_a_frame() {
        let group = GroupId::partition(TopicId::random(), 7);
        for method in [PeerMethod::Append, PeerMethod::Broker] {
            let frame = message(Kind::Request, 3, method, group, Bytes::from_static(b"x"));
            assert_eq!(target(&frame), Ok((method, group)));
        }
    }

    #[test]
    fn a_frame_with_an_unknown_rpc_method_is_rejected() {
        for method in [-1, PeerMethod::Leaving as i32 + 1] {
            let frame = Frame {
                method,
                ..Frame::default()
            };
            assert_eq!(target(&frame), Err("unknown method"));
        }
    }
}
