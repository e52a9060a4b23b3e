//! Every message survives encoding and decoding, and invalid bytes are rejected.

use std::fmt::Debug;

use openraft::raft::{
    AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use proptest::collection::{btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::Index;

use super::super::types::{self, Entry, LogId, StoredMembership, Voters};
use super::*;
use crate::storage::{LogEntry, LogPosition, Payload, SavedVote};

fn position() -> impl Strategy<Value = LogPosition> {
    any::<(u64, u64)>().prop_map(|(term, index)| LogPosition { term, index })
}

fn log_id() -> impl Strategy<Value = Option<LogId>> {
    option::of(position().prop_map(types::log_id))
}

fn vote() -> impl Strategy<Value = Vote> {
    any::<(u64, u64, bool)>().prop_map(|(term, voted_for, committed)| {
        types::to_raft_vote(SavedVote {
            term,
            voted_for,
            committed,
        })
    })
}

fn voters() -> impl Strategy<Value = Voters> {
    vec(btree_set(any::<u64>(), 0..4), 0..3).prop_map(|joint| Voters::new_with_defaults(joint, []))
}

fn data() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..50).prop_map(Bytes::from)
}

fn entry() -> impl Strategy<Value = Entry> {
    let payload = prop_oneof![
        Just(Payload::Blank),
        data().prop_map(Payload::Data),
        voters().prop_map(|voters| Payload::Membership(types::encode_voters(&voters))),
    ];
    (position(), payload)
        .prop_map(|(at, payload)| types::raft_entry(LogEntry { at, payload }).unwrap())
}

fn append() -> impl Strategy<Value = AppendEntriesRequest<TypeConfig>> {
    (vote(), log_id(), log_id(), vec(entry(), 0..6)).prop_map(
        |(vote, prev_log_id, leader_commit, entries)| AppendEntriesRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit,
        },
    )
}

fn append_answer() -> impl Strategy<Value = AppendResult<TypeConfig>> {
    prop_oneof![
        log_id().prop_map(Ok),
        log_id().prop_filter_map("no log id", |id| Some(Err(AppendError::Conflict {
            log_id: id?,
            hint: None
        }))),
        vote().prop_map(|vote| Err(AppendError::HigherVote(vote))),
    ]
}

fn snapshot_meta() -> impl Strategy<Value = SnapshotMeta> {
    (log_id(), log_id(), voters()).prop_map(|(last_log_id, at, voters)| SnapshotMeta {
        last_log_id,
        last_membership: StoredMembership::new(at, voters),
    })
}

/// Random bytes, with many zeros and ones so that flags and counts are often valid.
fn random_bytes() -> impl Strategy<Value = Bytes> {
    let byte = prop_oneof![3 => Just(0), 1 => Just(1), 2 => any::<u8>()];
    vec(byte, 0..200).prop_map(Bytes::from)
}

/// An append request or a snapshot with one replaced byte.
fn damaged_bytes() -> impl Strategy<Value = Bytes> {
    let message = prop_oneof![
        append().prop_map(|request| append_body(&request).payload),
        (vote(), snapshot_meta(), data())
            .prop_map(|(vote, meta, data)| snapshot_body(&vote, &meta, &data)),
    ];
    (message, any::<Index>(), any::<u8>()).prop_map(|(message, at, byte)| {
        let mut bytes = message.to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        bytes.into()
    })
}

/// Decodes `bytes`. The result must be an error or a message that survives its own bytes.
fn read<T: Debug>(bytes: &Bytes, decode: impl Fn(Bytes) -> io::Result<T>, encode: fn(&T) -> Bytes) {
    if let Ok(message) = decode(bytes.clone()) {
        let again = decode(encode(&message)).unwrap();
        assert_eq!(format!("{again:?}"), format!("{message:?}"));
    }
}

fn survives<T: Serialize + DeserializeOwned + Debug + PartialEq>(message: &T) {
    assert_eq!(&decode::<T>(encode(message)).unwrap(), message);
}

proptest! {
    #[test]
    fn raft_append_requests_and_responses_are_unchanged_after_encoding_and_decoding(request in append(), response in append_answer()) {
        let read = decode_append(append_body(&request)).unwrap();
        prop_assert_eq!(format!("{read:?}"), format!("{request:?}"));
        let bytes = encode(&AppendResponse::from(response.clone()));
        prop_assert_eq!(AppendResult::from(decode::<AppendResponse>(bytes).unwrap()), response);
    }

    #[test]
    fn vote_and_leader_transfer_messages_are_unchanged_by_encoding_and_decoding(vote in vote(), last in log_id(), flag: bool, to: u64) {
        let mut request = VoteRequest::<TypeConfig>::new(vote, last);
        request.leadership_transfer_from = flag.then_some(vote);
        survives(&request);
        survives(&VoteResponse::<TypeConfig>::new(vote, last, flag));
        survives(&TransferLeaderRequest::<TypeConfig>::new(vote, to, last));
    }

    #[test]
    fn snapshot_messages_round_trip(vote in vote(), meta in snapshot_meta(), data in data()) {
        let bytes = snapshot_body(&vote, &meta, &data);
        prop_assert_eq!(decode_snapshot(bytes).unwrap(), (vote, meta, data));
        survives(&SnapshotResponse::<TypeConfig>::new(vote));
    }

    #[test]
    fn random_or_damaged_raft_messages_either_fail_to_decode_or_round_trip(bytes in prop_oneof![random_bytes(), damaged_bytes()]) {
        for count in 0..6 {
            let decode = |payload| decode_append(RequestBody { payload, attachments: vec![Bytes::new(); count] });
            read(&bytes, decode, |request| append_body(request).payload);
        }
        read(&bytes, decode_snapshot, |(vote, meta, data)| snapshot_body(vote, meta, data));
        read::<AppendResponse>(&bytes, decode, encode);
        read::<VoteRequest<TypeConfig>>(&bytes, decode, encode);
        read::<VoteResponse<TypeConfig>>(&bytes, decode, encode);
        read::<TransferLeaderRequest<TypeConfig>>(&bytes, decode, encode);
        read::<SnapshotResponse<TypeConfig>>(&bytes, decode, encode);
    }

    #[test]
    fn decoding_rejects_a_raft_append_request_with_a_missing_or_extra_byte_or_attachment(request in append(), more: u8) {
        let RequestBody { payload, attachments } = append_body(&request);
        let is_rejected = |payload, attachments: &[Bytes]| {
            decode_append(RequestBody { payload, attachments: attachments.to_vec() }).is_err()
        };
        prop_assert!(is_rejected(payload.slice(..payload.len() - 1), &attachments));
        prop_assert!(is_rejected([&payload[..], &[more]].concat().into(), &attachments));
        prop_assert!(is_rejected(payload.clone(), &[&attachments[..], &[Bytes::new()]].concat()));
        prop_assert!(attachments.is_empty() || is_rejected(payload, &attachments[1..]));
    }

    #[test]
    fn memory_for_decoded_entries_is_bounded_by_the_input_size(request in append()) {
        let body = append_body(&request);
        let entries = decode_append(body.clone()).unwrap().entries;
        // A vector starts with four places and doubles; an entry has at least 17 bytes.
        prop_assert!(entries.capacity() <= 4.max(2 * body.payload.len() / 17));
    }

    #[test]
    fn encoding_and_decoding_an_append_entries_request_does_not_copy_the_entry_payloads(request in append()) {
        let read = decode_append(append_body(&request)).unwrap();
        for (sent, read) in request.entries.iter().zip(&read.entries) {
            if let (EntryPayload::Normal(sent), EntryPayload::Normal(read)) = (&sent.payload, &read.payload) {
                prop_assert_eq!(sent.bytes.as_ptr(), read.bytes.as_ptr());
            }
        }
    }
}

#[test]
fn decoding_rejects_a_count_or_length_that_exceeds_the_message_size() {
    // An append request whose entries are an array of four billion.
    let mut request = encode(&(Vote::new(1, 1), None::<LogId>)).to_vec();
    request[0] = 0x94;
    request.extend([0xdd, 0xff, 0xff, 0xff, 0xff]);
    assert!(decode_append(Bytes::from(request).into()).is_err());

    let vote = Vote::new(1, 1);
    let meta = SnapshotMeta::default();
    let mut snapshot = encode(&(vote, meta)).to_vec();
    snapshot.extend(u32::MAX.to_be_bytes());
    let error = decode_snapshot(snapshot.into()).unwrap_err();
    assert_eq!(error.to_string(), "a length beyond the end");
}

const TO: MemberId = MemberId(7 << 16 | 2);

fn body(mut request: Bytes) -> Bytes {
    assert_eq!(take_member(&mut request).unwrap(), TO);
    request
}

fn append_body(request: &AppendEntriesRequest<TypeConfig>) -> RequestBody {
    let mut encoded = encode_append(TO, request);
    encoded.payload = body(encoded.payload);
    encoded
}

fn snapshot_body(vote: &Vote, meta: &SnapshotMeta, data: &Bytes) -> Bytes {
    body(encode_snapshot(TO, vote, meta, data))
}
